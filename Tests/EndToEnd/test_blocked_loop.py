"""While one event loop is blocked, the other loops must not fill the memory with work for it."""

import json
import select
import time
from contextlib import ExitStack, closing

from bystanders import cpu_seconds, memory
from cluster import Cluster, eventually
from live import LIMIT, live
from node_threads import frozen, loop_threads, named_threads
from tokens import auth_flags, token
from wire import Wire


def let_work(node, seconds):
    """Returns when the node has used this much CPU time, or has been idle for three seconds in a row."""
    used = idle = 0
    while used < seconds and idle < 3:
        recent = cpu_seconds(node, lambda: time.sleep(1))
        used, idle = used + recent, 0 if recent > 0.02 else idle + 1


def test_the_redeliveries_of_consumer_groups_do_not_pile_up(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "2")
    topics = [f"t{number}" for number in range(10)]
    with Cluster(1) as cluster, live(cluster[0]) as client, ExitStack() as stack:
        node = cluster[0]
        for topic in topics:
            client.create(topic)
        all_members = []
        for number, topic in enumerate(topics):
            # The loops take turns to get new connections, so each group has a member on each loop. A group runs on the
            # loop of its first member. The members never acknowledge a message.
            members = [stack.enter_context(closing(Wire(node))) for _ in range(2)]
            all_members += members
            for place, wire in enumerate(members if number % 2 else reversed(members)):
                wire.say("open-consumer", id=1, consumer=f"{topic}-{place}", window=1_000, ackTimeout=100)
                wire.answer(1)
                for group in range(20):
                    wire.say("consume", id=1, topicName=topic, group=f"g{group}")
                    wire.answer(1)
        publishers = [stack.enter_context(closing(Wire(node))) for _ in range(2)]
        before = memory(node)
        # The newest loops serve the clients. One of the two publishers is on the loop that keeps running.
        with frozen(loop_threads(node)[-1]):
            for wire in publishers:
                for topic in topics:
                    publish = {"method": "publish", "attributes": {"topicName": topic, "message": 1}}
                    wire.say("batch", messages=[publish] * 200)
            deliveries = select.poll()
            for wire in all_members:
                deliveries.register(wire.socket, select.POLLIN)
            assert deliveries.poll(LIMIT * 1_000), "the groups deliver nothing"
            # Without a limit, the node never becomes idle, and grows by about 75 MiB for each second of work.
            let_work(node, 4)
            assert memory(node) - before < 128 << 20
        client.create("after")


def test_the_pages_that_consumer_groups_have_read_do_not_pile_up(tmp_path):
    topics = [f"jobs/{number}" for number in range(100)]
    with_execute, without_execute = 127 << 7, (127 - 32) << 7
    eve = token("eve", ["user"])
    flags = auth_flags(tmp_path, "loops: 1\nlimits: {memory-bytes: 134217728}\n")
    with Cluster(1, *flags, token=token("root", ["admin"])) as cluster, ExitStack() as stack:
        node = cluster[0]
        owner, admin = stack.enter_context(live(node, eve)), stack.enter_context(live(node, node.token))
        worker = stack.enter_context(live(node, eve))
        worker.ask("open-consumer", consumer="worker", window=1_000)
        for name in topics:
            owner.create(name)
            worker.ask("consume", topicName=name, group="workers")
            admin.publish(name, "start")
        for _ in topics:
            worker.ask("ack", delivery=worker.event()["delivery"])
        # Without the right to execute, the worker may not consume. So each group falls behind by one large message.
        owner.ask_for(len(topics), "set-topic", topicName=topics, permission=without_execute)
        for name in topics:
            admin.publish(name, "x" * 1_000_000, ack="stored")
        pages, before = node.metric("roost_catch_up_pages_total"), memory(node)
        with ExitStack() as frozen_log:
            frozen_log.enter_context(frozen(named_threads(node, "roost-log")[0], is_loop=False))
            owner.send({"method": "set-topic", "attributes": {"topicName": topics, "permission": with_execute}})
            eventually("all groups read", lambda: node.metric("roost_catch_up_pages_total") >= pages + len(topics))
            with frozen(loop_threads(node)[-1]):
                frozen_log.close()
                let_work(node, 4)
                assert memory(node) - before < 56 << 20
        missing = set(topics)
        while missing:
            event = worker.events.get(timeout=LIMIT)
            worker.ask("ack", delivery=event["delivery"])
            if event["data"] != "start":
                missing.discard(event["topic"])


def errors(wire, method, topics, **attributes):
    """Sends one request for several topics. Waits for the response for each topic, and returns those that failed."""
    wire.say(method, id=2, topicName=",".join(topics), **attributes)
    responses = []
    while len(responses) < len(topics):
        responses += [frame for frame in map(json.loads, wire.receive()) if frame.get("id") == 2]
    return [response for response in responses if not response["ok"]]


def test_presence_changes_are_refused_while_too_many_wait_for_a_loop(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "2")
    topics = [f"t{number}" for number in range(1_000)]
    with Cluster(1) as cluster, ExitStack() as stack:
        node = cluster[0]
        wires = [stack.enter_context(closing(Wire(node))) for _ in range(80)]
        for topic in topics:
            wires[0].say("create-topic", topicName=topic)
        for wire in wires:
            wire.say("create-topic", id=1, topicName=f"own{wires.index(wire)}")
            wire.answer(1)
        with frozen(loop_threads(node)[-1]):
            # The loops take turns to get new connections. Only those on the running loop get an answer.
            for wire in wires[:2]:
                wire.say("ping")
            answered = select.select([wire.socket for wire in wires[:2]], [], [], LIMIT)[0]
            member, latecomer, *others = wires[0::2] if wires[0].socket in answered else wires[1::2]
            assert not errors(member, "subscribe", ["own0"], presence=True)
            # Each connection causes more than 1.5 MB of events.
            for wire in others:
                if errors(wire, "subscribe", topics, presence=True):
                    break
                for first in range(0, len(topics), 100):
                    errors(wire, "set-presence", topics[first : first + 100], state="s" * 1_000)
                wire.close()
            assert "busy" in str(errors(latecomer, "subscribe", ["own0"], presence=True))
            assert "busy" in str(errors(member, "set-presence", ["own0"], state=1))
            assert not errors(latecomer, "subscribe", ["own1"])
            assert not errors(member, "subscribe", ["own0"], presence=True), "a renewal causes no event"
            assert not errors(member, "unsubscribe", ["own0"])
        eventually("joins are accepted again", lambda: not errors(latecomer, "subscribe", ["own0"], presence=True))

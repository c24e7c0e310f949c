"""While one event loop is blocked, the other loops must not fill the memory with work for it."""

import json
import select
from contextlib import ExitStack, closing

from cluster import Cluster, eventually
from live import LIMIT
from node_threads import frozen, loop_threads
from wire import Wire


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

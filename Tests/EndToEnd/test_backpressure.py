"""A client that publishes faster than the node can store and replicate must wait. Other clients do not."""

import json
import select
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

import centrifugo
import mqtt
from cluster import LIMIT, Cluster
from live import live
from node_threads import control_thread, frozen, named_threads
from tokens import auth_flags, token
from wire import Wire

MEGABYTE = "x" * 1_000_000
# One request publishes to all of these, so the client needs much less time than the node.
TOPICS = [f"t{number}" for number in range(40)]


def create(node, names, **settings):
    with live(node, node.token) as client:
        for name in names:
            client.create(name, **settings)


def flooding_client(node):
    return closing(Wire(node, token=node.token, answers_pings=False))


def await_successes(wire, count):
    """Reads responses until the connection has had `count` in total."""
    while len(wire.messages) < count:
        wire.messages += [text for text in wire.receive() if '"ok":' in text]
    assert [text for text in wire.messages if '"ok":true' not in text][:1] == []


@pytest.mark.parametrize(
    "content, rounds",
    [({"message": "x" * 100_000}, 50), ({"message": 1, "headers": {str(name): "" for name in range(250)}}, 500)],
    ids=["large messages", "many headers"],
)
def test_a_flood_does_not_outrun_replication(content, rounds):
    with Cluster(2) as (node, _), flooding_client(node) as flooder, ThreadPoolExecutor(1) as pool:
        create(node, TOPICS)
        for _ in range(rounds):
            pool.submit(flooder.say, "publish", id=1, topicName=TOPICS, ack="accepted", **content)
        total = rounds * len(TOPICS)
        await_successes(flooder, total)
        lag = max(each["lag"] or 0 for each in node.get("/api/v1/cluster")["members"])
        assert lag < total / 2
        assert node.metric("roost_postponed_publishes_total") > 0


@pytest.mark.parametrize("has_tokens", [True, False], ids=["another user", "anonymous"])
@pytest.mark.parametrize("slow_part", ["replication", "disk"])
def test_a_flood_leaves_room_for_other_publishers(monkeypatch, tmp_path, slow_part, has_tokens):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    eve, ann = (token(name, ["admin"]) if has_tokens else None for name in ("eve", "ann"))
    with Cluster(1, *(auth_flags(tmp_path) if has_tokens else []), token=eve) as (node,):
        create(node, TOPICS)
        thread = named_threads(node, "roost-log")[0] if slow_part == "disk" else control_thread(node)
        rounds = 25  # 100 MB, which is more than a queue holds
        with ThreadPoolExecutor(1) as pool, flooding_client(node) as flooder, live(node, ann) as other:
            with frozen(thread, is_loop=slow_part != "disk"):
                for _ in range(rounds):
                    pool.submit(flooder.say, "publish", id=1, topicName=TOPICS, message="x" * 100_000, ack="accepted")
                # Read until the flooder has to wait, which it should do for most of each second.
                while select.select([flooder.socket], [], [], 0.3 if flooder.messages else LIMIT)[0]:
                    await_successes(flooder, len(flooder.messages) + 1)
                for number in range(20):
                    other.publish("t0", number, ack="accepted")
            await_successes(flooder, rounds * len(TOPICS))


def test_waiting_publishers_neither_time_out_nor_lose_messages(monkeypatch, tmp_path):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    settings = {**centrifugo.CONFIGURATION["client"], "ping_interval": "5s", "pong_timeout": "4s"}
    flags = centrifugo.flags(tmp_path, {**centrifugo.CONFIGURATION, "client": settings})
    count = 22
    with Cluster(1, *flags) as (node,), ThreadPoolExecutor() as pool:
        create(node, ["t"])
        create(node, ["plain:t"], durability="memory")
        device, page = mqtt.Client(node), centrifugo.Raw(node, compression=None, ping_interval=None)

        def publish_and_disconnect():
            device.send(*(device.packets.publish("t", f"{number:02}{MEGABYTE}".encode()) for number in range(count)))
            device.disconnect()

        def publish_without_pongs():
            for number in range(count):
                page.socket.send(json.dumps({"id": 2 + number, "publish": {"channel": "plain:t", "data": MEGABYTE}}))

        with frozen(control_thread(node)), page.socket:
            page.ask("connect", token=centrifugo.signed("ann"))
            senders = [pool.submit(publish_and_disconnect), pool.submit(publish_without_pongs)]
            answered = 0
            while answered < count:
                replies = page.socket.recv(LIMIT)
                assert '"error"' not in replies
                answered += replies.count('"id"')
        for sender in senders:
            sender.result(LIMIT)
        with live(node) as reader:
            assert [int(each["data"][:2]) for each in reader.history("t")] == list(range(count))


def test_http_publishers_wait_and_then_succeed(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1) as (node,), ThreadPoolExecutor(12) as pool:
        create(node, ["t"])
        body = {"message": MEGABYTE, "ack": "accepted"}
        with frozen(control_thread(node)):
            calls = [pool.submit(node.call, "POST", "/api/v1/topics/t/messages", body) for _ in range(12)]
            assert all(call.result(LIMIT)[1]["success"] for call in calls)
        assert node.metric("roost_postponed_publishes_total") > 0
        with live(node) as reader:
            assert len(reader.history("t")) == 12

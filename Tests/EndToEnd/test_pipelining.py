"""A client sends many requests at once. The node collects the replies in a few buffers, between its other output."""

import json
import random
from contextlib import closing

import pytest

from wire import Wire, masked

COUNT = 3_000


def publishes(topics, ack):
    """Frames that publish the numbers up to COUNT. Their ids, and so their replies, have many different lengths."""
    ids = [f"{number}:" + "x" * (number % 200) for number in range(COUNT)]
    requests = (
        {"id": ident, "method": "publish", "attributes": {"topicName": topic, "message": number, "ack": ack}}
        for number, (ident, topic) in enumerate(zip(ids, topics))
    )
    return ids, [masked(0x81, json.dumps(request).encode()) for request in requests]


@pytest.mark.parametrize("ack", ["accepted", "stored"])
@pytest.mark.parametrize("buffer", [None, 4_096], ids=["fast reader", "slow reader"])
def test_replies_and_events_keep_their_order_and_their_bytes(node, connect_client, topic, ack, buffer):
    followed, unread = f"{topic}/followed", f"{topic}/unread"
    other = connect_client(node)
    other.create(followed)
    other.create(unread)
    other.subscribe(followed)
    chance = random.Random(1)
    topics = [followed if chance.random() < 0.1 else unread for _ in range(COUNT)]
    expected = [number for number, name in enumerate(topics) if name == followed]
    ids, frames = publishes(topics, ack)

    with closing(Wire(node, buffer=buffer)) as client:
        client.say("subscribe", id="s", topicName=followed)
        client.answer("s")
        replies, events = [], []
        # Each round stays below the limit on a connection's unanswered requests.
        for end in range(500, COUNT + 1, 500):
            client.socket.sendall(b"".join(frames[end - 500 : end]))
            while len(replies) < end or len(events) < topics[:end].count(followed):
                for frame in map(json.loads, client.receive(buffer or 65_536)):
                    (events if frame["type"] == "event" else replies).append(frame)

    assert [(reply["id"], reply["ok"]) for reply in replies] == [(ident, True) for ident in ids]
    assert [event["data"] for event in events] == expected
    assert [event["data"] for event in other.take(len(expected))] == expected


def test_a_reply_does_not_overtake_the_event_of_an_earlier_publish(node, connect_client, topic):
    connect_client(node).create(topic)
    ping = masked(0x81, b'{"method":"ping"}')
    publish = masked(0x81, json.dumps({"method": "publish", "attributes": {"topicName": topic, "message": 1}}).encode())
    with closing(Wire(node)) as client:
        client.say("subscribe", id="s", topicName=topic)
        client.answer("s")
        # The first pong is still queued when the second one is written. The event waits elsewhere, in the topic's batch.
        client.socket.sendall(ping + publish + ping)
        frames = []
        while len(frames) < 3:
            frames += client.receive()
    assert [json.loads(frame)["type"] for frame in frames] == ["pong", "event", "pong"]

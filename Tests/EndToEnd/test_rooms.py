"""Tests many small chat rooms at once, so that each iteration of an event loop writes to several rooms."""

import json
import random

import pytest

from cluster import LIMIT
from live import connect

ROOMS = 6


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_members_of_overlapping_rooms_get_every_message_in_order(node, connect_client, topic, seed):
    chance = random.Random(seed)
    rooms = [f"{topic}/{number}" for number in range(ROOMS)]
    publisher = connect_client(node)
    for room in rooms:
        publisher.create(room)
    joined = {connect_client(node, compression=chance.choice([None, "deflate"])): chance.sample(rooms, 1 + number % 3)
              for number in range(12)}  # fmt: skip
    for client, its_rooms in joined.items():
        for room in its_rooms:
            client.subscribe(room)

    # The publisher joins and leaves rooms between its messages. The event loop processes a whole batch in one
    # iteration.
    expected = {client: [] for client in [publisher, *joined]}
    own = joined[publisher] = set()
    for turn in range(20):
        requests = []
        for step in range(30):
            room = chance.choice(rooms)
            if chance.random() < 0.15:
                method, attributes = "unsubscribe" if room in own else "subscribe", {}
                own ^= {room}
            else:
                method, attributes = "publish", {"message": [turn, step, "x" * chance.choice([0, 700])]}
                for client in joined:
                    if room in joined[client]:
                        expected[client].append((room, attributes["message"]))
            requests.append({"id": step, "method": method, "attributes": {"topicName": room, **attributes}})
        publisher.ask("batch", messages=requests)

    for client, messages in expected.items():
        events = [client.events.get(timeout=LIMIT) for _ in messages]
        assert [(event["topic"], event["data"]) for event in events] == messages
        client.expect_nothing_more()


def test_compact_events_have_what_a_client_needs_to_resume(node, connect_client, topic):
    full = connect_client(node)
    full.create(topic)
    full.subscribe(topic)

    def subscribe(socket, **attributes):
        socket.recv(LIMIT)
        socket.send(json.dumps({"id": 1, "method": "subscribe", "attributes": {"topicName": topic, **attributes}}))
        assert json.loads(socket.recv(LIMIT))["ok"]

    def without(event, *keys):
        assert set(keys) <= set(event)
        return {key: value for key, value in event.items() if key not in keys}

    with connect(f"{node.url}/live?encoding=compact") as socket:
        subscribe(socket)
        full.publish(topic, "first")
        first = json.loads(socket.recv(LIMIT))
        assert first == without(full.event(), "event", "source", "id", "timestamp")
    full.publish(topic, "second", event="edited", key="k", messageId="m")
    with connect(f"{node.url}/live?encoding=compact") as socket:
        subscribe(socket, since={first["partition"]: first["offset"]})
        assert json.loads(socket.recv(LIMIT)) == without(full.event(), "source", "id", "timestamp")

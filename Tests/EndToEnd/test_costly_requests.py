"""Requests that are small for the client, but would take much time or memory on the node."""

import base64
import itertools

import pytest

from live import Refused


def made_up_cursor(size):
    return {base64.urlsafe_b64encode(number.to_bytes(16, "big")).decode()[:22] + ".1": 1 for number in range(size)}


def test_a_large_cursor_is_not_copied_to_many_topics(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    for names in (f"{topic}/#", [topic, topic]):
        with pytest.raises(Refused, match="one cursor for each topic"):
            client.ask("subscribe", topicName=names, since=made_up_cursor(17))
    client.subscribe(topic, since=made_up_cursor(17))


def test_the_large_cursors_of_a_connection_share_a_limit(node, connect_client, topic):
    client = connect_client(node)
    cursor = made_up_cursor(16_000)
    rooms = [f"{topic}/{number}" for number in range(7)]
    for room in rooms:
        client.create(room)
    for room in [*rooms[:3], *rooms[:6]]:  # a subscription that is replaced no longer counts
        client.subscribe(room, since=cursor)
    for method in ("subscribe", "history"):
        with pytest.raises(Refused, match="the limit is 100000"):
            client.ask(method, topicName=rooms[6], since=cursor)
    client.ask("unsubscribe", topicName=rooms[0])
    for _ in range(2):
        client.ask("history", topicName=rooms[6], since=cursor)
    client.subscribe(rooms[6], since=cursor)


def test_only_a_few_wildcards_of_a_connection_can_match_the_same_topic(node, connect_client, topic):
    client = connect_client(node)
    filters = [f"{topic}/{'/'.join(levels)}" for levels in itertools.product("+a", repeat=7)]
    client.ask_for(64, "subscribe", topicName=filters[:64])
    with pytest.raises(Refused, match="64 different arrangements"):
        client.subscribe(filters[64])
    client.subscribe(filters[1].replace("/a", "/b"))
    client.ask("unsubscribe", topicName=filters[0])
    client.subscribe(filters[64])
    client.create(topic + "/a" * 7)
    client.publish(topic + "/a" * 7, "once")
    assert client.event()["data"] == "once"
    client.expect_nothing_more()

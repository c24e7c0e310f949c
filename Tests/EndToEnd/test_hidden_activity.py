"""A client must not learn what other clients do from the numbers and the order of its own replies."""

import json

import pytest

from cluster import Cluster
from crowd import frame, raw
from live import LIMIT, live
from test_requests import next_request
from tokens import auth_flags, token
from wire import masked

ANN, EVE = token("ann", ["user"]), token("eve", ["user"])
SETTINGS = 'loops: 1\ntopics:\n  "ann/#": {owner: ann, permission: owner}\n'


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    flags = auth_flags(tmp_path_factory.mktemp("activity"), SETTINGS)
    with Cluster(2, *flags, token=token("root", ["admin"])) as cluster:
        yield cluster[0]


def next_reply_to(client, topic):
    client.send({"method": "request", "attributes": {"topicName": topic, "message": 1}})
    return next_request(client)["replyTo"]


def next_ack_id(client, topic):
    client.publish(topic, 1)
    while (event := client.events.get(timeout=LIMIT))["type"] != "event":
        pass
    return event["ackId"]


@pytest.mark.parametrize(
    ("options", "next_number"),
    [({"respond": True}, next_reply_to), ({"group": "g", "ack": True}, next_ack_id)],
    ids=["replyTo", "ackId"],
)
def test_numbers_do_not_count_the_reads_of_other_users(server, topic, options, next_number):
    with live(server, ANN) as ann, live(server, EVE) as eve:
        ann.create(f"ann/{topic}")
        eve.create(topic)
        eve.ask("subscribe", topicName=topic, **options)
        before = int(next_number(eve, topic), 36)
        ann.history(f"ann/{topic}")
        assert int(next_number(eve, topic), 36) == before + 1


def test_the_order_of_replies_does_not_show_who_is_online(server):
    subscribe = {"id": "s", "method": "subscribe", "attributes": {"topicName": "ann/#"}}
    with live(server, ANN) as ann:
        ann.subscribe("ann/#")
        wire, stream = raw(server, "/live", f"Authorization: Bearer {EVE}")
        with wire, stream:
            frame(stream)  # the greeting
            wire.sendall(b"".join(masked(0x81, json.dumps(each).encode()) for each in (subscribe, {"method": "ping"})))
            first, second = (json.loads(frame(stream)[1]) for _ in range(2))
    assert (first["type"], second.get("ok")) == ("pong", True)

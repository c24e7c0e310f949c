"""Tests messages that are text or bytes, headers, and publishing to all but one connection."""

import base64
import contextlib
import json
import urllib.parse

import pytest

from cluster import Cluster, eventually
from live import Refused
from mqtt import Client

CONTENTS = [
    {"data": base64.b64encode(bytes(range(256))).decode(), "encoding": "base64"},
    {"data": 'not "JSON"\n\x00', "encoding": "text"},
    {"data": "", "encoding": "base64", "headers": {"trace": "é"}},
    {"data": {"n": 1}, "headers": {"a": "1", "b": ""}},
    {"data": "plain"},
]


def contents(events):
    return [{key: event[key] for key in ("data", "encoding", "headers") if key in event} for event in events]


def test_content_is_the_same_on_another_node_and_after_a_crash(connect_client):
    with Cluster(2) as cluster:
        writer, reader = connect_client(cluster[0]), connect_client(cluster[1])
        writer.create("mixed")
        cluster.await_equal_vectors()
        reader.subscribe("mixed")
        for each in CONTENTS:
            writer.replicate("mixed", each["data"], encoding=each.get("encoding"), headers=each.get("headers"))
        assert contents(reader.take(len(CONTENTS))) == CONTENTS

        cluster[1].kill()
        cluster[1].start()
        assert contents(connect_client(cluster[1]).history("mixed")) == CONTENTS
        assert contents(cluster[1].get("/api/v1/topics/mixed/messages")["data"]["messages"]) == CONTENTS


def test_a_dead_letter_with_many_control_characters_reaches_other_nodes(three, topic, connect_client):
    worker, data = connect_client(three[0], compression=None), base64.b64encode(b"\x01" * 360_000).decode()
    worker.create(topic)
    worker.subscribe(topic, group="workers", ack=True, ackTimeout=100)
    # Centrifugo's API detects that these bytes are text.
    three[0].call("POST", "/api/publish", {"channel": topic, "b64data": data})
    path = "/api/v1/topics/" + urllib.parse.quote(f"$dead/{topic}", safe="")
    eventually("the dead letter arrives", lambda: three[1].call("GET", path)[1].get("data", {}).get("messages"))
    letter = connect_client(three[1]).history(f"$dead/{topic}")[0]["data"]
    assert (letter["encoding"], letter["data"]) == ("base64", data)


def test_a_dead_letter_omits_content_that_is_too_large_and_is_not_retried(connect_client):
    with Cluster(1, "--limits-message-bytes", "1500000") as cluster:
        node = cluster[0]
        with contextlib.closing(Client(node)) as publisher:
            worker = connect_client(node, compression=None)
            worker.create("jobs")
            worker.subscribe("jobs", group="workers", ack=True, ackTimeout=100)
            publisher.publish("jobs", b"\xff" * 1_400_000)
            publisher.publish("jobs", b"2")
        path = "/api/v1/topics/%24dead%2Fjobs"
        eventually("both jobs have failed", lambda: node.call("GET", path)[1].get("data", {}).get("messages") == 2)
        letters = {each["data"]["offset"]: each["data"] for each in worker.history("$dead/jobs")}
        assert letters[1]["omitted"] is True and "data" not in letters[1]
        assert node.call("POST", "/api/v1/dead-letters/jobs")[0] == 200
        assert [each["data"] for each in worker.history("jobs")[1:]] == [2, 2]


def test_a_dead_letter_with_deeply_nested_json_can_be_retried(node, connect_client):
    worker, deep = connect_client(node), b"[" * 64 + b"]" * 64
    worker.create("deep")
    worker.subscribe("deep", group="workers", ack=True, ackTimeout=100)
    with contextlib.closing(Client(node)) as publisher:
        publisher.publish("deep", deep)
    path = "/api/v1/topics/%24dead%2Fdeep"
    eventually("the job has failed", lambda: node.call("GET", path)[1].get("data", {}).get("messages") == 1)
    assert node.call("POST", "/api/v1/dead-letters/deep")[0] == 200
    assert [each["data"] for each in worker.history("deep")] == [json.loads(deep)] * 2


def test_a_dead_letter_can_be_retried_if_escaping_has_made_its_headers_longer(node, connect_client):
    worker, name, headers = connect_client(node), "escapes", {"h": "\b" * 12_000}
    worker.create(name)
    worker.subscribe(name, group="workers", ack=True, ackTimeout=100)
    worker.publish(name, 1, headers=headers)
    path = f"/api/v1/topics/%24dead%2F{name}"
    eventually("the job has failed", lambda: node.call("GET", path)[1].get("data", {}).get("messages") == 1)
    assert node.call("POST", f"/api/v1/dead-letters/{name}")[0] == 200
    assert [each["headers"] for each in worker.history(name)] == [headers] * 2


def test_an_excluded_connection_misses_only_that_message(three, topic, connect_client):
    writer, excluded, other = connect_client(three[0]), connect_client(three[1]), connect_client(three[1])
    writer.create(topic)
    three.await_equal_vectors()
    excluded.subscribe(topic)
    other.subscribe(topic)
    for number in range(7):
        writer.publish(topic, number, **{"except": excluded.session["data"]["sessionId"] if number % 3 else None})
    assert [event["data"] for event in excluded.take(3)] == [0, 3, 6]
    assert [event["data"] for event in other.take(7)] == list(range(7))


@pytest.mark.parametrize(
    ("message", "attributes", "reason"),
    [
        ("a", {"encoding": "hex"}, "text"),
        (1, {"encoding": "text"}, "must be a string"),
        ("a-_=", {"encoding": "base64"}, "not valid base64"),
        ("a", {"encoding": "text"}, "must be JSON"),
        (1, {"except": "session"}, "every subscriber"),
        (1, {"headers": {":name": "forged"}}, "colon"),
        (1, {"headers": {"a": 1}}, "string values"),
        (1, {"headers": {str(number): "" for number in range(257)}}, "at most 256"),
    ],
)
def test_invalid_content_is_refused(node, topic, connect_client, message, attributes, reason):
    client = connect_client(node)
    client.create(topic, kind="table")
    with pytest.raises(Refused, match=reason):
        client.publish(topic, message, key="row", **attributes)

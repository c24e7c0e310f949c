"""The node gives back the memory of overwritten rows and finished requests."""

import json
import statistics
from contextlib import closing
from itertools import islice, pairwise

import pytest

from bystanders import MEBIBYTE
from cluster import eventually
from test_allocations import counting_node, needs_compiler
from test_floods import frames, send_together
from tokens import auth_flags, token
from wire import Wire, masked

ROOT = token("root", ["admin"])
TOPICS, MESSAGES = 100, 1_000
# More messages than the node's caches of recent records can hold.
CACHED = 40_000

pytestmark = needs_compiler


@pytest.fixture
def counted(tmp_path, monkeypatch):
    """A connection to a node, and a function that returns the bytes that the node has allocated."""
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with counting_node(tmp_path, *auth_flags(tmp_path), token=ROOT) as (node, counts), closing(Wire(node, token=ROOT)) as wire:
        yield wire, lambda: counts().bytes_in_use


def fill_topics(wire, prefix, settings, **attributes):
    """Creates topics with these settings, and publishes to one after the other."""
    for number in range(TOPICS):
        topic = f"{prefix}-{number}"
        wire.say("create-topic", id="create", topicName=topic, **settings)
        wire.answer("create")
        publish(wire, topic, **attributes)


def publish(wire, topic, **attributes):
    """Publishes `MESSAGES` messages, and waits until they are on disk. Without the wait, the size of the node's queues
    would depend on the speed of the disk."""
    request = {"method": "publish", "attributes": {"topicName": topic, "message": 1, **attributes}}
    wire.socket.sendall(masked(0x81, json.dumps(request).encode()) * (MESSAGES - 1))
    request["attributes"]["ack"] = "stored"
    wire.write_all([json.dumps({"id": "last", **request})])


def test_a_table_frees_the_memory_of_overwritten_rows(counted):
    wire, allocated = counted
    fill_topics(wire, "fills-the-caches", {})
    before = allocated()
    fill_topics(wire, "table", {"kind": "table"}, key="row")
    # A row takes more memory than a plain message. So refill the caches with what they held at the first measurement.
    for _ in range(CACHED // MESSAGES):
        publish(wire, "fills-the-caches-0")
    # The node drops old versions of rows every 10 seconds.
    eventually("the memory is free again", lambda: allocated() - before < 2 * MEBIBYTE, limit=40)


def test_finished_requests_leave_no_memory_behind(tmp_path, monkeypatch):
    """Each topic keeps an idle responder, and no timeout passes during the test."""
    burst = 80

    def take(wire, field):
        return list(islice((frame for frame in frames(wire) if field in frame), burst))

    def answer_burst(topic):
        attributes = {"topicName": topic, "message": 1, "timeout": 300_000}
        send_together(asker, [{"id": 1, "method": "request", "attributes": attributes}] * burst)
        replies = [{"replyTo": request["replyTo"], "message": 2} for request in take(busy, "replyTo")]
        idle.say("subscribe", id="idle", topicName=topic, respond=True)
        idle.answer("idle")
        send_together(busy, [{"method": "reply", "attributes": reply} for reply in replies])
        assert all(response["ok"] for response in take(asker, "ok"))

    monkeypatch.setenv("ROOST_LOOPS", "1")
    with counting_node(tmp_path) as (node, counts):
        with closing(Wire(node)) as asker, closing(Wire(node)) as busy, closing(Wire(node)) as idle:
            topics = [f"rpc/{number}" for number in range(TOPICS)]
            for topic in topics:
                for method, options in (("create-topic", {}), ("subscribe", {"respond": True})):
                    busy.say(method, id="setup", topicName=topic, **options)
                    busy.answer("setup")
            samples = []
            for topic in topics:
                answer_burst(topic)
                samples.append(counts().bytes_in_use)
    # The median ignores the steps in which one of the node's tables has grown.
    each = statistics.median(after - before for before, after in pairwise(samples))
    print(f"{each:.0f} bytes for each topic")
    assert each < 4_000

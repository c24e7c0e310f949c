"""Checks that the resident memory that a node needs for each topic stays below a limit."""

import json
from contextlib import closing

import pytest
from bystanders import memory
from cluster import Cluster
from wire import Wire

BATCH = 200
# This many topics are created before the measurement. They fill the caches of recent records, which have a fixed size.
WARM_UP = 40_000
MEASURED = 80_000
# The limits per topic. They allow for the hash tables, which double during the measurement. A memory topic also holds
# its message.
BYTES_EACH = {"disk": 435, "memory": 620}


def add_topics(wire, numbers, durability):
    """Creates topics, and stores one message in each."""
    ack = "stored" if durability == "disk" else "accepted"
    steps = [("create-topic", {"durability": durability}), ("publish", {"message": "x" * 126, "ack": ack})]
    for first in numbers[::BATCH]:
        for method, attributes in steps:
            request = json.dumps({"id": 1, "method": method, "attributes": {"topicName": "room-%d", **attributes}})
            wire.write_all(request % number for number in range(first, first + BATCH))


@pytest.mark.parametrize("durability", BYTES_EACH)
def test_a_topic_with_one_message_needs_little_memory(monkeypatch, durability):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1) as cluster:
        node = cluster[0]
        with closing(Wire(node)) as wire:
            wire.say("list-topic", id="first")
            wire.answer("first")
            add_topics(wire, range(WARM_UP), durability)
            before = memory(node)
            add_topics(wire, range(WARM_UP, WARM_UP + MEASURED), durability)
            each = (memory(node) - before) / MEASURED
    print(f"{each:.0f} bytes for each topic")
    assert each <= BYTES_EACH[durability]

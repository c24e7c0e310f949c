"""Checks that the resident memory that a node needs for each topic stays below a limit."""

import json
from contextlib import closing

from bystanders import memory
from cluster import Cluster
from wire import Wire, masked

BATCH = 200
# This many topics are created before the measurement. They fill the caches of recent records, which have a fixed size.
WARM_UP = 40_000
MEASURED = 80_000
# The limit per topic. We measured 490 bytes, because the hash tables double during the measurement.
BYTES_EACH = 600


def add_topics(wire, numbers):
    """Creates topics, and stores one message in each."""
    for first in numbers[::BATCH]:
        for method, attributes in [("create-topic", {}), ("publish", {"message": "x" * 126, "ack": "stored"})]:
            request = json.dumps({"id": 1, "method": method, "attributes": {"topicName": "room-%d", **attributes}})
            frames = (masked(0x81, (request % number).encode()) for number in range(first, first + BATCH))
            wire.socket.sendall(b"".join(frames))
            replies = []
            while len(replies) < BATCH:
                replies += wire.receive()
            # On a busy machine an ack can time out. The node still stores the message.
            assert [reply for reply in replies if '"ok":true' not in reply and "outcome is unknown" not in reply] == []


def test_a_topic_with_one_message_needs_little_memory(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1) as cluster:
        node = cluster[0]
        with closing(Wire(node)) as wire:
            wire.say("list-topic", id="first")
            wire.answer("first")
            add_topics(wire, range(WARM_UP))
            before = memory(node)
            add_topics(wire, range(WARM_UP, WARM_UP + MEASURED))
            each = (memory(node) - before) / MEASURED
    print(f"{each:.0f} bytes for each topic")
    assert each <= BYTES_EACH

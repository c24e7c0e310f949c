"""Checks that the resident memory that a node needs for each topic stays below a limit."""

import json

from bystanders import memory
from cluster import LIMIT, Cluster
from live import connect

BATCH = 200
# This many topics are created before the measurement. They fill the caches of recent records, which have a fixed size.
WARM_UP = 80_000
MEASURED = 80_000
# The limit per topic. We measured 770 bytes: about 600 for the topic itself, and the rest for memory that was freed
# when arrays grew.
BYTES_EACH = 1_000


def add_topics(socket, numbers):
    """Creates topics, and stores one message in each."""
    for first in numbers[::BATCH]:
        for method, attributes in [("create-topic", {}), ("publish", {"message": "x" * 126, "ack": "stored"})]:
            for number in range(first, first + BATCH):
                request = {"id": 1, "method": method, "attributes": {"topicName": f"room-{number}", **attributes}}
                socket.send(json.dumps(request))
            for _ in range(BATCH):
                reply = json.loads(socket.recv(LIMIT))
                assert reply["ok"], reply


def test_a_topic_with_one_message_needs_little_memory(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1) as cluster:
        node = cluster[0]
        with connect(f"{node.url}/live", compression=None, max_queue=None) as socket:
            socket.recv(LIMIT)
            add_topics(socket, range(WARM_UP))
            before = memory(node)
            add_topics(socket, range(WARM_UP, WARM_UP + MEASURED))
            each = (memory(node) - before) / MEASURED
    print(f"{each:.0f} bytes for each topic")
    assert each <= BYTES_EACH

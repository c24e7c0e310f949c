"""Checks that the resident memory that a node needs for each topic stays below a limit."""

import json
from contextlib import closing

import pytest
from bystanders import memory
from cluster import Cluster
from live import live
from tokens import auth_flags, token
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


@pytest.mark.parametrize("is_clean", [True, False])
def test_a_node_starts_with_less_memory_than_the_size_of_its_checkpoint(tmp_path, monkeypatch, is_clean):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    # The topics share their creator's groups in memory, but the checkpoint repeats them.
    groups = [f"{number:0200}" for number in range(50)]
    with Cluster(1, *auth_flags(tmp_path), token=token("root", ["admin"])) as (node,):
        with live(node, token("eve", ["user"], groups=groups)) as eve:
            for first in range(0, 20_000, BATCH):
                names = [f"room-{number}" for number in range(first, first + BATCH)]
                requests = [{"id": 1, "method": "create-topic", "attributes": {"topicName": name}} for name in names]
                assert all(reply["ok"] for reply in eve.ask("batch", messages=requests))
        node.stop()
        if not is_clean:
            (node.data / "index.roost").unlink()
        (checkpoint,) = node.data.glob("checkpoint-*.roost")
        size = checkpoint.stat().st_size
        node.start()
        assert memory(node, "VmHWM") - memory(node, "RssFile") < size
        assert node.call("GET", "/api/v1/topics/room-19999")[0] == 200

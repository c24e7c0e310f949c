"""Tests data files with wrong content but correct checksums, as a build with a bug could have written them."""

import pytest

from cluster import Cluster, eventually
from live import live


@pytest.fixture
def alone():
    """One node for one test."""
    with Cluster(1) as cluster:
        yield cluster[0]


def crc32c(content):
    value = 0xFFFF_FFFF
    for byte in content:
        value ^= byte
        for _ in range(8):
            value = value >> 1 ^ (0x82F6_3B78 if value & 1 else 0)
    return (value ^ 0xFFFF_FFFF).to_bytes(4, "big")


def number(content):
    return int.from_bytes(content, "big")


def forge_segment(path, old, new):
    """Replaces bytes in a record. See `SegmentFormat` for the layout."""
    content = bytearray(path.read_bytes())
    position = content.index(old)
    content[position:position + len(old)] = new
    frame = content.rindex(b"RBT1", 0, position) + 36
    while (end := frame + 8 + number(content[frame:frame + 4])) <= position:
        frame = end
    content[frame + 4:frame + 8] = crc32c(content[frame:frame + 4] + content[frame + 8:end])
    path.write_bytes(content)


def test_a_row_whose_record_is_a_plain_message_is_not_found(alone):
    with live(alone) as client:
        client.create("table", kind="table")
        client.publish("table", {"n": 1}, key="forged", ack="stored")
    path = "/api/v1/tables/table/forged"
    assert alone.call("GET", path)[0] == 200
    assert alone.stop() == 0
    # The flags precede the key. Flag 8 marks a row.
    forge_segment(next(alone.data.glob("log-*.roost")), b"\x09\x06forged", b"\x01\x06forged")
    alone.start()
    assert alone.call("GET", path)[0] == 404


def forge_index(path, topic, old, new):
    """Replaces the last occurrence of some bytes in a topic's index. See `ChecksummedFile` for the layout."""
    content = bytearray(path.read_bytes())
    start = content.index(topic.encode()) - 1
    end = start + number(content[start - 12:start - 4])
    position = content.rindex(old, start, end)
    content[position:position + len(old)] = new
    content[start - 4:start] = crc32c(content[start:end])
    path.write_bytes(content)


def test_a_node_stops_cleanly_if_its_index_counts_too_few_expiring_messages(alone):
    with live(alone) as client:
        client.create("expiring", retention={"messages": 3})
        for _ in range(3):
            client.publish("expiring", 1, ttl=3_600_000, ack="stored")
    assert alone.stop() == 0
    # The numbers of messages, of bytes, and of messages that expire.
    forge_index(alone.data / "index.roost", "expiring", bytes([3, 3, 3]), bytes([3, 3, 0]))
    alone.start()
    with live(alone) as client:
        client.publish("expiring", 2, ack="stored")
        eventually("retention drops a message", lambda: len(client.history("expiring")) == 3)
    assert alone.stop() == 0

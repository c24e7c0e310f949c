"""Tests data files with wrong content but correct checksums, as a build with a bug could have written them."""

import pytest

from cluster import Cluster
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

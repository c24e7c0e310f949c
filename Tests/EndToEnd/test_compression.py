"""Tests compression (RFC 7692) with a client library, and with frames that no library would send."""

import base64
import json
import os
import random
import socket
import struct
import zlib
from contextlib import closing

import pytest

from cluster import Cluster
from crowd import any_frame
from live import LIMIT

MEBIBYTE = 1 << 20
WORDS = ["meet", "noon", "été", "漢字", '"quoted"', "deploy", "failed", "again", "thanks", "{}", "\\", "0123456789"]


def words(rng, size):
    """A text of words, of about this size in bytes."""
    chosen = []
    while size > 0:
        chosen.append(rng.choice(WORDS) + " ")
        size -= len(chosen[-1].encode())
    return "".join(chosen)


def raw(node, extensions):
    """Opens a WebSocket. Returns the socket, its stream, the status, and the extensions that the node accepted."""
    host, port = node.front.split(":")
    wire = socket.create_connection((host, int(port)), LIMIT)
    key = base64.b64encode(os.urandom(16)).decode()
    wire.sendall(
        f"GET /live HTTP/1.1\r\nHost: {node.front}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
        f"Sec-WebSocket-Key: {key}\r\nSec-WebSocket-Version: 13\r\n"
        f"Sec-WebSocket-Extensions: {extensions}\r\n\r\n".encode()
    )
    stream = wire.makefile("rb")
    lines = []
    while not lines or lines[-1]:
        lines.append(stream.readline().strip().decode())
    agreed = [line.split(": ", 1)[1] for line in lines if line.startswith("Sec-WebSocket-Extensions")]
    return wire, stream, lines[0].split()[1], agreed


def frame(first, content):
    """Encodes a client frame with a mask of zero."""
    if len(content) < 126:
        length = bytes([0x80 | len(content)])
    elif len(content) < 1 << 16:
        length = b"\xfe" + struct.pack(">H", len(content))
    else:
        length = b"\xff" + struct.pack(">Q", len(content))
    return bytes([first]) + length + bytes(4) + content


def read_frame(stream):
    """Reads the next frame other than a ping. Returns its first byte and its content."""
    while True:
        first = stream.peek(1)[0]
        opcode, content = any_frame(stream)
        if opcode != 0x09:
            return first, content


def close_code(stream):
    while True:
        first, content = read_frame(stream)
        if first & 0x0F == 8:
            return struct.unpack(">H", content[:2])[0]


def deflated(pieces):
    packer = zlib.compressobj(9, wbits=-15)
    return b"".join(map(packer.compress, pieces)) + packer.flush(zlib.Z_SYNC_FLUSH)[:-4]


class Memory:
    """Measures how far the peak memory of a process exceeds its memory at the start of the block, in bytes."""

    def __init__(self, node):
        self.folder = f"/proc/{node.process.pid}"

    def _peak(self):
        with open(f"{self.folder}/status") as lines:
            return next(int(line.split()[1]) * 1024 for line in lines if line.startswith("VmHWM:"))

    def __enter__(self):
        with open(f"{self.folder}/clear_refs", "w") as peak:
            peak.write("5")  # resets the peak to the current memory
        self.before = self._peak()
        return self

    def __exit__(self, *_):
        self.growth = self._peak() - self.before


def test_messages_of_all_sizes_arrive_unchanged_with_and_without_compression(node, connect_client, topic):
    rng = random.Random(7)
    compressing, plain = connect_client(node), connect_client(node, compression=None)
    assert compressing.socket.protocol.extensions and not plain.socket.protocol.extensions
    compressing.create(topic)
    readers = [compressing, plain]
    for reader in readers:
        reader.subscribe(topic)
    sent = []
    for number in range(400):
        size = rng.choice([10, 100, 255, 256, 300, 1_000, 2_000, 20_000, 200_000 if number % 20 == 0 else 500])
        text = words(rng, size) if number % 5 else rng.randbytes(size // 2).hex()
        sent.append({"number": number, "text": text})
        readers[number % 2].publish(topic, sent[-1])
    for reader in readers:
        assert [reader.event()["data"] for _ in sent] == sent
    # The response to `history` is compressed too.
    for reader in readers:
        assert [each["data"] for each in reader.ask("history", topicName=topic, limit=100)["messages"]] == sent[-100:]


def test_a_message_is_compressed_once_for_a_hundred_receivers(node, connect_client, topic):
    publisher = connect_client(node)
    publisher.create(topic)
    readers = [connect_client(node) for _ in range(100)]
    for reader in readers:
        reader.subscribe(topic)
    names = ("messages_compressed", "compression_bytes_before")
    before = [node.metric(f"roost_{name}_total") for name in names]
    sent = [words(random.Random(number), 2_000) for number in range(20)]
    for text in sent:
        publisher.publish(topic, text)
    for reader in readers:
        assert [reader.event()["data"] for _ in sent] == sent
    after = [node.metric(f"roost_{name}_total") for name in names]
    messages, size = (now - was for now, was in zip(after, before, strict=True))
    assert messages == len(sent), "each message is compressed once for all receivers"
    assert size > 20 * 2_000


def test_the_metrics_do_not_show_how_well_a_frame_was_compressed(connect_client):
    """Otherwise an attacker could write a row, and learn whether it matches a secret row in the same reply."""

    def counters():
        return node.metric("roost_client_bytes_total"), node.metric("roost_bytes_sent_total")

    def check(method, frames, **attributes):
        """Sends a compressed request. The counters must grow as if no frame in either direction was compressed."""
        request = json.dumps({"id": 1, "method": method, "attributes": {"topicName": "rows", **attributes}}).encode()
        received, sent = counters()
        wire.sendall(frame(0xC1, deflated([request])))
        on_wire = plain = 0
        for _ in range(frames):
            first, content = read_frame(stream)
            on_wire += len(content)
            if first & 0x40:
                content = zlib.decompressobj(wbits=-15).decompress(content + b"\x00\x00\xff\xff")
            plain += len(frame(first, content)) - 4  # the node's frames have no mask
        assert on_wire < plain / 2, f"the answer to {method} is compressed"
        assert counters() == (received + len(request), sent + plain)

    short, long = words(random.Random(1), 2_000), words(random.Random(2), 100_000)
    # A keep-alive ping would count as sent bytes too.
    with Cluster(1, "--limits-ping-seconds", "3600", "--limits-pong-seconds", "3600") as (node,):
        writer = connect_client(node)
        writer.create("rows", kind="table")
        for key, text in [("secret", short), ("guess", short), ("long", long)]:
            writer.publish("rows", text, key=key)
        wire, stream, _, _ = raw(node, "permessage-deflate")
        with closing(wire), closing(stream):
            read_frame(stream)
            check("history", 1)
            check("list-rows", 1)
            check("subscribe", 4, since="beginning")
            check("publish", 2, key="live", message=short)
        assert "roost_compression_bytes_after" not in node.get("/metrics")


def test_short_messages_are_not_compressed(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    client.subscribe(topic)
    before = node.metric("roost_messages_compressed_total")
    client.publish(topic, "x")
    assert client.event()["data"] == "x"
    assert node.metric("roost_messages_compressed_total") == before


@pytest.mark.parametrize(
    ("offer", "status", "agreed"),
    [
        # The first offer is Chromium's. The second one asks for the smallest window.
        ("permessage-deflate; client_max_window_bits", "101", ""),
        ("permessage-deflate; server_max_window_bits=8", "101", "; server_max_window_bits=8"),
        ("permessage-deflate; what_is_this", "101", None),
        ("permessage-deflate; =", "400", None),
    ],
)
def test_the_node_answers_compression_offers(node, offer, status, agreed):
    wire, _, answered, extensions = raw(node, offer)
    with closing(wire):
        assert answered == status
        taken = f"permessage-deflate; server_no_context_takeover; client_no_context_takeover{agreed}"
        assert extensions == ([] if agreed is None else [taken])


def test_a_client_with_a_small_window_can_subscribe(node, connect_client, topic):
    publisher = connect_client(node)
    publisher.create(topic)
    wire, stream, _, _ = raw(node, "permessage-deflate; server_max_window_bits=9")
    with closing(wire):
        text = words(random.Random(1), 50_000)
        request = {"id": 1, "method": "subscribe", "attributes": {"topicName": topic}}
        wire.sendall(frame(0xC1, deflated([json.dumps(request).encode()])))
        contents = []
        while not any(b'"response"' in each for each in contents):
            contents.append(read_frame(stream)[1])
        publisher.publish(topic, text)
        first, content = read_frame(stream)
        assert first == 0xC1 and len(content) < 45_000
        event = zlib.decompressobj(wbits=-9).decompress(content + b"\x00\x00\xff\xff")
        assert json.loads(event)["data"] == text


@pytest.fixture(scope="module")
def bomb():
    """512 MiB of zeros, compressed to half a MiB."""
    compressor = zlib.compressobj(wbits=-15)
    # After a full flush, the same input always produces the same output, so one compressed part can be repeated.
    part = compressor.compress(bytes(MEBIBYTE)) + compressor.flush(zlib.Z_FULL_FLUSH)
    return (part * 512).removesuffix(b"\x00\x00\xff\xff")


def test_a_compression_bomb_closes_with_1009_and_needs_little_memory(node, connect_client, bomb):
    bystander = connect_client(node)
    before = node.metric("roost_inflate_refusals_total")
    shapes = [
        frame(0xC1, bomb),
        frame(0x41, bomb[:1_000]) + frame(0x89, b"") + frame(0x80, bomb[1_000:]),
        b"".join([frame(0x42, bomb[:1]), *(frame(0x00, bomb[at : at + 50]) for at in range(1, len(bomb), 50))]),
    ]
    with Memory(node) as memory:
        for shape in shapes:
            wire, stream, _, _ = raw(node, "permessage-deflate")
            with closing(wire):
                try:
                    wire.sendall(shape)
                except OSError:
                    pass  # The node closed the connection before it read everything.
                assert close_code(stream) == 1009
        bystander.ask("list-topic")
    assert memory.growth <= 8 * MEBIBYTE, f"{memory.growth} bytes"
    assert node.metric("roost_inflate_refusals_total") == before + len(shapes)


def test_many_small_frames_that_inflate_to_large_messages_need_little_memory(node, connect_client):
    connect_client(node).ask("list-topic")
    large = frame(0xC1, deflated([bytes(MEBIBYTE - 1)]))
    wire, stream, _, _ = raw(node, "permessage-deflate")
    with closing(wire), Memory(node) as memory:
        wire.sendall(large * 512 + frame(0x88, struct.pack(">H", 1000)))
        # The node refuses each message, because it is not JSON.
        assert close_code(stream) == 1000
    assert memory.growth <= 8 * MEBIBYTE, f"{memory.growth} bytes"


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("noise", bytes(range(255, 200, -1))),
        ("cut short", deflated([b'{"method":"ping"}'])[:-4]),
        ("a reference to the previous message", bytes([0xF2, 0x00, 0x11, 0x00, 0x00])),
        ("text that is not UTF-8", deflated([b'"\xff"'])),
    ],
)
def test_a_damaged_message_closes_with_1007(node, name, content):
    wire, stream, _, _ = raw(node, "permessage-deflate")
    with closing(wire):
        wire.sendall(frame(0xC1, deflated([b'{"method":"ping"}'])) + frame(0xC1, content))
        assert close_code(stream) == 1007, name


def test_a_compressed_frame_without_negotiation_closes_with_1002(node):
    wire, stream, _, agreed = raw(node, "x-other")
    with closing(wire):
        assert agreed == []
        wire.sendall(frame(0xC1, deflated([b'{"method":"ping"}'])))
        assert close_code(stream) == 1002

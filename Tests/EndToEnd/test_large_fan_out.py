"""An event loop takes breaks while it sends a large message to many receivers."""

import contextlib
import itertools
import json
import socket
import ssl
import zlib

import pytest

from certificates import needs_openssl
from cluster import Cluster, eventually
from crowd import any_frame, frame, raw
from loop_probes import loop_cpu_seconds, probed_loops
from test_eviction import send
from test_floods import dial
from test_tls import Secure
from wire import Wire

COUNT = 300
LARGE = "x" * 1_000_000
LARGE_BYTES = LARGE.encode()


def rendered(secure, number):
    """Subscribes, and returns the socket, its stream, and a function that finds the message in an event."""
    wire, stream = raw(secure.node, "/graphql/ws", "Sec-WebSocket-Protocol: graphql-transport-ws")
    send(wire, type="connection_init")
    frame(stream)
    query = f'subscription {{ messages(topic: "large") {{ copy{number}: data }} }}'
    send(wire, type="subscribe", id="1", payload={"query": query})
    return wire, stream, lambda event: event.get("payload", {}).get("data", {}).get("messages", {}).get(f"copy{number}")


def copied(secure, _, **options):
    wire, stream = raw(secure.node, "/live", **options)
    send(wire, id=1, method="subscribe", attributes={"topicName": "large"})
    while json.loads(frame(stream)[1]).get("id") != 1:
        pass
    return wire, stream, lambda event: event.get("data")


def encrypted(secure, number):
    def connect(_):
        wire = dial(secure.address)
        wire.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        wire = secure.context.wrap_socket(wire, server_hostname="127.0.0.1", session=secure.session)
        secure.session = secure.session or wire.session
        return wire

    return copied(secure, number, dial=connect)


def abridged(text):
    """Replaces `LARGE` with a word, because parsing it for every subscriber would take seconds."""
    start = text.find(LARGE_BYTES[:8])
    if start < 0 or not text.startswith(LARGE_BYTES, start):
        return text
    return text[:start] + b"large" + text[start + len(LARGE_BYTES) :]


@contextlib.contextmanager
def audience(folder, subscriber, count):
    """Yields a node, and a function that publishes messages and checks that every subscriber gets them in order."""
    (folder / "roost.yaml").write_text("loops: 1\nlimits: {ping-seconds: 600, pong-seconds: 1200}\n")
    secure = Secure(folder, "--config", str(folder / "roost.yaml"))
    # Resuming a TLS 1.2 session needs no key exchange, which would take most of the test's time.
    secure.context, secure.session = secure.authority.context(ssl.TLSVersion.TLSv1_2), None
    with secure.cluster, contextlib.ExitStack() as stack:
        secure.node.call("POST", "/api/v1/topics", {"name": "large"})
        publisher = stack.enter_context(contextlib.closing(Wire(secure.node)))
        readers = []
        for number in range(count):
            wire, stream, message_of = subscriber(secure, number)
            stack.enter_context(wire)
            readers.append((stack.enter_context(stream), message_of))
        eventually("all have subscribed", lambda: secure.node.metric("roost_subscriptions") == count)

        def broadcast(*messages):
            for message in messages:
                publisher.say("publish", topicName="large", message=message)
            expected = [abridged(message.encode()).decode() for message in messages]
            for stream, message_of in readers:
                for message in expected:
                    received = None
                    while received is None:
                        received = message_of(json.loads(abridged(frame(stream)[1])))
                    is_expected = received == message  # keeps pytest from comparing megabytes for its report
                    assert is_expected, f"expected {message[:10]}, got {received[:10]}"

        yield secure.node, broadcast


@needs_openssl
@pytest.mark.parametrize("subscriber", [rendered, encrypted])
def test_a_loop_answers_pings_during_one_large_fan_out(tmp_path, subscriber):
    with audience(tmp_path, subscriber, COUNT) as (node, broadcast):
        with probed_loops(node, 1) as delays:
            total = loop_cpu_seconds(node, lambda: broadcast(LARGE))
        assert max(delay for delay, _ in delays) < total / 3


@needs_openssl
@pytest.mark.parametrize("subscriber, count, large", [(rendered, 50, 4), (encrypted, 50, 4), (copied, 280, 1)])
def test_receivers_that_wait_for_their_turn_get_all_messages_in_order(tmp_path, subscriber, count, large):
    with audience(tmp_path, subscriber, count) as (_, broadcast):
        broadcast("first", *(f"{number}{text}" for number in range(large) for text in (LARGE, "small")))
        broadcast("last")


def next_text(stream):
    """Skips pings, and decompresses the message if necessary."""
    while True:
        is_compressed = stream.peek(1)[0] & 0x40
        opcode, payload = any_frame(stream)
        if opcode != 0x09:
            return zlib.decompressobj(-15).decompress(payload + b"\0\0\xff\xff") if is_compressed else payload


def test_consumers_with_more_formats_than_the_cache_holds_wait_for_their_turn(tmp_path):
    deflate = "Sec-WebSocket-Extensions: permessage-deflate"
    offers = [], [deflate], [f"{deflate}; server_max_window_bits=9"]
    formats = list(itertools.product(["plain", "base64", "compact"], offers))
    requests = {"open-consumer": {"expiry": 0, "ackTimeout": 600_000}, "consume": {"topicName": "large"}}
    (tmp_path / "roost.yaml").write_text("loops: 1\nlimits: {ping-seconds: 600, pong-seconds: 1200}\n")
    with Cluster(1, "--config", str(tmp_path / "roost.yaml")) as cluster, contextlib.ExitStack() as stack:
        node, streams = cluster[0], []
        node.call("POST", "/api/v1/topics", {"name": "large"})
        for number, (encoding, offer) in enumerate(formats * 45):
            wire, stream = raw(node, f"/live?encoding={encoding}", *offer)
            stack.enter_context(wire)
            streams.append(stack.enter_context(stream))
            requests["open-consumer"]["consumer"] = f"c{number}"
            for method, attributes in requests.items():
                send(wire, id=1, method=method, attributes=attributes)
                while json.loads(next_text(stream)).get("id") != 1:
                    pass
        publisher = stack.enter_context(contextlib.closing(Wire(node)))
        for message in LARGE, "small":
            publisher.say("publish", topicName="large", message=message)
        for stream in streams:
            assert [len(next_text(stream)) > len(LARGE) for _ in range(2)] == [True, False]
        # One step encodes at most 34 bodies. The few formats that it has left out then fit into the cache.
        assert node.metric("roost_event_encodings_total") < 50


def test_a_large_message_is_encoded_once_for_all_compression_windows(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    deflate = "Sec-WebSocket-Extensions: permessage-deflate"
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        node, streams = cluster[0], []
        node.call("POST", "/api/v1/topics", {"name": "large"})
        for offer in [], [deflate], [f"{deflate}; server_max_window_bits=9"]:
            wire, stream = raw(node, "/live", *offer)
            stack.enter_context(wire)
            streams.append(stack.enter_context(stream))
            send(wire, id=1, method="subscribe", attributes={"topicName": "large"})
            while json.loads(next_text(stream)).get("id") != 1:
                pass
        stack.enter_context(contextlib.closing(Wire(node))).say("publish", topicName="large", message=LARGE)
        for stream in streams:
            assert json.loads(next_text(stream))["data"] == LARGE
        assert node.metric("roost_event_encodings_total") == 1

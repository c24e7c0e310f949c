"""Sends invalid input. The client gets an error or a close code, and other clients are not affected."""

import random
import socket

import pytest

from crowd import close_code, raw
from live import LIMIT, Refused
from wire import masked


@pytest.fixture
def bystander(node, connect_client, topic):
    """Another client. After each test, it must still be able to publish and receive."""
    client = connect_client(node)
    client.create(topic)
    client.subscribe(topic)
    yield client
    client.publish(topic, "still here", ack="stored")
    assert client.event()["data"] == "still here"


@pytest.mark.parametrize(
    "text",
    ["", "nonsense", "{", "[]", "7", "null", '{"method":7}', '{"attributes":{}}',
     '{"method":"subscribe","attributes":[]}', '{"method":"subscribe","attributes":{"topicName":7}}', "[" * 100_000,
     '{"method":"subscribe"}'],
    ids=lambda text: text[:20] or "empty",
)  # fmt: skip
def test_invalid_requests_are_refused_and_the_connection_stays_open(node, connect_client, bystander, text):
    client = connect_client(node)
    client.send(text)
    answer = client.other()
    assert answer["type"] == "response" and answer["ok"] is False
    assert answer["code"] == "INVALID_MESSAGE" and answer["error"]
    client.ask("list-topic")


def test_the_error_names_an_unknown_method(node, connect_client, bystander):
    client = connect_client(node)
    with pytest.raises(Refused, match="INVALID_MESSAGE.*jump-topic"):
        client.ask("jump-topic")


def test_unsupported_requests_have_a_clear_error_code(node, connect_client, topic, bystander):
    client = connect_client(node)
    for method, attributes in [
        ("presence", {"topicName": topic}),
        ("create-topic", {"topicName": f"{topic}/table", "kind": "table"}),
    ]:
        try:
            client.ask(method, **attributes)
        except Refused as refusal:
            assert refusal.code in ("NOT_SUPPORTED", "QUERY_ERROR"), f"{method}: {refusal}"


def test_a_message_over_the_limit_closes_with_1009(node, connect_client, bystander, topic):
    client = connect_client(node)
    client.send({"method": "publish", "attributes": {"topicName": topic, "message": "x" * (2 << 20)}})
    assert client.expect_close() == 1009


def test_a_message_just_below_the_limit_is_accepted(node, connect_client, bystander, topic):
    client = connect_client(node)
    client.publish(topic, "x" * ((1 << 20) - 4_000))
    assert len(bystander.event()["data"]) == (1 << 20) - 4_000


def test_invalid_utf_8_closes_with_1007(node, bystander):
    wire, stream = raw(node)
    with wire:
        wire.sendall(masked(0x81, b'{"method":"\xff\xfe"}'))
        assert close_code(stream) == 1007


def test_a_frame_without_a_mask_closes_with_1002(node, bystander):
    wire, stream = raw(node)
    with wire:
        wire.sendall(b"\x81\x02{}")
        assert close_code(stream) == 1002


@pytest.mark.parametrize(
    "frame",
    [masked(0x83, b"x"), masked(0xF1, b"x"), masked(0x80, b"x"), masked(0x09, b"x"), b"\x89\xfe\x00\x7e" + bytes(130)],
    ids=["reserved opcode", "reserved bits", "continuation without a start", "fragmented ping", "long ping"],
)
def test_an_invalid_frame_closes_with_1002(node, bystander, frame):
    wire, stream = raw(node)
    with wire:
        wire.sendall(frame)
        assert close_code(stream) == 1002


def test_bytes_that_are_not_http_close_the_connection(node, bystander):
    host, port = node.front.split(":")
    noise = random.Random(1)
    # The bytes 0x10 to 0x1F start an MQTT packet, and the node would wait for the rest of that packet.
    for first in [*range(0x10), *range(0x20, 0x100)]:
        with socket.create_connection((host, int(port)), LIMIT) as wire:
            wire.sendall((bytes([first]) + noise.randbytes(511)).replace(b"\n", b" ") + b"\r\n\r\n")
            try:
                while wire.recv(4096):
                    pass
            except ConnectionResetError:
                pass  # a reset is fine too


def test_an_upgrade_at_an_unknown_endpoint_gets_404(node, bystander):
    host, port = node.front.split(":")
    with socket.create_connection((host, int(port)), LIMIT) as wire:
        wire.sendall(
            f"GET /nowhere HTTP/1.1\r\nHost: {node.front}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n".encode()
        )
        assert b" 404 " in wire.makefile("rb").readline()


def test_clients_that_disconnect_in_the_middle_of_a_frame_do_not_disturb_others(node, bystander):
    for _ in range(20):
        wire, _ = raw(node)
        wire.sendall(b"\x81\xfe\x10\x00\x00\x00\x00\x00{")
        wire.close()

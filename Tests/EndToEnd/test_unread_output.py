"""Output that a TLS client does not read takes little more memory than its size, and cannot fill the node."""

import contextlib
import http.client
import json
import socket
from types import SimpleNamespace

import pytest

from bystanders import MEBIBYTE, memory
from certificates import Authority, needs_openssl
from cluster import eventually, free_port
from crowd import evicted, frame, narrow_connection
from test_allocations import counting_node, needs_compiler
from test_busy_loop import stopped
from test_eviction import CONFIGURATION, MEMORY, ROOT, tls_subscriber
from test_tls import Secure
from tokens import auth_flags
from wire import Wire

LARGE = b"GET /openapi.json HTTP/1.1\r\nHost: localhost\r\n\r\n"
SMALL = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"
CREATE = (
    b"POST /api/v1/topics HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 15\r\n\r\n"
    b'{"name":"last"}'
)

pytestmark = needs_openssl


@pytest.fixture
def counted(tmp_path, monkeypatch):
    """A TLS node that counts its allocations. Its sockets accept at most about 128 KiB."""
    monkeypatch.setenv("ROOST_LOOPS", "1")
    authority, address = Authority(tmp_path, "authority"), f"127.0.0.1:{free_port()}"
    certificate, key = authority.issue("node", "node")
    (tmp_path / "roost.yaml").write_text(f"limits: {{memory-bytes: {256 * MEBIBYTE}}}\n")
    flags = ["--tls-listen", address, "--tls-certificate-file", str(certificate), "--tls-key-file", str(key)]
    with counting_node(tmp_path, *flags, "--config", str(tmp_path / "roost.yaml")) as (node, counts):
        node.call("POST", "/api/v1/topics", {"name": "large"})
        yield SimpleNamespace(
            node=node, address=address, context=authority.context(), allocated=lambda: counts().bytes_in_use
        )


def connect(address, context):
    wire = narrow_connection(SimpleNamespace(front=address))
    wire.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16_384)
    return context.wrap_socket(wire, server_hostname="127.0.0.1")


def read_body(stream):
    assert stream.readline().startswith(b"HTTP/1.1 20")
    return stream.read(int(http.client.parse_headers(stream)["Content-Length"]))


@needs_compiler
def test_small_responses_behind_a_full_socket_take_little_memory(counted):
    node = counted.node
    document = node.call("GET", "/openapi.json")[1]
    with connect(counted.address, counted.context) as wire, wire.makefile("rb") as stream:
        before = counted.allocated()
        # The responses fill the socket, but stay below the high watermark. So the node reaches the last request.
        wire.sendall(LARGE * 2 + SMALL * 120 + CREATE)
        eventually("the node has answered", lambda: node.call("GET", "/api/v1/topics/last")[0] == 200)
        assert counted.allocated() - before < 3 * MEBIBYTE
        bodies = [read_body(stream) for _ in range(123)]
        assert json.loads(bodies[0]) == json.loads(bodies[1]) == document


@needs_compiler
def test_small_messages_behind_a_full_socket_take_little_memory(counted):
    wire, stream = tls_subscriber(counted, 0)
    with wire, stream, contextlib.closing(Wire(counted.node)) as publisher:

        def publish(message):
            publisher.say("publish", id="next", topicName="large", message=message)
            publisher.answer("next")

        messages = ["x" * 220_000, *map(str, range(200))]
        publish(messages[0])
        before = counted.allocated()
        for message in messages[1:]:
            publish(message)
        assert counted.allocated() - before < 3 * MEBIBYTE
        for message in messages:
            assert json.loads(frame(stream)[1])["data"] == message


def test_unread_responses_to_clients_without_a_token_do_not_exceed_the_limit_by_much(tmp_path, monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    secure = Secure(tmp_path, *auth_flags(tmp_path, CONFIGURATION))
    secure.node.token = ROOT
    context = secure.authority.context()
    with secure.cluster, contextlib.ExitStack() as stack:
        wires = []
        for _ in range(400):
            with contextlib.suppress(OSError):  # the node may close connections at any time
                wires.append(stack.enter_context(connect(secure.address, context)))
                wires[-1].sendall(SMALL)  # starts HTTP, so that the later requests arrive together
        with stopped(secure.node):
            for wire in wires:
                with contextlib.suppress(OSError):
                    wire.sendall(LARGE * 8)
        eventually("the node has closed connections", lambda: evicted(secure.node) >= 200)
        assert memory(secure.node, "VmHWM") - memory(secure.node, "RssFile") < MEMORY + 32 * MEBIBYTE

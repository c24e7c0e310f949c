"""TLS key updates (RFC 8446 §4.6.3) take turns with other work, even if their senders close at once."""

import hmac
import os
import socket
import ssl
import struct
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305

from certificates import needs_openssl
from cluster import LIMIT, eventually
from crowd import address, raise_own_limit, raw
from test_busy_loop import stopped
from test_tls import Secure
from wire import masked

COUNT = 60
# The last byte of a content is its type.
DATA = b"\x17"
KEY_UPDATE = b"\x18\0\0\1\0\x16"


def expand(secret, label, length):
    info = struct.pack(">HB", length, len(label) + 6) + b"tls13 " + label + b"\0\1"
    return hmac.digest(secret, info, "sha256" if len(secret) == 32 else "sha384")[:length]


def encrypt(contents, suite, secret):
    """Yields a record for each content. The client must have sent exactly one record so far."""
    sequence = 1
    for content in contents:
        key = expand(secret, b"key", 16 if "128" in suite else 32)
        nonce = (int.from_bytes(expand(secret, b"iv", 12), "big") ^ sequence).to_bytes(12, "big")
        head = b"\x17\3\3" + struct.pack(">H", len(content) + 16)
        yield head + (AESGCM if "AES" in suite else ChaCha20Poly1305)(key).encrypt(nonce, content, head)
        sequence += 1
        if content == KEY_UPDATE:
            secret, sequence = expand(secret, b"traffic upd", len(secret)), 0


def create_topic(name):
    return masked(0x81, b'{"method":"create-topic","attributes":{"name":"%s"}}' % name.encode())


class Server:
    """A node with one event loop, and clients that encrypt their own records."""

    def __init__(self, folder, stack):
        (folder / "roost.yaml").write_text("loops: 1\nlimits: {ping-seconds: 600, pong-seconds: 1200}\n")
        self.secure, self.stack = Secure(folder, "--config", str(folder / "roost.yaml")), stack
        self.context = self.secure.authority.context(ssl.TLSVersion.TLSv1_3)
        self.context.keylog_filename = folder / "keys"
        self.keys = stack.enter_context((folder / "keys").open())
        (self.node,) = stack.enter_context(self.secure.cluster)
        self.node.call("POST", "/api/v1/topics", {"name": "open"})

    def subscribe(self, source="127.0.0.1"):
        def connect(_):
            plain = socket.create_connection(address(SimpleNamespace(front=self.secure.address)), LIMIT, (source, 0))
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return self.context.wrap_socket(plain, server_hostname="127.0.0.1")

        return raw(self.node, "/live?topics=open", dial=connect)

    def prepare(self, contents):
        """Returns the plain socket of a new subscriber, and its records with these contents."""
        wire, stream = self.subscribe()
        secret = self.keys.read().split("CLIENT_TRAFFIC_SECRET_0")[-1].split()[1]
        with wire, stream:
            plain = self.stack.enter_context(socket.socket(fileno=os.dup(wire.fileno())))
            plain.settimeout(LIMIT)
            return plain, list(encrypt(contents, wire.cipher()[0], bytes.fromhex(secret)))

    def await_subscribers(self, count):
        eventually(f"{count} clients are subscribed", lambda: self.node.metric("roost_subscriptions") == count)

    def has_topic(self, name):
        return self.node.call("GET", f"/api/v1/topics/{name}")[0] == 200


@pytest.fixture
def server(tmp_path):
    with ExitStack() as stack:
        yield Server(tmp_path, stack)


@needs_openssl
@pytest.mark.parametrize("closes", [True, False], ids=["closing", "waiting"])
def test_input_with_many_key_updates_needs_a_turn(server, closes):
    def between_key_updates(data):
        return [content for byte in data for content in [KEY_UPDATE] * 25 + [bytes([byte]) + DATA]]

    def created():
        return sum(server.has_topic(f"t{number}") for number in range(COUNT))

    inputs = [server.prepare(between_key_updates(create_topic(f"t{number}"))) for number in range(COUNT)]
    honest, _ = map(server.stack.enter_context, server.subscribe(source="127.0.0.2"))
    server.await_subscribers(COUNT + 1)
    # The loop must find all input at once, however slowly this process runs.
    with stopped(server.node):
        for plain, records in inputs:
            plain.sendall(b"".join(records))
            if closes:
                plain.shutdown(socket.SHUT_WR)
        honest.sendall(masked(0x81, b'{"method":"create-topic","attributes":{"name":"honest"}}'.ljust(3_000)))
        honest.shutdown(socket.SHUT_WR)
    eventually("the honest request has run", lambda: server.has_topic("honest"))
    if closes:
        server.await_subscribers(0)
        assert created() < COUNT
    else:
        eventually("all requests have run", lambda: created() == COUNT)


@needs_openssl
def test_a_few_key_updates_on_each_of_many_connections_need_a_turn(server):
    """No single read is slow enough to attract attention."""
    raise_own_limit()
    count, pong = 1_500, masked(0x8A, b"") + DATA
    contents = [pong, pong, *([KEY_UPDATE] * 30 + [pong]) * 2]
    inputs = [server.prepare([*contents, create_topic(f"t{number}") + DATA]) for number in range(count)]
    server.await_subscribers(count)
    # SwiftNIO serves more sockets in one iteration after it has found many that are ready.
    for index in range(2):
        with stopped(server.node):
            for plain, records in inputs:
                plain.sendall(records[index])
        server.await_subscribers(count)
    with stopped(server.node):
        for plain, records in inputs:
            plain.sendall(b"".join(records[2:]))
            plain.shutdown(socket.SHUT_WR)
    server.await_subscribers(0)
    assert not all(server.has_topic(f"t{number}") for number in reversed(range(count)))

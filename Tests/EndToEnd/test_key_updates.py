"""TLS key updates (RFC 8446 §4.6.3) take turns with other work, even if their senders close at once."""

import hmac
import os
import socket
import ssl
import struct
from contextlib import ExitStack

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305

from certificates import needs_openssl
from cluster import LIMIT, eventually
from crowd import raw
from test_busy_loop import stopped
from test_floods import dial
from test_tls import Secure
from wire import masked

COUNT = 60
KEY_UPDATE = b"\x18\0\0\1\0\x16"


def expand(secret, label, length):
    info = struct.pack(">HB", length, len(label) + 6) + b"tls13 " + label + b"\0\1"
    return hmac.digest(secret, info, "sha256" if len(secret) == 32 else "sha384")[:length]


def between_key_updates(data, suite, secret):
    """Encrypts `data` with 25 key updates before each byte. The client must have sent exactly one record so far."""
    records, sequence = [], 1
    for byte in data:
        for content in [KEY_UPDATE] * 25 + [bytes([byte, 0x17])]:
            key = expand(secret, b"key", 16 if "128" in suite else 32)
            nonce = (int.from_bytes(expand(secret, b"iv", 12), "big") ^ sequence).to_bytes(12, "big")
            head = b"\x17\3\3" + struct.pack(">H", len(content) + 16)
            records.append(head + (AESGCM if "AES" in suite else ChaCha20Poly1305)(key).encrypt(nonce, content, head))
            sequence += 1
            if content == KEY_UPDATE:
                secret, sequence = expand(secret, b"traffic upd", len(secret)), 0
    return b"".join(records)


@needs_openssl
@pytest.mark.parametrize("closes", [True, False], ids=["closing", "waiting"])
def test_input_with_many_key_updates_needs_a_turn(tmp_path, closes):
    def connect(_):
        return context.wrap_socket(dial(secure.address), server_hostname="127.0.0.1")

    def subscriptions():
        return node.metric("roost_subscriptions")

    def created():
        return sum(node.call("GET", f"/api/v1/topics/t{number}")[0] == 200 for number in range(COUNT))

    (tmp_path / "roost.yaml").write_text("loops: 1\nlimits: {ping-seconds: 600, pong-seconds: 1200}\n")
    secure = Secure(tmp_path, "--config", str(tmp_path / "roost.yaml"))
    node, context = secure.node, secure.authority.context(ssl.TLSVersion.TLSv1_3)
    context.keylog_filename = tmp_path / "keys"
    with secure.cluster, ExitStack() as stack:
        node.call("POST", "/api/v1/topics", {"name": "open"})
        inputs = []
        for number in range(COUNT):
            wire, stream = raw(node, "/live?topics=open", dial=connect)
            secret = (tmp_path / "keys").read_text().split("CLIENT_TRAFFIC_SECRET_0")[-1].split()[1]
            request = b'{"method":"create-topic","attributes":{"name":"t%d"}}' % number
            data = bytes([0x81, 0x80 | len(request), 0, 0, 0, 0]) + request
            with wire, stream:
                plain = stack.enter_context(socket.socket(fileno=os.dup(wire.fileno())))
                plain.settimeout(LIMIT)
                inputs.append((plain, between_key_updates(data, wire.cipher()[0], bytes.fromhex(secret))))
        honest, _ = map(stack.enter_context, raw(node, "/live?topics=open", dial=connect))
        eventually("all have subscribed", lambda: subscriptions() == COUNT + 1)
        # The loop must find all input at once, however slowly this process runs.
        with stopped(node):
            for plain, records in inputs:
                plain.sendall(records)
                if closes:
                    plain.shutdown(socket.SHUT_WR)
            honest.sendall(masked(0x81, b'{"method":"create-topic","attributes":{"name":"honest"}}'.ljust(3_000)))
            honest.shutdown(socket.SHUT_WR)
        eventually("the honest request has run", lambda: node.call("GET", "/api/v1/topics/honest")[0] == 200)
        if closes:
            eventually("all sessions have ended", lambda: subscriptions() == 0)
            assert created() < COUNT
        else:
            eventually("all requests have run", lambda: created() == COUNT)

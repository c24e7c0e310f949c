"""Many connections, each within its limits, together use more memory than the node has. The node closes them."""

import contextlib
import json

import pytest

from bystanders import MEBIBYTE, Bystanders, memory
from certificates import needs_openssl
from cluster import Cluster, eventually
from crowd import closed
from test_floods import dial
from test_tls import Secure
from tokens import auth_flags, token
from wire import Wire, masked

EVE, ROOT = token("eve", ["user"]), token("root", ["admin"])
MEMORY = 48 * MEBIBYTE
CONFIGURATION = f"limits: {{memory-bytes: {MEMORY}}}\npusher:\n  2: {{key: shop, secret: secret}}\n"
MEGABYTE = bytes(1_000_000)
POST = f"POST /api/v1/topics HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {EVE}\r\n"
UNFINISHED_POST = f"{POST}Content-Type: application/json\r\nContent-Length: 1000001\r\n\r\n".encode() + MEGABYTE


def unfinished_message(node):
    return Wire(node, token=EVE).socket, masked(0x01, b" " * 1_000_000)


def unfinished_request(node):
    return dial(node.front), UNFINISHED_POST


def pusher_channels(node):
    """Needs no token."""
    events = ({"event": "pusher:subscribe", "data": {"channel": f"{number:0160}"}} for number in range(1_000))
    return Wire(node, "/app/shop?protocol=7").socket, b"".join(masked(0x81, json.dumps(e).encode()) for e in events)


def assert_survives(node, attack):
    """Opens connections that each hold about 1 MB, until the node has closed 20 of them."""
    with Bystanders(node, growth=1 << 40), contextlib.ExitStack() as stack:
        for _ in range(100):
            client, data = attack(node)
            stack.enter_context(client)
            with contextlib.suppress(OSError):  # the node may close this connection already
                client.sendall(data)
            if closed(node, "memory") >= 20:
                break
        eventually("the node has closed connections", lambda: closed(node, "memory") >= 20)
        # Resident memory includes the program's code, and free parts of the heap.
        eventually("the node has freed their memory", lambda: memory(node) < MEMORY + 64 * MEBIBYTE)
    assert "closes the connections that use the most memory" in node.log.read_text()


@pytest.mark.parametrize("attack", [unfinished_message, unfinished_request, pusher_channels])
def test_the_node_closes_the_connections_that_fill_its_memory(tmp_path, attack):
    with Cluster(1, *auth_flags(tmp_path, CONFIGURATION), token=ROOT) as cluster:
        assert_survives(cluster[0], attack)


@needs_openssl
def test_the_node_closes_tls_connections_that_fill_its_memory(tmp_path):
    secure = Secure(tmp_path, *auth_flags(tmp_path, CONFIGURATION))
    secure.node.token = ROOT
    context = secure.authority.context()

    def attack(_):
        return context.wrap_socket(dial(secure.address), server_hostname="127.0.0.1"), UNFINISHED_POST

    with secure.cluster:
        assert_survives(secure.node, attack)

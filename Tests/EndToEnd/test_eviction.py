"""Many connections, each within its limits, together use more memory than the node has. The node closes them."""

import contextlib
import json
import socket
from types import SimpleNamespace

import pytest

from bystanders import MEBIBYTE, Bystanders, memory
from certificates import needs_openssl
from cluster import Cluster, eventually
from crowd import DISCONNECTED, address, evicted, frame, narrow_connection, raise_own_limit, raw, upgrade
from node_threads import frozen, named_threads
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
    """Opens connections that each hold about 1 MB, until the node has closed 20 and its memory guard has acted."""

    def connect():
        client, data = attack(node)
        stack.enter_context(client)
        with contextlib.suppress(OSError):  # the node may close this connection already
            client.sendall(data)

    def provoke_guard():
        connect()
        return "closes the connections that use the most memory" in node.log.read_text()

    with Bystanders(node, growth=1 << 40), contextlib.ExitStack() as stack:
        for _ in range(100):
            connect()
            if evicted(node) >= 20:
                break
        eventually("the node has closed connections", lambda: evicted(node) >= 20)
        # During a fast burst, the event loops can free the memory before the guard's next check. So keep attacking.
        eventually("the memory guard has acted", provoke_guard)
        # Resident memory includes the program's code, and free parts of the heap.
        eventually("the node has freed their memory", lambda: memory(node, "VmRSS") < MEMORY + 64 * MEBIBYTE)


@pytest.mark.parametrize("attack", [unfinished_message, unfinished_request, pusher_channels])
def test_the_node_closes_the_connections_that_fill_its_memory(tmp_path, attack):
    with Cluster(1, *auth_flags(tmp_path, CONFIGURATION), token=ROOT) as cluster:
        assert_survives(cluster[0], attack)


def test_small_pongs_count_towards_the_memory_of_their_connection(monkeypatch, tmp_path):
    """Needs no token. A pong has two bytes, but takes about 250 while it waits for a client that does not read."""
    monkeypatch.setenv("ROOST_LOOPS", "1")

    def dial_narrow(node):
        client = socket.socket()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 536)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.connect(address(node))
        return client

    def send_pings():
        for _ in range(1_000):
            for client in clients:
                with contextlib.suppress(OSError):  # the node may have closed this connection
                    client.sendall(masked(0x89, b""))
            # Waiting for a reply keeps the node from answering several pings in one write.
            pacer.say("list-topic", id="pace")
            pacer.answer("pace")
        return "the node is above limits.memory-bytes" in node.log.read_text()

    with Cluster(1, *auth_flags(tmp_path, CONFIGURATION), token=ROOT) as (node,), contextlib.ExitStack() as stack:
        pacer = stack.enter_context(contextlib.closing(Wire(node, token=ROOT)))
        clients = [stack.enter_context(dial_narrow(node)) for _ in range(12)]
        for client in clients:
            client.sendall(upgrade(node, "/app/shop?protocol=7"))
            client.recv(1)
            client.sendall(masked(0x89, bytes(125)) * 290)  # the pongs fill the socket
        eventually("the memory is full", send_pings)
        first_warning = next(line for line in node.log.read_text().splitlines() if "the node is above limits" in line)
        assert "it closes the connections that use the most memory" in first_warning


@needs_openssl
def test_the_node_closes_tls_connections_that_fill_its_memory(tmp_path):
    secure = Secure(tmp_path, *auth_flags(tmp_path, CONFIGURATION))
    secure.node.token = ROOT
    context = secure.authority.context()

    def attack(_):
        # The first write does the handshake, because the node may close the connection during the handshake too.
        wire = context.wrap_socket(dial(secure.address), server_hostname="127.0.0.1", do_handshake_on_connect=False)
        return wire, UNFINISHED_POST

    with secure.cluster:
        assert_survives(secure.node, attack)


def open_websocket(secure, is_secure, path, *lines):
    """Returns the socket of a WebSocket with small buffers, and a stream for reading from it."""

    def connect(node):
        wire = narrow_connection(SimpleNamespace(front=secure.address) if is_secure else node)
        wire.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16_384)
        wire.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return secure.context.wrap_socket(wire, server_hostname="127.0.0.1") if is_secure else wire

    return raw(secure.node, path, *lines, dial=connect)


def send(wire, **message):
    wire.sendall(masked(0x81, json.dumps(message).encode()))


def tls_subscriber(secure, _):
    wire, stream = open_websocket(secure, True, "/live")
    send(wire, id=1, method="subscribe", attributes={"topicName": "large"})
    while json.loads(frame(stream)[1]).get("id") != 1:
        pass
    return wire, stream


def graphql_subscriber(secure, number):
    """Each subscriber has its own name for the field, so it needs its own copy of a message."""
    wire, stream = open_websocket(secure, False, "/graphql/ws", "Sec-WebSocket-Protocol: graphql-transport-ws")
    send(wire, type="connection_init")
    frame(stream)
    query = f'subscription {{ messages(topic: "large") {{ copy{number}: data }} }}'
    send(wire, type="subscribe", id="1", payload={"query": query})
    return wire, stream


@contextlib.contextmanager
def crowded_node(folder, subscriber, count):
    """Yields a node, and the streams of `count` subscribers of the topic `large`."""
    (folder / "roost.yaml").write_text(f"limits: {{memory-bytes: {MEMORY}}}\n")
    secure = Secure(folder, "--config", str(folder / "roost.yaml"))
    secure.context = secure.authority.context()
    with secure.cluster, contextlib.ExitStack() as stack:
        secure.node.call("POST", "/api/v1/topics", {"name": "large"})
        streams = []
        for number in range(count):
            wire, stream = subscriber(secure, number)
            stack.enter_context(wire)
            streams.append(stack.enter_context(stream))
        eventually("all have subscribed", lambda: secure.node.metric("roost_subscriptions") == count)
        yield secure.node, streams


def publish_megabyte(node):
    # A node that is short of memory may close the publisher's connection too.
    with contextlib.suppress(OSError, AssertionError), contextlib.closing(Wire(node)) as wire:
        wire.say("publish", id="large", topicName="large", message="x" * 1_000_000)
        wire.answer("large")


@needs_openssl
@pytest.mark.parametrize("subscriber", [tls_subscriber, graphql_subscriber])
def test_the_copies_of_one_message_do_not_exceed_the_limit_by_much(monkeypatch, tmp_path, subscriber):
    monkeypatch.setenv("ROOST_LOOPS", "1")  # each loop also caches 16 MiB of large messages
    with crowded_node(tmp_path, subscriber, 150) as (node, _):
        for _ in range(6):  # the kernel takes up to 4 MiB for each connection
            publish_megabyte(node)
        eventually("the node has closed connections", lambda: evicted(node) > 0)
        assert memory(node, "VmHWM") < MEMORY + 104 * MEBIBYTE


@needs_openssl
@pytest.mark.parametrize("count, sharers, size", [(200, 2, 1_000_000), (900, 1, 64_000)], ids=["pairs", "queued"])
def test_a_fan_out_stops_making_copies_in_a_critical_shortage(monkeypatch, tmp_path, count, sharers, size):
    monkeypatch.setenv("ROOST_LOOPS", "1")

    def subscriber(secure, number):
        return graphql_subscriber(secure, number // sharers)

    with crowded_node(tmp_path, subscriber, count) as (node, streams), contextlib.closing(Wire(node)) as wire:
        wire.say("publish", id="large", topicName="large", message="x" * size)
        for stream in streams:  # the fan-out has ended when each subscriber is served or closed
            with contextlib.suppress(*DISCONNECTED):
                stream.read(1)
        assert memory(node, "VmHWM") - memory(node, "RssFile") < 2 * MEMORY


def test_one_message_cannot_double_the_windows_of_all_consumers(monkeypatch):
    """The table of a window is full at 192 deliveries. The full tables take most of the node's memory."""
    monkeypatch.setenv("ROOST_LOOPS", "1")
    raise_own_limit()
    limit = 128 * MEBIBYTE
    with Cluster(1, "--limits-memory-bytes", str(limit)) as cluster, contextlib.ExitStack() as stack:
        node = cluster[0]
        node.call("POST", "/api/v1/topics", {"name": "jobs"})
        publisher, *wires = [stack.enter_context(contextlib.closing(Wire(node))) for _ in range(1_400)]
        for number, wire in enumerate(wires):
            wire.say("open-consumer", id="open", consumer=f"c{number}", expiry=0, window=1_000, ackTimeout=600_000)
            wire.answer("open")
            wire.say("consume", id="consume", topicName="jobs")
            wire.answer("consume")
        for _ in range(192):
            publisher.say("publish", id="job", topicName="jobs", message=1)
            publisher.answer("job")
        before = evicted(node)
        publisher.say("publish", id="job", topicName="jobs", message=1)
        eventually("the node has closed connections", lambda: evicted(node) > before)
        assert memory(node, "VmHWM") - memory(node, "RssFile") < limit * 4 // 3


@needs_openssl
def test_a_large_message_arrives_intact_over_tls(tmp_path):
    with crowded_node(tmp_path, tls_subscriber, 2) as (node, streams):
        publish_megabyte(node)
        for stream in streams:
            assert json.loads(frame(stream)[1])["data"] == "x" * 1_000_000


@needs_openssl
def test_an_evicted_connection_counts_once(monkeypatch, tmp_path):
    """The node evicts clients for their input. Writing the close frame to a full TLS socket evicts them again."""
    monkeypatch.setenv("ROOST_LOOPS", "1")
    count, wires = 80, []

    def subscriber(secure, number):
        wire, stream = tls_subscriber(secure, number)
        wires.append(wire)
        return wire, stream

    with crowded_node(tmp_path, subscriber, count) as (node, _):
        assert node.call("POST", "/api/v1/topics/large/messages", {"message": "x" * 250_000})[0] == 201
        for wire in wires:
            wire.recv(1)  # waits for the delivery to begin
        # The memory guard would close the connections before the event loop notices a shortage.
        with frozen(named_threads(node, "roost-memory")[0], is_loop=False):
            for wire in wires:
                # With a small buffer, `sendall` returns only when the node has read most of the message.
                wire.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65_536)
                with contextlib.suppress(OSError):
                    wire.sendall(masked(0x01, b" " * 1_000_000))
            # The node closes about two thirds of the clients, so counting them twice would exceed `count`.
            assert 0 < evicted(node) <= count

"""Clients that do not read fill the kernel's socket buffers. A container counts them, so the node must limit them."""

import contextlib
import json
import re
import shutil
import socket
import subprocess
import threading
from pathlib import Path

import pytest

from bystanders import MEBIBYTE, memory
from cluster import Cluster, eventually
from crowd import DISCONNECTED, address, despite_eviction, evicted, parsed, raise_own_limit, raw
from live import LIMIT
from node_threads import frozen, loop_threads, named_threads
from test_floods import dial
from test_strangers import GREETING
from tokens import auth_flags, token
from wire import masked

ROOT = token("root", ["admin"])
MEMORY = 48 * MEBIBYTE
# The size of a new connection's buffer on the smallest nodes.
RECEIVE_BUFFER = 16_384
# The response has about 100 KB, and needs no token.
REQUEST = b"GET /openapi.json HTTP/1.1\r\nHost: localhost\r\n\r\n"
# In seconds. After a minute, timeouts would empty the sockets even without a limit.
BEFORE_TIMEOUTS = 50

# Other tests fill and free so many socket buffers that the kernel shrinks those of these tests. They also change the
# machine's total, from which a node decides when to measure its own sockets.
pytestmark = pytest.mark.alone


@pytest.fixture
def small(tmp_path, monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "2")  # the room for closed connections is divided among the loops
    raise_own_limit()
    with Cluster(1, *auth_flags(tmp_path, f"limits: {{memory-bytes: {MEMORY}}}\n"), token=ROOT) as cluster:
        yield cluster[0]


def queues(port):
    """The unsent and the unread bytes of each socket at `host:port`, including the sockets that the node has closed."""
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
    suffix = f":{int(port.split(':')[1]):04X}"
    # The kernel can list a socket twice if others come and go meanwhile.
    by_peer = {row[2]: row[4] for row in rows if row[1].endswith(suffix)}
    return [[int(count, 16) for count in both.split(":")] for both in by_peer.values()]


def send_queues(node):
    return [unsent for unsent, _ in queues(node.front)]


def slow_connection(node, source="127.0.0.1"):
    wire = socket.socket()
    wire.bind((source, 0))
    wire.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
    wire.settimeout(LIMIT)
    wire.connect(address(node))
    return wire


def request_without_reading(node, hangs_up, source="127.0.0.1"):
    """Returns the socket when the response has begun, or the node has reset the connection. If the client hangs up, the
    node closes the connection after its response."""
    wire = slow_connection(node, source)
    with contextlib.suppress(OSError):
        wire.sendall(REQUEST)
        if hangs_up:
            wire.shutdown(socket.SHUT_WR)
        wire.recv(1, socket.MSG_PEEK)
    return wire


def subscribe_without_reading(node, stack, count, size):
    """Opens `count` WebSockets, and publishes one message of `size` bytes to all of them."""
    subscribe = {"id": 1, "method": "subscribe", "attributes": {"topicName": "news"}}
    assert node.call("POST", "/api/v1/topics", {"name": "news"})[0] == 201
    wires = []
    for _ in range(count):
        wire, stream = raw(node, f"/live?token={ROOT}", dial=slow_connection)
        wires.append(stack.enter_context(wire))
        stream.close()
        wire.sendall(masked(0x81, json.dumps(subscribe).encode()))
        while b'"subscribe"' not in (received := wire.recv(4_096)):
            assert received
    with contextlib.suppress(*DISCONNECTED):  # the broadcast can make the node close this connection too
        node.call("POST", "/api/v1/topics/news/messages", {"message": "x" * size})
    for wire in wires:
        with contextlib.suppress(ConnectionError):
            wire.recv(1, socket.MSG_PEEK)
    return wires


def test_the_node_closes_connections_whose_socket_buffers_fill_its_memory(small):
    with contextlib.ExitStack() as stack:

        def add_clients(count):
            for _ in range(count):
                stack.enter_context(request_without_reading(small, hangs_up=False))
                assert memory(small) < MEMORY * 3 // 4, "only the socket buffers may cause the shortage"
            return "closes the connections that use the most memory" in small.log.read_text()

        add_clients(250)
        # If the buffers grow fast, the node resets sockets instead, which ends the shortage. So go on in small steps.
        eventually("the memory guard has acted", lambda: add_clients(10))
        eventually("the node has closed connections", lambda: evicted(small) > 0, LIMIT)


def test_one_broadcast_cannot_fill_the_memory_with_socket_buffers(small):
    peak, done = [0], threading.Event()

    def watch():
        while not done.wait(0.01):
            peak[0] = max(peak[0], sum(send_queues(small)))

    with contextlib.ExitStack() as stack:
        watcher = threading.Thread(target=watch)
        watcher.start()
        stack.callback(watcher.join)
        stack.callback(done.set)
        subscribe_without_reading(small, stack, 1_500, 120_000)
        # The kernel lists the sockets one by one, so the sum can include some that the node has reset meanwhile.
        assert max(peak[0], sum(send_queues(small))) < 2 * MEMORY


def test_the_node_frees_unread_input_while_its_event_loops_and_its_memory_guard_are_blocked(small):
    with contextlib.ExitStack() as stack:
        wires = [stack.enter_context(raw(small, f"/live?token={ROOT}")[0]) for _ in range(4_000)]
        for loop in loop_threads(small):
            stack.enter_context(frozen(loop))
        stack.enter_context(frozen(named_threads(small, "roost-memory")[0], is_loop=False))
        for wire in wires:
            with contextlib.suppress(ConnectionError):
                wire.sendall(bytes(RECEIVE_BUFFER))
        eventually("the input fits", lambda: sum(unread for _, unread in queues(small.front)) < MEMORY, LIMIT)
    assert despite_eviction(small, lambda: small.call("GET", "/healthz"))[0] == 200


@pytest.mark.skipif(not shutil.which("ss"), reason="ss is not installed")
def test_the_node_resets_a_flood_of_input_as_soon_as_it_is_above_its_limit():
    limit, size = MEMORY, 7_000  # fits into the first window, so it arrives at once
    raise_own_limit()
    with Cluster(1, "--limits-memory-bytes", str(limit)) as cluster, contextlib.ExitStack() as stack:
        node = cluster[0]
        wires = [stack.enter_context(raw(node)[0]) for _ in range(5_400)]
        for loop in loop_threads(node):
            stack.enter_context(frozen(loop))
        # Stay below 112.5% of the limit, where the node resets sockets in any case.
        room = limit * 107 // 100 - memory(node, "RssAnon")
        for wire in wires[:100]:
            wire.sendall(bytes(size))
        # The kernel's overhead is a large part of such small buffers, so measure it.
        sockets = subprocess.check_output(["ss", "-tmn", f"sport = :{address(node)[1]}"], text=True)
        per_socket = sum(map(int, re.findall(r"skmem:\(r(\d+)", sockets))) // 100
        for wire in wires[100 : room // per_socket]:
            with contextlib.suppress(ConnectionError):
                wire.sendall(bytes(size))
        eventually("the node has reset sockets", lambda: "it resets their connections" in node.log.read_text(), LIMIT)


def test_a_small_node_gives_each_socket_a_small_buffer(small):
    with contextlib.ExitStack() as stack:
        subscribe_without_reading(small, stack, 5, 900_000)
        assert 0 < max(send_queues(small)) < 300_000


def test_finished_http_requests_leave_little_in_the_kernel(small):
    with contextlib.ExitStack() as stack:
        for _ in range(200):
            stack.enter_context(request_without_reading(small, hangs_up=True))
        eventually("the node has reset most sockets", lambda: sum(send_queues(small)) < MEMORY / 16, BEFORE_TIMEOUTS)


@pytest.mark.parametrize("size", [60_000, 900_000], ids=["bare socket", "channel"])
def test_subscribers_that_hang_up_leave_little_in_the_kernel(small, size):
    with contextlib.ExitStack() as stack:
        for wire in subscribe_without_reading(small, stack, 100, size):
            with contextlib.suppress(OSError):  # the node may have reset it
                wire.shutdown(socket.SHUT_WR)
        eventually("the node has reset most sockets", lambda: sum(send_queues(small)) < MEMORY / 16, BEFORE_TIMEOUTS)


def test_a_slow_client_gets_the_whole_response_while_another_address_fills_the_kernel(small):
    with request_without_reading(small, hangs_up=True, source="127.0.0.2") as wire, contextlib.ExitStack() as stack:
        port = f":{wire.getsockname()[1]:04X} 09 "  # the state LAST_ACK
        eventually("the node has closed its end", lambda: port in Path("/proc/net/tcp").read_text())
        for _ in range(50):
            stack.enter_context(request_without_reading(small, hangs_up=True))
        status, _, body = parsed(wire.makefile("rb").read())
    assert status == 200 and "paths" in json.loads(body)


def test_closed_connections_keep_few_of_the_open_files(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    cluster = Cluster(1, "--limits-memory-bytes", str(1_024 * MEBIBYTE))  # enough for all their bytes
    node, command = cluster[0], cluster[0].command()
    node.command = lambda: ["prlimit", "--nofile=256:256", *command]
    with cluster, contextlib.ExitStack() as stack:
        for _ in range(40):
            stack.enter_context(request_without_reading(node, hangs_up=True))
        eventually("only a few linger", lambda: 0 < sum(map(bool, send_queues(node))) <= 256 // 32, BEFORE_TIMEOUTS)


def test_strangers_cannot_fill_the_socket_buffers_of_the_bus_port(small):
    with contextlib.ExitStack() as stack:
        strangers = [stack.enter_context(dial(small.bus)) for _ in range(200)]
        # A node that still has to accept them would read the first ones before it sees the input of the others.
        for stranger in strangers:
            stranger.recv(1, socket.MSG_PEEK)
        small.pause()
        sent = 0
        for stranger in strangers:
            stranger.setblocking(False)
            with contextlib.suppress(OSError):
                sent += stranger.send(GREETING + bytes(500_000))  # frames of length 0
        buffered = sum(unread for _, unread in queues(small.bus))
        small.resume()
        if buffered < 32 * MEBIBYTE:
            pytest.skip("this system's socket buffers are too small to fill the memory")
        eventually("the input is gone", lambda: not any(unread for _, unread in queues(small.bus)))
        eventually("strangers are closed", lambda: small.metric("roost_bus_frames_refused_total", reason="unproven"))
        # Without a limit, the node would have read every frame.
        assert 8 * small.metric("roost_bus_frames_refused_total", reason="truncated") < 0.75 * sent

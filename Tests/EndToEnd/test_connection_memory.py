"""Thousands of connections that send next to nothing must not fill a node's memory."""

import contextlib
from urllib.parse import urlencode

import pytest

from bystanders import MEBIBYTE, memory
from cluster import Cluster, eventually
from crowd import connection, despite_eviction, evicted, raise_own_limit, reset

COUNT = 8_000
GET = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"
UNFINISHED_POST = b"POST /api/v1/topics HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000\r\n\r\n{"


@contextlib.contextmanager
def crowded_node(folder, limit):
    """Starts a node with this memory limit. Yields the node and `COUNT` connections that have sent nothing."""
    if raise_own_limit() < 2 * COUNT:
        pytest.skip("the limit on open files is too low")
    (folder / "roost.yaml").write_text(f"limits: {{memory-bytes: {limit}, head-seconds: 300}}\n")
    with Cluster(1, "--config", str(folder / "roost.yaml")) as (node,), contextlib.ExitStack() as stack:
        wires = []
        for _ in range(COUNT):
            with contextlib.suppress(ConnectionError):
                wires.append(connection(node))
                stack.callback(reset, wires[-1])
        yield node, wires


def test_the_kernel_memory_of_idle_connections_counts(tmp_path):
    # The connections take about 4 MiB in the process, and 30 MiB in the kernel.
    with crowded_node(tmp_path, 32 * MEBIBYTE) as (node, _):
        eventually("the node has closed connections", lambda: evicted(node) > 0)


@pytest.mark.parametrize("request_bytes", [GET, UNFINISHED_POST], ids=["complete", "unfinished"])
def test_a_burst_of_tiny_http_requests_does_not_exceed_the_limit_by_much(tmp_path, request_bytes):
    limit = 64 * MEBIBYTE
    with crowded_node(tmp_path, limit) as (node, wires):
        code_before = memory(node, "RssFile")
        # The input waits in the kernel, so that the node finds all of it at once.
        node.pause()
        try:
            for wire in wires:
                with contextlib.suppress(ConnectionError):
                    wire.sendall(request_bytes)
        finally:
            node.resume()
        eventually("the node has closed half of the connections", lambda: evicted(node) >= COUNT // 2)
        peak_without_code = memory(node, "VmHWM") - max(code_before, memory(node, "RssFile"))
        # If the node sets up HTTP handlers for all connections, the peak is 230 to 290% of the limit.
        assert peak_without_code < limit * 3 // 2


def test_long_queries_in_urls_do_not_exceed_the_limit_by_much():
    limit = 128 * MEBIBYTE
    # The node parses the second operation, and keeps it while it executes the first.
    query = 'query a{topic(name:"t"){name}} query b{history(topic:"t"){messages{' + "id " * 5_000 + "}}}"
    target = "/graphql?" + urlencode({"operationName": "a", "query": query})
    raise_own_limit()
    with Cluster(1, "--limits-memory-bytes", str(limit)) as (node,), contextlib.ExitStack() as stack:
        assert "data" in node.get(target)
        code_before = memory(node, "RssFile")
        wires = [stack.enter_context(connection(node)) for _ in range(1_000)]
        node.pause()
        try:
            for wire in wires:
                wire.sendall(f"GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        finally:
            node.resume()
        for wire in wires:
            with contextlib.suppress(ConnectionError):
                wire.recv(12)
        despite_eviction(node, lambda: node.call("GET", "/api/v1/topics"))  # waits behind the other handlers
        peak_without_code = memory(node, "VmHWM") - max(code_before, memory(node, "RssFile"))
        assert peak_without_code < limit * 3 // 2

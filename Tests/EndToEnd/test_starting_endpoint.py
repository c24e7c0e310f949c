"""Tests the main port of a node that is not ready yet."""

from contextlib import ExitStack, suppress

import pytest

import crowd
from bystanders import memory
from cluster import Node, eventually
from test_disk_trouble import Disk, library, pytestmark  # noqa: F401


def await_health(node):
    def is_healthy():
        assert node.process.poll() is None, node.tail()
        with suppress(*crowd.DISCONNECTED):
            return node.call("GET", "/healthz") == (200, "ok\n")

    eventually("the node answers health checks", is_healthy)


@pytest.fixture
def starting(tmp_path, library):
    """A node that does not get ready, because its disk hangs."""
    node = Node("node", tmp_path)
    Disk(node, tmp_path, library).set_fault("slow 3600000")
    node.launch()
    try:
        await_health(node)
        yield node
    finally:
        node.end()


def test_only_health_checks_succeed(starting):
    assert starting.call("GET", "/healthz?" + "x" * 100)[0] == 200
    assert starting.call("GET", "/healthzz")[0] == 503
    assert starting.call("POST", "/api/v1/topics", {"name": "x" * 500_000})[0] == 503
    status, fields, body = crowd.response(starting, b"GET / HTTP/1.0\r\n\r\n")
    assert (status, fields["retry-after"]) == (503, "1") and b"is starting" in body


@pytest.mark.parametrize("connections, lines, closes", [(40, 28, False), (1_000, 1, True)], ids=["open", "closed"])
def test_unfinished_requests_do_not_fill_the_memory(starting, connections, lines, closes):
    request = b"GET / HTTP/1.1" + (b"\r\na:" + b"x" * 70_000) * lines
    before = memory(starting)
    with ExitStack() as stack:
        for _ in range(connections):
            with suppress(ConnectionError):
                wire = stack.enter_context(crowd.connection(starting))
                wire.sendall(request)
                if closes:
                    wire.close()
            await_health(starting)
            assert memory(starting) - before < 16 << 20

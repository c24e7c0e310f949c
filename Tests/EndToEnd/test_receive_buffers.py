"""A small node limits how much unread input the kernel holds for its clients."""

import contextlib
import re
import shutil
import subprocess

import pytest

from bystanders import MEBIBYTE
from cluster import Cluster, eventually
from crowd import connection, raw
from wire import masked

MEMORY = 256 * MEBIBYTE
INITIAL = 16_384
LARGEST = MEMORY // 1_024

pytestmark = pytest.mark.skipif(not shutil.which("ss"), reason="ss is not installed")


@pytest.fixture(scope="module")
def small():
    with Cluster(1, "--limits-memory-bytes", str(MEMORY)) as cluster:
        yield cluster[0]


def buffer_size(node, wire):
    """The size of the receive buffer at the node's end of a connection; 0 if the kernel does not list it yet."""
    ports = f"sport = :{node.front.split(':')[1]} and dport = :{wire.getsockname()[1]}"
    found = re.search(r",rb(\d+)", subprocess.check_output(["ss", "-tmn", ports], text=True))
    return int(found[1]) if found else 0


def upload_over_websocket(node):
    wire, stream = raw(node)
    stream.close()
    return wire, masked(0x81, b"{}".ljust(600_000))


def upload_over_http(node):
    head = b"POST /api/v1/topics HTTP/1.1\r\nHost: localhost\r\nContent-Length: 600000\r\n\r\n"
    return connection(node), head + b"{}".ljust(600_000)


def test_a_connection_has_a_small_buffer_before_the_node_accepts_it(small):
    with contextlib.ExitStack() as stack:
        small.pause()
        stack.callback(small.resume)
        wire = stack.enter_context(connection(small))
        eventually("the connection waits", lambda: buffer_size(small, wire))
        assert buffer_size(small, wire) == INITIAL


@pytest.mark.parametrize("mebibytes, size", [(512, 16_384), (1_024, 32_768), (2_048, 65_536)])
def test_the_first_buffer_depends_on_the_memory(mebibytes, size):
    with Cluster(1, "--limits-memory-bytes", str(mebibytes * MEBIBYTE)) as cluster, connection(cluster[0]) as wire:
        eventually("the connection exists", lambda: buffer_size(cluster[0], wire))
        assert buffer_size(cluster[0], wire) == size


@pytest.mark.parametrize("start", [upload_over_websocket, upload_over_http])
def test_uploads_grow_a_buffer_within_a_budget_that_closed_connections_refill(small, start):
    # If closed connections kept their share, the budget would allow the largest size only about 70 times.
    for _ in range(80):
        wire, request = start(small)

        def upload(wire=wire, request=request):
            wire.sendall(request)
            assert wire.recv(65_536)
            size = buffer_size(small, wire)
            assert size <= LARGEST
            return size == LARGEST

        with wire:
            eventually("the buffer has grown", upload)

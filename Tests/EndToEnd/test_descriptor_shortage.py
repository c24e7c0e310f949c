"""A node has no file descriptor left for a new connection."""

import resource
import socket
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from cluster import LIMIT, Cluster, eventually


def loops_are_asleep(node):
    states = []
    for task in Path(f"/proc/{node.process.pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # an idle worker thread may end at any time
            states.append((task / "stat").read_text())
    return all(") S " in state for state in states if "(NIO-ELT-" in state)


def test_a_client_waits_for_a_free_descriptor_without_keeping_the_node_busy():
    """On a busy machine, this test can fail with a connection reset, because libdispatch has aborted the node. That is
    a known fault: see "Open files" in NodeLimits.md."""
    with Cluster(1) as cluster:
        node = cluster[0]
        address = urlsplit(node.url)
        limits = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
        # Only the standard streams are below this limit, so no descriptor can become free.
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        with socket.create_connection((address.hostname, address.port), LIMIT) as client:
            client.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            # One look is not enough, because it may come before the loop has woken up.
            for _ in range(100):
                eventually("the event loops sleep", lambda: loops_are_asleep(node))
            resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, limits)
            assert client.recv(8) == b"HTTP/1.1"


def test_a_new_node_has_room_for_the_descriptors_of_its_clients():
    """Growing the kernel's table of descriptors later would stall an event loop."""
    with Cluster(1, "--limits-connections", "600") as cluster, open(f"/proc/{cluster[0].process.pid}/status") as status:
        assert next(int(line.split()[1]) for line in status if line.startswith("FDSize:")) >= 600

"""A node's control plane can be busy for seconds, for example with a snapshot of many topics. Meanwhile, the node
answers gossip, and limits the data that waits for the control plane."""

import contextlib
import ctypes
import os
from pathlib import Path

import pytest

from cluster import Cluster, eventually, living
from live import Refused, live

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
WAIT_FOR_THREADS = 0x40000000  # __WALL
MEGABYTE = "x" * 1_000_000
libc = ctypes.CDLL(None, use_errno=True)


def control_thread(node):
    """The control plane runs on the node's oldest event loop. SwiftNIO numbers the loops in their threads' names."""
    tasks = {(task / "comm").read_text(): task for task in Path(f"/proc/{node.process.pid}/task").iterdir()}
    return tasks[min(name for name in tasks if name.startswith("NIO-ELT-"))]


@contextlib.contextmanager
def frozen(task):
    """Stops one thread, at a moment when it waits for events and therefore holds no lock."""
    thread = int(task.name)

    def system_call():
        return (task / "syscall").read_text().split()[0]

    def freeze():
        if "ep_poll" not in (wait := (task / "wchan").read_text()) and "epoll" not in wait:
            return False
        waiting_in = system_call()
        if libc.ptrace(PTRACE_SEIZE, thread, None, None) != 0:
            pytest.skip("ptrace is not allowed")
        libc.ptrace(PTRACE_INTERRUPT, thread, None, None)
        os.waitpid(thread, WAIT_FOR_THREADS)
        if system_call() == waiting_in:
            return True
        libc.ptrace(PTRACE_DETACH, thread, None, None)
        return False

    eventually("the thread is stopped", freeze)
    try:
        yield
    finally:
        libc.ptrace(PTRACE_DETACH, thread, None, None)


def test_a_node_stays_alive_while_its_control_plane_is_busy():
    with Cluster(2) as cluster:
        busy, peer = cluster.nodes
        with frozen(control_thread(busy)):
            # The peer logs this only if the node is still alive after 5 s without a frame.
            eventually("the peer finds the node alive but silent", lambda: "a member is alive, but" in peer.tail())
            assert busy.name in living(peer)
        cluster.await_members(2)
        with live(peer) as client:
            client.create("after")
        cluster.await_topic("after")


def refusal(client, method, **attributes):
    """Sends a request. Returns the error as text, or an empty text if the request succeeds."""
    try:
        client.ask(method, **attributes)
    except Refused as refused:
        return str(refused)
    return ""


def test_publishes_are_refused_while_too_many_wait_for_the_control_plane():
    with Cluster(1) as cluster, live(cluster[0], compression=None) as client:
        client.create("t", durability="memory")

        def publish():
            return refusal(client, "publish", topicName="t", message=MEGABYTE, ack="accepted")

        with frozen(control_thread(cluster[0])):
            assert any("wait to be replicated" in publish() for _ in range(100))
        eventually("the node accepts publishes again", lambda: not publish())

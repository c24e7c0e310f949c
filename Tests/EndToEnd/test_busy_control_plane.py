"""A node's control plane can be busy for seconds, for example with a snapshot of many topics. Meanwhile, the node
answers gossip, and limits the data that waits for the control plane."""

import contextlib
import ctypes
import os
from pathlib import Path

import pytest

from bystanders import memory
from cluster import LIMIT, Cluster, eventually, living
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


def test_requests_are_refused_while_too_many_wait_for_the_control_plane():
    with Cluster(2) as cluster, live(cluster[0], compression=None) as client, live(cluster[1]) as responder:
        client.create("t")
        cluster.await_topic("t")
        responder.subscribe("t", respond=True)

        def request():
            # A request that has timed out no longer counts towards the limits on pending requests.
            return refusal(client, "request", topicName="t", message=MEGABYTE, timeout=20)

        eventually("a request is sent", lambda: "REQUEST_TIMEOUT" in request())
        with frozen(control_thread(cluster[0])):
            assert any("RATE_LIMIT_EXCEEDED" in request() for _ in range(100))
        eventually("requests are sent again", lambda: "REQUEST_TIMEOUT" in request())


def test_a_message_for_many_groups_on_another_node_is_not_copied_for_all_at_once(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(2) as cluster, live(cluster[0], compression=None) as client, contextlib.ExitStack() as stack:
        client.create("t")
        cluster.await_topic("t")
        members = [stack.enter_context(live(cluster[1], compression=None)) for _ in range(120)]
        for number, member in enumerate(members):
            member.subscribe("t", group=f"g{number}")
        before = memory(cluster[0], "VmHWM")
        with frozen(control_thread(cluster[0])):
            client.publish("t", MEGABYTE, ack="accepted")
            # A request for a topic's messages waits until the event loop has dispatched the message.
            client.history("t")
            assert memory(cluster[0], "VmHWM") - before < 80 << 20
        for member in members:
            # A member that waits for several seconds gets a cursor notice first.
            while (frame := member.events.get(timeout=LIMIT))["type"] == "cursor":
                pass
            assert frame["data"] == MEGABYTE

"""A node has no file descriptor left."""

import resource
import socket
import time
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

from cluster import LIMIT, Cluster, eventually
from live import Refused, live


def loops_are_asleep(node):
    states = []
    for task in Path(f"/proc/{node.process.pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # an idle worker thread may end at any time
            states.append((task / "stat").read_text())
    return all(") S " in state for state in states if "(NIO-ELT-" in state)


def test_a_client_waits_for_a_free_descriptor_without_keeping_the_node_busy():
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


def test_a_node_without_free_descriptors_keeps_serving_its_connections():
    """Once per second, libdispatch opens files in /proc if tasks are waiting. HTTP requests run as such tasks."""
    with Cluster(1) as (node,), ExitStack() as stack:
        address = urlsplit(node.url)
        clients = [stack.enter_context(closing(HTTPConnection(address.netloc, timeout=LIMIT))) for _ in range(100)]

        def ask_all():
            for client in clients:
                client.request("GET", "/metrics")
            for client in clients:
                response = client.getresponse()
                assert response.status == 200 and response.read()

        ask_all()
        limits = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        end = time.monotonic() + 6
        while time.monotonic() < end:
            ask_all()
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, limits)


def test_a_will_that_is_withdrawn_while_the_log_cannot_be_written_is_not_published():
    with Cluster(1) as (node,), live(node) as writer, live(node) as polite, live(node) as rude:
        for topic in ["filler", "wills"]:
            writer.create(topic)
        for name, client in [("polite", polite), ("rude", rude)]:
            client.ask("open-consumer", consumer=name, will={"topicName": "wills", "message": name})
        limits = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        # The log fails when it needs its next file.
        for _ in range(200):
            try:
                writer.publish("filler", "x" * 1_000_000, ack="stored")
            except Refused as refusal:
                if "cannot be written" in str(refusal):
                    break
        else:
            raise AssertionError("the log has not failed")
        polite.ask("close-consumer")
        rude.close()
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, limits)

        def statuses():
            rows = writer.ask("list-rows", topicName="$consumers")["messages"]
            return [row["data"]["attributes"]["status"] for row in rows]

        eventually("both consumers are released", lambda: statuses() == ["released", "released"])
        eventually("a will is published", lambda: writer.history("wills"))
        assert [message["data"] for message in writer.history("wills")] == ["rude"]


def test_a_new_node_has_room_for_the_descriptors_of_its_clients():
    """Growing the kernel's table of descriptors later would stall an event loop."""
    with Cluster(1, "--limits-connections", "600") as cluster, open(f"/proc/{cluster[0].process.pid}/status") as status:
        assert next(int(line.split()[1]) for line in status if line.startswith("FDSize:")) >= 600

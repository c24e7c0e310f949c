"""Attacks the ports that nodes use to talk to each other. The attacker does not know the cluster key. The cluster must
continue to work."""

import json
import os
import socket
import threading
import uuid
from contextlib import ExitStack, closing, suppress

from bystanders import memory
from cluster import LIMIT, Cluster, eventually
from live import live
from wire import Wire

# The first bytes that a nanomsg sender sends. Nodes used to keep a connection open forever if it sent nothing else.
GREETING = b"\0SP\0\0\x50\0\0"
# The default limit of open files on many systems.
FILES = 1_024


class Flood:
    """Connects to the ports in a loop during the `with` block, and keeps up to half of `FILES` connections open."""

    def __init__(self, *addresses):
        self.addresses = [(host, int(port)) for host, port in (address.rsplit(":", 1) for address in addresses)]
        self.count, self.over = 0, threading.Event()
        self.thread = threading.Thread(target=self._connect, daemon=True)

    def __enter__(self):
        self.thread.start()
        return self

    def _connect(self):
        kept = []
        while not self.over.is_set():
            for address in self.addresses:
                stranger = socket.socket()
                try:
                    stranger.settimeout(1)
                    stranger.connect(address)
                    stranger.sendall(GREETING)
                except OSError:
                    stranger.close()
                    continue
                kept.append(stranger)
                self.count += 1
            # This process also has a limit of open files.
            while len(kept) > FILES // 2:
                kept.pop(0).close()
        for stranger in kept:
            stranger.close()

    def __exit__(self, *_):
        self.over.set()
        self.thread.join(60)


def limited(cluster):
    """Limits the nodes to `FILES` open files."""
    for node in cluster.nodes:
        command = node.command()
        node.command = lambda command=command: ["prlimit", f"--nofile={FILES}:{FILES}", *command]
    return cluster


def publish_replicated(client, count):
    for number in range(count):
        client.replicate("news", number)


def test_connections_without_the_cluster_key_do_not_disturb_the_cluster():
    with limited(Cluster(3)) as cluster, live(cluster[0]) as client:
        client.create("news")
        publish_replicated(client, 5)
        with Flood(*(node.bus for node in cluster.nodes)) as flood:
            eventually("there are thousands of connections", lambda: flood.count >= 3_000)
            publish_replicated(client, 20)
            cluster[2].kill()
            publish_replicated(client, 20)
            cluster[2].start()
            cluster.await_members(3)
            publish_replicated(client, 20)
            for node in cluster.nodes:
                assert len(os.listdir(f"/proc/{node.process.pid}/fd")) < FILES // 2
                with live(node) as another:
                    another.replicate("news", "from a client that came meanwhile")
            cluster.await_equal_vectors()
        assert cluster[0].metric("roost_bus_frames_refused_total", reason="unproven") > 1_000


def test_connections_without_the_cluster_key_leave_file_descriptors_for_clients():
    with limited(Cluster(2)) as cluster, ExitStack() as strangers:
        node = cluster[0]
        for _ in range(FILES // 2):
            stranger = strangers.enter_context(socket.create_connection(tuple(node.bus.split(":")), LIMIT))
            with suppress(ConnectionError):
                stranger.sendall(GREETING)
                stranger.recv(len(GREETING))  # returns when the node has accepted or closed the connection
            assert len(os.listdir(f"/proc/{node.process.pid}/fd")) < FILES // 2
        with live(node) as client:
            client.create("news")
            publish_replicated(client, 1)


def test_forged_gossip_packets_do_not_disturb_the_cluster():
    with Cluster(3) as cluster, live(cluster[0]) as client:
        client.create("news")
        over = threading.Event()
        host, port = cluster[1].gossip.rsplit(":", 1)
        # The node recognizes the first packet as invalid immediately. It must decrypt the second one to see that it is
        # forged.
        packets = [os.urandom(1_200), b"\1\1\0" + os.urandom(509)]

        def flood():
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as stranger:
                while not over.is_set():
                    for packet in packets:
                        stranger.sendto(packet, (host, int(port)))

        thread = threading.Thread(target=flood, daemon=True)
        thread.start()
        try:
            received = lambda: cluster[1].metric("roost_gossip_packets_refused_total")  # noqa: E731
            eventually("the node refuses thousands of packets", lambda: received() > 20_000)
            publish_replicated(client, 50)
            cluster[2].kill()
            cluster[2].start()
            cluster.await_members(3)
            cluster.await_equal_vectors()
        finally:
            over.set()
            thread.join(60)
        assert not [line for line in cluster[0].tail(10_000).splitlines() if "node-2" in line and "state=dead" in line]


def test_replication_works_with_ten_thousand_long_filters_after_a_restart():
    with Cluster(2) as cluster, live(cluster[0]) as client:
        client.create("news")
        for number in range(10_000):
            client.send({
                "id": str(number), "method": "subscribe",
                "attributes": {"topicName": f"f{number}/{'x' * (240 - len(str(number)))}/+"},
            })  # fmt: skip
        eventually("all subscriptions are registered", lambda: cluster[0].metric("roost_subscriptions") >= 10_000)
        cluster[1].kill()
        cluster[1].start()
        cluster.await_members(2)
        with live(cluster[0]) as publisher:
            publish_replicated(publisher, 20)
        cluster.await_equal_vectors()


def test_replication_works_with_fifty_thousand_followed_rooms_after_a_restart():
    def requests(method, rooms, **options):
        return [json.dumps({"id": 1, "method": method, "attributes": {"topicName": each, **options}}) for each in rooms]

    with Cluster(2) as cluster, live(cluster[0]) as publisher, ExitStack() as followers:
        publisher.create("news")
        for _ in range(50):
            wire = followers.enter_context(closing(Wire(cluster[0])))
            rooms = [f"rooms/{uuid.uuid4()}" for _ in range(1_000)]
            wire.write_all(requests("create-topic", rooms, durability="memory"))
            wire.write_all(requests("subscribe", rooms))
        cluster[1].kill()
        cluster[1].start()
        cluster.await_members(2)
        publish_replicated(publisher, 20)
        assert cluster[0].metric("roost_subscriptions") == 50_000


def test_incomplete_frames_without_the_cluster_key_take_little_memory():
    size = 2 << 20
    with Cluster(2) as cluster, live(cluster[0]) as client, ExitStack() as stack:
        node = cluster[0]
        client.create("news")
        members = node.call("GET", "/api/v1/cluster")[1]["members"]
        boot = next(bytes.fromhex(member["boot"]) for member in members if member["name"] != node.name)
        # This header claims that the frame is data from the other node.
        frame = size.to_bytes(8, "big") + b"\1\2\0" + boot + b"\x7f" * 8 + bytes(size - 100)
        host, port = node.bus.rsplit(":", 1)
        before = memory(node, "VmHWM")
        for _ in range(200):
            stranger = stack.enter_context(socket.create_connection((host, int(port)), LIMIT))
            with suppress(OSError):
                stranger.sendall(GREETING + frame)
        publish_replicated(client, 5)
        assert memory(node, "VmHWM") - before < 100 << 20

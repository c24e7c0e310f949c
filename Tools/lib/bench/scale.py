"""Measures how the cost of one node changes with the size of its cluster, while the traffic of each node stays the
same. The nodes are real, and each runs in its own network namespace."""

import argparse
import contextlib
import os
import signal
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from websockets.exceptions import ConnectionClosed

ROOT = Path(__file__).resolve().parents[3]
sys.path += [str(ROOT / "Tests" / "EndToEnd"), str(ROOT / "Tools" / "lib")]

from chaos.network import Network, run  # noqa: E402
from cluster import Cluster, Node, process_cpu_seconds  # noqa: E402
from compare import cell, show  # noqa: E402
from live import Gone, Refused, live  # noqa: E402
from servers import bytes_written  # noqa: E402

#: `accepted` is missing, because a measurement must not end before its messages are on disk.
ACKS = ("stored", "replicated")
TOPICS_PER_NODE = 32
#: The addresses of a `Network` end with the node's number, and that of its clients with 100.
MAX_NODES = 99


class Usage(NamedTuple):
    """What a node has used: CPU time in µs, and bytes."""

    cpu: float
    stored: float
    written: float
    network: float


class NamespacedNode(Node):
    """A node in the network namespace that has its name."""

    def __init__(self, network, name, *arguments):
        super().__init__(name, *arguments)
        self.front, self.gossip, self.bus = (f"{network.address(name)}:{port}" for port in (6336, 7336, 8336))

    def command(self):
        return ["nsenter", f"--net=/run/netns/{self.name}", *super().command(), "--insecure-bind"]

    def usage(self):
        """The totals since the node started."""
        pid = self.process.pid
        stored = sum(file.stat().st_size for file in self.data.glob("log-*.roost"))
        # The line has 8 counters for input and 8 for output. Both groups start with the bytes.
        counters = Path(f"/proc/{pid}/net/dev").read_text().split("eth0:")[1].split()
        return Usage(process_cpu_seconds(pid) * 1e6, stored, bytes_written(pid), int(counters[0]) + int(counters[8]))


class Route:
    """A publisher on one node, and a subscriber on another. No other client uses their topics."""

    def __init__(self, publisher, subscriber, prefix, options):
        self._publisher, self._subscriber = publisher, subscriber
        self._topics = [f"{prefix}/{number}" for number in range(TOPICS_PER_NODE)]
        self._attributes = {"message": "x" * options.size, "ack": options.ack}
        self._outstanding = 0

    def create_topics(self):
        for topic in self._topics:
            self._publisher.create(topic)

    def subscribe(self):
        for topic in self._topics:
            self._subscriber.subscribe(topic)

    def publish(self):
        """Sends a message to the next topic, without waiting for its ack."""
        topic = self._topics[self._outstanding % len(self._topics)]
        attributes = {"topicName": topic, **self._attributes}
        self._publisher.send({"id": self._outstanding, "method": "publish", "attributes": attributes})
        self._outstanding += 1

    def finish(self):
        """Waits until all messages are acknowledged and delivered. Fails if one is refused, skipped or repeated."""
        for _ in range(self._outstanding):
            response = self._publisher.other()
            if not response["ok"]:
                raise Refused(response)
        self._subscriber.take(self._outstanding)
        self._outstanding = 0


def publish(cluster, routes, count, rate):
    """Sends `count` messages on each route, `rate` per second. Returns when all nodes have stored them, with the number
    of seconds that sending took."""
    began = time.monotonic()
    # The routes take turns at even intervals. Simultaneous messages would share batches, and so look cheaper.
    for sent in range(count * len(routes)):
        time.sleep(max(0, began + sent / (rate * len(routes)) - time.monotonic()))
        routes[sent % len(routes)].publish()
    seconds = time.monotonic() - began
    for route in routes:
        route.finish()
    cluster.await_equal_vectors()
    return seconds


def measure(network, size, options):
    """Starts a cluster of `size` nodes. Returns the highest usage of any node, per message published on that node."""
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(
            Cluster(
                size, "--log-level", "error", parent=tempfile.gettempdir(),
                make_node=lambda *arguments: NamespacedNode(network, *arguments),
            )
        )  # fmt: skip
        routes = []
        for index, node in enumerate(cluster.nodes):
            clients = [stack.enter_context(live(each, compression=None)) for each in (node, cluster[index - 1])]
            routes.append(Route(*clients, node.name, options))
            routes[-1].create_topics()
        cluster.await_equal_vectors()
        for route in routes:
            route.subscribe()
        # The first message of a topic costs more than later ones.
        publish(cluster, routes, TOPICS_PER_NODE, options.rate)
        count = max(1, round(options.rate * options.seconds))
        before = [node.usage() for node in cluster.nodes]
        seconds = publish(cluster, routes, count, options.rate)
        if count / seconds < 0.95 * options.rate:
            print(f"  note: with {size} nodes, each got only {count / seconds:,.0f} messages/s", flush=True)
        used = [[new - old for new, old in zip(node.usage(), start)] for node, start in zip(cluster.nodes, before)]
        return Usage(*(max(column) / count for column in zip(*used)))


def positive(kind):
    """A type for argparse: a number of this kind above 0."""

    def number(text):
        if not 0 < kind(text) < float("inf"):
            raise argparse.ArgumentTypeError(f"expected a number above 0, but got {text}")
        return kind(text)

    return number


def cluster_sizes(text):
    sizes = text.split(",")
    if not all(size.isdecimal() and 1 <= int(size) <= MAX_NODES for size in sizes):
        raise argparse.ArgumentTypeError(f"expected numbers from 1 to {MAX_NODES}, such as 3,5,7, but got '{text}'")
    return sorted(set(map(int, sizes)))


def parse_options():
    parser = argparse.ArgumentParser(prog="Tools/bench scale")
    parser.add_argument("--nodes", type=cluster_sizes, default="3,5,7", help="cluster sizes (default 3,5,7)")
    parser.add_argument("--rate", type=positive(int), default=100, help="messages/s on each node (default 100)")
    parser.add_argument("--size", type=positive(int), default=200, help="message size in bytes (default 200)")
    parser.add_argument("--ack", choices=ACKS, default="replicated", help="the ack of a publish (default replicated)")
    parser.add_argument("--seconds", type=positive(float), default=10, help="duration of a measurement (default 10)")
    parser.add_argument("--rounds", type=positive(int), default=3, help="rounds of all sizes in turn (default 3)")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    return parser.parse_args()


def main():
    options = parse_options()
    if not options.isolated:
        # The network and the mount are private, so they disappear with this process and its nodes.
        os.execvp("unshare", ["unshare", "--mount", "--net", sys.executable, *sys.argv, "--isolated"])
    # Unlike the default action, this stops the nodes and deletes their data.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    Path("/run/netns").mkdir(parents=True, exist_ok=True)
    run("mount", "-t", "tmpfs", "bench", "/run/netns")
    network = Network(max(options.nodes), folder=None)
    print(
        f"On each node, clients publish {options.rate:,} messages/s of {options.size:,} bytes with the ack "
        f"`{options.ack}`, and receive as many.\nThe table shows the highest cost of any node for each message that is "
        f"published on it: medians of {options.rounds} rounds,\nand ratios to the first row. The nodes and the clients "
        f"share {len(os.sched_getaffinity(0))} cores, and all data is in {tempfile.gettempdir()}.\n",
        flush=True,
    )
    found = {size: [] for size in options.nodes}
    for _ in range(options.rounds):
        for size, runs in found.items():
            try:
                runs.append(measure(network, size, options))
            except (Refused, Gone, ConnectionClosed) as error:
                raise SystemExit(f"The run with {size} nodes failed ({error}). Try a lower --rate or --size.")
    medians = {size: list(map(statistics.median, zip(*runs))) for size, runs in found.items()}
    reference = medians[options.nodes[0]]
    rows = [[str(size), *(cell(*pair, 0) for pair in zip(usage, reference))] for size, usage in medians.items()]
    show([["nodes", "CPU, µs", "log, bytes", "disk writes, bytes", "network, bytes"], *rows])


main()

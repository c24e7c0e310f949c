"""Compares the memory allocations for each publish, delivery and connection with the committed thresholds."""

import json
import shutil
import struct
import subprocess
from collections import namedtuple
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

import centrifugo
import idle_clients
import mqtt
from bystanders import memory
from cluster import BINARY, Cluster, eventually
from crowd import raise_own_limit

HERE = Path(__file__).resolve().parent / "allocations"
THRESHOLDS = json.loads((HERE / "thresholds.json").read_text())
PUBLISHES = 2_000
CONNECTIONS = 5_000

Counts = namedtuple("Counts", "allocations bytes_in_use")
needs_compiler = pytest.mark.skipif(not shutil.which("cc"), reason="counting allocations needs a C compiler (cc)")

pytestmark = [
    pytest.mark.alone,  # other tests would change the node's batch sizes, and thus the count
    needs_compiler,
]


@contextmanager
def counting_node(folder, *flags, token=None):
    """Starts a node that counts its allocations. Yields the node, and a function that returns its `Counts`."""
    library, counter = folder / "count.so", folder / "count"
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, HERE / "count.c", "-ljemalloc"], check=True)
    counter.write_bytes(bytes(16))
    cluster = Cluster(1, *flags, token=token)
    cluster[0].environment.update(LD_PRELOAD=str(library), ALLOCATION_COUNT=str(counter))
    with cluster:
        yield cluster[0], lambda: Counts(*struct.unpack("=qq", counter.read_bytes()))


@pytest.fixture(scope="module")
def counted(tmp_path_factory):
    """A node that counts its allocations, and a function that returns the count."""
    with counting_node(tmp_path_factory.mktemp("allocations")) as (node, counts):
        yield node, lambda: counts().allocations


def load(node, subscribers, messages, in_flight):
    """Runs `roost bench fan-out` with this number of subscribers and messages."""
    done = subprocess.run(
        [str(BINARY), "bench", "fan-out", "--url", node.url, "--subscribers", str(subscribers), "--messages",
         str(messages), "--in-flight", str(in_flight), "--warm-up", "0", "--timeout", "60", "--json"],
        capture_output=True, text=True, timeout=300, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    report = json.loads(done.stdout)
    assert report["published"] == messages
    assert report["deliveries"] == messages * subscribers


def allocations_of_messages(counted, subscribers, in_flight):
    """The allocations for each message. Subtracts a run with one message, so that connecting the clients does not
    count."""
    node, count = counted

    def cost(messages):
        before = count()
        load(node, subscribers, messages, in_flight)
        return count() - before

    cost(1)
    few = cost(1)
    return (cost(PUBLISHES + 1) - few) / PUBLISHES


# On a busy machine, the node handles messages in smaller batches, which needs more allocations per message. So the test
# passes if one of this many runs is below the thresholds.
TRIES = 5


@pytest.mark.parametrize("in_flight", [1, 16])
def test_allocations_for_each_publish_and_delivery_stay_below_the_thresholds(counted, in_flight):
    small, large = 1, 41
    limit = THRESHOLDS[f"inFlight{in_flight}"]
    tries = []
    for _ in range(TRIES):
        one = allocations_of_messages(counted, small, in_flight)
        many = allocations_of_messages(counted, large, in_flight)
        delivery = (many - one) / (large - small)
        publish = one - delivery * small
        tries.append(f"{publish:.2f} per publish, {delivery:.3f} per delivery")
        print(f"in flight {in_flight}: {tries[-1]}")
        if publish <= limit["perPublish"] and delivery <= limit["perDelivery"]:
            return
    raise AssertionError(f"allocations: {tries}; thresholds: {limit}")


@contextmanager
def idle_connections(node, measure):
    """Keeps clients connected and subscribed. Yields a function that returns how much `measure()` has grown for each
    of them."""
    command = [str(BINARY), "bench", "idle", "--url", node.url, "--subscribers", str(CONNECTIONS), "--at-once", "128",
               "--seconds", "300"]  # fmt: skip
    # The first connection initializes the libraries.
    load(node, subscribers=1, messages=1, in_flight=1)
    before = measure()
    with subprocess.Popen(command, stdout=subprocess.PIPE) as client:
        try:
            # The client prints its first line when all are subscribed.
            assert client.stdout.readline()
            yield lambda: (measure() - before) / CONNECTIONS
            assert node.metric("roost_subscriptions") >= CONNECTIONS
        finally:
            client.kill()


def test_allocations_for_each_connection_stay_below_the_threshold(counted):
    with idle_connections(*counted) as growth:
        print(f"{growth():.1f} per connection")
        assert growth() <= THRESHOLDS["connection"]["allocations"]


def test_the_memory_of_an_idle_connection_stays_below_the_threshold(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    limit = THRESHOLDS["connection"]["idleBytes"]
    # A new node has no freed memory that the connections could reuse.
    with Cluster(1) as cluster, idle_connections(cluster[0], partial(memory, cluster[0])) as growth:
        # The node's tables grow while the clients connect. The allocator returns the old ones a moment later.
        eventually(f"each connection uses at most {limit} bytes", lambda: growth() <= limit)


@pytest.mark.parametrize("protocol", idle_clients.CLIENTS)
def test_the_memory_of_an_idle_connection_of_another_protocol_stays_below_the_threshold(
    monkeypatch, tmp_path, protocol
):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    raise_own_limit()
    connect, limit = idle_clients.CLIENTS[protocol], THRESHOLDS["idleBytesOfOtherProtocols"][protocol]
    with Cluster(1, *centrifugo.flags(tmp_path, idle_clients.CENTRIFUGO)) as cluster, ExitStack() as sockets:
        node = cluster[0]
        # The first clients create the topic and initialize the libraries.
        publisher = mqtt.Client(node)
        sockets.enter_context(publisher.socket)
        assert publisher.publish(idle_clients.TOPIC, b"1") == 0
        sockets.enter_context(connect(node, CONNECTIONS))
        before = memory(node)
        for number in range(CONNECTIONS):
            sockets.enter_context(connect(node, number))

        def is_below_limit():
            growth = (memory(node) - before) // CONNECTIONS
            print(f"{growth} bytes per connection")
            return growth <= limit

        eventually(f"each connection uses at most {limit} bytes", is_below_limit)
        assert node.metric("roost_subscriptions") > CONNECTIONS


def test_allocations_are_counted(counted):
    """A node makes thousands of allocations when it starts. A lower count means that the counting library was not
    loaded."""
    _, count = counted
    assert count() > 1_000

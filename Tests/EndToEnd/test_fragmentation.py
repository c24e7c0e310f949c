"""A few stored messages must not keep the memory of closed connections in use."""

import itertools
from contextlib import ExitStack, closing

import pytest

from bystanders import MEBIBYTE, memory
from cluster import Cluster, eventually
from crowd import despite_eviction
from live import live
from test_floods import frames, send_together
from test_memory_shares import EVE, ROOT, fill
from tokens import auth_flags
from wire import Wire

MEMORY = 256 * MEBIBYTE
# With `large_slabs`, the allocator keeps blocks of this size in slabs of 32, and can free only a whole slab.
BLOCK_BYTES = 850
ROUNDS = 160


@pytest.fixture
def large_slabs(monkeypatch):
    """Gives the nodes jemalloc's default slabs. A test then needs far fewer requests to fragment the heap."""
    monkeypatch.setenv("MALLOC_CONF", "slab_sizes:default")


def request(method, topic, **attributes):
    return {"id": 1, "method": method, "attributes": {"topicName": topic, **attributes}}


def block(text, size=BLOCK_BYTES):
    return str(text).ljust(size, "x")


def small_messages(topic):
    """Alternates between a subscription that takes many blocks, and a message that takes one."""
    requests = []
    for number in range(ROUNDS):
        filters = {block(f"{number}-{key}"): True for key in range(21)}
        requests.append(request("subscribe", f"quiet/{number}", filters=filters))
        requests.append(request("publish", topic, message=block(number), messageId=str(number)))
    return requests


def large_messages(topic):
    """Like `small_messages`, but the blocks are headers of several sizes."""
    counts, requests = {400: 60, 590: 30, 850: 30, 1_200: 15, 1_700: 15}, []
    for _ in range(24):
        for size, count in counts.items():
            filters = {block(f"{len(requests)}-{key}", size): True for key in range(count)}
            requests.append(request("subscribe", f"quiet/{len(requests)}", filters=filters))
        headers = {f"h{size}": block("", size) for size in counts}
        requests.append(request("publish", topic, message=block("", 16_400), headers=headers))
    return requests


def perform(wire, requests):
    send_together(wire, requests)
    responses = (frame for frame in frames(wire) if frame["type"] == "response")
    assert all(response["ok"] for response in itertools.islice(responses, len(requests)))


def test_a_row_key_keeps_only_one_page_of_closed_subscriptions_in_use():
    keys_per_connection, connection_count = 60, 60
    with Cluster(1) as (node,), live(node) as client:
        client.create("table", kind="table")
        for number in range(keys_per_connection):
            client.create(f"quiet/{number}")
        before = memory(node, "RssAnon")
        with ExitStack() as connections:
            for connection in range(connection_count):
                requests = []
                for number in range(keys_per_connection):
                    # Each key follows enough blocks of its size to fill one of jemalloc's default slabs (20 KiB).
                    filters = {block(f"{number}-{key}", 280): True for key in range(63)}
                    requests.append(request("subscribe", f"quiet/{number}", filters=filters))
                    requests.append(request("publish", "table", key=block(f"{connection}-{number}", 250), message=1))
                perform(connections.enter_context(closing(Wire(node))), requests)
            growth = memory(node, "RssAnon") - before
        eventually("most of the memory is free", lambda: memory(node, "RssAnon") - before < growth / 2)


@pytest.mark.usefixtures("large_slabs")
@pytest.mark.parametrize(
    ("durability", "requests"), [("memory", small_messages), ("disk", small_messages), ("memory", large_messages)]
)
def test_messages_between_subscriptions_do_not_keep_their_memory_in_use(durability, requests):
    # With a peer, the node also keeps its newest messages for replication.
    with Cluster(2, "--limits-memory-bytes", str(MEMORY)) as (node, _), live(node) as client:
        for number in range(ROUNDS):
            client.create(f"quiet/{number}")
        names = (f"room/{number}" for number in itertools.count())
        with ExitStack() as connections:
            while memory(node, "RssAnon") < 0.8 * MEMORY:
                client.create(topic := next(names), durability=durability)
                perform(connections.enter_context(closing(Wire(node))), requests(topic))
            history = client.history(topic)
        eventually("the memory is free", lambda: memory(node, "RssAnon") < 0.55 * MEMORY)
        assert history and client.history(topic) == history


@pytest.mark.usefixtures("large_slabs")
def test_writes_between_messages_do_not_fragment_a_full_node(tmp_path):
    """Each shorter list of readers is stored anew, and could keep a slab of dropped headers in use."""
    limit, topics = 64 * MEBIBYTE, [f"room/{number}" for number in range(64)]
    # Block sizes from different size classes, and how many such blocks fit in a slab.
    classes, rows = {112: 256, 96: 128, 192: 64, 224: 128, 296: 64}, range(250)
    cluster = Cluster(2, *auth_flags(tmp_path, "loops: 1\n"), token=ROOT)
    large, small = cluster.nodes
    # With this much memory, the node lets the writer make all its changes without a suspension.
    large.flags += ["--limits-memory-bytes", str(64 * limit)]
    small.flags += ["--limits-memory-bytes", str(limit)]

    def write_row(size, number, *others):
        readers = {"users": [block("", size - 48), *others]}
        return request("publish", "table", key=f"{size}-{number}", message=1, readers=readers, ack="replicated")

    def write(requests):
        with closing(Wire(large, token=ROOT)) as wire:
            for start in range(0, len(requests), 4):
                perform(wire, requests[start : start + 4])
        cluster.await_equal_vectors()

    with cluster, live(large, ROOT) as client, live(small, ROOT) as subscriber:
        client.create("table", kind="table")
        for topic in topics:
            client.create(topic, durability="memory")
        subscriber.subscribe("room/+", filters={"EventType": "none"})
        for topic in topics[:4]:  # a node that is short of memory does not enlarge its history
            client.publish(topic, block("", 900_000))
        write([write_row(size, row, "x") for size in classes for row in rows])
        assert "a node is short of memory" in fill(large, EVE, "create-topic", {"topicName": "%0220d"})
        usage = []
        for size, blocks in classes.items():
            headers = {block(name, size - 48): block("", size - 33) for name in range(blocks // 2 - 1)}
            messages = [request("publish", topic, message=1, headers=headers) for topic in topics]
            write([each for row in rows for each in (messages[row % len(topics)], write_row(size, row))])
            usage.append(memory(small, "RssAnon"))
        # The first round fills the node's buffers.
        eventually("the node has hardly grown", lambda: memory(small, "RssAnon") < usage[0] + 0.07 * limit)


def test_a_node_far_above_its_limit_drops_the_history_of_memory_topics(tmp_path):
    limit = 64 * MEBIBYTE
    cluster = Cluster(2, *auth_flags(tmp_path, "loops: 1\n"), token=ROOT)
    large, small = cluster.nodes
    # With this much memory, the node allows enough new topics to take its peer far above the limit.
    large.flags += ["--limits-memory-bytes", str(256 * limit)]
    small.flags += ["--limits-memory-bytes", str(limit)]

    def has_history(topic):
        status, page = despite_eviction(small, lambda: small.call("GET", f"/api/v1/topics/{topic}/messages?limit=1"))
        assert status == 200, page
        return bool(page["data"]["messages"])

    with cluster:
        with live(small, ROOT) as client:
            for topic in ("old", "middle", "new"):
                client.create(topic, durability="memory")
                for _ in range(100):
                    client.publish(topic, block("", 5_000))
        assert has_history("old")
        fill(large, EVE, "create-topic", {"topicName": "%0220d"})
        eventually("the oldest messages are gone", lambda: not has_history("old"))
        assert has_history("new")

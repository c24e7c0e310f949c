"""Tests what a user can do on a node that has just started, and has missed changes to topics."""

import re
import shutil
import socket
import time

import pytest

from cluster import LIMIT, Cluster, eventually
from test_disk_trouble import Disk, fill, library, small_data_directory  # noqa: F401
from tokens import auth_flags, token

OWNER_ONLY, EVERYBODY = 127 << 7, (1 << 21) - 1
ANN, EVE = (token(name, roles=["user"]) for name in ("ann", "eve"))


@pytest.fixture
def cluster(tmp_path):
    with Cluster(2, *auth_flags(tmp_path), token=token("root", roles=["admin"])) as cluster:
        yield cluster


def first_status(node, *request):
    """Launches a node, and repeats a request of Eve until the node serves it."""
    node.launch()
    return status_when_served(node, *request)


def status_when_served(node, *request):
    deadline = time.monotonic() + LIMIT
    while time.monotonic() < deadline:
        try:
            if (status := node.call(*request, token=EVE)[0]) != 503:
                return status
        except OSError:
            assert node.process.poll() is None, node.tail()
    raise AssertionError("the node serves no requests")


def fill_registry(client, method="create-topic"):
    """Gives a starting node so much to fetch that a request can arrive in the meantime."""
    for number in range(2_000):
        client.send({"id": f"{number}", "method": method, "attributes": {"topicName": f"filler/{number}"}})
    for _ in range(2_000):
        assert client.others.get(timeout=LIMIT)["ok"]


@pytest.mark.parametrize("start", ["restarted", "wiped", "restarted without join"])
def test_nobody_can_create_an_existing_topic_on_a_starting_node(cluster, connect_client, start):
    running, starting = cluster
    starting.stop()
    if start == "wiped":
        shutil.rmtree(starting.data)
    elif start == "restarted without join":
        del starting.flags[-2:]
    ann = connect_client(running, ANN)
    fill_registry(ann)
    ann.create("vault", permission=OWNER_ONLY)
    assert first_status(starting, "GET", "/readyz") == 200
    assert starting.call("GET", "/api/v1/topics/vault", token=EVE)[0] == 403
    assert starting.call("POST", "/api/v1/topics", {"name": "vault"}, token=EVE)[0] == 409


def test_a_former_reader_cannot_read_on_a_starting_node(cluster, connect_client):
    running, starting = cluster
    ann = connect_client(running, ANN)
    ann.create("room", permission=EVERYBODY)
    cluster.await_equal_vectors()
    starting.stop()
    fill_registry(ann)
    ann.ask("set-topic-permission", topicName="room", permission=OWNER_ONLY)
    assert first_status(starting, "GET", "/api/v1/topics/room/messages") == 403


@pytest.mark.skipif(not shutil.which("cc"), reason="simulating disk faults needs a C compiler (cc)")
@pytest.mark.parametrize("end", ["recovers", "dies"])
def test_a_starting_node_waits_for_a_connected_peer_that_is_ahead(cluster, connect_client, library, end):  # noqa: F811
    running, starting = cluster
    starting.stop()
    connect_client(running, ANN).create("vault", permission=OWNER_ONLY)
    # The records of an ended run must be requested, and a node with a full disk accepts no requests.
    running.stop()
    disk = Disk(running, cluster.folder, library)
    running.start()
    disk.set_fault("full")
    connect_client(running, ANN).send({"method": "publish", "attributes": {"topicName": "vault", "message": 1}})
    eventually("the disk is full", lambda: running.call("GET", "/readyz")[0] == 503)
    starting.log.write_text("")
    starting.launch()
    eventually("the node reports its wait", lambda: re.search("serves (no )?clients", starting.tail()))
    assert starting.call("GET", "/readyz")[0] == 503
    assert any("serves no clients" in line and running.name in line for line in starting.tail().splitlines())
    if end == "dies":
        running.kill()
        starting.await_ready()
    else:
        disk.set_fault("ok")
        assert starting.await_ready().call("GET", "/api/v1/topics/vault", token=EVE)[0] == 403


def test_a_node_with_a_full_disk_starts_although_its_peer_is_ahead(connect_client):
    """Otherwise nobody could delete topics in a cluster whose disks are all full."""
    running, starting = cluster = Cluster(2)
    with small_data_directory(starting), cluster:
        connect_client(starting).create("old")
        fill(starting, "old")
        starting.kill()
        client = connect_client(running)
        client.create("new")
        # A restart frees a little space, but not enough for this message.
        client.publish("new", "x" * 200_000, ack="stored")
        starting.start()
        # The node notices the full disk when a write fails. By then, it may have received the new topic.
        assert re.search("has not sent its topics in time|has missed stopped arriving", starting.tail())
        assert starting.call("DELETE", "/api/v1/topics/old")[0] in (200, 204)
        eventually("the node has caught up", lambda: starting.call("GET", "/api/v1/topics/new")[0] == 200)
        reader = connect_client(starting)
        eventually("the missed message can be read", lambda: len(reader.history("new")) == 1)


def test_a_new_node_keeps_the_private_rows_of_a_table_with_a_reused_name(tmp_path, connect_client):
    """The new node learns of the third generation from one peer, and only then of the second from the other."""
    with Cluster(3, *auth_flags(tmp_path), token=token("root", roles=["admin"])) as cluster:
        first, second, starting = cluster
        starting.stop()
        creator, remover = connect_client(first, EVE), connect_client(second, EVE)
        remover.create("backlog")
        for _ in range(40):
            remover.publish("backlog", "x" * 900_000, ack="stored")
        creator.create("pay")
        cluster.await_equal_vectors()
        for method in ("destroy-topic", "create-topic", "destroy-topic"):
            remover.ask(method, topicName="pay")
        connect_client(second, ANN).create("pay", kind="table")
        cluster.await_equal_vectors()
        connect_client(first, ANN).replicate("pay", "old", key="ann", readers={"users": ["ann"]})
        # After this many more deletions, the first node copies the one of the first generation.
        fill_registry(creator)
        cluster.await_equal_vectors()
        fill_registry(remover, "destroy-topic")
        cluster.await_equal_vectors()
        starting.start()
        cluster.await_equal_vectors()
        connect_client(starting, ANN).replicate("pay", "secret", key="ann")
        assert connect_client(starting, EVE).history("pay") == []


@pytest.mark.parametrize("start", ["restarted", "wiped"])
def test_a_starting_node_shows_no_row_that_was_deleted_before(cluster, connect_client, start):
    running, starting = cluster
    ann = connect_client(running, ANN)
    ann.create("table", kind="table", permission=EVERYBODY)
    ann.create("backlog")
    # With so many other rows, the log keeps the deleted one.
    for number in range(100):
        ann.publish("table", number, key=f"{number}")
    ann.replicate("table", "secret", key="deleted")
    starting.stop()
    if start == "wiped":
        shutil.rmtree(starting.data)
    for _ in range(60):
        ann.publish("backlog", "x" * 900_000, ack="stored")
    ann.publish("table", None, key="deleted", ack="stored")
    assert first_status(starting, "GET", "/api/v1/tables/table/deleted") == 404
    assert starting.call("GET", "/api/v1/tables/table/99", token=EVE)[0] == 200


def test_an_empty_node_serves_no_clients_until_it_has_reached_its_cluster(cluster, connect_client):
    holder, empty = cluster
    empty.stop()
    shutil.rmtree(empty.data)
    ann = connect_client(holder, ANN)
    fill_registry(ann)
    ann.create("vault")
    holder.stop()
    creation = ("POST", "/api/v1/topics", {"name": "vault"})
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(cluster.folder / "notify"))
        systemd.settimeout(LIMIT)
        empty.environment = empty.environment | {"NOTIFY_SOCKET": systemd.getsockname()}
        for is_restart in (False, True):
            if is_restart:
                assert empty.stop() == 0
                # A node that is stopped during its start reports once more.
                assert systemd.recv(100) == b"READY=1"
            empty.launch()
            assert systemd.recv(100) == b"READY=1", "`systemctl start` returns"
            assert empty.call(*creation, EVE)[0] == 503
            assert [empty.call("GET", path)[0] for path in ("/healthz", "/readyz")] == [200, 503]
        holder.launch()
        assert status_when_served(empty, *creation) == 409


def test_a_member_that_restarts_alone_accepts_new_topics(cluster):
    for node in cluster:
        node.stop()
    cluster[0].start()
    assert cluster[0].call("POST", "/api/v1/topics", {"name": "new"}, EVE)[0] == 201

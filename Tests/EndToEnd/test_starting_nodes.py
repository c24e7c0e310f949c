"""Tests what a user can do on a node that has just started, and has missed changes to topics."""

import shutil
import time

import pytest

from cluster import LIMIT, Cluster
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
    deadline = time.monotonic() + LIMIT
    while time.monotonic() < deadline:
        try:
            if (status := node.call(*request, token=EVE)[0]) != 503:
                return status
        except OSError:
            assert node.process.poll() is None, node.tail()
    raise AssertionError("the node serves no requests")


def fill_registry(client):
    """Gives a starting node so much to fetch that a request can arrive in the meantime."""
    for number in range(2_000):
        client.send({"id": f"{number}", "method": "create-topic", "attributes": {"topicName": f"filler/{number}"}})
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

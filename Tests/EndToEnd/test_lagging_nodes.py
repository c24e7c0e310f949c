"""A node that lags behind must not show private rows. Any user can cause such a lag, just by writing a lot."""

import contextlib
import shutil
import socket

import pytest

from cluster import Cluster, eventually
from live import Refused
from test_disk_trouble import Disk, library  # noqa: F401
from test_starting_nodes import ANN, EVE, EVERYBODY, OWNER_ONLY
from tokens import auth_flags, token
from wire import Wire

ONLY_ANN = {"users": ["ann"]}
ROWS = "/api/v1/topics/rows/messages"


@pytest.fixture
def make_held_up_cluster(tmp_path):
    return lambda: Cluster(3, *auth_flags(tmp_path), token=token("root", roles=["admin"]))


def send(client, method, **attributes):
    """Sends a request that may have to wait. Returns once the node has had the chance to run it."""
    client.send({"id": "waits", "method": method, "attributes": {"topicName": "rows", **attributes}})
    for _ in range(50):
        assert client.node.call("GET", "/healthz")[0] == 200


@pytest.fixture
def connect(connect_client):
    def connect(node, user):
        client = connect_client(node, user)
        client.node = node
        return client

    return connect


def seen_by_eve(node):
    return str(node.call("GET", ROWS, token=EVE)[1])


@pytest.mark.parametrize("earlier", ["no row", "a public row", "a shared row"])
def test_an_update_on_a_lagging_node_keeps_the_latest_readers(held_up, connect, earlier):
    cluster, relay = held_up
    ann, late, eve = connect(cluster[1], ANN), connect(cluster[0], ANN), connect(cluster[0], EVE)
    ann.create("rows", kind="table", permission=EVERYBODY)
    ann.publish("rows", "other", key="other", readers=ONLY_ANN)
    if earlier != "no row":
        ann.publish("rows", "old", key="pin", readers={"users": ["ann", "eve"]} if earlier == "a shared row" else None)
    cluster.await_equal_vectors()
    eve.subscribe("rows")
    relay.hold()
    ann.publish("rows", "first secret", key="pin", readers=ONLY_ANN)
    send(late, "publish", key="pin", message="second secret")
    relay.resume()
    assert late.other()["ok"]
    cluster.await_equal_vectors()
    eve.ask("list-topic")
    assert "secret" not in str(list(eve.events.queue))
    for node in cluster:
        assert "second secret" in str(node.call("GET", ROWS, token=ANN))
        assert "secret" not in seen_by_eve(node)


def test_the_first_private_row_is_not_confirmed_before_a_lagging_node_expects_it(held_up, connect):
    cluster, relay = held_up
    ann = connect(cluster[1], ANN)
    ann.create("rows", kind="table", permission=EVERYBODY)
    cluster.await_equal_vectors()
    relay.hold()
    send(ann, "publish", key="pin", message="secret", readers=ONLY_ANN)
    assert ann.others.empty()
    relay.resume()
    assert ann.other()["ok"]


@pytest.mark.parametrize("earlier", [None, {"users": ["ann", "eve"]}], ids=["public", "shared"])
def test_an_update_is_refused_if_the_users_own_restriction_has_lost_a_conflict(held_up, connect, earlier):
    cluster, relay = held_up
    ann, late = connect(cluster[1], ANN), connect(cluster[0], ANN)
    ann.create("rows", kind="table", permission=EVERYBODY)
    for client in (ann, late):
        client.publish("rows", "other", key="other", readers=ONLY_ANN)
    relay.hold()
    for draft in (1, 2):
        ann.publish("rows", draft, key="pin", readers=earlier)
    late.publish("rows", "private", key="pin", readers=ONLY_ANN)
    relay.resume()
    cluster.await_equal_vectors()
    for client in (ann, late):
        with pytest.raises(Refused, match="INVALID_MESSAGE"):
            client.publish("rows", "secret", key="pin")


@pytest.mark.parametrize("deletion", [None, {"id": "pin", "attributes": None}], ids=["null", "in an envelope"])
def test_a_deletion_on_a_lagging_node_does_not_lose_against_earlier_writes(held_up, connect, deletion):
    cluster, relay = held_up
    ann, late = connect(cluster[1], ANN), connect(cluster[0], ANN)
    ann.create("rows", kind="table", permission=OWNER_ONLY)
    ann.publish("rows", "old", key="pin")
    cluster.await_equal_vectors()
    relay.hold()
    for _ in range(2):
        ann.publish("rows", "secret", key="pin")
    send(late, "publish", key="pin", message=deletion)
    relay.resume()
    assert late.other()["ok"]
    late.ask("set-topic-permission", topicName="rows", permission=EVERYBODY)
    assert all("secret" not in seen_by_eve(node) for node in cluster)


@pytest.mark.parametrize("opener", [0, 2], ids=["on the lagging node", "on a third node"])
def test_a_table_is_opened_only_after_all_nodes_have_replaced_its_row(held_up, connect, opener):
    cluster, relay = held_up
    ann, manager = connect(cluster[1], ANN), connect(cluster[opener], ANN)
    ann.create("rows", kind="table", permission=OWNER_ONLY)
    ann.publish("rows", "secret", key="pin")
    cluster.await_equal_vectors()
    relay.hold()
    ann.publish("rows", "removed", key="pin", ack="stored")
    send(manager, "set-topic-permission", permission=EVERYBODY)
    assert all(node.call("GET", ROWS, token=EVE)[0] == 403 for node in cluster)
    relay.resume()
    while cluster[0].call("GET", ROWS, token=EVE)[0] == 403:
        assert manager.others.empty() or manager.others.queue[0]["ok"]
    assert "secret" not in seen_by_eve(cluster[0])


@pytest.mark.parametrize("has_left", [False, True], ids=["connected", "socket closed"])
def test_disconnecting_a_user_drops_the_requests_that_wait_for_a_lagging_node(held_up, connect, has_left):
    cluster, relay = held_up
    node = cluster[1]
    eve = connect(node, EVE)
    eve.create("rows", permission=OWNER_ONLY)
    eve.close()
    eventually("Eve has left", lambda: node.get("/api/v1/connections?user=eve")["data"]["connections"] == [])
    before = node.metric("roost_connections")
    relay.hold()
    with contextlib.closing(Wire(node, token=EVE)) as wire:
        requests = [
            {"method": "create-topic", "attributes": {"topicName": "first"}},
            {"method": "set-topic-permission", "attributes": {"topicName": "rows", "permission": EVERYBODY}},
            {"method": "create-topic", "attributes": {"topicName": "later"}},
        ]
        wire.say("batch", messages=requests)
        eventually("the batch has begun", lambda: node.call("GET", "/api/v1/topics/first")[0] == 200)
        if has_left:
            wire.socket.shutdown(socket.SHUT_WR)
            while wire.socket.recv(4_096):
                pass
        assert node.call("DELETE", "/api/v1/connections?user=eve")[1]["data"]["disconnected"] == 1
    relay.resume()
    eventually("the session has ended", lambda: node.metric("roost_connections") <= before)
    assert node.call("GET", "/api/v1/topics/later")[0] == 404


def test_private_rows_can_be_written_and_opened_after_a_node_has_died(tmp_path, connect_client):
    with Cluster(3, *auth_flags(tmp_path), token=token("root", roles=["admin"])) as cluster:
        ann = connect_client(cluster[0], ANN)
        ann.create("rows", kind="table", permission=OWNER_ONLY)
        cluster[2].kill()

        def succeeds(method, **attributes):
            try:
                return ann.ask(method, topicName="rows", **attributes)
            except Refused as refusal:  # On a slow machine, the wait can end before the node is given up.
                assert "try again" in str(refusal)

        eventually("a private row", lambda: succeeds("publish", key="pin", message=1, readers=ONLY_ANN))
        ann.publish("rows", "secret", key="pin")
        ann.ask("set-topic-permission", topicName="rows", permission=EVERYBODY)
        assert cluster[0].call("GET", ROWS, token=EVE)[0] == 200
        assert "secret" not in seen_by_eve(cluster[0])


@pytest.mark.skipif(not shutil.which("cc"), reason="simulating disk faults needs a C compiler (cc)")
def test_a_full_disk_on_another_node_delays_the_opening_of_a_table_but_no_rows(
    make_held_up_cluster, connect_client, library  # noqa: F811
):
    cluster = make_held_up_cluster()
    disk = Disk(cluster[0], cluster.folder, library)
    with cluster:
        ann = connect_client(cluster[1], ANN)
        ann.create("rows", kind="table", permission=OWNER_ONLY)
        cluster.await_equal_vectors()
        disk.set_fault("full")
        ann.publish("rows", 1, key="public")
        eventually("the disk is full", lambda: cluster[0].call("GET", "/readyz")[0] == 503)
        ann.publish("rows", 1, key="pin", readers=ONLY_ANN)
        ann.publish("rows", 2, key="pin")
        with pytest.raises(Refused, match="the topic was not changed"):
            ann.ask("set-topic-permission", topicName="rows", permission=EVERYBODY)
        ann.publish("rows", 3, key="pin")
        assert cluster[1].call("GET", ROWS, token=EVE)[0] == 403

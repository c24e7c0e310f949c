"""Tests what users can read while nodes disagree about a topic, and afterwards."""

from contextlib import closing

import pytest

import mqtt
from cluster import Cluster, eventually
from live import Refused
from tokens import auth_flags, token

OWNER_ONLY = 127 << 7
ANN, BOB = (token(name, roles=["user"]) for name in ("ann", "bob"))


@pytest.fixture
def flags(tmp_path):
    return auth_flags(tmp_path)


def is_dead(node, according_to):
    members = according_to.get("/api/v1/cluster")["members"]
    return any(each["name"] == node.name and each["state"] == "dead" for each in members)


def test_a_former_reader_on_a_stalled_node_gets_no_new_presence_state(flags, connect_client):
    with Cluster(3, *flags, token=token("root", roles=["admin"])) as cluster:
        first, second, stalled = cluster
        owner, member, reader = connect_client(first, ANN), connect_client(second, ANN), connect_client(stalled, BOB)
        owner.create("room")
        cluster.await_equal_vectors()
        for client in (member, reader):
            client.subscribe("room", presence=True)
        stalled.pause()
        try:
            eventually("the others give up on the node", lambda: is_dead(stalled, first) and is_dead(stalled, second))
            owner.ask("set-topic-permission", topicName="room", permission=OWNER_ONLY)
            eventually("the change spreads", lambda: second.call("GET", "/api/v1/topics/room", token=BOB)[0] == 403)
            # The stalled node must now fetch the change from the second node. Presence gets there sooner.
            first.kill()
            member.ask("set-presence", topicName="room", state="secret")
        finally:
            stalled.resume()
        while (frame := reader.other())["type"] != "unsubscribed":
            assert "secret" not in str(frame)
        owner = connect_client(stalled, ANN)
        eventually("the owner sees the state", lambda: "secret" in str(owner.ask("presence", topicName="room")))


def test_the_later_of_two_creators_can_read_nothing_after_the_merge(flags, connect_client):
    """No acknowledged message is lost, so the owner gets those of both creators."""

    def fill(node, user, text):
        client = connect_client(node, user)
        client.create("notes", permission=OWNER_ONLY)
        client.create("rows", kind="table", permission=OWNER_ONLY)
        client.publish("notes", text, ack="stored")
        client.publish("rows", text, key=text, ack="stored")
        return client

    with Cluster(3, *flags, token=token("root", roles=["admin"])) as cluster:
        alone, *majority = cluster
        for node in majority:
            node.stop()
        fill(alone, ANN, "from ann")
        alone.stop()
        for node in majority:
            node.start()
        cluster.await_members(2)
        client = fill(majority[0], BOB, "from bob")
        client.subscribe("notes", group="workers", ack=True, ackTimeout=100)
        client.publish("notes", "unprocessed", ack="stored")
        letters = "/api/v1/topics/$dead%2Fnotes"
        eventually("bob has a dead letter", lambda: majority[0].call("GET", letters)[1].get("data", {}).get("messages"))
        alone.start()
        cluster.await_members(3)
        cluster.await_equal_vectors()
        for node in cluster:
            ann, bob = connect_client(node, ANN), connect_client(node, BOB)
            for topic, count in (("notes", 3), ("rows", 2), ("$dead/notes", 1)):
                assert len(ann.history(topic)) == count
                for method in ("history", "presence", "subscribe", "destroy-topic"):
                    with pytest.raises(Refused, match="PERMISSION_DENIED"):
                        bob.ask(method, topicName=topic)


def make_room_private_on_first_node_only(cluster, connect_client):
    """Afterwards, only the second node is running, and it has missed the change."""
    first, stale = cluster
    owner = connect_client(first, ANN)
    owner.create("room")
    cluster.await_equal_vectors()
    stale.stop()
    owner.ask("set-topic-permission", topicName="room", permission=OWNER_ONLY)
    first.stop()
    stale.start()


def test_setting_the_retention_on_a_node_that_is_cut_off_leaves_a_topic_private(flags, connect_client):
    with Cluster(2, *flags, token=token("root", roles=["admin"])) as cluster:
        first, stale = cluster
        make_room_private_on_first_node_only(cluster, connect_client)
        connect_client(stale, ANN).ask("set-topic", topicName="room", retention={"messages": 500})
        first.start()
        cluster.await_members(2)
        cluster.await_equal_vectors()
        for node in cluster:
            assert node.call("GET", "/api/v1/topics/room/messages", token=BOB)[0] == 403


def test_removing_the_history_on_a_node_that_is_cut_off_leaves_a_topic_private(flags, connect_client):
    admin = token("root", roles=["admin"])
    with Cluster(2, *flags, token=admin) as cluster:
        first, stale = cluster
        make_room_private_on_first_node_only(cluster, connect_client)
        _, answer = stale.call("POST", f"/api/history_remove?api_key={admin}", {"channel": "room"})
        assert answer["error"]["code"] == 100
        first.start()
        cluster.await_members(2)
        cluster.await_equal_vectors()
        for node in cluster:
            assert node.call("GET", "/api/v1/topics/room/messages", token=BOB)[0] == 403


@pytest.mark.parametrize("bob_is", ["a later creator", "a former manager"])
def test_another_user_cannot_open_a_private_topic_on_a_node_that_is_cut_off(flags, connect_client, bob_is):
    with Cluster(2, *flags, token=token("root", roles=["admin"])) as cluster:
        first, stale = cluster
        owner = connect_client(first, ANN)
        if bob_is == "a former manager":
            owner.create("room", permission=OWNER_ONLY | 127)
            cluster.await_equal_vectors()
            stale.stop()
            owner.ask("set-topic-permission", topicName="room", permission=OWNER_ONLY)
        else:
            stale.stop()
            owner.create("room", permission=OWNER_ONLY)
        first.stop()
        stale.start()
        bob = connect_client(stale, BOB)
        if bob_is == "a later creator":
            bob.create("room")
        for rights in (126, 127, 126, 127):
            bob.ask("set-topic-permission", topicName="room", permission=OWNER_ONLY | rights)
        first.start()
        cluster.await_members(2)
        cluster.await_equal_vectors()
        for node in cluster:
            assert node.call("GET", "/api/v1/topics/room/messages", token=BOB)[0] == 403


def test_a_table_that_requires_readers_gets_no_public_row_by_accident(tmp_path, connect_client):
    rules = 'topics:\n  "#": {durability: disk}\n  "private/#": {require-readers: true}\n'
    table, only_ann = "private/rows", {"users": ["ann"]}
    with Cluster(2, *auth_flags(tmp_path, rules), token=token("root", roles=["admin"])) as cluster:
        first, stale = cluster
        ann = connect_client(first, ANN)
        for name in (table, "ordinary"):
            ann.create(name, kind="table")
        ann.publish(table, "harmless", key="once public", readers=None, ack="stored")
        cluster.await_equal_vectors()
        stale.stop()
        for key in ("new", "once public"):
            ann.publish(table, "secret", key=key, readers=only_ann, ack="stored")
        first.stop()
        ann = connect_client(stale.start(), ANN)
        for key in ("new", "once public"):
            with pytest.raises(Refused, match='INVALID_MESSAGE.*requires "readers"'):
                ann.publish(table, "secret", key=key, ack="stored")
        ann.publish("ordinary", "harmless", key="new", ack="stored")
        first.start()
        cluster.await_members(2)
        cluster.await_equal_vectors()
        for key in ("new", "once public"):
            ann.publish(table, "secret", key=key, readers=only_ann, ack="stored")
        ann.publish(table, "harmless", key="public", readers=None, ack="stored")
        seen = str(connect_client(stale, BOB).history(table))
        assert "harmless" in seen and "secret" not in seen


@pytest.mark.parametrize(("table", "attributes"), [("plain", {"readers": {"users": ["ann"]}}), ("strict", {})])
def test_the_headers_of_a_deletion_reach_no_reader_whom_another_user_chose(tmp_path, connect_client, table, attributes):
    rules = 'topics:\n  "strict": {require-readers: true}\n'
    with Cluster(1, *auth_flags(tmp_path, rules), token=token("root", roles=["admin"])) as (node,):
        ann, bob = connect_client(node, ANN), connect_client(node, BOB)
        ann.create(table, kind="table")
        bob.publish(table, "bait", key="pin", readers=None, ack="stored")
        with pytest.raises(Refused, match="INVALID_MESSAGE.*a deletion's headers"):
            ann.publish(table, None, key="pin", headers={"reason": "secret"}, ack="stored", **attributes)
        ann.publish(table, None, key="pin", headers={"reason": "harmless"}, readers=None, ack="stored")
        seen = str(bob.history(table))
        assert "harmless" in seen and "secret" not in seen


def test_an_mqtt_client_can_delete_a_row_of_a_table_that_requires_readers(tmp_path, connect_client):
    (tmp_path / "roost.yaml").write_text('topics:\n  "rows": {require-readers: true}\n')
    with Cluster(1, "--config", str(tmp_path / "roost.yaml")) as (node,), closing(mqtt.Client(node)) as device:
        client = connect_client(node)
        client.create("rows", kind="table")
        client.publish("rows", 1, key="pin", readers=None, ack="stored")
        client.subscribe("rows")
        device.send(device.packets.publish("rows", b'{"id":"pin","attributes":null}'))
        assert client.event()["event"] == "delete"


def test_a_table_that_requires_readers_never_uses_those_that_another_user_chose(tmp_path, connect_client):
    rules = 'topics:\n  "rows": {require-readers: true}\n'
    with Cluster(1, *auth_flags(tmp_path, rules), token=token("root", roles=["admin"])) as (node,):
        ann, bob = connect_client(node, ANN), connect_client(node, BOB)
        ann.create("rows", kind="table")
        bob.publish("rows", "bait", key="pin", readers={"users": ["ann", "bob"]}, ack="stored")
        with pytest.raises(Refused, match='INVALID_MESSAGE.*requires "readers"'):
            ann.publish("rows", "secret", key="pin", ack="stored")
        assert "bait" in str(bob.history("rows"))
        # A deletion needs no readers.
        ann.publish("rows", None, key="pin", ack="stored")

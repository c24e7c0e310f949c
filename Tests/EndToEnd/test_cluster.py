"""Tests that three nodes behave like one broker: clients can do everything at every node."""

import json
import socket

import pytest

from cluster import LIMIT, Node, alive, eventually, living
from live import Refused, live


def subscribe_when_known(client, topic, **attributes):
    """Subscribes at a node that may not have received the topic yet."""

    def tried():
        try:
            return client.subscribe(topic, **attributes)
        except Refused as refusal:
            assert refusal.code == "TOPIC_NOT_FOUND", refusal
            return None

    return eventually(f"{topic} exists at this node", tried)


def test_a_topic_created_on_one_node_can_be_used_on_the_others(three, connect_client, topic):
    a, b, c = (connect_client(node) for node in three)
    a.create(topic)
    readers = [a, b, c]
    for reader in readers:
        subscribe_when_known(reader, topic)
    for number, writer in enumerate(readers):
        writer.publish(topic, number, ack="stored")
    for reader in readers:
        assert sorted(event["data"] for event in reader.take(3)) == [0, 1, 2]


def test_history_is_the_same_on_every_node(three, connect_client, topic):
    clients = [connect_client(node) for node in three]
    clients[0].create(topic)
    for client in clients:
        subscribe_when_known(client, topic)
    for number in range(30):
        clients[number % 3].publish(topic, number, ack="stored")
    three.await_equal_vectors()
    histories = [client.history(topic) for client in clients]
    assert len(histories[0]) == 30
    assert histories[1] == histories[0] and histories[2] == histories[0]


def test_a_subscriber_can_join_a_busy_topic_at_a_node_without_subscribers(three, connect_client, topic):
    """Such a node's event loops poll for messages, and must be woken again once they have a subscriber."""
    writer, reader = connect_client(three[0]), connect_client(three[1])
    writer.create(topic)
    three.await_topic(topic)
    for number in range(100):
        writer.replicate(topic, number)
    reader.subscribe(topic, since="beginning")
    for number in range(100, 120):
        writer.replicate(topic, number)
    assert [event["data"] for event in reader.take(120)] == list(range(120))
    writer.replicate(topic, "last")
    assert reader.event()["data"] == "last"


def test_a_publish_with_ack_replicated_succeeds(three, connect_client, topic):
    client = connect_client(three[0])
    client.create(topic)
    assert client.replicate(topic, "x")["ack"] == "replicated"


def test_the_same_message_id_on_two_nodes_stores_one_message(three, connect_client, topic):
    a, b = connect_client(three[0]), connect_client(three[1])
    a.create(topic)
    a.replicate(topic, "once", messageId="m")
    three.await_equal_vectors()
    b.publish(topic, "once", messageId="m", ack="stored")
    for client in (a, b):
        assert len(client.history(topic)) == 1


def test_a_topic_deleted_on_one_node_disappears_everywhere(three, connect_client, topic):
    a, b = connect_client(three[0]), connect_client(three[1])
    a.create(topic)
    subscribe_when_known(b, topic)
    a.ask("destroy-topic", topicName=topic)

    def gone():
        return topic not in [each["name"] for each in b.ask("list-topic", limit=1000)["topics"]]

    eventually("the topic is gone at the other node", gone)


def test_a_deleted_topic_whose_name_is_forgotten_stays_deleted(fresh_three, connect_client, topic):
    a, b, c = fresh_three
    connect_client(a).create(topic)
    connect_client(a).publish(topic, "old", ack="stored")
    fresh_three.await_equal_vectors()
    c.stop()
    assert a.call("DELETE", f"/api/v1/topics/{topic}")[0] == 200
    assert a.call("POST", "/api/v1/cluster/purge")[1]["data"] == {"forgotten": 1}
    # Node c still has the topic on its disk, and learns only now that the topic was deleted.
    c.start()
    eventually("the topic is gone", lambda: c.call("GET", f"/api/v1/topics/{topic}")[0] == 404)
    assert c.call("POST", "/api/v1/cluster/purge")[1]["data"] == {"forgotten": 1}
    fresh_three.await_equal_vectors()
    # After a kill, node b replays its log, which still contains the creation of the topic.
    b.kill()
    b.start()
    assert b.call("GET", f"/api/v1/topics/{topic}")[0] == 404
    connect_client(c).create(topic)
    connect_client(c).replicate(topic, "new")
    fresh_three.await_equal_vectors()
    for node in fresh_three:
        assert [each["data"] for each in connect_client(node).history(topic)] == ["new"]


def test_a_wildcard_on_one_node_matches_topics_created_on_another(three, connect_client, topic):
    a, b = connect_client(three[0]), connect_client(three[1])
    b.subscribe(f"{topic}/#")
    a.create(f"{topic}/later")
    a.publish(f"{topic}/later", "seen", ack="stored")
    assert b.event()["data"] == "seen"


def test_a_memory_topic_reaches_the_other_nodes_but_refuses_durable_acks(three, connect_client, topic):
    a, b = connect_client(three[0]), connect_client(three[1])
    a.create(topic, durability="memory")
    subscribe_when_known(b, topic)
    for number in range(100):
        a.publish(topic, number, ack="accepted")
    assert [event["data"] for event in b.take(100)] == list(range(100))
    for level in ("stored", "replicated"):
        with pytest.raises(Refused, match="NOT_SUPPORTED"):
            a.publish(topic, "x", ack=level)


def test_a_node_that_was_considered_dead_catches_up_on_a_memory_topic(fresh_three, connect_client, topic):
    a, b = connect_client(fresh_three[0]), connect_client(fresh_three[1])
    a.create(topic, durability="memory")
    subscribe_when_known(b, topic)
    a.publish(topic, "before", ack="accepted")
    assert b.event()["data"] == "before"
    silent = fresh_three[1]
    silent.pause()
    try:
        eventually("the others consider the silent node dead", lambda: "node-2" not in living(fresh_three[0]))
        for number in range(50):
            a.publish(topic, number, ack="accepted")
    finally:
        silent.resume()
    # Nothing else is published. The messages come from the ring buffer of the first node.
    assert [event["data"] for event in b.take(50)] == list(range(50))


def test_every_node_lists_all_members(three):
    for node in three:
        status = node.get("/api/v1/cluster")
        assert any(status["node"] == {"id": member["id"], "name": member["name"]} for member in status["members"])
        eventually("all are alive", lambda: sorted(alive(node)) == ["node-1", "node-2", "node-3"])
        assert {member["listen"] for member in status["members"]} == {each.front for each in three}


def test_a_node_with_a_different_cluster_key_cannot_join(three, tmp_path):
    key = tmp_path / "other.key"
    key.write_text("0123456789abcdef" * 4)
    key.chmod(0o600)
    stranger = Node("stranger", tmp_path, "--cluster-key-file", str(key), "--join", three[0].gossip)
    before = three[0].metric("roost_gossip_packets_refused_total")
    stranger.launch()
    try:
        eventually(
            "the refused packets are counted",
            lambda: three[0].metric("roost_gossip_packets_refused_total") > before,
        )
        assert stranger.call("GET", "/readyz")[0] == 503
        for node in three:
            assert "stranger" not in json.dumps(node.get("/api/v1/cluster"))
    finally:
        stranger.end()


def test_forged_packets_are_counted_and_have_no_effect(three):
    target = three[0]
    host, port = target.gossip.split(":")
    before = target.metric("roost_gossip_packets_refused_total")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as wire:
        for size in (0, 1, 16, 100, 1_400, 9_000):
            wire.sendto(b"\x01" * size, (host, int(port)))
    eventually(
        "forged gossip is counted", lambda: target.metric("roost_gossip_packets_refused_total") >= before + 5
    )
    target_before = target.metric("roost_bus_frames_refused_total")
    bus_host, bus_port = target.bus.split(":")
    with socket.create_connection((bus_host, int(bus_port)), LIMIT) as wire:
        wire.sendall(b"\x00SP\x00\x00\x50\x00\x00")  # nanomsg's TCP greeting of a PUSH socket
        wire.recv(8)
        wire.sendall((64).to_bytes(8, "big") + b"\x5a" * 64)
        eventually(
            "a forged frame is counted", lambda: target.metric("roost_bus_frames_refused_total") > target_before
        )
    with socket.create_connection((bus_host, int(bus_port)), LIMIT) as wire:
        wire.sendall(b"\x00SP\x00\x00\x50\x00\x00" + b"\xff" * 16)  # an impossible length
    three.await_members(3)
    with live(target) as client:
        client.ask("list-topic")


def test_ten_thousand_wildcards_of_one_client_do_not_disturb_others(fresh_three, connect_client):
    one, other = fresh_three[0], fresh_three[1]
    flooder = connect_client(one)
    filters = [f"flood/{number}/+/#" for number in range(10_000)]
    flooder.send({"id": "all", "method": "subscribe", "attributes": {"topicName": filters}})
    bystander = connect_client(one)
    bystander.create("quiet")
    assert bystander.replicate("quiet", 1)["offset"] == 1
    assert all(flooder.other()["ok"] for _ in filters)
    assert one.name in living(other)
    flooder.close()
    assert bystander.replicate("quiet", 2)["offset"] == 2
    assert one.name in living(other)

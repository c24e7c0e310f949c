"""A session moves to another node while its previous node is in trouble."""

import pytest

from cluster import Cluster, eventually
from live import live
from mqtt import DISCONNECT, LASTING, PUBCOMP, PUBREC, PUBREL, Client, Will, acknowledgement, packet
from node_threads import frozen, loop_threads

SESSION = {"clean": False, "properties": LASTING}


@pytest.fixture(name="trio")
def three_nodes_with_one_loop(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(3) as cluster:
        with live(cluster[0]) as client:
            for topic in ["wills", "orders"]:
                client.create(topic)
        cluster.await_topic("orders")
        yield cluster


def connect(node, name, **options):
    """Connects an MQTT client, and tries again while the node refuses it."""

    def attempt():
        client = Client(node, name, **options)
        return client if client.code == 0 else client.close()

    return eventually(f"{name} connects", attempt)


def stored(cluster, topic):
    cluster.await_equal_vectors()
    with live(cluster[0]) as client:
        return [message["data"] for message in client.history(topic)]


def test_a_session_stays_with_a_node_that_is_too_busy_to_hand_it_over(trio):
    old = connect(trio[0], "till", will=Will("wills"), **SESSION)
    assert old.publish("orders", b"1", qos=2) == 0
    with frozen(loop_threads(trio[0])[-1]):
        old.send(packet(DISCONNECT))
        refused = Client(trio[1], "till", **SESSION)
        assert refused.code == 0x88 and b"too busy to answer" in refused.connack
        refused.close()
    old.await_close()
    old.close()
    new = connect(trio[1], "till", **SESSION)
    assert new.present
    assert new.publish("orders", b"1", qos=2) == 0
    new.disconnect()
    assert stored(trio, "orders") == [1, 1]


def test_a_disconnect_behind_an_unanswered_packet_withdraws_the_will(trio):
    client = connect(trio[0], "till", will=Will("wills"), **SESSION)
    assert client.subscribe("orders", 1) == 1
    for peer in trio.nodes[1:]:
        peer.pause()
    # The node cannot replicate the UNSUBSCRIBE, so it closes the connection before it gets to the DISCONNECT.
    client.send(client.packets.unsubscribe("orders"), packet(DISCONNECT))
    client.expect(DISCONNECT)
    client.close()
    for peer in trio.nodes[1:]:
        peer.resume()
    trio.await_members(3)
    connect(trio[0], "till", **SESSION).disconnect()
    assert stored(trio, "wills") == []


def test_a_resumed_session_can_move_with_the_most_unreleased_messages(trio):
    """A resumed session numbers its messages with large serials, which must still fit into its stored state."""
    first = connect(trio[0], "till", version=4, clean=False)
    assert first.publish("orders", b"1", qos=2) == 0
    first.disconnect()
    second = connect(trio[1], "till", version=4, clean=False)
    ids = range(1, 4_097)
    for start in range(0, len(ids), 256):
        batch = ids[start : start + 256]
        second.send(*(second.packets.publish("orders", b"1", 2, id=id) for id in batch))
        assert [int.from_bytes(second.expect(PUBREC)) for _ in batch] == list(batch)
    second.disconnect()
    third = connect(trio[2], "till", version=4, clean=False)
    for id in (ids[0], ids[-1]):
        third.send(third.packets.publish("orders", b"1", 2, id=id))
        third.expect(PUBREC)
        third.send(acknowledgement(PUBREL, id))
        third.expect(PUBCOMP)
    third.disconnect()
    assert stored(trio, "orders") == [1] * (1 + len(ids))

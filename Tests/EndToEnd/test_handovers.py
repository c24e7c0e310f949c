"""A session moves to another node while its previous node is in trouble."""

import pytest

from cluster import Cluster, eventually
from live import live
from mqtt import DISCONNECT, LASTING, Client, Will, packet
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

"""Input that has waited for a reply takes turns with other clients, and none of it is lost."""

import socket
from contextlib import closing

import pytest
from websockets.sync.client import connect

from cluster import LIMIT, Cluster
from loop_probes import loop_cpu_seconds, probed_loops
from mqtt import DISCONNECT, Client, Packets, packet

PACKETS = Packets()
NO_LOCAL = 4
PINGREQ, PINGRESP = packet(0xC0), packet(0xD0)


def test_a_loop_answers_pings_while_each_reply_unblocks_the_next_packet(tmp_path):
    def send_chain():
        wire.send(PACKETS.unsubscribe("x") * 125_000 + PINGREQ)
        while not wire.recv(LIMIT).endswith(PINGRESP):
            pass

    (tmp_path / "roost.yaml").write_text("loops: 1\n")
    with Cluster(1, "--config", str(tmp_path / "roost.yaml")) as cluster:
        node = cluster[0]
        with connect(node.url + "/mqtt", subprotocols=["mqtt"], open_timeout=LIMIT, max_queue=None) as wire:
            wire.send(PACKETS.connect())
            wire.recv(LIMIT)
            with probed_loops(node, 1) as delays:
                total = loop_cpu_seconds(node, send_chain)
    assert max(delay for delay, _ in delays) < total / 4


@pytest.mark.parametrize("ending", [packet(DISCONNECT), b""], ids=["DISCONNECT", "EOF"])
def test_waiting_packets_are_processed_after_the_client_has_left(node, topic, ending):
    payloads = [b"%d" % number for number in range(200)]
    with closing(Client(node)) as reader, closing(Client(node)) as writer:
        writer.publish(topic, b"creates the topic")
        reader.subscribe(topic)
        writer.send(*(PACKETS.unsubscribe("x") + PACKETS.publish(topic, payload) for payload in payloads), ending)
        writer.socket.shutdown(socket.SHUT_WR)
        assert [reader.message().payload for _ in payloads] == payloads


def test_a_no_local_subscriber_gets_the_retained_message_that_it_replaces_next(node, topic):
    for name in (f"{topic}/{number}" for number in range(10)):
        with closing(Client(node)) as writer:
            writer.publish(name, b"old", retain=True)
        pipelined = PACKETS.subscribe(name, NO_LOCAL) + PACKETS.publish(name, b"new", 0, True)
        with closing(Client(node, pipelined=pipelined)) as client:
            client.expect(0x90)
            assert client.message().payload == b"old"

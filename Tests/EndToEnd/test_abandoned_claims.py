"""To open a consumer, a node asks its peers for the stored state. A tiny request can thus cause answers of 1 MB."""

import json
from contextlib import ExitStack, closing

from bystanders import MEBIBYTE, memory
from cluster import Cluster, eventually
from live import Refused, live
from node_threads import frozen, loop_threads
from wire import Wire

TOPICS = [f"large/{number:0>249}" for number in range(3_600)]


def opens(client, name, **attributes):
    try:
        return client.ask("open-consumer", consumer=name, **attributes)
    except Refused:
        return None


def store_large_consumer(node):
    with closing(Wire(node)) as wire:
        for method, attributes in [("create-topic", {}), ("publish", {"message": 1})]:
            requests = [{"id": 1, "method": method, "attributes": {"topicName": name, **attributes}} for name in TOPICS]
            for first in range(0, len(requests), 200):
                wire.write_all(map(json.dumps, requests[first : first + 200]))
    with live(node) as client:
        eventually("the consumer opens", lambda: opens(client, "large"))
        client.ask("consume", topicName="large/#")
        client.ask("close-consumer")


def next_response(wire):
    while True:
        for frame in map(json.loads, wire.receive()):
            if frame["type"] == "response":
                return frame


def test_opening_a_large_consumer_again_and_again_does_not_fill_the_memory_of_a_peer(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(2) as cluster, ExitStack() as stack:
        node, peer = cluster.nodes
        store_large_consumer(node)
        cluster.await_equal_vectors()
        wires = [stack.enter_context(closing(Wire(node))) for _ in range(500)]
        before = memory(peer, "VmHWM")
        # The peer must not answer in time, or the first request would reset the consumer.
        with frozen(loop_threads(peer)[-1]):
            for wire in wires:
                wire.say("open-consumer", id="open", consumer="large", reset=True)
            codes = {next_response(wire)["code"] for wire in wires}
        with live(node) as client:
            eventually("the peer has answered", lambda: opens(client, "small"))
        assert memory(peer, "VmHWM") - before < 128 * MEBIBYTE
        assert "RATE_LIMIT_EXCEEDED" in codes

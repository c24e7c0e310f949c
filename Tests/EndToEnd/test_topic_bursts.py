"""A client creates many topics at once, and each of them matches the wildcards of many subscribers."""

import json
from contextlib import ExitStack, closing

import pytest

from cluster import Cluster
from live import live
from mqtt import DISCONNECT, Client, Will, packet
from wire import Wire, masked

SUBSCRIBERS, TOPICS = 100, 200


def request(method, **attributes):
    return masked(0x81, json.dumps({"method": method, "attributes": attributes}).encode())


@pytest.mark.parametrize("ending", [b"", masked(0x88, b"")], ids=["stays", "closes"])
@pytest.mark.parametrize("loops", ["1", "2"])
def test_every_subscriber_gets_the_first_message_of_every_topic(monkeypatch, loops, ending):
    """The node postpones most of these requests, to serve other clients in between."""
    monkeypatch.setenv("ROOST_LOOPS", loops)
    with Cluster(1) as cluster, ExitStack() as stack:
        *others, publisher = (stack.enter_context(closing(Wire(cluster[0]))) for _ in range(SUBSCRIBERS))
        for wire in others:
            wire.say("subscribe", topicName="rooms/#", id="wildcard")
            wire.answer("wildcard")
        subscriber = stack.enter_context(live(cluster[0]))
        subscriber.ask("subscribe", topicName="rooms/#")
        frames = (
            request("create-topic", topicName=f"rooms/{number}")
            + request("publish", topicName=f"rooms/{number}", message=number)
            for number in range(TOPICS)
        )
        publisher.socket.sendall(b"".join(frames) + ending)
        assert [event["data"] for event in subscriber.take(TOPICS)] == list(range(TOPICS))
        if not ending:
            publisher.say("list-topic", id="again")
            publisher.answer("again")


@pytest.mark.parametrize("subscribes_first", [False, True])
def test_postponed_mqtt_messages_are_published_before_disconnect(monkeypatch, subscribes_first):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1) as cluster, ExitStack() as stack:
        *readers, writer = (stack.enter_context(closing(Client(cluster[0]))) for _ in range(SUBSCRIBERS))
        for reader in readers:
            assert reader.subscribe("rooms/#") == 0
        names = [f"rooms/{number}" for number in range(TOPICS)]
        first = writer.packets.subscribe("other") if subscribes_first else b""
        writer.send(first, *(writer.packets.publish(name, b"1") for name in names), packet(DISCONNECT))
        if subscribes_first:
            writer.expect(0x90)
        writer.await_close()
        assert sorted(readers[0].message().topic for _ in names) == sorted(names)


def test_an_mqtt_client_that_reconnects_before_its_postponed_disconnect_leaves_no_will(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1) as cluster, ExitStack() as stack:
        watcher, *readers = (stack.enter_context(closing(Client(cluster[0]))) for _ in range(SUBSCRIBERS))
        assert watcher.subscribe("status") == 0
        for reader in readers:
            assert reader.subscribe("rooms/#") == 0
        first = stack.enter_context(closing(Client(cluster[0], "device", will=Will("status"))))
        first.send(*(first.packets.publish(f"rooms/{number}", b"1") for number in range(TOPICS)), packet(DISCONNECT))
        readers[0].message()  # the node has read the packets
        second = stack.enter_context(closing(Client(cluster[0], "device")))
        second.publish("status", b"back")
        assert watcher.message().payload == b"back"

"""If an event loop falls far behind, the subscribers of costly messages read them from the log and miss nothing."""

import itertools
from contextlib import ExitStack, closing

import pytest

import mqtt
from cluster import Cluster, eventually
from live import live

TOPIC = "a/a/a/a"
# All these wildcards match the topic.
WILDCARDS = ["/".join(levels) for levels in itertools.product("+a", repeat=4)][:-1]
POSTPONED = "roost_postponed_subscribers_total"
BURSTS, BURST_MESSAGES = 4, 20_000


@pytest.fixture
def pair(monkeypatch):
    """Two nodes. The second has no subscribers, so nothing slows a publisher down there."""
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(2) as cluster:
        yield cluster


def flood_until_postponed(publisher, node):
    """Publishes the bursts, each followed by a numbered message. Waits until `node` switches subscribers to the log."""
    many = {"method": "publish", "attributes": {"topicName": ",".join([TOPIC] * 100), "message": {"number": -1}}}
    for burst in range(BURSTS):
        for _ in range(BURST_MESSAGES // 1000):
            publisher.send({"method": "batch", "attributes": {"messages": [many] * 10}})
        publisher.publish(TOPIC, {"last": True, "burst": burst})
    # The publisher does not wait for the other node, which is now far behind.
    eventually("the node switches subscribers to the log", lambda: node.metric(POSTPONED) > 0)


@pytest.mark.parametrize("wildcards, connections", [(WILDCARDS, 40), ([], 400)], ids=["many filters", "many clients"])
def test_subscribers_with_filters_stay_connected_and_miss_nothing(pair, wildcards, connections):
    with ExitStack() as stack:
        publisher = stack.enter_context(live(pair[1]))
        publisher.create(TOPIC)
        pair.await_topic(TOPIC)
        clients = [stack.enter_context(live(pair[0])) for _ in range(connections)]
        for client in clients:
            client.subscribe(TOPIC, filters={"last": True})
            for number, wildcard in enumerate(wildcards):
                client.subscribe(wildcard, filters={"number": number})

        flood_until_postponed(publisher, pair[0])

        for client in clients[3:]:
            client.close()
        publisher.publish(TOPIC, {"last": True, "burst": BURSTS})
        for client in clients[:3]:
            assert [event["data"]["burst"] for event in client.take(BURSTS + 1)] == list(range(BURSTS + 1))


def test_mqtt_subscribers_stay_connected_and_miss_nothing(pair):
    with ExitStack() as stack:
        publisher = stack.enter_context(live(pair[1]))
        publisher.create(TOPIC)
        pair.await_topic(TOPIC)
        clients = [stack.enter_context(closing(mqtt.Client(pair[0]))) for _ in range(300)]
        for client in clients:
            # With the option No Local, the node serves each client individually.
            assert client.subscribe(TOPIC, 4) == 0

        flood_until_postponed(publisher, pair[0])

        for client in clients[1:]:
            client.close()
        for burst in range(BURSTS):
            payloads = [clients[0].message().payload for _ in range(BURST_MESSAGES + 1)]
            assert len(set(payloads[:-1])) == 1 and payloads[-1].endswith(b"%d}" % burst)

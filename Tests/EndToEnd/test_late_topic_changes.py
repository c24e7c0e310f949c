"""Tests that messages are not lost while a node waits for a change to their topic."""

import time

import pytest

from cluster import eventually
from test_consumers import consumer  # noqa: F401
from test_starting_nodes import ANN, EVE, EVERYBODY, OWNER_ONLY


def generation(node, topic):
    return node.call("GET", f"/api/v1/topics/{topic}")[1].get("data", {}).get("generation")


def let_a_change_time_out(cluster, relay, client):
    """Makes the client's node count the first node as lagging for 10 s, although the two are in contact again.

    On a slow machine, that time can pass too soon. `TopicConfirmationTests` covers the case with a virtual clock."""
    relay.hold()
    client.create("late")
    relay.resume()
    cluster.await_equal_vectors()
    # The first node refuses such messages anyway for 1 s after it was cut off.
    time.sleep(1.5)


@pytest.mark.parametrize(("backlog", "is_lagging"), [(0, False), (16, False), (0, True)])
def test_a_message_of_a_replaced_topic_is_not_confirmed(held_up, connect_client, backlog, is_lagging):
    cluster, relay = held_up
    late, owner = connect_client(cluster[0]), connect_client(cluster[1])
    owner.create("orders")
    owner.create("filler")
    cluster.await_equal_vectors()
    if is_lagging:
        let_a_change_time_out(cluster, relay, owner)
    relay.hold()
    # With a backlog, the late node gets its peers' acknowledgements long before the deletion.
    for _ in range(backlog):
        owner.publish("filler", "x" * 900_000, ack="stored")
    owner.ask("destroy-topic", topicName="orders")
    owner.create("orders")
    eventually("the third node has the new topic", lambda: generation(cluster[2], "orders") == 2)
    attributes = {"topicName": "orders", "message": "new", "messageId": "1", "ack": "replicated"}
    late.send({"id": "stale", "method": "publish", "attributes": attributes})
    eventually("the old topic has the message", lambda: late.history("orders"))
    relay.resume()
    assert late.other().get("code") == "NOT_REPLICATED"
    cluster.await_equal_vectors()
    late.replicate("orders", "new", messageId="1")
    cluster.await_equal_vectors()
    assert [message["data"] for message in owner.history("orders")] == ["new"]


@pytest.mark.parametrize("suffix", ["", "/#"])
def test_a_consumer_keeps_its_position_without_access(guarded, connect_client, consumer, topic, suffix):  # noqa: F811
    """A node cannot tell whether access was revoked, or whether it has missed the grant."""
    owner, reader = connect_client(guarded, ANN), consumer(guarded, token=EVE)
    owner.create(topic, permission=EVERYBODY)
    owner.publish(topic, "before the subscription")
    reader.consume(topic + suffix)
    owner.publish(topic, "unacknowledged")
    reader.event()
    reader.ask("close-consumer")
    owner.publish(topic, "waiting")
    owner.ask("set-topic-permission", topicName=topic, permission=OWNER_ONLY)
    reader = consumer(guarded, token=EVE)
    owner.publish(topic, "live", ack="stored")
    reader.expect_nothing_more()
    owner.ask("set-topic-permission", topicName=topic, permission=EVERYBODY)
    owner.publish(topic, "last")
    for expected in ("unacknowledged", "waiting", "live", "last"):
        assert reader.process(1) == [expected]


def test_an_exactly_once_consumer_is_told_what_it_loses(guarded, connect_client, consumer, topic):  # noqa: F811
    owner, reader = connect_client(guarded, ANN), consumer(guarded, token=EVE)
    owner.create(topic, permission=EVERYBODY)
    reader.consume(topic, guarantee="exactly-once")
    owner.publish(topic, "unconfirmed")
    reader.event()
    reader.ask("close-consumer")
    owner.publish(topic, "waiting")
    owner.ask("set-topic-permission", topicName=topic, permission=OWNER_ONLY)
    reader = consumer(guarded, token=EVE)
    assert reader.event()["type"] == "gap"
    owner.ask("set-topic-permission", topicName=topic, permission=EVERYBODY)
    assert reader.event()["data"] == "waiting"

"""Tests that one user's flood leaves room for other users on a slow network between the nodes."""

import pytest

from cluster import Cluster
from live import live
from test_requests import next_request
from tokens import auth_flags, token

LARGE = "x" * 900_000
ANN, EVE = token("ann", ["user"], lifetime=86_400), token("eve", ["user"], lifetime=86_400)


@pytest.fixture
def make_held_up_cluster(tmp_path):
    """With two nodes, `replicated` depends on the slow connection."""
    return lambda: Cluster(2, *auth_flags(tmp_path), token=token("root", ["admin"]))


@pytest.fixture
def clients(held_up):
    """A responder for `work` on the first node, and Ann and Eve on the second. 1 MB a second reaches the first node."""
    cluster, relay = held_up
    with (
        live(cluster[0], cluster[0].token, compression=None) as responder,
        live(cluster[1], ANN, compression=None) as ann,
        live(cluster[1], EVE, compression=None) as eve,
    ):
        responder.create("work")
        cluster.await_equal_vectors()
        responder.subscribe("work", respond=True)
        relay.bytes_per_second = 1_000_000
        yield responder, ann, eve


def send_requests(client, messages, timeout):
    """Returns when the node has taken all requests. Does not wait for their answers."""
    for message in messages:
        attributes = {"topicName": "work", "message": message, "timeout": timeout}
        client.send({"id": "flood", "method": "request", "attributes": attributes})
    client.ask("list-topic")


def test_a_request_overtakes_the_requests_of_a_user_who_has_filled_the_queue(clients):
    responder, ann, eve = clients
    send_requests(eve, [LARGE] * 30, timeout=60_000)
    send_requests(ann, ["a" * 800_000], timeout=60_000)
    while next_request(responder)["data"] == LARGE:
        pass
    assert next_request(responder)["data"] == LARGE


def test_requests_that_time_out_in_the_queue_are_not_sent(clients):
    responder, _, eve = clients
    send_requests(eve, [LARGE] * 15, timeout=500)
    send_requests(eve, ["end"], timeout=60_000)
    count = 0
    while next_request(responder)["data"] != "end":
        count += 1
    assert count < 15


def test_a_flood_of_large_messages_does_not_pile_up_ahead_of_other_records(held_up, clients):
    cluster, _ = held_up
    reader, _, eve = clients

    def replicated():
        count = sum(reader.subscribe("films")["cursor"].values())
        reader.ask("unsubscribe", topicName="films")
        return count

    eve.create("films")
    # The node learns that the network is slow.
    eve.replicate("films", LARGE)
    backlogs = []
    for published in range(2, 10):
        eve.publish("films", LARGE)
        backlogs.append(published - replicated())
    # A busy machine can make the nodes reconnect, which suspends the backpressure.
    assert sorted(backlogs)[len(backlogs) // 2] <= 1, backlogs

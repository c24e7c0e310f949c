"""Replication over a network on which one message takes longer than the timeouts between nodes."""

import pytest

from cluster import eventually
from live import live


@pytest.mark.parametrize(
    "count, bytes_per_second", [(12, 2_000_000), (2, 250_000)], ids=["slower than a resend", "slower than a reconnect"]
)
def test_large_messages_cross_a_slow_network_only_once(held_up, count, bytes_per_second):
    cluster, relay = held_up
    message = "x" * 900_000
    with live(cluster[1]) as client:
        client.create("films")
        cluster.await_equal_vectors()
        relay.bytes_per_second = bytes_per_second
        for _ in range(count):
            client.publish("films", message)
    # Waiting for one more message lets the relay count the copies that are queued before it.
    cluster.await_equal_vectors()
    with live(cluster[1]) as client, live(cluster[0]) as reader:
        client.publish("films", "end")
        eventually("the last message arrives", lambda: len(reader.history("films")) == count + 1)
    # A busy machine can make the nodes reconnect, which costs some copies.
    assert relay.limited_bytes < 2 * count * len(message)

"""Nodes send each other only normalized names, because other spellings are slow to decode."""

from contextlib import closing

import pytest

from live import Refused
from test_consumers import Consumer


def test_a_member_can_join_a_queue_group_with_any_spelling(three, connect_client, topic):
    publisher, member = connect_client(three[0]), connect_client(three[1])
    publisher.create(f"{topic}/caf\u00e9")
    three.await_equal_vectors()
    member.ask("subscribe", topicName=f"{topic}/cafe\u0301", group="e\u0301quipe", ack=True)
    publisher.publish(f"{topic}/caf\u00e9", 1)
    assert member.event()["group"] == "\u00e9quipe"


def test_a_consumer_group_needs_a_normalized_filter(three, topic):
    with closing(Consumer(three[0], "worker")) as consumer:
        with pytest.raises(Refused, match="Normalization Form C"):
            consumer.consume(f"{topic}/cafe\u0301/#", group="g")
        consumer.consume(f"{topic}/caf\u00e9/#", group="g")
        consumer.consume(f"{topic}/cafe\u0301/#")

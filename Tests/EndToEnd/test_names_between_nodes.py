"""Nodes send each other only normalized names, because other spellings are slow to decode."""

from contextlib import closing

import pytest

from live import Refused
from test_consumers import Consumer
from test_requests import ask, next_request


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


@pytest.mark.parametrize("place", [0, 1], ids=["same node", "other node"])
def test_a_responder_gets_the_normalized_name_however_the_requester_spells_it(three, connect_client, topic, place):
    requester, responder = connect_client(three[0]), connect_client(three[place])
    requester.create(f"{topic}/caf\u00e9")
    three.await_equal_vectors()
    responder.subscribe(f"{topic}/caf\u00e9", respond=True)
    waiting = ask(requester, f"{topic}/cafe\u0301", 1)
    request = next_request(responder)
    responder.ask("reply", replyTo=request["replyTo"], message=2)
    waiting()
    assert request["topic"] == f"{topic}/caf\u00e9"

"""A user whose subscriptions keep an event loop far behind is disconnected. Other users go on."""

import itertools
from contextlib import ExitStack

import pytest

from cluster import Cluster
from live import Gone, live
from tokens import auth_flags, token

ADMIN, ANN, EVE = token("root", ["admin"]), token("ann", ["user"]), token("eve", ["user"])
TOPIC = "a/a/a/a"
# All these wildcards match the topic.
WILDCARDS = ["/".join(levels) for levels in itertools.product("+a", repeat=4)][:-1]


def loop_of(greeting):
    return greeting["data"]["sessionId"].split(".")[0]


def client_on_another_loop(stack, node, user, other):
    while True:
        client = stack.enter_context(live(node, token=user))
        if loop_of(client.session) != loop_of(other.session):
            return client


def add_costly_subscriptions(client):
    for number, wildcard in enumerate(WILDCARDS):
        client.subscribe(wildcard, filters={"number": number})


def test_the_user_who_causes_a_backlog_is_disconnected_and_loses_nothing(tmp_path):
    with Cluster(1, *auth_flags(tmp_path, "loops: 2\n"), token=ADMIN) as cluster, ExitStack() as stack:
        node = cluster[0]
        publisher = stack.enter_context(live(node, token=EVE))
        publisher.create(TOPIC)
        ann, eve = (client_on_another_loop(stack, node, user, publisher) for user in (ANN, EVE))
        for client in (ann, eve):
            client.subscribe(TOPIC, filters={"last": True})
        add_costly_subscriptions(eve)
        for _ in range(50):
            add_costly_subscriptions(client_on_another_loop(stack, node, EVE, publisher))

        # The publisher's loop has no subscribers, so nothing slows the publisher down.
        names = ",".join([TOPIC] * 100)
        many = {"method": "publish", "attributes": {"topicName": names, "message": {"number": -1}}}
        for _ in range(20):
            publisher.send({"method": "batch", "attributes": {"messages": [many] * 10}})
        publisher.publish(TOPIC, {"last": True})

        assert ann.take(1)[0]["data"] == {"last": True}
        with pytest.raises(Gone) as gone:
            eve.take(1)
        assert gone.value.code == 1013
        resumed = stack.enter_context(live(node, token=EVE))
        resumed.subscribe(TOPIC, filters={"last": True}, since=eve.cursor[TOPIC])
        assert resumed.take(1)[0]["data"] == {"last": True}

"""A user whose subscriptions keep an event loop far behind is disconnected. Other users go on."""

import json
from contextlib import ExitStack, closing

import pytest

from cluster import Cluster
from live import Gone, live
from tokens import auth_flags, token
from wire import Wire

ADMIN, ANN, EVE = token("root", ["admin"]), token("ann", ["user"]), token("eve", ["user"])


def loop_of(greeting):
    return greeting["data"]["sessionId"].split(".")[0]


def client_on_another_loop(stack, node, user, other):
    while True:
        client = stack.enter_context(live(node, token=user))
        if loop_of(client.session) != loop_of(other.session):
            return client


def add_filtered_subscribers(stack, node, loop):
    count = 0
    while count < 250:
        wire = stack.enter_context(closing(Wire(node, token=EVE)))
        wire.say("ping", id=1)
        frames = []
        while len(frames) < 2:
            frames += wire.receive()
        if loop_of(json.loads(frames[0])) == loop:
            wire.say("subscribe", id=2, topicName="t", filters={"number": count})
            wire.answer(2)
            count += 1


def test_the_user_who_causes_a_backlog_is_disconnected_and_loses_nothing(tmp_path):
    with Cluster(1, *auth_flags(tmp_path, "loops: 2\n"), token=ADMIN) as cluster, ExitStack() as stack:
        node = cluster[0]
        publisher = stack.enter_context(live(node, token=EVE))
        publisher.create("t")
        ann, eve = (client_on_another_loop(stack, node, user, publisher) for user in (ANN, EVE))
        for client in (ann, eve):
            client.subscribe("t", filters={"last": True})
        add_filtered_subscribers(stack, node, loop_of(eve.session))

        # The publisher's loop has no subscribers, so nothing slows the publisher down.
        many = {"method": "publish", "attributes": {"topicName": ",".join("t" * 100), "message": {"number": -1}}}
        for _ in range(20):
            publisher.send({"method": "batch", "attributes": {"messages": [many] * 10}})
        publisher.publish("t", {"last": True})

        assert ann.take(1)[0]["data"] == {"last": True}
        with pytest.raises(Gone) as gone:
            eve.take(1)
        assert gone.value.code == 1013
        resumed = stack.enter_context(live(node, token=EVE))
        resumed.subscribe("t", filters={"last": True}, since=eve.cursor["t"])
        assert resumed.take(1)[0]["data"] == {"last": True}

"""Tests that a user who gets access to a topic cannot read what was removed from it earlier."""

import json
import shutil
from contextlib import closing

import pytest

from cluster import Cluster, eventually
from live import live
from tokens import auth_flags, token
from wire import Wire


def texts(node):
    return json.dumps(node.call("GET", "/api/v1/topics/t/messages?since=beginning")[1])


@pytest.mark.parametrize("limit", [{"messages": 1}, {"bytes": 10}, {"seconds": 1}], ids=lambda limit: next(iter(limit)))
@pytest.mark.parametrize("start", ["after a crash", "as a new node"])
def test_raising_the_retention_does_not_bring_messages_back(start, limit):
    with Cluster(2) as cluster, live(cluster[0]) as owner:
        other = cluster[1]
        owner.create("t")
        for text in "secret", "other":
            owner.replicate("t", text)
        owner.ask("set-topic", topicName="t", retention=limit)
        eventually("the message is gone", lambda: all("secret" not in texts(node) for node in cluster))
        owner.ask("set-topic", topicName="t", retention={"messages": 1_000})
        owner.replicate("t", "last")
        if start == "after a crash":
            eventually("the node has written a checkpoint", lambda: any(other.data.rglob("checkpoint-*.roost")))
        other.kill()
        if start == "as a new node":
            shutil.rmtree(other.data)
        other.start()
        eventually("the node has caught up", lambda: "last" in texts(other))
        assert "secret" not in texts(other)


def test_a_stalled_subscriber_with_a_new_token_gets_no_row_that_was_deleted_before(tmp_path):
    admin = token("root", ["admin"])
    with Cluster(1, *auth_flags(tmp_path), token=admin) as (node,), live(node, admin) as owner:
        owner.create("t", kind="table", permission=2**21 - 1)
        with closing(Wire(node, buffer=4_096, token=token("eve", ["user"]))) as eve:
            eve.say("subscribe", id=1, topicName="t")
            eve.answer(1)

            def fill():
                owner.publish("t", "x" * 200_000, key="filler")
                return node.metric("roost_slow_consumers_total")

            eventually("the subscriber has stalled", fill)
            for value in "secret", None:
                owner.publish("t", value, key="private", readers={"groups": ["staff"]}, ack="stored")
            owner.publish("t", "last", key="last", ack="stored")
            eve.say("auth", token=token("eve", ["user"], groups=["staff"]))
            received = ""
            while '"last"' not in received:
                received = "".join(eve.receive())
                assert "secret" not in received

"""Tests that the end of a page does not reveal the size of a small hidden row."""

from contextlib import closing

from cluster import Cluster
from test_backlogs import ask, read_until
from tokens import auth_flags, token
from wire import Wire

PAGE_BYTES = 262_144


def test_a_catch_up_takes_as_many_pages_whatever_the_size_of_a_small_hidden_row(tmp_path):
    def pages(hidden_bytes):
        name = f"table-{hidden_bytes}"
        assert ask(ann, "create-topic", name=name, kind="table")[0]["ok"]
        for key, size, reader in [("hidden", hidden_bytes, "ann"), ("visible", PAGE_BYTES - 500, "eve")]:
            row = {"key": key, "message": "x" * size, "readers": {"users": [reader]}}
            assert ask(ann, "publish", name=name, ack="stored", **row)[0]["ok"]
        before = node.metric("roost_catch_up_pages_total")
        with closing(Wire(node, token=token("eve", ["user"]))) as eve:
            eve.say("subscribe", name=name, since="beginning")
            read_until(eve, '"visible"')
        return node.metric("roost_catch_up_pages_total") - before

    with Cluster(1, *auth_flags(tmp_path, "public-metrics: true\n"), token=token("ann", ["user"])) as (node,):
        with closing(Wire(node, token=node.token)) as ann:
            assert pages(10) == pages(900)

"""Limits on work and memory count all bytes of a message, including those outside its payload."""

import json
from contextlib import ExitStack, closing, suppress

import pytest

from bystanders import MEBIBYTE, memory
from cluster import Cluster, eventually
from crowd import DISCONNECTED, evicted, narrow_connection, raw
from wire import Wire


def call(wire, method, **attributes):
    wire.say(method, id="call", **attributes)
    return wire.answer("call")


def test_the_events_of_deleted_rows_do_not_fill_the_memory(tmp_path):
    limit, tables = 96 * MEBIBYTE, [f"table{number}" for number in range(50)]
    settings = tmp_path / "roost.yaml"
    settings.write_text(f"loops: 2\nlimits: {{memory-bytes: {limit}, ping-seconds: 600, pong-seconds: 1200}}\n")
    with Cluster(1, "--config", str(settings)) as cluster, ExitStack() as stack:
        node = cluster[0]
        writer = stack.enter_context(closing(Wire(node)))
        for table in tables:
            call(writer, "create-topic", topicName=table, kind="table")
            attributes = {"topicName": table, "key": "row", "message": [], "ack": "stored"}
            request = json.dumps({"id": 1, "method": "publish", "attributes": attributes})
            writer.write_all([request.replace("[]", "[" + "\n" * 1_000_000 + "]")])
            events = stack.enter_context(narrow_connection(node))
            events.sendall(f"GET /events?topics={table} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            Wire(node).close()  # the loops take turns, so all subscribers get the loop without the writer
            for encoding in ("plain", "base64", "compact"):
                wire, stream = raw(node, f"/live?encoding={encoding}&topics={table}", dial=narrow_connection)
                stack.enter_context(wire)
                stack.enter_context(stream)
                Wire(node).close()
        eventually("all have subscribed", lambda: node.metric("roost_subscriptions") == 4 * len(tables))

        def delete():
            # The node refuses some deletions while a mailbox is full.
            with suppress(AssertionError, *DISCONNECTED):
                call(writer, "publish", topicName=tables, key="row", message=None)
            return evicted(node) > 0

        eventually("the node has closed subscribers", delete)
        assert memory(node, "VmHWM") - memory(node, "RssFile") < 2 * limit


def test_readers_count_towards_the_copies_of_a_write_to_many_tables():
    readers = {"users": [f"{number:0100}" for number in range(30)]}
    tables = [f"table{number}" for number in range(100)]
    with Cluster(1) as cluster, closing(Wire(cluster[0])) as wire, pytest.raises(AssertionError, match="the copies"):
        # The copies of the value alone are just below the limit of 4 MiB.
        call(wire, "publish", topicName=tables, key="row", message="x" * 42_000, readers=readers)

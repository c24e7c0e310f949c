"""A node stops cleanly, whatever its clients leave behind."""

import contextlib
import json

from cluster import Cluster
from wire import Wire


def test_ending_many_subscriptions_does_not_use_the_control_loop_after_its_shutdown(monkeypatch):
    # With this setting, SwiftNIO crashes instead of dropping a task for an event loop that has shut down.
    monkeypatch.setenv("SWIFTNIO_STRICT", "1")
    names = [f"room/{number}" for number in range(10_000)]
    with Cluster(1) as (node,), contextlib.ExitStack() as stack:
        writer = stack.enter_context(contextlib.closing(Wire(node)))
        for start in range(0, len(names), 500):
            attributes = ({"topicName": name, "durability": "memory"} for name in names[start : start + 500])
            writer.write_all([json.dumps({"id": 1, "method": "create-topic", "attributes": a}) for a in attributes])
        # This client ignores the close frame, so its session ends only after the control loop has stopped.
        subscriber = stack.enter_context(contextlib.closing(Wire(node)))
        subscriber.write_all([json.dumps({"id": 1, "method": "subscribe", "attributes": {"topicName": names}})])
        assert node.stop() == 0

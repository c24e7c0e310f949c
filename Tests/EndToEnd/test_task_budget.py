"""An event loop serves its sockets even if other threads never stop giving it tasks."""

import json
import time
from contextlib import ExitStack, closing

from cluster import Cluster
from loop_probes import loop_cpu_seconds, probed_loops
from wire import Wire


def request(method, **attributes):
    return json.dumps({"id": 1, "method": method, "attributes": attributes})


def test_the_saves_of_consumers_do_not_starve_the_sockets(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "2")
    groups = [request("consume", topicName=f"{number}" + "\u0308\u0301" * 60, group="g") for number in range(14)]
    with Cluster(1) as (node,), ExitStack() as stack:
        wires = [stack.enter_context(closing(Wire(node))) for _ in range(200)]
        wires[0].write_all([request("create-topic", topicName="t")])
        for number, wire in enumerate(wires):
            wire.write_all([request("open-consumer", consumer=f"c{number}", expiry=600_000, window=1_000)])
            wire.write_all([*groups, request("consume", topicName="t", guarantee="exactly-once")])
        # Each message makes every consumer save its state on the first loop. Only a publisher on the other loop can
        # keep that loop from its sockets, so try one on each.
        publishers = [stack.enter_context(closing(Wire(node))) for _ in range(2)]

        def publish():
            for wire in publishers:
                for _ in range(60):
                    wire.write_all([request("publish", topicName="t", message=1, ack="accepted")])
                    time.sleep(0.03)  # a burst would cause only one save

        with probed_loops(node, 2) as delays:
            total = loop_cpu_seconds(node, publish)
        assert max(delay for delay, _ in delays) < 0.15 + total / 15

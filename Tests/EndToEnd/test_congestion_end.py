"""An event loop takes breaks while it resumes deliveries to many slow clients."""

import contextlib
import select
import signal

from cluster import Cluster, eventually
from loop_probes import loop_cpu_seconds, probed_loops
from wire import Wire

COUNT = 100
TOPICS = 20  # their messages do not fit into the cache of encoded bodies


def test_a_loop_answers_pings_when_many_consumers_resume_at_once(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        node = cluster[0]
        for number in range(TOPICS):
            node.call("POST", "/api/v1/topics", {"name": f"t{number}"})
        publisher, *wires = [stack.enter_context(contextlib.closing(Wire(node))) for _ in range(COUNT + 1)]
        for number, wire in enumerate(wires):
            wire.say("open-consumer", id="open", consumer=f"c{number}", expiry=0, ackTimeout=600_000)
            wire.answer("open")
            wire.say("consume", id="consume", topicName=f"t{number % TOPICS}")
            wire.answer("consume")
        for text in ['"' * 500_000] * 8 + ["the end"]:
            for number in range(TOPICS):
                publisher.say("publish", id="job", topicName=f"t{number}", message=text, encoding="text")
                publisher.answer("job")
        tails = {wire.socket: b"" for wire in wires}

        def read_available():
            while ready := select.select(list(tails), [], [], 0)[0]:
                for each in ready:
                    data = each.recv(1 << 20)
                    assert data, "the node has closed the connection"
                    tails[each] = (tails[each] + data[-1_000:])[-1_000:]
            return all(b"the end" in tail for tail in tails.values())

        def resume():
            node.process.send_signal(signal.SIGSTOP)  # so that the node finds all sockets writable at once
            try:
                read_available()
            finally:
                node.process.send_signal(signal.SIGCONT)
            eventually("all consumers have caught up", read_available)

        with probed_loops(node, 1) as delays:
            total = loop_cpu_seconds(node, resume)
        assert max(delay for delay, _ in delays) < total / 3

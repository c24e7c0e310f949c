"""Well-behaved clients that run while other clients misbehave."""

import itertools
import re
import threading
import time
from pathlib import Path

from cluster import process_cpu_seconds
from live import LIMIT, Live, Refused

MEBIBYTE = 1 << 20
_topics = (f"bystanders/{number}" for number in itertools.count(1))


def memory(node, field="RssAnon"):
    """The node's resident memory in bytes. It leaves out the program's code, which the kernel loads and drops at will.

    With the field `VmRSS`, it includes the code. With `VmHWM`, it returns the highest `VmRSS` so far."""
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    return int(re.search(rf"{field}:\s+(\d+) kB", status)[1]) * 1_024


def cpu_seconds(node, action):
    """Calls `action`, and returns the CPU time that the node has used meanwhile. It excludes waits for a busy CPU."""
    before = process_cpu_seconds(node.process.pid)
    action()
    return process_cpu_seconds(node.process.pid) - before


class Bystanders:
    """A publisher and a subscriber that exchange messages during the `with` block.

    At the end, all messages must have arrived in order, the node must still run, and its memory must have grown by less
    than `growth`. `slowest` is the publisher's longest wait for a response, in seconds; `slowest_at` is the time of
    that response."""

    def __init__(self, node, growth=64 * MEBIBYTE):
        self.node, self.growth, self.topic = node, growth, next(_topics)

    def __enter__(self):
        self.subscriber, self.publisher = Live(self.node, self.node.token), Live(self.node, self.node.token)
        self.publisher.create(self.topic)
        self.subscriber.subscribe(self.topic)
        self.count, self.failure, self.over = 0, None, threading.Event()
        self.slowest, self.slowest_at, self.turn = 0.0, None, threading.Lock()
        self.thread = threading.Thread(target=self._publish, daemon=True)
        self.exchange(1)
        self.before = memory(self.node)
        self.thread.start()
        return self

    def exchange(self, count):
        for _ in range(count):
            # Tests call this while the background thread publishes too.
            with self.turn:
                self.count += 1
                start = time.monotonic()
                self._say(self.count)
            if time.monotonic() - start > self.slowest:
                self.slowest, self.slowest_at = time.monotonic() - start, time.time()

    def _say(self, message):
        """Publishes a message. Retries while the node refuses messages because the disk is slow."""
        deadline = time.monotonic() + LIMIT
        while True:
            try:
                return self.publisher.publish(self.topic, message)
            except Refused as refusal:
                if "disk is slow" not in str(refusal) or time.monotonic() > deadline:
                    raise
                self.over.wait(0.1)

    def _publish(self):
        try:
            while not self.over.wait(0.01):
                self.exchange(1)
        except BaseException as error:  # noqa: BLE001 (reported in the test's thread)
            self.failure = error

    def __exit__(self, kind, *_):
        self.over.set()
        self.thread.join(LIMIT * 2)
        try:
            if kind is None:
                assert self.failure is None, f"the publisher failed: {self.failure}"
                self.exchange(3)
                received = [event["data"] for event in self.subscriber.take(self.count)]
                wrong = [(number, data) for number, data in enumerate(received, 1) if data != number]
                assert len(received) == self.count and not wrong, f"expected and received: {wrong[:10]}"
                assert self.node.process.poll() is None, self.node.tail()
                grown = memory(self.node) - self.before
                assert grown < self.growth, f"the node grew by {grown / MEBIBYTE:.0f} MiB"
        finally:
            self.subscriber.close()
            self.publisher.close()

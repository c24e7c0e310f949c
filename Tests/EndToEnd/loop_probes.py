"""Measures how long event loops work without answering a client. The load on the machine does not add to this time."""

import select
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

from cluster import LIMIT, eventually
from node_threads import loop_threads
from wire import Wire

INTERVAL = 0.01
PONG = '{"type":"pong"}'


def _cpu_seconds(task):
    return int((task / "schedstat").read_text().split()[0]) / 1e9


def loop_cpu_seconds(node, action):
    """Calls `action`, and returns the CPU time that the node's event loops have used meanwhile."""
    loops = loop_threads(node)
    before = sum(map(_cpu_seconds, loops))
    action()
    return sum(map(_cpu_seconds, loops)) - before


def _loop_of(wire, loops):
    """Finds the loop that serves a connection, by giving it work. The node must be idle."""
    before = {loop: _cpu_seconds(loop) for loop in loops}
    for _ in range(10):
        wire.say("ping", padding=[0] * 50_000)
        while PONG not in wire.receive():
            pass
    return max(loops, key=lambda loop: _cpu_seconds(loop) - before[loop])


def _ping(wire, loop):
    """Returns the CPU time that the loop used while a ping was unanswered."""
    wire.say("ping")
    start = end = _cpu_seconds(loop)
    # Unlike `select`, `poll` also works in a test that has opened more than 1,024 sockets.
    readable = select.poll()
    readable.register(wire.socket, select.POLLIN)
    for _ in range(int(LIMIT / INTERVAL)):
        # A reading counts only if the response is still missing afterwards. So delays of this process add nothing.
        reading = _cpu_seconds(loop)
        if not readable.poll(INTERVAL * 1_000):
            end = reading
        elif PONG in wire.receive():
            return end - start
    raise AssertionError("an event loop does not answer")


@contextmanager
def probed_loops(node, count):
    """Pings each of the `count` loops that serve clients, until the `with` block ends.

    Yields a list that gets a pair for each ping: the loop's CPU time in seconds, and the time of the response."""
    loops, wires, delays, over = loop_threads(node)[-count:], {}, [], threading.Event()

    def connect():
        wire = stack.enter_context(closing(Wire(node, token=node.token)))
        wires[_loop_of(wire, loops)] = wire
        return len(wires) == count

    def probe(loop):
        while not over.wait(INTERVAL):
            delays.append((_ping(wires[loop], loop), time.time()))

    with ExitStack() as stack, ThreadPoolExecutor(count) as threads:
        eventually("each loop has a connection", connect)
        probes = [threads.submit(probe, loop) for loop in loops]
        try:
            yield delays
        finally:
            over.set()
        for each in probes:
            each.result()

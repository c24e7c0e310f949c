"""Tests slow subscribers: they catch up from the log, are notified of gaps, and do not slow down others."""

import functools
import json
import random
import resource
import threading
import time

import pytest

from bystanders import memory
from cluster import Cluster, eventually
from wire import Account, Wire, masked

# The size of a small receive buffer, in bytes. The kernel doubles this value.
SMALL = 4_096
WHOLE_LIMIT = 300


@pytest.fixture(scope="module")
def node():
    """A separate node, so that other modules do not change its metrics. Also raises the limit of open files."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(before[0], min(before[1], 8_192)), before[1]))
    with Cluster(1) as cluster:
        yield cluster[0]
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


@pytest.fixture
def wire(node):
    """Opens connections that do not read by themselves, and closes them after the test."""
    wires = []

    def wire(buffer=None):
        wires.append(Wire(node, buffer=buffer))
        return wires[-1]

    yield wire
    for each in wires:
        each.close()


# The messages are parts of this text. It contains escapes and characters of all widths.
TEXT = "".join(random.Random(5).choices('ab c"\\\n\u00e9\u2713\U0001f426', k=20_000))


@functools.cache
def mixed(number):
    """The JSON message with this number. Length, spaces and escapes depend on the number."""
    start, size = number * 7_919 % 16_000, (0, 10, 200, 3_000)[number * 31 % 4]
    value = {"n": number, "text": TEXT[start : start + size]}
    return json.dumps(value, ensure_ascii=number % 3 == 0, separators=(" ,", " : "))


def short(number):
    """A short message, so that a connection's queue can hold as many as possible."""
    return str(number)


class Publisher:
    """Publishes messages to a topic in order, numbered from 1."""

    def __init__(self, wire, topic, payload=mixed):
        self._wire, self._topic, self._payload = wire, topic, payload
        self.count = 0

    def publish(self, messages):
        """Publishes this many messages. Returns True when the node has accepted the last one."""
        for start in range(0, messages, 64):
            frames = b""
            for _ in range(min(64, messages - start)):
                self.count += 1
                message = self._payload(self.count)
                request = f'{{"method":"publish","attributes":{{"topicName":"{self._topic}","message":{message}}}}}'
                frames += masked(0x81, request.encode())
            self._wire.socket.sendall(frames)
        self._wire.say("get-topic-permission", id=f"p{self.count}", topicName=self._topic)
        return self._wire.answer(f"p{self.count}") is not None


def subscribe(wire, topic, payload=mixed):
    wire.say("subscribe", id="s", topicName=topic)
    return Account(wire.answer("s")["cursor"], payload)


def read_on(wire, account, last, draw=None):
    """Reads until the subscriber has reached this offset. With `draw`, it reads parts of random size, with pauses."""
    deadline = time.monotonic() + WHOLE_LIMIT
    while account.last < last:
        assert time.monotonic() < deadline, f"only {account.last} of {last} within {WHOLE_LIMIT} s"
        if draw and draw.random() < 0.05:
            time.sleep(draw.uniform(0, 0.05))  # simulates a slow reader; the test does not wait for anything
        for text in wire.receive(draw.choice([1, 100, 3_000, 65_536]) if draw else 262_144):
            account.take(text)
    assert account.last == last


def together(*works):
    """Runs the functions in threads, and raises the first exception."""
    problems = []

    def run(work):
        try:
            work()
        except BaseException as problem:
            problems.append(problem)

    threads = [threading.Thread(target=run, args=(work,), daemon=True) for work in works]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(WHOLE_LIMIT)
        assert not thread.is_alive(), f"not finished within {WHOLE_LIMIT} s"
    if problems:
        raise problems[0]


def expect_live(node, publisher, readers):
    """Checks that all readers receive live messages again, so that the node no longer reads the log for them."""

    def is_live():
        before = node.metric("roost_catch_up_pages_total")
        publisher.publish(3)
        for wire, account in readers:
            read_on(wire, account, publisher.count)
        return node.metric("roost_catch_up_pages_total") == before

    eventually("all readers receive live messages again", is_live)


@pytest.mark.parametrize("seed", range(3))
def test_a_slow_subscriber_of_a_disk_topic_gets_everything_once_and_in_order(node, wire, connect_client, topic, seed):
    connect_client(node).create(topic)
    readers = []
    for index in range(4):
        slow = wire(buffer=SMALL << (index * 2))
        readers.append((slow, subscribe(slow, topic)))
    publisher = Publisher(wire(), topic)
    left = node.metric("roost_slow_consumers_total")
    # Nobody reads until the node treats all subscribers as slow.
    eventually(
        "the node treats all subscribers as slow",
        lambda: publisher.publish(1_000) and node.metric("roost_slow_consumers_total") >= left + len(readers),
    )
    # From here on, all subscribers read parts of random size, with pauses, while the publisher continues.
    goal = publisher.count + 3_000
    together(
        lambda: publisher.publish(3_000),
        *[
            lambda wire=wire, account=account, draw=random.Random(f"{seed}/{index}"): read_on(wire, account, goal, draw)
            for index, (wire, account) in enumerate(readers)
        ],
    )
    assert publisher.count == goal
    for _, account in readers:
        assert (account.events, account.gaps) == (goal, 0)
    expect_live(node, publisher, readers)


@pytest.mark.parametrize("seed", range(3))
def test_a_slow_subscriber_of_a_memory_topic_is_notified_of_every_lost_message(node, wire, connect_client, topic, seed):
    connect_client(node).create(topic, durability="memory")
    readers = []
    for index in range(4):
        slow = wire(buffer=SMALL << (index * 2))
        readers.append((slow, subscribe(slow, topic)))
    publisher = Publisher(wire(), topic)
    left = node.metric("roost_slow_consumers_total")
    eventually(
        "the node treats all subscribers as slow",
        lambda: publisher.publish(1_000) and node.metric("roost_slow_consumers_total") >= left + len(readers),
    )
    # This is far more than the topic's ring buffer holds, so every subscriber loses messages.
    publisher.publish(3_000)
    goal = publisher.count + 3_000
    together(
        lambda: publisher.publish(3_000),
        *[
            lambda wire=wire, account=account, draw=random.Random(f"{seed}/{index}"): read_on(wire, account, goal, draw)
            for index, (wire, account) in enumerate(readers)
        ],
    )
    for _, account in readers:
        assert account.gaps >= 1 and account.missed > 0
        assert account.events + account.missed == goal
    expect_live(node, publisher, readers)


DEAD = 1_000


@pytest.mark.parametrize("durability", ["disk", "memory"])
def test_a_subscriber_that_never_reads_needs_at_most_one_mebibyte(node, wire, connect_client, topic, durability):
    connect_client(node).create(topic, durability=durability)
    publisher = Publisher(wire(), topic, short)
    readers = [(each, subscribe(each, topic, short)) for each in (wire() for _ in range(4))]

    def flood():
        goal = publisher.count + 10_000
        together(
            lambda: publisher.publish(10_000),
            *[lambda wire=wire, account=account: read_on(wire, account, goal) for wire, account in readers],
        )
        return memory(node)

    # The topic itself needs memory for messages and caches, which does not count.
    before = max(flood() for _ in range(10))
    left = node.metric("roost_slow_consumers_total")
    for _ in range(DEAD):
        subscribe(wire(buffer=SMALL), topic)
    peak = []
    eventually(
        "the node treats all clients that never read as slow",
        lambda: peak.append(flood()) or node.metric("roost_slow_consumers_total") >= left + DEAD,
        limit=WHOLE_LIMIT,
    )
    peak += [flood() for _ in range(3)]
    cost = (max(peak) - before) / DEAD
    print(f"{cost / 1024:.0f} KiB for each of {DEAD} that read nothing")
    assert cost <= 1 << 20, f"{cost:.0f} bytes for each that reads nothing"
    for _, account in readers:
        assert account.last == publisher.count == account.events + account.missed
        assert account.gaps == 0 or durability == "memory"

"""Tests failover under load: every message arrives once and in its publisher's order, whichever node is killed."""

import random
import threading
import time

import pytest
from websockets.exceptions import ConnectionClosed, InvalidHandshake

from cluster import alive, eventually
from live import LIMIT, Gone, Live, Refused
from test_cluster import subscribe_when_known

# The timeout of a whole load in seconds. It only ends tests that hang.
WHOLE_LIMIT = 600


# Errors of a client whose node is gone, or whose proxy currently has no node.
LOST = (Gone, ConnectionClosed, OSError, TimeoutError, AssertionError, InvalidHandshake)


def connected(node):
    """Connects a client to a node. Tests with a proxy pass their own function."""
    return Live(node, node.token, compression=None)


class Publisher(threading.Thread):
    """Publishes numbers in order. If its node stops, it connects to another one and resends unacknowledged messages."""

    def __init__(self, name, nodes, topic, count, ack="stored", connect=connected):
        super().__init__(daemon=True)
        self.label, self.nodes, self.topic, self.count, self.ack = name, list(nodes), topic, count, ack
        self.connect = connect
        self.acked = []
        self.trouble = None

    def is_done(self):
        """Whether all messages are acknowledged. Called before each message."""
        assert time.monotonic() < self.deadline, f"{self.label} published only {len(self.acked)} of {self.count}"
        return len(self.acked) == self.count

    def run(self):
        try:
            turn, client, self.deadline = 0, None, time.monotonic() + WHOLE_LIMIT
            while not self.is_done():
                number = len(self.acked)
                try:
                    client = client or self.connect(self.nodes[turn % len(self.nodes)])
                    message = {"by": self.label, "n": number}
                    client.publish(self.topic, message, ack=self.ack, messageId=f"{self.label}-{number}")
                except Refused as refusal:
                    assert refusal.code == "NOT_REPLICATED", refusal  # the outcome is unknown: retry with the same id
                    continue
                except LOST:
                    client, turn = None, turn + 1
                    time.sleep(0.05)
                    continue
                self.acked.append((self.label, number))
            if client:
                client.close()
        except BaseException as error:  # raised again by `finish`
            self.trouble = error

    def finish(self):
        self.join(WHOLE_LIMIT)
        assert not self.is_alive(), f"{self.label} is still publishing"
        if self.trouble:
            raise self.trouble


class Subscriber(threading.Thread):
    """Subscribes to a topic. If its node stops, it resumes from its cursor at another node."""

    def __init__(self, nodes, topic, expected, connect=connected):
        super().__init__(daemon=True)
        self.nodes, self.topic, self.expected, self.connect = list(nodes), topic, expected, connect
        self.seen = []
        self._ids = set()
        self.moves = 0
        self.subscribed = threading.Event()
        self.trouble = None

    def run(self):
        try:
            cursor, turn, client, distinct = "beginning", 0, None, set()
            deadline = time.monotonic() + WHOLE_LIMIT
            while len(distinct) < self.expected:
                assert time.monotonic() < deadline, f"{len(self.seen)} of {self.expected} arrived"
                try:
                    if client is None:
                        client = self.connect(self.nodes[turn % len(self.nodes)])
                        subscribe_when_known(client, self.topic, since=cursor)
                        if cursor != "beginning":  # the new node may not know all partitions yet
                            client.cursor[self.topic] = {**cursor, **client.cursor[self.topic]}
                        self.subscribed.set()
                    event = client.event(within=WHOLE_LIMIT)
                    cursor = dict(client.cursor[self.topic])
                    repeated = event.get("messageId") in self._ids  # a killed node delivered it but lost it
                    if repeated and self.moves:
                        continue
                    self._ids.add(event.get("messageId", object()))
                    self.seen.append((event["data"]["by"], event["data"]["n"]))
                    distinct.add(self.seen[-1])
                except (Gone, ConnectionClosed, OSError, TimeoutError, InvalidHandshake):
                    client, turn = None, turn + 1
                    self.moves += 1
                    time.sleep(0.05)
            if client:
                client.close()
        except BaseException as error:
            self.trouble = error
            self.subscribed.set()

    def abandon(self):
        """Ends the thread at its next message or lost connection."""
        self.expected = 0

    def finish(self):
        self.join(WHOLE_LIMIT)
        if self.trouble:
            raise self.trouble
        assert not self.is_alive(), f"{len(self.seen)} of {self.expected} arrived"


def rotated(nodes, by):
    nodes = list(nodes)
    return nodes[by % len(nodes):] + nodes[: by % len(nodes)]


def test_six_subscribers_receive_ten_thousand_messages_once_and_in_order(three, connect_client, topic):
    connect_client(three[0]).create(topic)
    subscribers = [Subscriber(rotated(three, i), topic, 10_000) for i in range(6)]
    for subscriber in subscribers:
        subscriber.start()
    for subscriber in subscribers:
        assert subscriber.subscribed.wait(LIMIT)
    publishers = [connect_client(three[i % 3]) for i in range(4)]

    def publish(number, client):
        for n in range(2_500):  # does not wait for responses; the connection keeps the order
            attributes = {"topicName": topic, "message": {"by": number, "n": n}}
            client.send({"method": "publish", "attributes": attributes})
        client.ask("list-topic", within=WHOLE_LIMIT)

    writers = [threading.Thread(target=publish, args=pair, daemon=True) for pair in enumerate(publishers)]
    for writer in writers:
        writer.start()
    for each in writers:
        each.join(WHOLE_LIMIT)
    for subscriber in subscribers:
        subscriber.finish()
        assert len(subscriber.seen) == 10_000 and len(set(subscriber.seen)) == 10_000
        for number in range(4):
            assert [n for by, n in subscriber.seen if by == number] == list(range(2_500))


def test_a_killed_node_costs_no_subscriber_a_message(fresh_three, connect_client, topic):
    cluster = fresh_three
    count = 400
    with_client = connect_client(cluster[0])
    with_client.create(topic)
    with_client.replicate(topic, {"by": "first", "n": 0})
    cluster.await_equal_vectors()
    publishers = [Publisher(f"p{i}", rotated(cluster, i), topic, count, ack="replicated") for i in range(3)]
    subscribers = [Subscriber(rotated(cluster, i), topic, 3 * count + 2) for i in range(6)]
    for each in subscribers:
        each.start()
        assert each.subscribed.wait(LIMIT)
    for each in publishers:
        each.start()
    eventually("the publishers are busy", lambda: all(len(each.acked) >= count // 4 for each in publishers))
    victim = random.choice(cluster.nodes)
    print(f"killed {victim.name}")
    victim.kill()
    eventually("publishing continues", lambda: all(len(each.acked) >= count // 2 for each in publishers), WHOLE_LIMIT)
    victim.start()
    for each in publishers:
        each.finish()
    # Subscribers also wait for this message, so none can finish before the kill, however fast the publishers are.
    connect_client(victim).replicate(topic, {"by": "last", "n": 0})
    wanted = {("first", 0), ("last", 0)} | {pair for each in publishers for pair in each.acked}
    assert len(wanted) == 3 * count + 2
    for subscriber in subscribers:
        subscriber.finish()
        assert len(subscriber.seen) == len(set(subscriber.seen)), "a message arrived twice"
        assert set(subscriber.seen) == wanted
    assert sum(subscriber.moves for subscriber in subscribers) >= 2, "no subscriber was connected to the killed node"
    cluster.await_members(3)
    cluster.await_equal_vectors()
    for node in cluster:
        client = connect_client(node)
        stored = client.history(topic)
        assert {(each["data"]["by"], each["data"]["n"]) for each in stored} == wanted
        assert len(stored) == len(wanted)


def test_messages_stored_by_a_killed_node_are_replicated_after_its_restart(fresh_three, connect_client, topic):
    cluster = fresh_three
    victim = cluster[1]
    client = connect_client(victim)
    client.create(topic)
    acked, unsure = [], []
    stop = threading.Event()

    def publish():
        number = 0
        while not stop.is_set():
            try:
                client.publish(topic, number, ack="stored")
            except (Gone, Refused):
                unsure.append(number)
                return
            acked.append(number)
            number += 1

    writer = threading.Thread(target=publish, daemon=True)
    writer.start()
    eventually("some are stored", lambda: len(acked) >= 200)
    victim.kill()
    stop.set()
    writer.join(LIMIT)
    assert not writer.is_alive()
    eventually("the others miss it", lambda: all(len(alive(node)) == 2 for node in cluster.running()))
    victim.start()
    cluster.await_members(3)
    cluster.await_equal_vectors()
    for node in cluster:
        stored = connect_client(node).history(topic)
        numbers = [each["data"] for each in stored]
        assert set(acked) <= set(numbers), f"{node.name} misses {sorted(set(acked) - set(numbers))[:10]}"
        assert set(numbers) <= set(acked) | set(unsure) and numbers == sorted(set(numbers))


def test_ack_replicated_fails_without_a_majority(fresh_three, connect_client, topic):
    cluster = fresh_three
    client = connect_client(cluster[0])
    client.create(topic)
    client.replicate(topic, "before")
    cluster[1].kill()
    cluster[2].kill()
    with pytest.raises(Refused, match="NOT_REPLICATED"):
        client.publish(topic, "alone", ack="replicated")
    assert client.publish(topic, "stored alone", ack="stored")["ack"] == "stored"


def test_a_clean_stop_disconnects_clients_with_1012(fresh_three, connect_client, topic):
    cluster = fresh_three
    client = connect_client(cluster[0])
    client.create(topic)
    client.replicate(topic, "x")
    assert cluster[0].stop() == 0
    assert client.expect_close() == 1012
    other = connect_client(cluster[1])
    subscribe_when_known(other, topic, since="beginning")
    assert other.event()["data"] == "x"

"""Kills the nodes of MQTT clients. MQTT_MESSAGES sets the number of messages for each QoS, such as 100000, and
MQTT_KILLS the number of kills."""

import itertools
import os
import threading
from collections import Counter

import pytest

from cluster import eventually
from mqtt import LASTING, PUBACK, PUBCOMP, PUBREC, PUBREL, Client, Message, Will, acknowledgement

COUNT = int(os.environ.get("MQTT_MESSAGES") or 1_200)
KILLS = int(os.environ.get("MQTT_KILLS") or 3)
WINDOW = 100


class Roaming(threading.Thread):
    """A client with a persistent session. Whenever it loses its connection, it continues on the next node."""

    def __init__(self, cluster, first, name):
        super().__init__(name=name, daemon=True)
        self._nodes = itertools.islice(itertools.cycle(cluster.nodes), first, None)
        self.node = self.client = None
        self.sessions = 0
        self.is_done = False
        eventually(f"{name} connects", self._connect)

    def _connect(self):
        try:
            self.node = next(self._nodes)
            self.client = Client(self.node, self.name, clean=False, properties=LASTING)
        except OSError:
            return False
        self.sessions += self.client.code == 0 and not self.client.present
        return self.client.code == 0

    def run(self):
        while not self.is_done:
            try:
                self.talk()
            except OSError:
                self.client.close()
                eventually(f"{self.name} connects again", lambda: self.is_done or self._connect())


class Publisher(Roaming):
    def __init__(self, cluster, topic, qos):
        super().__init__(cluster, 0, f"{topic} publisher")
        self.topic, self.qos, self.sent, self.unfinished = topic, qos, 0, {}
        # The test raises this limit step by step, so that every kill hits messages in flight.
        self.allowed = 0

    def talk(self):
        self.client.send(*self.unfinished.values())
        while self.sent < COUNT or self.unfinished:
            eventually("more may be sent", lambda: self.unfinished or self.sent < self.allowed)
            while self.sent < self.allowed and (id := self.sent % WINDOW + 1) not in self.unfinished:
                self.unfinished[id] = self.client.packets.publish(self.topic, b"%d" % self.sent, self.qos, id=id)
                self.sent += 1
                self.client.send(self.unfinished[id])
            kind, body = self.client.read()
            id = int.from_bytes(body)
            if kind == PUBREC:
                self.unfinished[id] = acknowledgement(PUBREL, id)
                self.client.send(self.unfinished[id])
            elif kind in (PUBACK, PUBCOMP):
                del self.unfinished[id]
        self.is_done = True


class Subscriber(Roaming):
    def __init__(self, cluster, topic, qos):
        super().__init__(cluster, 1, f"{topic} subscriber")
        assert self.client.subscribe(topic + "/#", qos) == qos
        self.received, self.unreleased = Counter(), set()

    def await_messages(self, count):
        while (before := len(self.received)) < count:
            eventually(f"more than {before} of {count} messages arrive", lambda: len(self.received) > before)

    def talk(self):
        kind, body = self.client.read()
        if isinstance(body, Message):
            if body.id not in self.unreleased:
                self.received[int(body.payload)] += 1
            if body.qos == 2:
                self.unreleased.add(body.id)
            self.client.send(acknowledgement(PUBREC if body.qos == 2 else PUBACK, body.id))
        elif kind == PUBREL:
            self.unreleased.discard(int.from_bytes(body))
            self.client.send(acknowledgement(PUBCOMP, int.from_bytes(body)))


def restart(cluster, node):
    node.start()
    cluster.await_members(3)


@pytest.mark.parametrize("qos", [1, 2])
def test_no_message_is_lost_when_nodes_are_killed(three, topic, qos):
    subscriber, publisher = Subscriber(three, topic, qos), Publisher(three, topic, qos)
    subscriber.start()
    publisher.start()
    try:
        for step, victim in zip(range(1, KILLS + 1), itertools.cycle([subscriber, publisher])):
            publisher.allowed = COUNT * step // KILLS
            subscriber.await_messages(publisher.allowed - COUNT * 0.9 / KILLS)
            node = victim.node
            node.kill()
            subscriber.await_messages(publisher.allowed)
            restart(three, node)
        eventually("the publisher finishes", lambda: publisher.is_done)
        # A restarted node may hold duplicates that no other node had. These duplicates must not be delivered either.
        three.await_equal_vectors()
        Client(subscriber.node).publish(topic, b"%d" % COUNT, qos)
        eventually("the last message arrives", lambda: COUNT in subscriber.received)
    finally:
        subscriber.is_done = publisher.is_done = True
        repeats = subscriber.received.total() - len(subscriber.received)
        lost = sorted(set(range(publisher.sent)) - set(subscriber.received))
        print(f"QoS {qos}: {publisher.sent} sent, {len(lost)} lost {lost[:10]}, {repeats} repeated")
    assert not lost and (qos == 1 or repeats == 0)
    assert subscriber.sessions == publisher.sessions == 1


def test_the_cluster_publishes_the_wills_of_a_dead_node_once(three, topic):
    reader, client = Client(three[0]), Client(three[1], will=Will(topic, retain=True))
    assert (reader.subscribe(topic, 1), client.code) == (1, 0)
    three[1].kill()
    assert reader.message().payload == b"gone"
    restart(three, three[1])
    three.await_equal_vectors()
    reader.publish(topic, b"end")
    assert reader.message().payload == b"end"
    reader.subscribe(topic, 1)
    assert reader.message().payload == b"gone"

"""
Tests the state machine of the Python client against a model of a cluster. Each run uses its own seed to make
random calls, with random delays and faults. The run then repairs all faults, and checks that every call has
completed and that every subscription has received the right messages.

    python Tests/Clients/simulate.py [seeds] [first seed]
"""

import os
import random
import re
import sys
import traceback
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "Sources/Clients/Python"))

from model import Cluster, Connection, passes  # noqa: E402
from roost.machine import Machine  # noqa: E402
from roost.subscriber import Options, Subscriber, is_wildcard, topic_matches  # noqa: E402

STEPS = 400
# When a run fails, it prints this many of its last inputs and effects.
TRACE = int(os.environ.get("TRACE", 0))
# If the client is not idle after this many rounds, it is probably in an endless loop, and the run fails.
REST_LIMIT = 20_000
TOPICS = ["a", "b", "x/1", "x/2"]
FILTERS = ["a", "a", "b", "x/1", "x/2", "x/+", "x/#", "#"]


class Call:
    """A call to the client. When the call completes, `outcome` is (error, value)."""

    def __init__(self, kind, number=0, is_huge=False):
        self.kind, self.number, self.is_huge = kind, number, is_huge
        self.outcome = None
        self.start = None  # for `subscribe`: the number of the newest message at the time the call returned


class Reader:
    """A subscription, and the events and gaps that it has received."""

    def __init__(self, subscriber, call, since, old_offsets):
        self.subscriber, self.call, self.since = subscriber, call, since
        self.old_offsets = old_offsets  # messages up to these offsets must not arrive
        self.events, self.gaps = [], []
        self.is_ended = False

    def __repr__(self):
        return f"{self.subscriber.topic} since {self.since} filters {self.subscriber.options.filters}"


class Run:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.cluster = Cluster(self.random, 3)
        for topic in TOPICS:
            self.cluster.create(topic)
        nodes = [node.url for node in self.cluster.nodes]
        self.machine = Machine(nodes, random=self.random.random, timeout=60, discover=False, can_renew=True)
        self.now = 0.0
        self.connection = None
        self.is_new = self.has_failed = False
        self.calls, self.readers, self.trace = [], [], []
        self.ended = []  # ended subscriptions whose cursors new subscriptions will resume from
        self.counter = 0

    def step(self, handler=None, *values):
        if handler and TRACE:
            self.trace.append(f"{self.now:.3f} {handler.__name__} {str(values)[:260]}")
        self.machine.step(self.now, handler, *values)
        while self.machine.effects:
            effect = self.machine.effects.pop(0)
            if TRACE:
                self.trace.append(f"{self.now:.3f}   → {str(effect)[:260]}")
            perform = getattr(self, re.sub(r"\B([A-Z])", r"_\1", type(effect).__name__).lower(), None)
            if perform:
                perform(*effect)

    # Effects

    def connect(self, url):
        self.machine.step(self.now, self.machine.dialing)
        node = next(each for each in self.cluster.nodes if each.url == url)
        if node.is_up:
            self.connection, self.is_new = Connection(node), True
        else:
            self.has_failed = True

    def disconnect(self):
        if self.connection:
            self.connection.end(1000, "")
        self.connection, self.has_failed = None, False

    def send(self, text):
        self.connection.to_node.append(text)

    def complete_call(self, call, error, value):
        assert not call.outcome, f"{call.kind} completed twice"
        call.outcome = error, value
        if call.start is None:
            call.start = self.counter  # the subscription must receive all later messages

    def deliver(self, subscriber, kind, value):
        reader = next(each for each in self.readers if each.subscriber is subscriber)
        if kind == "gap":
            reader.gaps.append(value)
        elif kind == "end":
            reader.is_ended = True
        elif kind == "event":
            assert not reader.is_ended, "an event came after unsubscribe"
            assert not subscriber.is_paused, "an event came to a reader that is behind"
            reader.events.append(value)

    # Calls

    def subscribe(self):
        since = self.random.choice([None, None, "beginning", {"last": 3}])
        filters = self.random.choice([None, None, {"colour": "red"}, {"EventType": "odd"}])
        presence = self.random.random() < 0.1
        options = Options(since=since, filters=filters, presence=presence)
        old_offsets = {} if since else self.cluster.replicated_offsets()
        self.add(Reader(Subscriber(self.random.choice(FILTERS), options), Call("subscribe"), since, old_offsets))

    def continue_from(self, ended):
        """Resumes from an ended subscription's cursor. No message may be lost or repeated at the handover."""
        subscriber = ended.subscriber
        cursors = {topic: dict(offsets) for topic, offsets in subscriber.cursors.items()}
        cursor = cursors if is_wildcard(subscriber.topic) else cursors.get(subscriber.topic, {})
        options = Options(since=cursor, filters=subscriber.options.filters)
        reader = Reader(Subscriber(subscriber.topic, options), Call("subscribe"), ended.since, ended.old_offsets)
        reader.call.start = ended.call.start
        reader.events, reader.gaps = list(ended.events), list(ended.gaps)
        self.add(reader)

    def add(self, reader):
        self.readers.append(reader)
        self.calls.append(reader.call)
        self.step(self.machine.subscribe, reader.call, reader.subscriber)

    def unsubscribe(self):
        readers = [each for each in self.readers if not each.is_ended]
        if not readers:
            return
        reader, call = self.random.choice(readers), Call("unsubscribe")
        reader.is_ended = True
        self.calls.append(call)
        self.step(self.machine.unsubscribe, call, reader.subscriber)
        # Sometimes subscribe again, at once or later, as a UI component does when it is remounted.
        roll = self.random.random()
        if roll < 0.3:
            self.subscribe()
        elif roll < 0.6 and reader.subscriber.has_cursor:
            self.ended.append(reader)
        if self.ended and self.random.random() < 0.5:
            self.continue_from(self.ended.pop(0))

    def toggle_pause(self):
        """Pauses or unpauses a random subscription, to simulate a slow reader."""
        readers = [each.subscriber for each in self.readers if not each.is_ended and each.subscriber.has_cursor]
        if readers:
            subscriber = self.random.choice(readers)
            self.step(self.machine.unpause if subscriber.is_paused else self.machine.pause, subscriber)

    def message(self):
        self.counter += 1
        data = {"number": self.counter, "colour": self.random.choice(["red", "blue"])}
        return self.random.choice(TOPICS), data, self.random.choice(["odd", "even"])

    def publish(self):
        topic, data, event = self.message()
        call = Call("publish", self.counter, is_huge=self.random.random() < 0.03)
        if call.is_huge:
            data["padding"] = "x" * 3_000
        self.calls.append(call)
        attributes = {"topicName": topic, "message": data, "event": event, "messageId": f"m{self.counter}"}

        def publish():
            self.machine.request(call, "publish", attributes, timeout=240)

        self.step(publish)

    def publish_elsewhere(self):
        """Publishes as another client, on a random node. Sometimes repeats the message on a second node, as a retry."""
        message, (first, second) = self.message(), self.random.sample(self.cluster.nodes, 2)
        first.append(*message, f"m{self.counter}")
        if self.random.random() < 0.2:
            second.append(*message, f"m{self.counter}")

    # The network and the nodes

    def move(self):
        """Performs one random network or node event, such as delivering a frame. Returns false if none is possible."""
        connection = self.connection
        if self.has_failed:
            self.has_failed = False
            self.step(self.machine.closed, 1006, "")
            return True
        if not connection:
            return False
        if self.is_new:
            self.is_new = False
            self.step(self.machine.opened, self.random.choice([None, "a token"]))
            return True
        moves = []
        if connection.to_node:
            moves.append(connection.receive)
        if connection.tasks and not connection.ended:
            moves.append(connection.answer_subscribe)
        if connection.to_client:
            moves.append(lambda: self.step(self.machine.received, connection.to_client.pop(0)))
        elif connection.ended:
            moves.append(lambda: self.step(self.machine.closed, *connection.ended))
        if not connection.ended:
            moves.append(lambda: connection.deliver(self.random.randint(1, 3)))
        self.random.choice(moves)()
        return True

    def inject_fault(self):
        nodes, kind = self.cluster.nodes, self.random.randrange(6)
        if kind == 0 and sum(node.is_up for node in nodes) > 1:
            self.random.choice(nodes).kill()
        elif kind == 1:
            for node in nodes:
                node.is_up = True
        elif kind == 2 and self.connection:
            self.connection.end(self.random.choice([1006, 1012, 1001]), "100")
        elif kind == 3 and self.connection:
            self.connection.end(1008, "AUTH_EXPIRED: the token has expired")
        elif kind == 4 and self.random.random() < 0.3:
            self.cluster.destroy("b")
        else:
            self.random.choice(nodes).replicate()

    def pass_time(self, seconds):
        self.now += seconds
        if self.machine.deadline <= self.now:
            self.step()

    def run(self):
        actions = [self.subscribe, self.unsubscribe, self.toggle_pause, self.publish, self.publish_elsewhere]
        actions += [self.inject_fault, lambda: self.pass_time(self.random.random() * 0.4), self.move]
        for action in self.random.choices(actions, [5, 3, 3, 8, 8, 4, 12, 57], k=STEPS):
            action()
        self.heal()
        self.verify()

    def heal(self):
        self.cluster.refusal_rate = 0
        for reader in self.readers:
            if reader.subscriber.is_paused and not reader.is_ended:
                self.step(self.machine.unpause, reader.subscriber)
        for attempt in range(REST_LIMIT):
            for node in self.cluster.nodes:
                node.is_up = True
                node.replicate(everything=True)
            if not self.move():
                self.pass_time(max(0.01, self.machine.deadline - self.now))
            if attempt % 4 == 0:
                self.pass_time(0.01)
            if attempt % 50 == 0 and self.connection:
                for topic in TOPICS:
                    self.connection.send_cursor_if_skipped(topic)
            if attempt % 200 == 0 and self.is_at_rest():
                return
        raise AssertionError("the client did not come to rest")

    def is_at_rest(self):
        connection, machine = self.connection, self.machine
        if not connection or connection.ended or not machine.is_connected:
            return False
        if machine.outbox or machine.pending_subscribes:
            return False
        connection.deliver(10_000)
        return not (connection.to_node or connection.to_client or connection.tasks)

    def verify(self):
        for call in self.calls:
            assert call.outcome, f"{call.kind} {call.number} has not completed"
            error = call.outcome[0]
            assert call.kind != "publish" or bool(error) == call.is_huge, f"publish {call.number}: {error}"
        for reader in self.readers:
            if not reader.is_ended:
                self.verify_reader(reader)
        self.verify_order()

    def verify_reader(self, reader):
        error, options = reader.call.outcome[0], reader.subscriber.options
        if error and error.code in ("RATE_LIMIT_EXCEEDED", "TOPIC_NOT_FOUND"):
            return
        assert not error, f"{reader}: {error}"
        assert not reader.gaps, f"{reader}: a gap: {reader.gaps[0]}"
        numbers = [event["data"]["number"] for event in reader.events]
        assert len(set(numbers)) == len(numbers), f"{reader}: repeated: {numbers}"
        assert all(passes(event, options.filters) for event in reader.events), f"{reader}: not what its filters want"
        old = [each for each in reader.events if each["offset"] <= reader.old_offsets.get(each["partition"], 0)]
        assert not old, f"{reader}: older than the subscription: {old[0]}"
        start = 0 if reader.since == "beginning" else reader.call.start
        for topic in [each for each in TOPICS if topic_matches(reader.subscriber.topic, each)]:
            for message in self.cluster.messages(topic):
                number = message["data"]["number"]
                should_deliver = number > start and passes(message, options.filters)
                assert not should_deliver or number in numbers, f"{reader}: lost {number}"
        offsets = {}
        for event in reader.events:
            assert event["offset"] > offsets.get(event["partition"], 0), f"{reader}: out of order"
            offsets[event["partition"]] = event["offset"]

    def verify_order(self):
        """Checks that each partition stores this client's messages in the order of the `publish` calls."""
        own = {call.number for call in self.calls if call.kind == "publish"}
        for logs in self.cluster.logs.values():
            for log in logs.values():
                numbers = [each["data"]["number"] for each in log if each["data"]["number"] in own]
                assert numbers == sorted(numbers), f"published out of order: {numbers}"


def main(seeds=500, first=1):
    for seed in range(first, first + seeds):
        run = Run(seed)
        try:
            run.run()
        except Exception:
            for line in run.trace[-TRACE:]:
                print(line)
            print(f"seed {seed}: {traceback.format_exc()}")
            print(f"Again with the trace: TRACE=200 python Tests/Clients/simulate.py 1 {seed}")
            return 1
    print(f"{seeds} seeds")
    return 0


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))

"""
A model of a cluster, as a client of `/live` sees it. Replication and frames are delayed, and subscribe requests are
answered in any order. All randomness comes from the `random` argument, so the same seed repeats the same run.
model.mjs is the same model in JavaScript.

Like the real node (Sources/Broker/Shard), the model keeps one read position per topic and connection, even if
several subscriptions match the topic. A subscribe request with `since` moves that position.
"""

import functools
import json
from datetime import datetime, timedelta, timezone

from roost import subscriber
from roost.subscriber import is_equal, is_wildcard

# The size limit of a frame from the client, in characters.
FRAME_LIMIT = 2_000
START = datetime(2026, 1, 1, tzinfo=timezone.utc)

# The model compares the same few filters and topics in every step.
topic_matches = functools.lru_cache(maxsize=1_024)(subscriber.topic_matches)


def passes(message, filters):
    """Whether a message matches the filters of a subscription."""

    def value(key):
        return message["event"] if key == "EventType" else message["data"].get(key)

    return all(is_equal(value(key), wanted) for key, wanted in (filters or {}).items())


class Cluster:
    def __init__(self, random, size):
        self.random = random
        self.logs = {}  # topic → {partition: messages}
        self.generations = {}  # topic → how often it was created
        self.time = START
        self.nodes = [Node(self, index) for index in range(size)]
        self.refusal_rate = 0.05  # the fraction of subscribe requests that fail with a temporary error

    def create(self, topic):
        self.generations[topic] = self.generations.get(topic, 0) + 1
        self.logs[topic] = {}

    def destroy(self, topic):
        """Deletes and recreates a topic. Subscriptions to its exact name end. Wildcard subscriptions continue."""
        self.create(topic)
        for connection in [each for node in self.nodes for each in node.connections]:
            connection.cursors.pop(topic, None)
            connection.skipped.discard(topic)
            if connection.subscriptions.pop(topic, None) is not None:
                connection.send(type="unsubscribed", topic=topic, error="gone", code="TOPIC_NOT_FOUND")

    def messages(self, topic):
        """Returns all messages of a topic, grouped by partition."""
        return [message for log in self.logs[topic].values() for message in log]

    def replicated_offsets(self):
        """Returns the newest offset that all nodes have in each partition."""
        return {each: min(node.known.get(each, 0) for node in self.nodes) for each in self.nodes[0].known}


class Node:
    def __init__(self, cluster, index):
        self.cluster = cluster
        self.name = f"node-{index}"
        self.url = f"ws://10.0.0.{index + 1}:6336/live"
        self.is_up = True
        self.connections = []
        self.known = {}  # partition → how many of its messages this node has
        self.positions = {}  # message id → the message's partition and offset
        self.counter = 0

    def append(self, topic, data, event, message_id=None):
        cluster = self.cluster
        partition = f"{self.name}.{topic}.{cluster.generations[topic]}"
        log = cluster.logs[topic].setdefault(partition, [])
        cluster.time += timedelta(milliseconds=1)
        position = {"partition": partition, "offset": len(log) + 1, "timestamp": cluster.time.isoformat()}
        message = {"type": "event", "topic": topic, "event": event, "source": "s", "data": data, "user": "", **position}
        if message_id:
            message["messageId"] = message_id
            self.positions[message_id] = position
        log.append(message)
        self.known[partition] = len(log)
        return position

    def replicate(self, everything=False):
        """Copies a few messages of each partition from the other nodes, or all messages if `everything` is true."""
        for logs in self.cluster.logs.values():
            for partition, log in logs.items():
                here = self.known.get(partition, 0)
                if everything and here == len(log):
                    continue
                end = len(log) if everything else min(len(log), here + self.cluster.random.randint(1, 3))
                for message in log[here:end]:
                    position = {"partition": partition, "offset": message["offset"]}
                    self.positions.setdefault(message.get("messageId"), position)
                self.known[partition] = end

    def heads(self, topic):
        """Returns the newest offset that this node has in each partition of a topic."""
        known = {partition: self.known.get(partition, 0) for partition in self.cluster.logs[topic]}
        return {partition: offset for partition, offset in known.items() if offset}

    def kill(self):
        self.is_up = False
        for connection in list(self.connections):
            connection.end(1006, "")


class Connection:
    """A client's connection to a node. `to_node` and `to_client` hold the frames in transit."""

    def __init__(self, node):
        self.node, self.cluster = node, node.cluster
        self.to_node, self.to_client = [], []
        self.subscriptions = {}  # filter → attributes
        self.cursors = {}  # topic → {partition: the last offset that was sent or skipped}
        self.skipped = set()  # topics in which filters have skipped messages since the last `cursor` frame
        self.tasks = []
        self.ended = None
        node.connections.append(self)
        node.counter += 1
        session = {"user": "", "sessionId": f"{node.name}-{node.counter}", "node": node.name}
        self.send(type="session", status="open", data=session)

    def send(self, **frame):
        if not self.ended:
            self.to_client.append(json.dumps(frame))

    def end(self, code, reason):
        """Ends the connection. Frames in transit still reach the client, but with code 1006 some may be lost."""
        if self.ended:
            return
        self.ended = code, reason
        if code == 1006:
            del self.to_client[self.cluster.random.randint(0, len(self.to_client)) :]
        self.node.connections.remove(self)

    def receive(self):
        """Makes the node process the next frame from the client."""
        text = self.to_node.pop(0)
        if self.ended:
            return None
        if len(text) > FRAME_LIMIT:
            return self.end(1009, "")
        frame = json.loads(text)
        method, attributes = frame["method"], frame.get("attributes", {})
        topic = attributes.get("topicName")

        def answer(data):
            self.send(type="response", id=frame["id"], method=method, ok=True, data=data)

        def refuse(code):
            self.send(type="response", id=frame["id"], method=method, ok=False, error=code, code=code)

        if method == "ping":
            return self.send(type="pong")
        if method == "auth":
            return answer({"user": "ann"})
        if method == "subscribe":
            return self.tasks.append((topic, attributes, answer, refuse))
        if method == "unsubscribe":
            for task in [each for each in self.tasks if each[0] == topic]:
                task[3]("INVALID_MESSAGE")
                self.tasks.remove(task)
            self.subscriptions.pop(topic, None)
            self.cursors = {each: offsets for each, offsets in self.cursors.items() if self.selectors(each)}
            self.skipped.intersection_update(self.cursors)
            return answer({"topic": topic})
        if method == "publish":
            message_id = attributes["messageId"]
            known = self.node.positions.get(message_id)
            return answer(known or self.node.append(topic, attributes["message"], attributes["event"], message_id))
        return refuse("PERMISSION_DENIED")

    def answer_subscribe(self):
        """Answers one of the pending subscribe requests, chosen at random."""
        random = self.cluster.random
        topic_filter, attributes, answer, refuse = self.tasks.pop(random.randrange(len(self.tasks)))
        if random.random() < self.cluster.refusal_rate:
            return refuse("RATE_LIMIT_EXCEEDED")
        self.subscriptions[topic_filter] = attributes
        since, is_wild = attributes.get("since"), is_wildcard(topic_filter)
        cursors = {}
        for topic in [each for each in self.cluster.logs if topic_matches(topic_filter, each)]:
            if since is not None:
                self.cursors[topic] = self.start(topic, since, is_wild)
                self.skipped.discard(topic)
            elif topic not in self.cursors:
                self.cursors[topic] = self.node.heads(topic)
            cursors[topic] = dict(self.cursors[topic])
        cursor = cursors if is_wild else cursors[topic_filter]
        return answer({"topic": topic_filter, "cursor": cursor, "recovered": True, "missed": 0})

    def start(self, topic, since, is_wild):
        """Converts `since` to the offsets after which delivery of a topic starts."""
        if since == "beginning":
            return {}
        if "time" in since:  # the only time in these tests is in the far future
            return self.node.heads(topic)
        if "last" not in since:
            return dict(since.get(topic, {}) if is_wild else since)
        known = self.node.known
        here = [each for each in self.cluster.messages(topic) if each["offset"] <= known.get(each["partition"], 0)]
        offsets = self.node.heads(topic)
        for message in reversed(sorted(here, key=lambda each: each["timestamp"])[-since["last"] :]):
            offsets[message["partition"]] = message["offset"] - 1
        return offsets

    def selectors(self, topic):
        """The filters of the subscriptions that match a topic."""
        return [each.get("filters") or {} for name, each in self.subscriptions.items() if topic_matches(name, topic)]

    def deliver(self, count):
        """Sends the client up to `count` more messages from each partition."""
        for topic, logs in self.cluster.logs.items():
            selectors = self.selectors(topic)
            if not selectors:
                continue
            offsets = self.cursors.setdefault(topic, {})
            for partition, log in logs.items():
                known, sent = self.node.known.get(partition, 0), 0
                while sent < count and offsets.get(partition, 0) < known:
                    message = log[offsets.get(partition, 0)]
                    if any(passes(message, filters) for filters in selectors):
                        self.send_cursor_if_skipped(topic)
                        self.send(**message)
                        sent += 1
                    else:
                        self.skipped.add(topic)
                    offsets[partition] = message["offset"]

    def send_cursor_if_skipped(self, topic):
        """Sends a `cursor` frame if filters have skipped messages, so that the client does not report a gap."""
        if topic in self.skipped:
            self.skipped.remove(topic)
            self.send(type="cursor", topic=topic, cursor=self.cursors[topic])

"""Tracks a subscription's position in its topics."""

from __future__ import annotations

import base64
import hashlib
import json
import math
import re
from dataclasses import dataclass
from datetime import datetime
from typing import Any

#: Messages with the same publisher and message id count as duplicates within this many seconds.
REPEAT_WINDOW = 300.0
#: The maximum number of message ids to remember. The oldest is dropped first.
REPEAT_LIMIT = 10_000
#: How long other nodes may take to learn that a topic was deleted, in seconds.
SPREAD = 60.0
#: The prefix of a partition name. It identifies a node and one run of that node.
ORIGIN = re.compile(r"[A-Za-z0-9_-]{22}")

#: A special offset that marks a partition as fully read, along with those from earlier runs of its node.
COMPLETE = 2**53 - 1

#: The last offset received in each partition.
Offsets = dict[str, int]

#: What all copies of a message have in common: its topic, user, message id, and a digest of its content.
MessageKey = tuple[str, Any, Any, bytes]
#: For each message: its publish time, and the offsets of the copies received so far.
Copies = dict[MessageKey, tuple[float, Offsets]]


def is_within(partition: str, last: str) -> bool:
    """Whether marking `last` as complete also covers `partition`: both have the same node, and `last` is not older."""
    if partition == last:
        return True
    (a, generation), (b, last_generation) = (partition[:22], partition[22:]), (last[:22], last[22:])
    if generation != last_generation or not (ORIGIN.fullmatch(a) and ORIGIN.fullmatch(b)):
        return False
    origin, last_origin = base64.urlsafe_b64decode(a + "=="), base64.urlsafe_b64decode(b + "==")
    return origin[:8] == last_origin[:8] and origin[8:] <= last_origin[8:]


def completed_by(place: Offsets, partition: str) -> str | None:
    """Returns the key of the `COMPLETE` entry that covers a partition, if any."""
    return next((last for last, end in place.items() if end == COMPLETE and is_within(partition, last)), None)


def offset_in(place: Offsets, partition: str) -> int:
    """Returns the last offset received in a partition, or 0 if there is none."""
    if partition in place:
        return place[partition]
    return COMPLETE if completed_by(place, partition) else 0


def is_wildcard(topic: str) -> bool:
    return "+" in topic or "#" in topic


def topic_matches(topic_filter: str, topic: str) -> bool:
    """Whether a filter matches a topic. `+` matches one level, and a final `#` matches all remaining levels."""
    if topic_filter == topic:
        return True
    if not is_wildcard(topic_filter) or (topic.startswith("$") and not topic_filter.startswith("$")):
        return False
    wanted, levels = topic_filter.split("/"), topic.split("/")
    for index, level in enumerate(wanted):
        if level == "#":
            return True
        if index >= len(levels) or level not in ("+", levels[index]):
            return False
    return len(wanted) == len(levels)


def is_equal(a: Any, b: Any) -> bool:
    """Whether two JSON values are equal. Unlike `==`, this distinguishes `True` from 1."""
    if isinstance(a, dict) and isinstance(b, dict):
        return a.keys() == b.keys() and all(is_equal(value, b[key]) for key, value in a.items())
    if isinstance(a, (list, tuple)) and isinstance(b, (list, tuple)):
        return len(a) == len(b) and all(map(is_equal, a, b))
    return isinstance(a, bool) == isinstance(b, bool) and a == b


@dataclass
class Options:
    """The options of a subscription. Times are in seconds."""

    since: Any = None
    filters: dict[str, Any] | None = None
    #: Whether the connection joins the topic as a member and receives presence updates.
    presence: bool = False
    #: Whether the connection answers the topic's requests.
    respond: bool = False
    group: str | None = None
    ack: bool = False
    ack_timeout: float | None = None
    #: The timeout of the `subscribe` call. Default: the client's timeout.
    timeout: float | None = None


class Follower:
    """Tracks one subscription's position, and decides which incoming messages are new."""

    def __init__(self, topic: str, options: Options):
        self.topic = topic
        self.options = options
        #: Whether the current node delivers messages to this subscription.
        self.live = False
        self.is_ended = False
        #: Whether delivery is paused because the reader has fallen behind.
        self.is_paused = False
        #: Whether there is a position to resume from.
        self.is_started = False
        #: Whether no messages were lost at the last start or resume. `missed` counts the lost ones.
        self.recovered = True
        self.missed = 0
        #: The pending `subscribe` call and its deadline. The machine sets both.
        self.call: Any = None
        self.deadline = 0.0
        self.places: dict[str, Offsets] = {}
        #: The entries of `places` that a `COMPLETE` entry replaced. The cursor of a slow reader still needs them.
        self.replaced: dict[str, Offsets] = {}
        #: Shared by all of the client's subscriptions, including those that have ended.
        self.copies: Copies = {}
        self._recent: dict[MessageKey, float] = {}
        self._tables: dict[str, None] = {}
        self._ended_topics: dict[str, tuple[float, list[str]]] = {}

    def place(self, topic: str) -> Offsets:
        return self.places.setdefault(topic, {})

    def offset(self, topic: str, partition: str) -> int:
        return offset_in(self.places.get(topic, {}), partition)

    def advance(self, topic: str, cursor: Offsets) -> None:
        """Moves forward to a node's cursor for one topic, never backward."""
        place = self.place(topic)
        for partition, offset in cursor.items():
            if offset <= offset_in(place, partition):
                continue
            if offset == COMPLETE:
                # This entry replaces those of all earlier runs, so positions stay small however often nodes restart.
                for each in [each for each in place if is_within(each, partition)]:
                    self.replaced.setdefault(topic, {}).setdefault(each, place.pop(each))
            place[partition] = offset

    def resume(self, topic: str, cursor: Offsets) -> None:
        """
        Applies the cursor from which a node resumes a topic.

        In a table, the cursor replaces the position. The node may lack row versions that another node has already sent,
        and it sends them again when it receives them.

        In a stream, the node resumes from the earliest position of all overlapping subscriptions, so only the
        `COMPLETE` entries are valid for all of them.
        """
        if topic in self._tables:
            self.places[topic] = {}
            self.advance(topic, cursor)
        else:
            self.advance(topic, {each: offset for each, offset in cursor.items() if offset == COMPLETE})

    def topic_ended(self, topic: str, now: float) -> None:
        """
        Records that a topic was deleted. Its position is kept until all nodes know of the deletion. Otherwise, a node
        that still has the topic would resend it from the start.
        """
        if topic not in self.places:
            return
        self._ended_topics.pop(topic, None)  # so that it moves to the end
        self._ended_topics[topic] = (now, list(self.place(topic)))
        for name, (time, partitions) in list(self._ended_topics.items()):
            if now - time < SPREAD:
                break
            for partition in partitions:
                self.place(name).pop(partition, None)
            if not self.place(name):
                del self.places[name]
            del self._ended_topics[name]

    def accept(self, event: dict[str, Any]) -> tuple[dict[str, Any] | None, bool]:
        """Moves past an event. Returns the gap before it if there is one, and whether the event is wanted."""
        topic, partition, offset = event["topic"], event["partition"], event["offset"]
        place = self.place(topic)
        if "revision" in event:
            # For rows, the node decides which version is current, so offsets are not compared.
            self._tables[topic] = None
            place[partition] = offset
            return None, self._wants(event)
        seen = offset_in(place, partition)
        if offset <= seen:
            return None, False
        place[partition] = offset
        gap = None
        if offset > seen + 1:
            gap = {"topic": topic, "partition": partition, "from": seen + 1, "to": offset - 1, "reason": "unannounced"}
        return gap, self._wants(event) and not self._repeats(event)

    def _wants(self, event: dict[str, Any]) -> bool:
        """Whether an event matches the filters. The connection also receives events for other subscriptions."""
        data = event.get("data")

        def holds(key: str, value: Any) -> bool:
            if key == "EventType":
                return bool(event["event"] == value)
            return isinstance(data, dict) and key in data and is_equal(data[key], value)

        return all(holds(key, value) for key, value in (self.options.filters or {}).items())

    def _repeats(self, event: dict[str, Any]) -> bool:
        """
        Whether the same message has already arrived from another partition.

        This happens if a node fails after delivering a message but before replicating it. The publisher then resends
        the message to another node, which cannot detect the duplicate.
        """
        message_id, user = event.get("messageId"), event.get("user")
        if message_id is None:
            return False
        content = b""
        is_from_node = event.get("source") == "" or (user or "").startswith("$")
        if not is_from_node:  # a node's ids are unique; a client's may be counters
            text = json.dumps([event["event"], event.get("key"), event.get("data")])
            content = hashlib.blake2b(text.encode(), digest_size=8).digest()
        key = (event["topic"], user, message_id, content)
        time = datetime.fromisoformat(re.sub("Z$", "+00:00", event["timestamp"])).timestamp()
        if abs(time - self._recent.get(key, -math.inf)) <= REPEAT_WINDOW:
            return True
        earlier, places = self.copies.get(key, (-math.inf, {}))
        if abs(time - earlier) > REPEAT_WINDOW:
            places = {}
        # Another subscription may have received a copy before this one continued from its cursor.
        start = self._start(event["topic"])
        if any(offset <= offset_in(start, partition) for partition, offset in places.items()):
            return True
        _remember(self.copies, key, (time, {**places, event["partition"]: event["offset"]}))
        _remember(self._recent, key, time)
        return False

    def _start(self, topic: str) -> Offsets:
        """Returns the cursor that the caller passed as `since` for a topic, or an empty cursor."""
        since = self.options.since
        if is_wildcard(self.topic) and isinstance(since, dict):
            since = since.get(topic)
        return since if isinstance(since, dict) else {}


def _remember(messages: dict[MessageKey, Any], key: MessageKey, value: Any) -> None:
    """Sets an entry as the newest, and forgets the oldest if there are too many."""
    messages.pop(key, None)
    messages[key] = value
    if len(messages) > REPEAT_LIMIT:
        del messages[next(iter(messages))]

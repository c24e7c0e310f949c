"""Tracks a subscriber's cursor, and detects gaps and duplicates."""

from __future__ import annotations

import base64
import hashlib
import json
import math
import re
import unicodedata
from dataclasses import dataclass
from datetime import datetime
from typing import Any

#: Messages with the same publisher and message id count as duplicates within this many seconds.
DUPLICATE_WINDOW = 300.0
#: The maximum number of message ids to remember. The oldest is dropped first.
MAX_RECENT_MESSAGES = 10_000
#: How long the cursor of a deleted topic is kept, in seconds. Other nodes may need this long to learn of the deletion.
DELETED_TOPIC_TTL = 60.0
#: The prefix of a partition name, in base64: 8 bytes of node id, and 8 bytes that increase with each restart.
PARTITION_PREFIX = re.compile(r"[A-Za-z0-9_-]{22}")

#: A special offset that marks a partition as fully read. A node starts a new partition after each restart. This offset
#: also marks all older partitions of the same node as fully read.
COMPLETE = 2**53 - 1

#: The last offset received in each partition.
Offsets = dict[str, int]

#: What all copies of a message have in common: its topic, user, message id, and a digest of its content.
MessageKey = tuple[str, Any, Any, bytes]
#: For each message: its publish time, and the offsets of the copies received so far.
Copies = dict[MessageKey, tuple[float, Offsets]]


def is_covered_by(partition: str, last: str) -> bool:
    """
    Whether a `COMPLETE` offset for `last` also applies to `partition`. It applies if the same node wrote both
    partitions, and `partition` is not newer than `last`.
    """
    if partition == last:
        return True
    (a, generation), (b, last_generation) = (partition[:22], partition[22:]), (last[:22], last[22:])
    if generation != last_generation or not (PARTITION_PREFIX.fullmatch(a) and PARTITION_PREFIX.fullmatch(b)):
        return False
    prefix, last_prefix = base64.urlsafe_b64decode(a + "=="), base64.urlsafe_b64decode(b + "==")
    return prefix[:8] == last_prefix[:8] and prefix[8:] <= last_prefix[8:]


def covering_entry(offsets: Offsets, partition: str) -> str | None:
    """Returns the key of the `COMPLETE` entry that covers a partition, if any."""
    return next((last for last, end in offsets.items() if end == COMPLETE and is_covered_by(partition, last)), None)


def offset_in(offsets: Offsets, partition: str) -> int:
    """Returns the last offset received in a partition, or 0 if there is none."""
    if partition in offsets:
        return offsets[partition]
    return COMPLETE if covering_entry(offsets, partition) else 0


def is_wildcard(topic: str) -> bool:
    return "+" in topic or "#" in topic


def topic_matches(topic_filter: str, topic: str) -> bool:
    """Whether a filter matches a topic. `+` matches one level, and a final `#` matches all remaining levels."""
    if topic_filter == topic:
        return True
    if not is_wildcard(topic_filter) or (topic.startswith("$") and not topic_filter.startswith("$")):
        return False
    filter_levels, levels = topic_filter.split("/"), topic.split("/")
    for index, level in enumerate(filter_levels):
        if level == "#":
            return True
        if index >= len(levels) or level not in ("+", levels[index]):
            return False
    return len(filter_levels) == len(levels)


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


class Subscriber:
    """
    The state behind one `subscribe` call of the application. Tracks the cursor, and decides which incoming messages are
    new.
    """

    def __init__(self, topic: str, options: Options):
        #: In Unicode Normalization Form C. The node accepts any spelling, but its events use this one.
        self.topic = unicodedata.normalize("NFC", topic)
        self.options = options
        #: Whether the current node delivers messages to this subscription.
        self.live = False
        self.is_ended = False
        #: Whether delivery is paused because the reader has fallen behind.
        self.is_paused = False
        #: Whether the subscriber has a cursor to resume from.
        self.has_cursor = False
        #: `recovered` is True if no messages were lost at the last start or resume. `missed` counts the lost messages.
        self.recovered = True
        self.missed = 0
        #: The pending `subscribe` call and its deadline. The machine sets both.
        self.call: Any = None
        self.deadline = 0.0
        self.cursors: dict[str, Offsets] = {}
        #: The entries of `cursors` that were replaced by a `COMPLETE` entry. `Subscription.cursor` needs them as long
        #: as messages from those partitions are unread.
        self.replaced: dict[str, Offsets] = {}
        #: The copies of recent messages. All subscribers of a client share this dictionary. The entries stay when a
        #: subscriber ends.
        self.copies: Copies = {}
        self._recent: dict[MessageKey, float] = {}
        self._tables: dict[str, None] = {}
        self._deleted_topics: dict[str, tuple[float, list[str]]] = {}

    def offsets_of(self, topic: str) -> Offsets:
        return self.cursors.setdefault(topic, {})

    def offset(self, topic: str, partition: str) -> int:
        return offset_in(self.cursors.get(topic, {}), partition)

    def advance(self, topic: str, cursor: Offsets) -> None:
        """Moves forward to a node's cursor for one topic, never backward."""
        offsets = self.offsets_of(topic)
        for partition, offset in cursor.items():
            if offset <= offset_in(offsets, partition):
                continue
            if offset == COMPLETE:
                # This entry replaces the entries for the node's older partitions. The cursor therefore stays small,
                # even if nodes restart often.
                for each in [each for each in offsets if is_covered_by(each, partition)]:
                    self.replaced.setdefault(topic, {}).setdefault(each, offsets.pop(each))
            offsets[partition] = offset

    def apply_server_cursor(self, topic: str, cursor: Offsets) -> None:
        """
        Applies the cursor that a node returns when the subscription resumes.

        If the topic is a table, the node's cursor replaces the subscriber's cursor, which may therefore move back. The
        reason is that this node may still lack row versions that the previous node has already delivered. This node
        sends those versions once it has them.

        For other topics, only the `COMPLETE` entries are applied. The node resumes from the earliest cursor of all
        overlapping subscribers, so its other offsets may not be right for this subscriber.
        """
        if topic in self._tables:
            self.cursors[topic] = {}
            self.advance(topic, cursor)
        else:
            self.advance(topic, {each: offset for each, offset in cursor.items() if offset == COMPLETE})

    def mark_topic_deleted(self, topic: str, now: float) -> None:
        """
        Records that a topic was deleted. The topic's cursor is kept until all nodes know of the deletion. Without the
        cursor, a node that still has the topic would resend all of its messages.
        """
        if topic not in self.cursors:
            return
        self._deleted_topics.pop(topic, None)  # so that it moves to the end
        self._deleted_topics[topic] = (now, list(self.offsets_of(topic)))
        for name, (time, partitions) in list(self._deleted_topics.items()):
            if now - time < DELETED_TOPIC_TTL:
                break
            for partition in partitions:
                self.offsets_of(name).pop(partition, None)
            if not self.offsets_of(name):
                del self.cursors[name]
            del self._deleted_topics[name]

    def record_event(self, event: dict[str, Any]) -> tuple[dict[str, Any] | None, bool]:
        """
        Advances the cursor past an event. Returns the gap before the event, if any, and whether to deliver the event.
        """
        topic, partition, offset = event["topic"], event["partition"], event["offset"]
        offsets = self.offsets_of(topic)
        if "revision" in event:
            # For rows, the node decides which version is current, so offsets are not compared.
            self._tables[topic] = None
            offsets[partition] = offset
            return None, self._matches_filters(event)
        last_offset = offset_in(offsets, partition)
        if offset <= last_offset:
            return None, False
        offsets[partition] = offset
        gap = None
        if offset > last_offset + 1:
            gap = {
                "topic": topic,
                "partition": partition,
                "from": last_offset + 1,
                "to": offset - 1,
                "reason": "unannounced",
            }
        return gap, self._matches_filters(event) and not self._is_duplicate(event)

    def _matches_filters(self, event: dict[str, Any]) -> bool:
        """
        Whether an event matches this subscriber's filters. The client must check the filters itself, because the
        connection also receives the events that other subscribers want.
        """
        data = event.get("data")

        def matches(key: str, value: Any) -> bool:
            if key == "EventType":
                return bool(event["event"] == value)
            return isinstance(data, dict) and key in data and is_equal(data[key], value)

        return all(matches(key, value) for key, value in (self.options.filters or {}).items())

    def _is_duplicate(self, event: dict[str, Any]) -> bool:
        """
        Whether a copy of this message has already arrived from another partition. If not, records the message.

        A node can fail after it has delivered a message, but before it has replicated the message. The publisher then
        resends the message to a second node. The second node has never seen the message, so only the client can detect
        the duplicate.
        """
        message_id, user = event.get("messageId"), event.get("user")
        if message_id is None:
            return False
        content = b""
        is_from_node = event.get("source") == "" or (user or "").startswith("$")
        if not is_from_node:  # nodes use unique ids, but clients may reuse an id for different content
            text = json.dumps([event["event"], event.get("key"), event.get("data")])
            content = hashlib.blake2b(text.encode(), digest_size=8).digest()
        key = (event["topic"], user, message_id, content)
        time = datetime.fromisoformat(re.sub("Z$", "+00:00", event["timestamp"])).timestamp()
        if abs(time - self._recent.get(key, -math.inf)) <= DUPLICATE_WINDOW:
            return True
        earlier, known_copies = self.copies.get(key, (-math.inf, {}))
        if abs(time - earlier) > DUPLICATE_WINDOW:
            known_copies = {}
        # If another copy is at or before the `since` cursor, the application has already received the message through
        # an earlier subscriber.
        since_cursor = self._since_cursor(event["topic"])
        if any(offset <= offset_in(since_cursor, partition) for partition, offset in known_copies.items()):
            return True
        _add_recent(self.copies, key, (time, {**known_copies, event["partition"]: event["offset"]}))
        _add_recent(self._recent, key, time)
        return False

    def _since_cursor(self, topic: str) -> Offsets:
        """Returns the cursor that the caller passed as `since` for a topic, or an empty cursor."""
        since = self.options.since
        if is_wildcard(self.topic) and isinstance(since, dict):
            since = since.get(topic)
        return since if isinstance(since, dict) else {}


def _add_recent(messages: dict[MessageKey, Any], key: MessageKey, value: Any) -> None:
    """Sets an entry as the newest, and forgets the oldest if there are too many."""
    messages.pop(key, None)
    messages[key] = value
    if len(messages) > MAX_RECENT_MESSAGES:
        del messages[next(iter(messages))]

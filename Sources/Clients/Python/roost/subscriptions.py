"""Keeps the subscriptions on the node (feeds) in sync with the application's subscriptions (followers)."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Callable

from .errors import RoostError
from .follower import Copies, Follower, Offsets, is_equal, is_wildcard, offset_in, topic_matches
from .members import Members
from .outbox import GUILTY

if TYPE_CHECKING:
    from .machine import Machine

#: The maximum number of resume attempts at a node that does not know the topic yet. There are two per second.
RESUME_ATTEMPTS = 60
#: Temporary errors, after which the client retries a resume.
TRANSIENT = ("TOPIC_NOT_FOUND", "RATE_LIMIT_EXCEEDED", "INTERNAL_ERROR", "NOT_REPLICATED", "TIMEOUT")

Frame = dict[str, Any]


class Feed:
    """A node's subscription to one topic or wildcard, and the followers that share it."""

    def __init__(self, topic: str, group: str | None, members: Members):
        self.topic = topic
        self.group = group
        self.members = members
        self.followers: dict[Follower, None] = {}  # an ordered set
        #: Whether a request for this feed is in flight.
        self.is_busy = False
        #: The options of the last subscribe request, as JSON. None if the node has no subscription.
        self.plan: str | None = None
        #: Whether the feed is waiting to retry a failed resume.
        self.is_waiting = False
        self.attempts = 0
        self.strikes = 0
        self.is_ending = False

    @property
    def is_started(self) -> bool:
        """Whether any follower has a position to resume from."""
        return any(each.is_started for each in self.followers)


class Subscriptions:
    """
    Shares one subscription of the node, a *feed*, among all followers of a topic or wildcard.

    A node sends each topic once per connection, from one position, even if several feeds match it. A follower that
    starts elsewhere moves that position for all followers. The client then resubscribes from the earliest position
    among them, and each follower skips the messages that it has already received.
    """

    def __init__(self, machine: Machine):
        self._machine = machine
        self.feeds: dict[str, Feed] = {}
        self._wildcards: dict[str, Feed] = {}
        #: Whether any feed is waiting to retry a resume.
        self.is_waiting = False
        self._copies: Copies = {}
        #: Followers that are waiting for changes to overlapping feeds to finish.
        self._joining: dict[Follower, None] = {}
        #: Followers that have left their feed until their readers have caught up.
        self._paused: dict[Follower, None] = {}
        #: Feeds to resume once no overlapping feed is busy. A node may process a connection's subscribe requests in any
        #: order, and the last one determines the topic's position.
        self._deferred: dict[Feed, None] = {}
        #: Feeds whose position is correct for only one follower. Their messages are ignored until they are resumed.
        self._moved: dict[str, None] = {}

    def add(self, follower: Follower) -> RoostError | None:
        """Adds a follower. Returns an error if that is not possible."""
        topic, group = follower.topic, follower.options.group
        if "," in topic:
            return RoostError("INVALID_MESSAGE", "Topics cannot contain commas.")
        feed = self.feeds.get(topic)
        is_followed = feed or any(each.topic == topic for each in self._paused)
        if (feed and feed.group) or (group and is_followed):
            return RoostError("ALREADY_SUBSCRIBED", f"A queue group on {topic} needs its own client.")
        follower.copies = self._copies
        self._enter_feed(follower)
        self._joining[follower] = None
        self._start_next()
        return None

    def remove(self, follower: Follower, error: RoostError | None = None) -> None:
        """Ends a follower. `error` is None if the caller ended the subscription."""
        feed = self.feeds.get(follower.topic)
        is_joined = feed is not None and follower in feed.followers
        if not is_joined and follower not in self._paused:
            return
        self._paused.pop(follower, None)
        follower.live = False
        follower.is_ended = True
        if feed and is_joined:
            del feed.followers[follower]
        self._joining.pop(follower, None)
        self._machine.follower_ended(follower, error)
        if feed and is_joined:
            self._left(feed)

    def end(self, feed: Feed, error: RoostError | None = None) -> None:
        """Ends all followers of a feed that the node no longer sends."""
        feed.is_ending = True
        feed.plan = None
        for follower in list(feed.followers):
            self.remove(follower, error)

    def end_all(self) -> None:
        for feed in list(self.feeds.values()):
            self.end(feed)
        for follower in list(self._paused):
            self.remove(follower)

    def pause(self, follower: Follower) -> None:
        """Pauses delivery to a slow reader. `proceed` later resumes from the same position."""
        if follower.is_ended or follower.is_paused:
            return
        follower.is_paused = True
        self._joining.pop(follower, None)
        if follower.options.presence or follower in self._paused:
            return  # the connection stays a member of the topic
        follower.live = False
        self._paused[follower] = None
        feed = self.feeds[follower.topic]
        del feed.followers[follower]
        self._left(feed)

    def proceed(self, follower: Follower) -> None:
        """Resumes delivery after the reader has caught up."""
        if follower.is_ended or not follower.is_paused:
            return
        follower.is_paused = follower.live = False
        self._joining[follower] = None
        self._start_next()

    def connected(self) -> None:
        """Resumes all subscriptions on a new connection."""
        self._moved.clear()
        self._deferred.clear()
        # Followers that have a position resume with their feed, so they do not need to join again.
        self._joining = {each: None for each in self._joining if each in self._paused or not each.is_started}
        for feed in self.feeds.values():
            feed.is_busy = False
            feed.plan = None
            feed.attempts = 0
        for feed in list(self.feeds.values()):
            self._joining.update((each, None) for each in feed.followers if not each.is_started)
            if feed.is_started:
                self._resume(feed)
        self._start_next()

    def disconnected(self) -> None:
        for feed in self.feeds.values():
            for follower in feed.followers:
                follower.live = False

    def retry(self) -> None:
        """Retries failed resumes. Called twice per second."""
        self.is_waiting = False
        for feed in list(self.feeds.values()):
            if feed.is_waiting:
                self._resume(feed)

    # Frames

    def on_event(self, event: Frame) -> None:
        feed = self.feeds.get(event["topic"])
        if "group" in event:
            for follower in feed.followers if feed else ():
                self._machine.consume(follower, event)
            return
        for follower in self._receivers(event["topic"]):
            gap, is_wanted = follower.accept(event)
            if gap:
                self._machine.notify(follower, "gap", gap)
            if is_wanted:
                self._machine.notify(follower, "event", event)

    def on_cursor(self, frame: Frame) -> None:
        for follower in self._receivers(frame["topic"]):
            follower.advance(frame["topic"], frame["cursor"])

    def on_gap(self, frame: Frame) -> None:
        topic, partition, end = frame["topic"], frame["partition"], frame["to"]
        for follower in self._receivers(topic):
            seen = follower.offset(topic, partition)
            if end > seen:
                follower.advance(topic, {partition: end})
                self._machine.notify(follower, "gap", {**frame, "from": max(frame["from"], seen + 1)})

    def on_unsubscribed(self, frame: Frame) -> None:
        """Handles a topic that the node no longer sends, whether it was subscribed to by name or by wildcard."""
        topic, code = frame["topic"], frame["code"]
        feed = self.feeds.get(topic)
        if code == "INTERNAL_ERROR":
            # The node could not read the next messages, so the affected feeds resubscribe.
            for each in [feed] if feed and feed.group else self._related(topic):
                each.is_waiting = not each.is_busy
            self.is_waiting = True
            return
        for each in self._wildcards.values():
            for follower in each.followers:
                follower.topic_ended(topic, self._machine.now)
        error = RoostError(code, frame["error"])
        # If a subscribe is in flight, its response determines whether the feed ends.
        if feed and not feed.is_busy:
            self.end(feed, error)
        elif code == "CONNECTION_LIMIT":
            self._machine.report(error)

    def on_presence(self, frame: Frame) -> None:
        feed = self.feeds.get(frame["topic"])
        if not feed or feed.members.asked:
            return
        if frame["event"] != "count" and feed.members.is_crowd:
            self._ask_presence(feed)
        else:
            self._notify_all(feed, "presence", feed.members.update(frame["event"], frame["data"]))

    def on_typing(self, frame: Frame) -> None:
        feed = self.feeds.get(frame["topic"])
        if not feed:
            return
        typists = feed.members.typists
        typists.pop(frame["data"]["connection"], None)
        if frame["event"] == "start":
            typists[frame["data"]["connection"]] = frame["data"]
        self._notify_all(feed, "typing", list(typists.values()))

    def on_request(self, frame: Frame) -> None:
        """Passes an incoming request to the topic's responder."""
        feed = self.feeds.get(frame["topic"])
        responder = next((each for each in feed.followers if each.options.respond), None) if feed else None
        if responder:
            self._machine.respond(responder, frame)

    def _receivers(self, topic: str) -> list[Follower]:
        """Returns the followers that currently receive a topic's messages."""
        if any(topic_matches(each, topic) for each in self._moved):
            return []
        named = self.feeds.get(topic)
        feeds = [feed for feed in self._wildcards.values() if feed is not named and topic_matches(feed.topic, topic)]
        if named:
            feeds.insert(0, named)
        return [each for feed in feeds for each in feed.followers if each.live and not each.is_paused]

    # Requests to the node

    def _enter_feed(self, follower: Follower) -> Feed:
        topic = follower.topic
        feed = self.feeds.get(topic)
        if not feed:
            members = Members(lambda connection: connection in self._machine.former)
            feed = self.feeds[topic] = Feed(topic, follower.options.group, members)
            if is_wildcard(topic):
                self._wildcards[topic] = feed
        feed.followers[follower] = None
        return feed

    def _left(self, feed: Feed) -> None:
        """Updates a feed after a follower has left. Removes the feed if it has no followers."""
        if feed.followers:
            return self._check(feed)
        del self.feeds[feed.topic]
        self._wildcards.pop(feed.topic, None)
        self._deferred.pop(feed, None)
        if feed.plan and self._machine.is_connected:
            self._machine.ask("unsubscribe", {"topicName": feed.topic})
        was_moved = feed.topic in self._moved
        self._moved.pop(feed.topic, None)
        if was_moved or feed.is_busy:
            self._rewind(feed.topic)
        self._start_next()

    def _start_next(self) -> None:
        """Resumes deferred feeds and starts waiting followers, in order, unless an overlapping feed is busy."""
        if not self._machine.is_connected:
            return
        for feed in list(self._deferred):
            if feed in self._deferred:
                self._resume(feed)
        for follower in list(self._joining):
            if follower not in self._joining:
                continue
            related = self._related(follower.topic)
            if any(feed.is_busy or feed.is_waiting or feed in self._deferred for feed in related):
                continue
            del self._joining[follower]
            self._start(follower)

    def _start(self, follower: Follower) -> None:
        topic, since = follower.topic, follower.options.since
        self._paused.pop(follower, None)
        feed = self._enter_feed(follower)
        if follower.is_started:
            return self._resume(feed)
        is_shared = bool(self._sharing(topic))

        def refused(error: RoostError) -> None:
            self.remove(follower, error)

        def place(cursors: dict[str, Offsets], recovered: bool = True, missed: int = 0) -> None:
            for name, cursor in cursors.items():
                follower.advance(name, cursor)
            follower.is_started = True
            follower.recovered, follower.missed = recovered, missed

        if is_shared and since is None and not is_wildcard(topic):
            # Other followers may still need older messages, so the feed must not move to the newest position.
            def described(data: Any) -> None:
                place({topic: data["heads"]})
                if feed.is_started:
                    self._resume(feed)

            return self._ask(feed, "get-topic", {"topicName": topic}, refused, described)

        def subscribed(data: Any) -> None:
            if follower not in feed.followers:
                return self._rewind(topic)
            cursor = data.get("cursor") or {}
            place(cursor if is_wildcard(topic) else {topic: cursor}, data.get("recovered", True), data.get("missed", 0))
            if not is_shared:
                return self._delivering(feed)
            self._moved[topic] = None
            self._resume(feed)

        self._ask(feed, "subscribe", self._plan(feed, since), refused, subscribed)

    def _rewind(self, topic: str) -> None:
        """Resumes overlapping feeds, because a removed follower may have moved their position."""
        if not self._machine.is_connected:
            return
        for feed in [each for each in self._related(topic) if each.is_started]:
            self._moved[feed.topic] = None
            self._resume(feed)

    def _resume(self, feed: Feed) -> None:
        """Resubscribes from the earliest position of all followers that share messages with this feed."""
        feed.is_waiting = False
        self._deferred.pop(feed, None)
        if not feed.is_started:
            # No remaining follower has a position.
            if feed.topic in self._moved:
                del self._moved[feed.topic]
                self._rewind(feed.topic)
            return self._start_next()
        if feed.is_busy or any(each.is_busy for each in self._related(feed.topic)):
            self._deferred[feed] = None
            return

        def refused(error: RoostError) -> None:
            if not feed.is_started:
                return self._resume(feed)
            if error.code == "CURSOR_TOO_OLD" and self._forget(feed, error):
                return self._resume(feed)
            feed.attempts += 1
            feed.is_waiting = error.code in TRANSIENT and feed.attempts < RESUME_ATTEMPTS
            if feed.is_waiting:
                self.is_waiting = True
            else:
                self.end(feed, error)

        def accepted(data: Any) -> None:
            if feed in self._deferred:
                return  # the position changed while the request was in flight
            self._moved.pop(feed.topic, None)
            feed.attempts = 0
            cursor = data.get("cursor") or {}
            cursors = cursor if is_wildcard(feed.topic) else {feed.topic: cursor}
            for follower in feed.followers:
                if follower in self._machine.unsettled or follower in self._joining:
                    continue
                for topic, place in cursors.items():
                    follower.resume(topic, place)
                follower.recovered, follower.missed = data.get("recovered", True), data.get("missed", 0)
            self._delivering(feed)

        since = None if feed.group else self._since(feed.topic)
        self._ask(feed, "subscribe", self._plan(feed, since), refused, accepted)

    def _ask(
        self,
        feed: Feed,
        method: str,
        attributes: dict[str, Any],
        refused: Callable[[RoostError], None],
        accepted: Callable[[Any], None],
    ) -> None:
        """Sends one request about a feed. The response is ignored if the feed no longer exists."""
        feed.is_busy = True
        if method == "subscribe":
            feed.plan = json.dumps(self._plan(feed))

        def answered(error: RoostError | None, data: Any, strikes: int) -> None:
            if self.feeds.get(feed.topic) is not feed:
                return
            feed.is_busy = False
            feed.strikes = strikes if error and error.code == "DISCONNECTED" else 0
            if feed.strikes >= GUILTY:
                self.end(feed, error)
            if feed.strikes or not self._machine.is_connected:
                return  # the client retries after reconnecting
            if error:
                refused(error)
            else:
                accepted(data)
            self._check(feed)
            self._start_next()

        self._machine.ask(method, attributes, answered, feed.strikes)

    def _delivering(self, feed: Feed) -> None:
        """Marks a feed's followers as active, except those that are still waiting to join at another position."""
        for follower in feed.followers:
            if follower.is_started and follower not in self._joining:
                follower.live = True
                self._machine.follower_started(follower)
        if "presence" in self._plan(feed):
            self._ask_presence(feed)

    def _check(self, feed: Feed) -> None:
        """Resubscribes if the feed's followers now need different options."""
        is_started = feed.is_started
        if not self._machine.is_connected or feed.is_ending or feed.is_busy or (feed.is_waiting and is_started):
            return
        if feed.is_waiting or (is_started and feed.plan != json.dumps(self._plan(feed))):
            self._resume(feed)

    def _plan(self, feed: Feed, since: Any = None) -> dict[str, Any]:
        """Returns the subscribe options that suit all followers of a feed."""
        every = [follower.options for follower in feed.followers]
        plan: dict[str, Any] = {"topicName": feed.topic}
        if since is not None:
            plan["since"] = since
        first = every[0]
        if first.group:
            plan.update(group=first.group, ack=first.ack)
            if first.ack_timeout is not None:
                plan["ackTimeout"] = round(first.ack_timeout * 1_000)
            return plan
        if first.filters and all(is_equal(each.filters, first.filters) for each in every):
            plan["filters"] = first.filters
        if any(each.presence for each in every):
            plan["presence"] = True
        if any(each.respond for each in every):
            plan["respond"] = True
        return plan

    def _related(self, topic: str) -> list[Feed]:
        """The feeds that may share messages with a topic or wildcard, including its own feed."""
        if is_wildcard(topic):
            feeds = list(self.feeds.values())
        else:
            named = self.feeds.get(topic)
            feeds = [*([named] if named else []), *self._wildcards.values()]

        def overlaps(other: str) -> bool:
            are_both_wild = is_wildcard(topic) and is_wildcard(other)
            return are_both_wild or topic_matches(topic, other) or topic_matches(other, topic)

        return [feed for feed in feeds if not feed.group and overlaps(feed.topic)]

    def _sharing(self, topic: str) -> list[Follower]:
        """Returns the followers that have a position and may share messages with a topic or wildcard."""
        return [each for feed in self._related(topic) for each in feed.followers if each.is_started]

    def _since(self, topic_filter: str) -> dict[str, Any]:
        """Returns the earliest position of all followers of a topic, or of each topic that a wildcard matches."""
        followers = self._sharing(topic_filter)

        def earliest(topic: str) -> Offsets:
            places = [each.place(topic) for each in followers if topic_matches(each.topic, topic)]
            partitions = dict.fromkeys(partition for each in places for partition in each)
            offsets = {partition: min(offset_in(each, partition) for each in places) for partition in partitions}
            return {partition: offset for partition, offset in offsets.items() if offset}

        if not is_wildcard(topic_filter):
            return earliest(topic_filter)
        topics = dict.fromkeys(topic for each in followers for topic in each.places)
        return {topic: earliest(topic) for topic in topics if topic_matches(topic_filter, topic)}

    def _forget(self, feed: Feed, error: RoostError) -> bool:
        """Drops the positions that the node has forgotten, and reports them as gaps. Returns whether there were any."""
        has_found = False
        for follower in self._sharing(feed.topic):
            for topic, place in follower.places.items():
                for partition in [each for each in place if each in error.message]:
                    del place[partition]
                    gap = {"topic": topic, "partition": partition, "reason": error.code}
                    self._machine.notify(follower, "gap", gap)
                    has_found = True
        return has_found

    def _ask_presence(self, feed: Feed) -> None:
        """
        Sends this client's state and requests the member list. Runs after each subscribe, because a new connection is a
        new member.
        """
        members, topic = feed.members, {"topicName": feed.topic}
        if members.typists:
            members.typists.clear()
            self._notify_all(feed, "typing", [])
        if members.has_state:
            self._machine.ask("set-presence", {**topic, "state": members.state})
        request = members.asked = object()

        def answered(error: RoostError | None, data: Any, strikes: int) -> None:
            if members.asked is not request:
                return
            members.asked = None
            if not error:
                self._notify_all(feed, "presence", members.replace(data.get("members") or [], data["count"]))

        self._machine.ask("presence", topic, answered)

    def _notify_all(self, feed: Feed, kind: str, value: Any) -> None:
        if value is None:
            return
        for follower in feed.followers:
            if follower.live:
                self._machine.notify(follower, kind, value)

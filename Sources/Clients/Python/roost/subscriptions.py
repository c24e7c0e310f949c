"""Manages the subscriptions on the node, and delivers their messages to the application's subscribers."""

from __future__ import annotations

import json
import unicodedata
from typing import TYPE_CHECKING, Any, Callable

from .errors import RoostError, comma_error
from .outbox import MAX_ATTEMPTS
from .presence import PresenceTracker
from .subscriber import Copies, Offsets, Subscriber, is_equal, is_wildcard, offset_in, topic_matches

if TYPE_CHECKING:
    from .machine import Machine

#: The maximum number of attempts to resume after a temporary error, for example if the node does not know the topic
#: yet. The client tries twice per second.
MAX_RESUME_ATTEMPTS = 60
#: Temporary errors, after which the client retries a resume.
TRANSIENT_ERRORS = ("TOPIC_NOT_FOUND", "RATE_LIMIT_EXCEEDED", "INTERNAL_ERROR", "NOT_REPLICATED", "TIMEOUT")
#: A value for `since` that starts after the newest message of each topic.
AFTER_NEWEST = {"time": "9999-01-01T00:00:00Z"}

Frame = dict[str, Any]


class ServerSubscription:
    """A subscription on the node, to one topic or wildcard. Several subscribers can share it."""

    def __init__(self, topic: str, group: str | None, presence: PresenceTracker):
        self.topic = topic
        self.group = group
        self.presence = presence
        self.subscribers: dict[Subscriber, None] = {}  # an ordered set
        #: Whether a request for this subscription is in flight.
        self.is_busy = False
        #: The options of the last subscribe request, as JSON. None if the node has no subscription.
        self.sent_options: str | None = None
        #: Whether the subscription is waiting to retry a failed resume.
        self.is_retry_pending = False
        self.resume_attempts = 0
        self.failed_attempts = 0
        self.is_ending = False

    @property
    def has_cursor(self) -> bool:
        """Whether any subscriber has a cursor to resume from."""
        return any(each.has_cursor for each in self.subscribers)


class Subscriptions:
    """
    Maps the application's subscribers to subscriptions on the node.

    Each `subscribe` call of the application creates a *subscriber*. All subscribers of the same topic or wildcard share
    one *subscription* on the node. Two subscriptions *overlap* if they may match the same topic, such as `orders/new`
    and `orders/+`.

    A node keeps only one read position per topic and connection, even if several subscriptions match the topic. When a
    new subscriber starts from its own cursor, the node therefore moves the position for all subscribers. To repair
    this, the client subscribes again from the earliest cursor of all subscribers. Each subscriber then skips the
    messages that it has already received.
    """

    def __init__(self, machine: Machine):
        self._machine = machine
        self._subscriptions: dict[str, ServerSubscription] = {}
        self._wildcards: dict[str, ServerSubscription] = {}
        #: Whether any subscription is waiting to retry a resume.
        self.has_pending_retries = False
        self._copies: Copies = {}
        #: Subscribers that wait to start. A subscriber waits until no overlapping subscription has a request in flight
        #: or queued.
        self._queued_subscribers: dict[Subscriber, None] = {}
        #: Subscribers that were removed from their subscription because the application reads too slowly. They are
        #: added again when the application has caught up.
        self._paused: dict[Subscriber, None] = {}
        #: Subscriptions that wait to be resumed. Subscribe requests for overlapping subscriptions are sent one at a
        #: time, because a node may process them in any order, and the last request sets the topic's read position.
        self._queued_resumes: dict[ServerSubscription, None] = {}
        #: Subscriptions whose read position on the node was moved for a single new subscriber. Their messages are
        #: ignored until they resume from the earliest cursor of all subscribers.
        self._repositioned: dict[str, None] = {}

    def add(self, subscriber: Subscriber) -> RoostError | None:
        """Adds a subscriber. Returns an error if that is not possible."""
        topic, group = subscriber.topic, subscriber.options.group
        if error := comma_error(topic):
            return error
        subscription = self._subscriptions.get(topic)
        is_subscribed = subscription or any(each.topic == topic for each in self._paused)
        if (subscription and subscription.group) or (group and is_subscribed):
            return RoostError("ALREADY_SUBSCRIBED", f"A queue group on {topic} needs its own client.")
        subscriber.copies = self._copies
        self._add_to_subscription(subscriber)
        self._queued_subscribers[subscriber] = None
        self._send_queued_subscribes()
        return None

    def remove(self, subscriber: Subscriber, error: RoostError | None = None) -> None:
        """Ends a subscriber. `error` is None if the application unsubscribed."""
        subscription = self._subscriptions.get(subscriber.topic)
        is_subscribed = subscription is not None and subscriber in subscription.subscribers
        if not is_subscribed and subscriber not in self._paused:
            return
        self._paused.pop(subscriber, None)
        subscriber.live = False
        subscriber.is_ended = True
        if subscription and is_subscribed:
            del subscription.subscribers[subscriber]
        self._queued_subscribers.pop(subscriber, None)
        self._machine.report_end(subscriber, error)
        if subscription and is_subscribed:
            self._subscriber_left(subscription)

    def end(self, subscription: ServerSubscription, error: RoostError | None = None) -> None:
        """Ends a subscription and all of its subscribers, without sending an unsubscribe request."""
        subscription.is_ending = True
        subscription.sent_options = None
        for subscriber in list(subscription.subscribers):
            self.remove(subscriber, error)

    def end_all(self) -> None:
        for subscription in list(self._subscriptions.values()):
            self.end(subscription)
        for subscriber in list(self._paused):
            self.remove(subscriber)

    def pause(self, subscriber: Subscriber) -> None:
        """Pauses delivery to a slow reader. `unpause` later resumes from the same position."""
        if subscriber.is_ended or subscriber.is_paused:
            return
        subscriber.is_paused = True
        self._queued_subscribers.pop(subscriber, None)
        if subscriber.options.presence or subscriber in self._paused:
            return  # stay subscribed, so that the connection remains a member of the topic
        subscriber.live = False
        self._paused[subscriber] = None
        subscription = self._subscriptions[subscriber.topic]
        del subscription.subscribers[subscriber]
        self._subscriber_left(subscription)

    def unpause(self, subscriber: Subscriber) -> None:
        """Resumes delivery after the reader has caught up."""
        if subscriber.is_ended or not subscriber.is_paused:
            return
        subscriber.is_paused = subscriber.live = False
        self._queued_subscribers[subscriber] = None
        self._send_queued_subscribes()

    def store_presence(self, topic: str, state: Any) -> bool:
        """Stores this client's presence state. Returns True if the subscription is not active yet."""
        subscription = self._subscriptions.get(unicodedata.normalize("NFC", topic))
        if not subscription:
            return False
        subscription.presence.state, subscription.presence.has_state = state, True
        return not any(each.live for each in subscription.subscribers)

    def connected(self) -> None:
        """Resumes all subscriptions on a new connection."""
        self._repositioned.clear()
        self._queued_resumes.clear()
        # Subscribers that have a cursor resume together with their subscription, so they can leave the queue.
        self._queued_subscribers = {
            each: None for each in self._queued_subscribers if each in self._paused or not each.has_cursor
        }
        for subscription in self._subscriptions.values():
            subscription.is_busy = False
            subscription.sent_options = None
            subscription.resume_attempts = 0
        for subscription in list(self._subscriptions.values()):
            self._queued_subscribers.update((each, None) for each in subscription.subscribers if not each.has_cursor)
            if subscription.has_cursor:
                self._resume(subscription)
        self._send_queued_subscribes()

    def disconnected(self) -> None:
        for subscription in self._subscriptions.values():
            for subscriber in subscription.subscribers:
                subscriber.live = False

    def retry_resumes(self) -> None:
        """Retries failed resumes and presence requests. Called twice per second."""
        self.has_pending_retries = False
        for subscription in list(self._subscriptions.values()):
            if subscription.is_retry_pending:
                self._resume(subscription)
            if subscription.presence.is_retry_pending and any(each.live for each in subscription.subscribers):
                if subscription.presence.list_request:
                    self.has_pending_retries = True
                else:
                    self._sync_presence(subscription)

    # Frames

    def on_event(self, event: Frame) -> None:
        subscription = self._subscriptions.get(event["topic"])
        if "group" in event:
            for subscriber in subscription.subscribers if subscription else ():
                self._machine.consume(subscriber, event)
            return
        for subscriber in self._receivers(event["topic"]):
            gap, should_deliver = subscriber.record_event(event)
            if gap:
                self._machine.deliver(subscriber, "gap", gap)
            if should_deliver:
                self._machine.deliver(subscriber, "event", event)

    def on_cursor(self, frame: Frame) -> None:
        for subscriber in self._receivers(frame["topic"]):
            subscriber.advance(frame["topic"], frame["cursor"])

    def on_gap(self, frame: Frame) -> None:
        topic, partition, end = frame["topic"], frame["partition"], frame["to"]
        for subscriber in self._receivers(topic):
            last_offset = subscriber.offset(topic, partition)
            if end > last_offset:
                subscriber.advance(topic, {partition: end})
                self._machine.deliver(subscriber, "gap", {**frame, "from": max(frame["from"], last_offset + 1)})

    def on_unsubscribed(self, frame: Frame) -> None:
        """
        Handles a node's notice that it has stopped sending a topic. The client may have subscribed to the topic by name
        or with a wildcard.
        """
        topic, code = frame["topic"], frame["code"]
        subscription = self._subscriptions.get(topic)
        if code == "INTERNAL_ERROR":
            # The node could not read the next messages. The client subscribes again to get them.
            for each in [subscription] if subscription and subscription.group else self._overlapping(topic):
                each.is_retry_pending = not each.is_busy
            self.has_pending_retries = True
            return
        for each in self._wildcards.values():
            for subscriber in each.subscribers:
                subscriber.mark_topic_deleted(topic, self._machine.now)
        error = RoostError(code, frame["error"])
        # If a request is in flight, wait for its response, which shows whether the topic is still available.
        if subscription and not subscription.is_busy:
            self.end(subscription, error)
        elif code == "CONNECTION_LIMIT":
            self._machine.report_error(error)

    def on_presence(self, frame: Frame) -> None:
        subscription = self._subscriptions.get(frame["topic"])
        if not subscription or subscription.presence.list_request:
            return
        if frame["event"] != "count" and subscription.presence.is_count_only:
            self._sync_presence(subscription)
        else:
            self._deliver_to_all(subscription, "presence", subscription.presence.update(frame["event"], frame["data"]))

    def on_typing(self, frame: Frame) -> None:
        subscription = self._subscriptions.get(frame["topic"])
        if not subscription:
            return
        typists = subscription.presence.typists
        typists.pop(frame["data"]["connection"], None)
        if frame["event"] == "start":
            typists[frame["data"]["connection"]] = frame["data"]
        self._deliver_to_all(subscription, "typing", list(typists.values()))

    def on_request(self, frame: Frame) -> None:
        """Passes an incoming request to the topic's responder."""
        subscription = self._subscriptions.get(frame["topic"])
        subscribers = subscription.subscribers if subscription else ()
        responder = next((each for each in subscribers if each.options.respond), None)
        if responder:
            self._machine.respond(responder, frame)

    def _receivers(self, topic: str) -> list[Subscriber]:
        """Returns the subscribers that currently receive a topic's messages."""
        if any(topic_matches(each, topic) for each in self._repositioned):
            return []
        named = self._subscriptions.get(topic)
        candidates = [
            each for each in self._wildcards.values() if each is not named and topic_matches(each.topic, topic)
        ]
        if named:
            candidates.insert(0, named)
        return [
            each for subscription in candidates for each in subscription.subscribers if each.live and not each.is_paused
        ]

    # Requests to the node

    def _add_to_subscription(self, subscriber: Subscriber) -> ServerSubscription:
        topic = subscriber.topic
        subscription = self._subscriptions.get(topic)
        if not subscription:
            presence = PresenceTracker(lambda connection: connection in self._machine.previous_sessions)
            subscription = self._subscriptions[topic] = ServerSubscription(topic, subscriber.options.group, presence)
            if is_wildcard(topic):
                self._wildcards[topic] = subscription
        subscription.subscribers[subscriber] = None
        return subscription

    def _subscriber_left(self, subscription: ServerSubscription) -> None:
        """Updates a subscription after a subscriber has left. Unsubscribes on the node if no subscribers remain."""
        if subscription.subscribers:
            return self._resubscribe_if_options_changed(subscription)
        del self._subscriptions[subscription.topic]
        self._wildcards.pop(subscription.topic, None)
        self._queued_resumes.pop(subscription, None)
        if subscription.sent_options and self._machine.is_connected:
            self._machine.send_internal("unsubscribe", {"topicName": subscription.topic})
        was_repositioned = subscription.topic in self._repositioned
        self._repositioned.pop(subscription.topic, None)
        if was_repositioned or subscription.is_busy:
            self._resume_overlapping(subscription.topic)
        self._send_queued_subscribes()

    def _send_queued_subscribes(self) -> None:
        """
        Sends the queued resumes, and then starts the queued subscribers. An entry stays in its queue while an
        overlapping subscription has a request in flight.
        """
        if not self._machine.is_connected:
            return
        for subscription in list(self._queued_resumes):
            if subscription in self._queued_resumes:
                self._resume(subscription)
        for subscriber in list(self._queued_subscribers):
            if subscriber not in self._queued_subscribers:
                continue
            overlapping = self._overlapping(subscriber.topic)
            if any(each.is_busy or each.is_retry_pending or each in self._queued_resumes for each in overlapping):
                continue
            del self._queued_subscribers[subscriber]
            self._start_subscriber(subscriber)

    def _start_subscriber(self, subscriber: Subscriber) -> None:
        topic, since = subscriber.topic, subscriber.options.since
        self._paused.pop(subscriber, None)
        subscription = self._add_to_subscription(subscriber)
        if subscriber.has_cursor:
            return self._resume(subscription)
        is_shared = not subscription.group and bool(self._overlapping_subscribers(topic))
        if is_shared and since is None:
            # Without `since`, the node would return the shared read position, which may be far back in the history.
            since = AFTER_NEWEST

        def on_error(error: RoostError) -> None:
            self.remove(subscriber, error)

        def on_subscribed(data: Any) -> None:
            if subscriber not in subscription.subscribers:
                return self._resume_overlapping(topic)
            cursor = data.get("cursor") or {}
            for name, offsets in (cursor if is_wildcard(topic) else {topic: cursor}).items():
                subscriber.advance(name, offsets)
            subscriber.has_cursor = True
            subscriber.recovered, subscriber.missed = data.get("recovered", True), data.get("missed", 0)
            if not is_shared:
                return self._mark_live(subscription)
            self._repositioned[topic] = None
            self._resume(subscription)

        self._send_subscribe(subscription, since, on_error, on_subscribed)

    def _resume_overlapping(self, topic: str) -> None:
        """
        Resumes the subscriptions that overlap a topic. This is needed after a subscriber has left, because its
        subscribe request may have moved the read position on the node.
        """
        if not self._machine.is_connected:
            return
        for subscription in [each for each in self._overlapping(topic) if each.has_cursor]:
            self._repositioned[subscription.topic] = None
            self._resume(subscription)

    def _resume(self, subscription: ServerSubscription) -> None:
        """Subscribes again, from the earliest cursor of all subscribers that may receive the same messages."""
        subscription.is_retry_pending = False
        self._queued_resumes.pop(subscription, None)
        if not subscription.has_cursor:
            # There is nothing to resume, because no remaining subscriber has a cursor.
            if subscription.topic in self._repositioned:
                del self._repositioned[subscription.topic]
                self._resume_overlapping(subscription.topic)
            return self._send_queued_subscribes()
        if subscription.is_busy or any(each.is_busy for each in self._overlapping(subscription.topic)):
            self._queued_resumes[subscription] = None
            return

        def on_error(error: RoostError) -> None:
            if not subscription.has_cursor:
                return self._resume(subscription)
            if error.code == "CURSOR_TOO_OLD" and self._drop_expired_offsets(subscription, error):
                return self._resume(subscription)
            subscription.resume_attempts += 1
            subscription.is_retry_pending = (
                error.code in TRANSIENT_ERRORS and subscription.resume_attempts < MAX_RESUME_ATTEMPTS
            )
            if subscription.is_retry_pending:
                self.has_pending_retries = True
            else:
                self.end(subscription, error)

        def on_success(data: Any) -> None:
            if subscription in self._queued_resumes:
                return  # the position changed while the request was in flight
            self._repositioned.pop(subscription.topic, None)
            subscription.resume_attempts = 0
            cursor = data.get("cursor") or {}
            cursors = cursor if is_wildcard(subscription.topic) else {subscription.topic: cursor}
            for subscriber in subscription.subscribers:
                if subscriber in self._machine.pending_subscribes or subscriber in self._queued_subscribers:
                    continue
                for topic, offsets in cursors.items():
                    subscriber.apply_server_cursor(topic, offsets)
                subscriber.recovered, subscriber.missed = data.get("recovered", True), data.get("missed", 0)
            self._mark_live(subscription)

        since = None if subscription.group else self._earliest_cursor(subscription.topic)
        self._send_subscribe(subscription, since, on_error, on_success)

    def _send_subscribe(
        self,
        subscription: ServerSubscription,
        since: Any,
        on_error: Callable[[RoostError], None],
        on_success: Callable[[Any], None],
    ) -> None:
        """Subscribes. If the subscription ends before the response arrives, the response is ignored."""
        subscription.is_busy = True
        attributes = self._subscribe_options(subscription, since)
        subscription.sent_options = json.dumps(self._subscribe_options(subscription))

        def on_response(error: RoostError | None, data: Any, failed_attempts: int) -> None:
            if self._subscriptions.get(subscription.topic) is not subscription:
                return
            subscription.is_busy = False
            subscription.failed_attempts = failed_attempts if error and error.code == "DISCONNECTED" else 0
            if subscription.failed_attempts >= MAX_ATTEMPTS:
                self.end(subscription, error)
            if subscription.failed_attempts or not self._machine.is_connected:
                return  # the client retries after reconnecting
            if error:
                on_error(error)
            else:
                on_success(data)
            self._resubscribe_if_options_changed(subscription)
            self._send_queued_subscribes()

        self._machine.send_internal("subscribe", attributes, on_response, subscription.failed_attempts)

    def _mark_live(self, subscription: ServerSubscription) -> None:
        """
        Marks the subscribers as active, and completes their `subscribe` calls. Skips subscribers that are still waiting
        to start.
        """
        for subscriber in subscription.subscribers:
            if subscriber.has_cursor and subscriber not in self._queued_subscribers:
                subscriber.live = True
                self._machine.resolve_subscribe(subscriber)
        if "presence" in self._subscribe_options(subscription):
            self._sync_presence(subscription)

    def _resubscribe_if_options_changed(self, subscription: ServerSubscription) -> None:
        """Subscribes again if the combined options of the subscribers have changed."""
        has_cursor = subscription.has_cursor
        if not self._machine.is_connected or subscription.is_ending or subscription.is_busy:
            return
        if subscription.is_retry_pending and has_cursor:
            return
        if subscription.is_retry_pending or (
            has_cursor and subscription.sent_options != json.dumps(self._subscribe_options(subscription))
        ):
            self._resume(subscription)

    def _subscribe_options(self, subscription: ServerSubscription, since: Any = None) -> dict[str, Any]:
        """
        Returns the options for a subscribe request. They combine the needs of all subscribers that share the
        subscription.
        """
        all_options = [subscriber.options for subscriber in subscription.subscribers]
        options: dict[str, Any] = {"topicName": subscription.topic}
        if since is not None:
            options["since"] = since
        first = all_options[0]
        if first.group:
            options.update(group=first.group, ack=first.ack)
            if first.ack_timeout is not None:
                options["ackTimeout"] = round(first.ack_timeout * 1_000)
            return options
        if first.filters and all(is_equal(each.filters, first.filters) for each in all_options):
            options["filters"] = first.filters
        if any(each.presence for each in all_options):
            options["presence"] = True
        if any(each.respond for each in all_options):
            options["respond"] = True
        return options

    def _overlapping(self, topic: str) -> list[ServerSubscription]:
        """Returns the subscriptions that may overlap a topic or wildcard, including the one for `topic` itself."""
        if is_wildcard(topic):
            candidates = list(self._subscriptions.values())
        else:
            named = self._subscriptions.get(topic)
            candidates = [*([named] if named else []), *self._wildcards.values()]

        def overlaps(other: str) -> bool:
            are_both_wildcards = is_wildcard(topic) and is_wildcard(other)
            return are_both_wildcards or topic_matches(topic, other) or topic_matches(other, topic)

        return [subscription for subscription in candidates if not subscription.group and overlaps(subscription.topic)]

    def _overlapping_subscribers(self, topic: str) -> list[Subscriber]:
        """Returns the subscribers of all overlapping subscriptions, except subscribers that have no cursor yet."""
        return [
            each for subscription in self._overlapping(topic) for each in subscription.subscribers if each.has_cursor
        ]

    def _earliest_cursor(self, topic_filter: str) -> dict[str, Any]:
        """
        Returns the earliest cursor of all subscribers that receive a topic. For a wildcard, returns one cursor for each
        matching topic.
        """
        subscribers = self._overlapping_subscribers(topic_filter)

        def earliest_of(topic: str) -> Offsets:
            cursors = [each.offsets_of(topic) for each in subscribers if topic_matches(each.topic, topic)]
            partitions = dict.fromkeys(partition for each in cursors for partition in each)
            lowest = {partition: min(offset_in(each, partition) for each in cursors) for partition in partitions}
            return {partition: offset for partition, offset in lowest.items() if offset}

        if not is_wildcard(topic_filter):
            return earliest_of(topic_filter)
        topics = dict.fromkeys(topic for each in subscribers for topic in each.cursors)
        return {topic: earliest_of(topic) for topic in topics if topic_matches(topic_filter, topic)}

    def _drop_expired_offsets(self, subscription: ServerSubscription, error: RoostError) -> bool:
        """
        Handles `CURSOR_TOO_OLD`. Removes the partitions that the error names from the subscribers' cursors, and reports
        a gap for each partition. Returns whether any partition was removed.
        """
        has_found = False
        for subscriber in self._overlapping_subscribers(subscription.topic):
            for topic, offsets in subscriber.cursors.items():
                for partition in [each for each in offsets if each in error.message]:
                    del offsets[partition]
                    gap = {"topic": topic, "partition": partition, "reason": error.code}
                    self._machine.deliver(subscriber, "gap", gap)
                    has_found = True
        return has_found

    def _sync_presence(self, subscription: ServerSubscription) -> None:
        """
        Sends this client's presence state, and requests the member list. Both are needed after each subscribe: a node
        treats a new connection as a new member, and the list may have changed in the meantime.
        """
        presence, topic = subscription.presence, {"topicName": subscription.topic}
        presence.is_retry_pending = False

        def retry_if_transient(error: RoostError | None, *_: Any) -> None:
            if error and error.code in TRANSIENT_ERRORS:
                presence.is_retry_pending = self.has_pending_retries = True

        if presence.typists:
            presence.typists.clear()
            self._deliver_to_all(subscription, "typing", [])
        if presence.has_state:
            self._machine.send_internal("set-presence", {**topic, "state": presence.state}, retry_if_transient)
        request = presence.list_request = object()

        def on_response(error: RoostError | None, data: Any, failed_attempts: int) -> None:
            if presence.list_request is not request:
                return
            presence.list_request = None
            retry_if_transient(error)
            if not error:
                self._deliver_to_all(
                    subscription, "presence", presence.replace(data.get("members") or [], data["count"])
                )

        self._machine.send_internal("presence", topic, on_response)

    def _deliver_to_all(self, subscription: ServerSubscription, kind: str, value: Any) -> None:
        if value is None:
            return
        for subscriber in subscription.subscribers:
            if subscriber.live:
                self._machine.deliver(subscriber, kind, value)

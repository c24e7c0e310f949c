"""The client's state machine, with no sockets, clock or randomness of its own."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterable
from typing import Any, Callable

from . import effects
from .addresses import endpoint_url, member_urls
from .errors import RoostError, comma_error
from .outbox import MAX_ATTEMPTS, Done, Outbox, Request
from .subscriber import Subscriber
from .subscriptions import Subscriptions

# All times are in seconds.

#: The maximum delay before the first reconnect. It doubles with each failure.
BASE_RECONNECT_DELAY = 0.2
#: The upper limit of the reconnect delay, even if a node asks for a longer one.
MAX_RECONNECT_DELAY = 15.0
#: The connect timeouts for configured and for discovered addresses.
CONNECT_TIMEOUT = 10.0
DISCOVERED_CONNECT_TIMEOUT = 2.0
#: The client pings a node that has been silent for this long. It disconnects after twice this time.
PING_INTERVAL = 15.0
#: The reconnect delay returns to its minimum once a connection has lasted this long.
BACKOFF_RESET_AFTER = 5.0
#: The minimum time between token renewals. Without it, short-lived tokens would be renewed in a tight loop.
MIN_RENEWAL_INTERVAL = 5.0
#: How often the client refreshes the list of nodes.
DISCOVERY_INTERVAL = 30.0
#: How often the client checks for timeouts and retries failed resumes.
TIMEOUT_CHECK_INTERVAL = 0.5
#: How many of its previous session ids the client remembers. It hides these sessions in member lists.
MAX_PREVIOUS_SESSIONS = 100


class Machine:
    """
    A client of one cluster as a state machine.

    `step(now, handler, *values)` is the only entry point. `handler` is a method from one of the two "Handlers" sections
    below. After each step, `effects` lists what the driver must do, in order. `deadline` says when to call `step`
    again.
    """

    def __init__(
        self,
        nodes: str | Iterable[str],
        *,
        random: Callable[[], float],
        can_renew: bool = False,
        timeout: float = 30.0,
        outbox_limit: int = 10_000,
        discover: bool = True,
    ):
        self.effects: list[Any] = []
        #: `connecting`, `connected`, `unauthorized` (no valid token, and no way to fetch one) or `closed`.
        self.state = "connecting"
        #: The session data from the node, or None while disconnected.
        self.session: dict[str, Any] | None = None
        self.now = 0.0
        #: Whether there is a function that fetches tokens.
        self.can_renew = can_renew
        self.outbox = Outbox()
        self.subscriptions = Subscriptions(self)
        #: Subscribers whose `subscribe` call has not returned yet.
        self.pending_subscribes: dict[Subscriber, None] = {}
        #: The ids of this client's previous sessions.
        self.previous_sessions: dict[str, None] = {}
        self._random = random
        self._timeout = timeout
        self._outbox_limit = outbox_limit
        self._discovers = discover
        #: If set, every call fails with this error.
        self._stop_error: RoostError | None = None
        self._timers: dict[Callable[[], None], float] = {self._connect: 0.0}
        self._url = ""
        self._is_open = False
        self._is_authenticating = False
        self._is_awaiting_pong = False
        self._connected_at: float | None = None
        self._renewed_at = -MIN_RENEWAL_INTERVAL
        self._failures = 0
        #: Why the last connection attempt failed. Appended to the message of `TIMEOUT` errors.
        self._last_failure = ""
        self._requested_delay: float | None = None
        self._handlers: dict[str, Callable[[dict[str, Any]], None]] = {
            "session": self._on_session,
            "response": self._on_response,
            "event": self._on_event,
            "cursor": self.subscriptions.on_cursor,
            "gap": self.subscriptions.on_gap,
            "unsubscribed": self.subscriptions.on_unsubscribed,
            "presence": self.subscriptions.on_presence,
            "typing": self.subscriptions.on_typing,
            "request": self.subscriptions.on_request,
            "pong": self._on_pong,
            "drain": self._on_drain,
            "auth": self._on_expiring,
            "error": self._on_error,
        }
        self.set_nodes(nodes)

    @property
    def is_connected(self) -> bool:
        return self.state == "connected"

    @property
    def deadline(self) -> float:
        """When to call `step` again, if nothing happens before."""
        return min(self._timers.values(), default=math.inf)

    def step(self, now: float, handler: Callable[..., None] | None = None, *values: Any) -> None:
        """Runs the timers that are due, and then the handler."""
        self.now = now
        if self.deadline <= now:
            for timer, time in list(self._timers.items()):
                if time <= now and self._timers.get(timer) == time:
                    del self._timers[timer]
                    timer()
        if handler:
            handler(*values)
        while self.is_connected:
            request = self.outbox.dequeue()
            if not request:
                break
            self._add_effect(effects.Send(request.text))
            if request.is_fire_and_forget:
                request.complete()
        has_pending_work = len(self.outbox) or self.pending_subscribes or self.subscriptions.has_pending_retries
        if has_pending_work and self._check_timeouts not in self._timers:
            self._set_timer(TIMEOUT_CHECK_INTERVAL, self._check_timeouts)

    # Handlers for API calls

    def set_nodes(self, nodes: str | Iterable[str]) -> None:
        """Replaces the node addresses. The current connection stays open."""
        addresses = [nodes] if isinstance(nodes, str) else nodes
        urls = list(dict.fromkeys(map(endpoint_url, addresses)))
        if not urls:
            raise RoostError("INVALID_MESSAGE", "A client needs the address of a node.")
        self.nodes = urls
        #: The number of configured addresses in `nodes`. Discovered addresses come after them.
        self._configured_count = len(urls)
        self._node_index = urls.index(self._url) if self._url in urls else 0

    def request(
        self,
        call: Any,
        method: str,
        attributes: dict[str, Any],
        *,
        once: bool = False,
        is_fire_and_forget: bool = False,
        is_internal: bool = False,
        timeout: float | None = None,
    ) -> None:
        """
        Queues a request. With `is_internal`, the request fails when the connection closes, even if it is still queued.
        """

        def done(error: RoostError | None, data: Any, failed_attempts: int = 0) -> None:
            if error:
                error.message_id = attributes.get("messageId")
            self._add_effect(effects.CompleteCall(call, error, data))

        if self._stop_error:
            return done(_copy(self._stop_error), None)
        if refusal := comma_error(attributes.get("topicName")):
            return done(refusal, None)
        if len(self.outbox) >= self._outbox_limit:
            return done(RoostError("OUTBOX_FULL", f"{self._outbox_limit} calls are already waiting."), None)
        deadline = self.now + (self._timeout if timeout is None else timeout)
        self._enqueue(
            Request(
                method,
                attributes,
                done,
                deadline,
                call,
                once=once,
                is_fire_and_forget=is_fire_and_forget,
                is_internal=is_internal,
            )
        )

    def subscribe(self, call: Any, subscriber: Subscriber) -> None:
        timeout = subscriber.options.timeout
        subscriber.call = call
        subscriber.deadline = self.now + (self._timeout if timeout is None else timeout)
        self.pending_subscribes[subscriber] = None
        error = self._stop_error and _copy(self._stop_error)
        error = error or self.subscriptions.add(subscriber)
        if error:
            self.report_end(subscriber, error)

    def unsubscribe(self, call: Any, subscriber: Subscriber) -> None:
        self.subscriptions.remove(subscriber)
        self._add_effect(effects.CompleteCall(call))

    def pause(self, subscriber: Subscriber) -> None:
        """Pauses delivery to a subscriber until `unpause` is called."""
        self.subscriptions.pause(subscriber)

    def unpause(self, subscriber: Subscriber) -> None:
        self.subscriptions.unpause(subscriber)

    def set_presence(self, call: Any, topic: str, state: Any) -> None:
        """Sets this client's presence state in a topic, now and after each reconnect."""
        if self.subscriptions.store_presence(topic, state):
            return self._add_effect(effects.CompleteCall(call))  # the state is sent once the subscription is active
        self.request(call, "set-presence", {"topicName": topic, "state": state}, once=True)

    def authenticate(self, token: str | None) -> None:
        """Sends a new token. Reconnects if the client stopped because it had no valid token."""
        if self.state == "unauthorized":
            self._stop_error = None
            self._set_state("connecting")
            self._set_timer(0, self._connect)
        elif self._is_open:
            self._is_authenticating = True
            frame = {"id": "auth", "method": "auth", "attributes": {"token": token}}
            self._add_effect(effects.Send(json.dumps(frame)))

    def close(self) -> None:
        self._stop("closed", RoostError("CLOSED", "The client was closed."))
        self.subscriptions.end_all()

    # Handlers for socket events

    def dialing(self) -> None:
        """
        Starts the connect timeout. The timeout starts only after the token has been fetched, because fetching it may
        involve a slow login.
        """
        self._set_timer(
            CONNECT_TIMEOUT if self._node_index < self._configured_count else DISCOVERED_CONNECT_TIMEOUT,
            self._on_connect_timeout,
        )

    def opened(self, token: str | None = None) -> None:
        self._is_open = True
        if token:
            self.authenticate(token)

    def received(self, text: str | bytes) -> None:
        frame = json.loads(text)
        self._is_awaiting_pong = False
        self._set_timer(PING_INTERVAL, self._check_heartbeat)
        handler = self._handlers.get(frame["type"])
        if handler:  # ignore frame types from newer nodes
            handler(frame)

    def closed(self, code: int, reason: str = "") -> None:
        """The connection has ended, or could not be made."""
        if self._stop_error:
            return
        auth_error = re.match(r"AUTH_\w+", reason)
        if auth_error and not (auth_error[0] == "AUTH_EXPIRED" and self.can_renew):
            self._unauthorized(RoostError(auth_error[0], reason[auth_error.end() :].lstrip(": ") or reason), code)
        else:
            self._schedule_reconnect(code, reason)

    # Frames

    def _on_session(self, frame: dict[str, Any]) -> None:
        self.session = frame["data"]
        self._start_session()

    def _on_response(self, frame: dict[str, Any]) -> None:
        error = None if frame["ok"] else RoostError(frame["code"], frame["error"])
        data = frame.get("data")
        request_id = frame.get("id")
        if request_id == "auth":
            return self._authenticated(error, data)
        request = self.outbox.remove_in_flight(request_id)
        if request:
            request.complete(error, data)
        elif error and request_id is None:
            self.report_error(error)

    def _on_event(self, frame: dict[str, Any]) -> None:
        if frame["event"] != "reply" or "partition" in frame:
            return self.subscriptions.on_event(frame)
        request = self.outbox.in_flight.get(frame.get("id", ""))
        if request:
            self._add_effect(effects.Reply(request.call, frame.get("data")))

    def _on_pong(self, frame: dict[str, Any]) -> None:
        request = self.outbox.remove_oldest_ping()
        if request:
            request.complete()

    def _on_drain(self, frame: dict[str, Any]) -> None:
        self._requested_delay = frame["data"]["retryAfterMs"] / 1_000

    def _on_expiring(self, frame: dict[str, Any]) -> None:
        self._add_effect(effects.Emit("expiring", frame["data"]["expires_at"]))
        if self.can_renew:
            self._set_timer(max(0.0, self._renewed_at + MIN_RENEWAL_INTERVAL - self.now), self._renew_token)

    def _on_error(self, frame: dict[str, Any]) -> None:
        self.report_error(RoostError(frame["code"], frame["error"]))

    # Timers

    def _connect(self) -> None:
        self._url = self.nodes[self._node_index]
        self._add_effect(effects.Connect(self._url))

    def _on_connect_timeout(self) -> None:
        self.closed(1006, "connect timeout")

    def _check_heartbeat(self) -> None:
        """
        Pings a node that has been silent, and disconnects if the node stays silent. This detects half-open connections,
        which report no error.
        """
        if self._is_awaiting_pong:
            return self.closed(1006, "ping timeout")
        self._is_awaiting_pong = True
        self._set_timer(PING_INTERVAL, self._check_heartbeat)
        self._add_effect(effects.Send('{"method":"ping"}'))

    def _renew_token(self) -> None:
        self._renewed_at = self.now
        self._add_effect(effects.RenewToken())

    def _check_timeouts(self) -> None:
        def timeout_error() -> RoostError:
            return RoostError("TIMEOUT", f"No reply arrived in time; the outcome is unknown.{self._last_failure}")

        for request in self.outbox.remove(lambda each: each.deadline <= self.now):
            request.complete(timeout_error())
        for subscriber in [each for each in self.pending_subscribes if each.deadline <= self.now]:
            self.subscriptions.remove(subscriber, timeout_error())
        if self.is_connected:
            self.subscriptions.retry_resumes()

    def _discover_nodes(self) -> None:
        def on_response(error: RoostError | None, data: Any, failed_attempts: int) -> None:
            if error:
                return
            found = member_urls(data["members"], self._url)
            self.nodes = list(dict.fromkeys([*self.nodes[: self._configured_count], *found]))
            self._node_index = self.nodes.index(self._url) if self._url in self.nodes else 0
            self._set_timer(DISCOVERY_INTERVAL, self._discover_nodes)

        self.send_internal("cluster", {}, on_response)

    # The session

    def _start_session(self) -> None:
        """
        Resumes subscriptions and requests once the session has started and the node has accepted the token, if any.
        """
        if self.is_connected or not self.session or self._is_authenticating:
            return
        if self.session.get("authenticateWithinMs"):
            return self._unauthorized(RoostError("AUTH_REQUIRED", "The node needs a token."))
        self._connected_at = self.now
        self._last_failure = ""
        self._timers.pop(self._on_connect_timeout, None)
        self._set_state("connected")
        self._add_effect(effects.Emit("connected", {**self.session, "url": self._url}))
        # Resume subscriptions first, so that they receive the messages that are queued for publishing.
        queued, self.outbox.queued = self.outbox.queued, {}
        self.subscriptions.connected()
        self.outbox.queued.update(queued)
        if self._discovers:
            self._discover_nodes()

    def _authenticated(self, error: RoostError | None, data: Any) -> None:
        self._is_authenticating = False
        if error and not self.is_connected:
            return self._unauthorized(error)
        if error:
            return self.report_error(error)
        if self.session:
            self.session = {**self.session, **data}
            self.session.pop("authenticateWithinMs", None)
        self._start_session()

    def _unauthorized(self, error: RoostError, code: int = 1008) -> None:
        """
        Handles a token that was refused or could not be fetched. Pending calls fail. With a fixed token, the client
        then waits for a new token. With a token function, the client reconnects and fetches another token.

        Code 1006 means that the token could not be fetched. If the client has been connected before, it treats this
        failure as an outage, and pending calls keep waiting.
        """
        if not self.can_renew:
            return self._stop("unauthorized", error)
        if code == 1006 and self._connected_at is not None:
            self.report_error(error)
        else:
            self._fail_all_pending(error)
        self._schedule_reconnect(1008, error.code)

    def _stop(self, state: str, error: RoostError) -> None:
        if self.state == "closed":
            return
        self._stop_error = error
        self._fail_all_pending(error)
        self._end_session(state, 1000, error.code)
        self._timers.clear()

    def _fail_all_pending(self, error: RoostError) -> None:
        if error.code != "CLOSED":
            self.report_error(error)
        for request in self.outbox.remove(lambda each: True):
            request.complete(_copy(error))
        for subscriber in list(self.pending_subscribes):
            self.subscriptions.remove(subscriber, _copy(error))

    def _schedule_reconnect(self, code: int, reason: str) -> None:
        """
        Disconnects, and schedules a connection to the next node. Uses the delay that the node requested, if any.
        Otherwise uses exponential backoff with full jitter.
        """
        self._last_failure = f" The last attempt to connect to {self._url} failed: {str(reason or code).rstrip('.')}."
        requested_delay, self._requested_delay = self._requested_delay, None
        delay_in_reason = re.match(r"\d+", reason) if code in (1012, 1013) else None
        if requested_delay is None and delay_in_reason:
            requested_delay = int(delay_in_reason[0]) / 1_000
        if self.is_connected and self._connected_at is not None and self.now - self._connected_at > BACKOFF_RESET_AFTER:
            self._failures = 0
        max_delay = min(MAX_RECONNECT_DELAY, BASE_RECONNECT_DELAY * 2**self._failures)
        delay = self._random() * max_delay if requested_delay is None else min(requested_delay, MAX_RECONNECT_DELAY)
        self._failures = min(self._failures + 1, 16)
        if self._node_index >= self._configured_count and not self.session:
            del self.nodes[self._node_index]  # a discovered address may be unreachable from here
        else:
            self._node_index += 1
        self._node_index %= len(self.nodes)
        self._end_session("connecting", code, reason, delay)
        self._set_timer(delay, self._connect)

    def _end_session(self, state: str, code: int, reason: str, retry_in: float | None = None) -> None:
        session, self.session = self.session, None
        if session:
            self.previous_sessions[session["sessionId"]] = None
        if len(self.previous_sessions) > MAX_PREVIOUS_SESSIONS:
            del self.previous_sessions[next(iter(self.previous_sessions))]
        for timer in (
            self._connect,
            self._on_connect_timeout,
            self._check_heartbeat,
            self._renew_token,
            self._discover_nodes,
        ):
            self._timers.pop(timer, None)
        self._is_open = self._is_authenticating = False
        self._add_effect(effects.Disconnect())
        self._set_state(state)
        self.subscriptions.disconnected()
        is_expected = code == 1012 or reason.startswith("AUTH_")
        for request in self.outbox.requeue_in_flight(code, is_expected):
            has_no_attempts_left = request.failed_attempts >= MAX_ATTEMPTS
            if has_no_attempts_left:
                self._failures = 0  # this request caused the disconnects, so the backoff starts again
            if has_no_attempts_left and code == 1009:
                request.complete(RoostError("MESSAGE_TOO_LARGE", "The message is too large."))
            else:
                message = f"The connection ended before the reply ({code} {reason})."
                request.complete(RoostError("DISCONNECTED", message))
        node = session["node"] if session else None
        details = {"code": code, "reason": reason, "node": node, "url": self._url, "retry_in": retry_in}
        self._add_effect(effects.Emit("disconnected", details))

    # Methods that `Subscriptions` uses

    def send_internal(
        self,
        method: str,
        attributes: dict[str, Any],
        done: Done = lambda error, data, failed_attempts: None,
        failed_attempts: int = 0,
    ) -> None:
        """Sends an internal request to the current node. It is not resent after a reconnect."""
        deadline = self.now + self._timeout
        self._enqueue(
            Request(method, attributes, done, deadline, once=True, is_internal=True, failed_attempts=failed_attempts)
        )

    def resolve_subscribe(self, subscriber: Subscriber) -> None:
        """Completes the `subscribe` call of a subscriber that is now active."""
        if subscriber in self.pending_subscribes:
            del self.pending_subscribes[subscriber]
            self._add_effect(effects.CompleteCall(subscriber.call, None, subscriber))

    def report_end(self, subscriber: Subscriber, error: RoostError | None = None) -> None:
        """Reports that a subscriber has ended. `error` is None if the application unsubscribed."""
        if subscriber in self.pending_subscribes:
            del self.pending_subscribes[subscriber]
            error = error or RoostError("CLOSED", f"The subscription to {subscriber.topic} has ended.")
            self._add_effect(effects.CompleteCall(subscriber.call, error))
        else:
            self.deliver(subscriber, "end", error)

    def deliver(self, subscriber: Subscriber, kind: str, value: Any) -> None:
        self._add_effect(effects.Deliver(subscriber, kind, value))
        if kind == "gap":
            self._add_effect(effects.Emit("gap", value))

    def consume(self, subscriber: Subscriber, event: dict[str, Any]) -> None:
        self._add_effect(effects.Consume(subscriber, event))

    def respond(self, subscriber: Subscriber, request: dict[str, Any]) -> None:
        self._add_effect(effects.Respond(subscriber, request))

    def report_error(self, error: RoostError) -> None:
        """Reports a background error to the `error` listeners."""
        self._add_effect(effects.Emit("error", error))

    def _enqueue(self, request: Request) -> None:
        try:
            self.outbox.add(request)
        except RoostError as error:
            request.complete(error)

    def _set_state(self, state: str) -> None:
        if self.state != state:
            self.state = state
            self._add_effect(effects.Emit("state", state))

    def _set_timer(self, seconds: float, timer: Callable[[], None]) -> None:
        self._timers[timer] = self.now + seconds

    def _add_effect(self, effect: Any) -> None:
        self.effects.append(effect)


def _copy(error: RoostError) -> RoostError:
    """Copies an error. Each call needs its own copy, because raising an error attaches a traceback to it."""
    return RoostError(error.code, error.message)

"""The client's state machine, with no sockets, clock or randomness of its own."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterable
from typing import Any, Callable

from . import effects
from .addresses import live_url, member_urls
from .errors import RoostError
from .follower import Follower
from .outbox import GUILTY, Done, Outbox, Request
from .subscriptions import Subscriptions

# All times are in seconds.

#: The maximum delay before the first reconnect. It doubles with each failure.
BACK_OFF_BASE = 0.2
#: The upper limit of the reconnect delay, even if a node asks for a longer one.
BACK_OFF_LIMIT = 15.0
#: The connect timeouts for configured and for discovered addresses.
CONNECT_LIMIT = 10.0
DISCOVERED_LIMIT = 2.0
#: The client pings a node that is silent for this long, and disconnects after twice this time.
SILENCE_LIMIT = 15.0
#: The reconnect delay resets once a connection has lasted this long.
STABLE = 5.0
#: The minimum time between token renewals. Without it, short-lived tokens would be renewed in a tight loop.
RENEWAL = 5.0
#: How often the client refreshes the list of nodes.
DISCOVERY = 30.0
#: How often the client checks for timeouts and retries failed resumes.
SWEEP = 0.5
#: How many of its previous connections the client remembers, so that it can hide them in member lists.
FORMER_LIMIT = 100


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
        #: Followers whose `subscribe` call has not returned yet.
        self.unsettled: dict[Follower, None] = {}
        #: The ids of this client's previous connections.
        self.former: dict[str, None] = {}
        self._random = random
        self._timeout = timeout
        self._outbox_limit = outbox_limit
        self._discovers = discover
        #: If set, every call fails with this error.
        self._refusal: RoostError | None = None
        self._timers: dict[Callable[[], None], float] = {self._connect: 0.0}
        self._url = ""
        self._is_open = False
        self._is_authenticating = False
        self._is_silent = False
        self._connected_at: float | None = None
        self._renewed_at = -RENEWAL
        self._failures = 0
        #: Why the last connection attempt failed. Appended to the message of `TIMEOUT` errors.
        self._trouble = ""
        self._asked_wait: float | None = None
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
            request = self.outbox.next()
            if not request:
                break
            self._do(effects.Send(request.text))
            if request.silent:
                request.finish()
        is_waiting = len(self.outbox) or self.unsettled or self.subscriptions.is_waiting
        if is_waiting and self._sweep not in self._timers:
            self._after(SWEEP, self._sweep)

    # Handlers for API calls

    def set_nodes(self, nodes: str | Iterable[str]) -> None:
        """Replaces the node addresses. The current connection stays open."""
        addresses = [nodes] if isinstance(nodes, str) else nodes
        urls = list(dict.fromkeys(map(live_url, addresses)))
        if not urls:
            raise RoostError("INVALID_MESSAGE", "A client needs the address of a node.")
        self.nodes = urls
        #: The number of configured addresses in `nodes`. Discovered addresses come after them.
        self._given = len(urls)
        self._turn = urls.index(self._url) if self._url in urls else 0

    def request(
        self,
        call: Any,
        method: str,
        attributes: dict[str, Any],
        *,
        once: bool = False,
        silent: bool = False,
        internal: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Queues a request. An `internal` request fails when the connection closes, even if it is still queued."""

        def done(error: RoostError | None, data: Any, strikes: int = 0) -> None:
            if error:
                error.message_id = attributes.get("messageId")
            self._do(effects.Settle(call, error, data))

        if self._refusal:
            return done(_copy(self._refusal), None)
        if len(self.outbox) >= self._outbox_limit:
            return done(RoostError("OUTBOX_FULL", f"{self._outbox_limit} calls are already waiting."), None)
        deadline = self.now + (self._timeout if timeout is None else timeout)
        self._add(Request(method, attributes, done, deadline, call, once=once, silent=silent, internal=internal))

    def subscribe(self, call: Any, follower: Follower) -> None:
        timeout = follower.options.timeout
        follower.call = call
        follower.deadline = self.now + (self._timeout if timeout is None else timeout)
        self.unsettled[follower] = None
        error = self._refusal and _copy(self._refusal)
        error = error or self.subscriptions.add(follower)
        if error:
            self.follower_ended(follower, error)

    def unsubscribe(self, call: Any, follower: Follower) -> None:
        self.subscriptions.remove(follower)
        self._do(effects.Settle(call))

    def pause(self, follower: Follower) -> None:
        """Pauses delivery to a follower until `proceed` is called."""
        self.subscriptions.pause(follower)

    def proceed(self, follower: Follower) -> None:
        self.subscriptions.proceed(follower)

    def set_presence(self, call: Any, topic: str, state: Any) -> None:
        """Sets this client's presence state in a topic, now and after each reconnect."""
        feed = self.subscriptions.feeds.get(topic)
        if feed:
            feed.members.state, feed.members.has_state = state, True
            if not any(each.live for each in feed.followers):
                return self._do(effects.Settle(call))  # the state is sent once the subscription is active
        self.request(call, "set-presence", {"topicName": topic, "state": state}, once=True)

    def authenticate(self, token: str | None) -> None:
        """Sends a new token. Reconnects if the client stopped because it had no valid token."""
        if self.state == "unauthorized":
            self._refusal = None
            self._change("connecting")
            self._after(0, self._connect)
        elif self._is_open:
            self._is_authenticating = True
            frame = {"id": "auth", "method": "auth", "attributes": {"token": token}}
            self._do(effects.Send(json.dumps(frame)))

    def close(self) -> None:
        self._stop("closed", RoostError("CLOSED", "The client was closed."))
        self.subscriptions.end_all()

    # Handlers for socket events

    def dialing(self) -> None:
        """Starts the connect timeout. It excludes the time to fetch the token, because a user may be slow to log in."""
        self._after(CONNECT_LIMIT if self._turn < self._given else DISCOVERED_LIMIT, self._abandon)

    def opened(self, token: str | None = None) -> None:
        self._is_open = True
        if token:
            self.authenticate(token)

    def received(self, text: str | bytes) -> None:
        frame = json.loads(text)
        self._is_silent = False
        self._after(SILENCE_LIMIT, self._check_silence)
        handler = self._handlers.get(frame["type"])
        if handler:  # ignore frame types from newer nodes
            handler(frame)

    def closed(self, code: int, reason: str = "") -> None:
        """The connection has ended, or could not be made."""
        if self._refusal:
            return
        refused = re.match(r"AUTH_\w+", reason)
        if refused and not (refused[0] == "AUTH_EXPIRED" and self.can_renew):
            self._unauthorized(RoostError(refused[0], reason[refused.end() :].lstrip(": ") or reason), code)
        else:
            self._retry(code, reason)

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
        request = self.outbox.answered(request_id)
        if request:
            request.finish(error, data)
        elif error and request_id is None:
            self.report(error)

    def _on_event(self, frame: dict[str, Any]) -> None:
        if frame["event"] != "reply" or "partition" in frame:
            return self.subscriptions.on_event(frame)
        request = self.outbox.sent.get(frame.get("id", ""))
        if request:
            self._do(effects.Reply(request.call, frame.get("data")))

    def _on_pong(self, frame: dict[str, Any]) -> None:
        request = self.outbox.answered_method("ping")
        if request:
            request.finish()

    def _on_drain(self, frame: dict[str, Any]) -> None:
        self._asked_wait = frame["data"]["retryAfterMs"] / 1_000

    def _on_expiring(self, frame: dict[str, Any]) -> None:
        self._do(effects.Emit("expiring", frame["data"]["expires_at"]))
        if self.can_renew:
            self._after(max(0.0, self._renewed_at + RENEWAL - self.now), self._renew)

    def _on_error(self, frame: dict[str, Any]) -> None:
        self.report(RoostError(frame["code"], frame["error"]))

    # Timers

    def _connect(self) -> None:
        self._url = self.nodes[self._turn]
        self._do(effects.Connect(self._url))

    def _abandon(self) -> None:
        self.closed(1006, "connect timeout")

    def _check_silence(self) -> None:
        """Pings a silent node, and disconnects if it stays silent. A half-open connection reports no error."""
        if self._is_silent:
            return self.closed(1006, "ping timeout")
        self._is_silent = True
        self._after(SILENCE_LIMIT, self._check_silence)
        self._do(effects.Send('{"method":"ping"}'))

    def _renew(self) -> None:
        self._renewed_at = self.now
        self._do(effects.RenewToken())

    def _sweep(self) -> None:
        def late() -> RoostError:
            return RoostError("TIMEOUT", f"No reply arrived in time; the outcome is unknown.{self._trouble}")

        for request in self.outbox.remove(lambda each: each.deadline <= self.now):
            request.finish(late())
        for follower in [each for each in self.unsettled if each.deadline <= self.now]:
            self.subscriptions.remove(follower, late())
        if self.is_connected:
            self.subscriptions.retry()

    def _discover(self) -> None:
        def answered(error: RoostError | None, data: Any, strikes: int) -> None:
            if error:
                return
            found = member_urls(data["members"], self._url)
            self.nodes = list(dict.fromkeys([*self.nodes[: self._given], *found]))
            self._turn = self.nodes.index(self._url) if self._url in self.nodes else 0
            self._after(DISCOVERY, self._discover)

        self.ask("cluster", {}, answered)

    # The session

    def _start_session(self) -> None:
        """Resumes subscriptions and requests once the session has started and the token, if any, is accepted."""
        if self.is_connected or not self.session or self._is_authenticating:
            return
        if self.session.get("authenticateWithinMs"):
            return self._unauthorized(RoostError("AUTH_REQUIRED", "The node needs a token."))
        self._connected_at = self.now
        self._trouble = ""
        self._timers.pop(self._abandon, None)
        self._change("connected")
        self._do(effects.Emit("connected", {**self.session, "url": self._url}))
        # Resume subscriptions first, so that they receive the messages that are queued for publishing.
        queued, self.outbox.queued = self.outbox.queued, {}
        self.subscriptions.connected()
        self.outbox.queued.update(queued)
        if self._discovers:
            self._discover()

    def _authenticated(self, error: RoostError | None, data: Any) -> None:
        self._is_authenticating = False
        if error and not self.is_connected:
            return self._unauthorized(error)
        if error:
            return self.report(error)
        if self.session:
            self.session = {**self.session, **data}
            self.session.pop("authenticateWithinMs", None)
        self._start_session()

    def _unauthorized(self, error: RoostError, code: int = 1008) -> None:
        """
        Handles an authentication failure. Pending calls fail, and the client needs a new token.

        Code 1006 means that fetching the token failed, so no node has refused it. If the client was connected before,
        it treats this as an outage, and calls keep waiting.
        """
        if not self.can_renew:
            return self._stop("unauthorized", error)
        if code == 1006 and self._connected_at is not None:
            self.report(error)
        else:
            self._refuse_all(error)
        self._retry(1008, error.code)

    def _stop(self, state: str, error: RoostError) -> None:
        if self.state == "closed":
            return
        self._refusal = error
        self._refuse_all(error)
        self._end_session(state, 1000, error.code)
        self._timers.clear()

    def _refuse_all(self, error: RoostError) -> None:
        if error.code != "CLOSED":
            self.report(error)
        for request in self.outbox.remove(lambda each: True):
            request.finish(_copy(error))
        for follower in list(self.unsettled):
            self.subscriptions.remove(follower, _copy(error))

    def _retry(self, code: int, reason: str) -> None:
        """
        Disconnects, and schedules a connection to the next node. Uses the delay that the node asked for, if any, or
        exponential backoff with full jitter.
        """
        self._trouble = f" The last attempt to connect to {self._url} failed: {str(reason or code).rstrip('.')}."
        asked, self._asked_wait = self._asked_wait, None
        told = re.match(r"\d+", reason) if code in (1012, 1013) else None
        if asked is None and told:
            asked = int(told[0]) / 1_000
        if self.is_connected and self._connected_at is not None and self.now - self._connected_at > STABLE:
            self._failures = 0
        bound = min(BACK_OFF_LIMIT, BACK_OFF_BASE * 2**self._failures)
        wait = self._random() * bound if asked is None else min(asked, BACK_OFF_LIMIT)
        self._failures = min(self._failures + 1, 16)
        if self._turn >= self._given and not self.session:
            del self.nodes[self._turn]  # this client may be unable to reach a discovered node
        else:
            self._turn += 1
        self._turn %= len(self.nodes)
        self._end_session("connecting", code, reason, wait)
        self._after(wait, self._connect)

    def _end_session(self, state: str, code: int, reason: str, retry_in: float | None = None) -> None:
        session, self.session = self.session, None
        if session:
            self.former[session["sessionId"]] = None
        if len(self.former) > FORMER_LIMIT:
            del self.former[next(iter(self.former))]
        for timer in (self._connect, self._abandon, self._check_silence, self._renew, self._discover):
            self._timers.pop(timer, None)
        self._is_open = self._is_authenticating = False
        self._do(effects.Disconnect())
        self._change(state)
        self.subscriptions.disconnected()
        is_expected = code == 1012 or reason.startswith("AUTH_")
        for request in self.outbox.disconnected(code, is_expected):
            is_guilty = request.strikes >= GUILTY
            if is_guilty:
                self._failures = 0  # the nodes were not to blame
            if is_guilty and code == 1009:
                request.finish(RoostError("MESSAGE_TOO_LARGE", "The message is too large."))
            else:
                words = f"The connection ended before the reply ({code} {reason})."
                request.finish(RoostError("DISCONNECTED", words))
        node = session["node"] if session else None
        details = {"code": code, "reason": reason, "node": node, "url": self._url, "retry_in": retry_in}
        self._do(effects.Emit("disconnected", details))

    # Methods that `Subscriptions` uses

    def ask(
        self, method: str, attributes: dict[str, Any], done: Done = lambda error, data, strikes: None, strikes: int = 0
    ) -> None:
        """Sends an internal request to the current node. It is not resent after a reconnect."""
        deadline = self.now + self._timeout
        self._add(Request(method, attributes, done, deadline, once=True, internal=True, strikes=strikes))

    def follower_started(self, follower: Follower) -> None:
        """Completes the `subscribe` call of a follower that is now active."""
        if follower in self.unsettled:
            del self.unsettled[follower]
            self._do(effects.Settle(follower.call, None, follower))

    def follower_ended(self, follower: Follower, error: RoostError | None = None) -> None:
        """Reports that a follower has ended. `error` is None if the caller ended it."""
        if follower in self.unsettled:
            del self.unsettled[follower]
            error = error or RoostError("CLOSED", f"The subscription to {follower.topic} has ended.")
            self._do(effects.Settle(follower.call, error))
        else:
            self.notify(follower, "end", error)

    def notify(self, follower: Follower, kind: str, value: Any) -> None:
        self._do(effects.Notify(follower, kind, value))
        if kind == "gap":
            self._do(effects.Emit("gap", value))

    def consume(self, follower: Follower, event: dict[str, Any]) -> None:
        self._do(effects.Consume(follower, event))

    def respond(self, follower: Follower, request: dict[str, Any]) -> None:
        self._do(effects.Respond(follower, request))

    def report(self, error: RoostError) -> None:
        """Reports a background error to the `error` listeners."""
        self._do(effects.Emit("error", error))

    def _add(self, request: Request) -> None:
        try:
            self.outbox.add(request)
        except RoostError as error:
            request.finish(error)

    def _change(self, state: str) -> None:
        if self.state != state:
            self.state = state
            self._do(effects.Emit("state", state))

    def _after(self, seconds: float, timer: Callable[[], None]) -> None:
        self._timers[timer] = self.now + seconds

    def _do(self, effect: Any) -> None:
        self.effects.append(effect)


def _copy(error: RoostError) -> RoostError:
    """Copies an error. Each call needs its own copy, because raising an error attaches a traceback to it."""
    return RoostError(error.code, error.message)

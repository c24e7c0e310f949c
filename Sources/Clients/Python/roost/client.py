"""The client: the state machine, connected to asyncio and WebSockets."""

from __future__ import annotations

import asyncio
import base64
import random
import ssl
import uuid
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any, Callable, Literal, NoReturn

from .driver import Driver, Reader, Token
from .errors import RoostError
from .inbox import Inbox
from .listeners import Function, Listeners, validate_function
from .machine import Machine
from .subscriber import Options, Subscriber
from .subscription import Subscription
from .values import Event, Gap, IncomingRequest, Member, Page, Presence, Published, Session, Since

#: The default publish timeout, in seconds. Nodes detect duplicate message ids for 5 minutes.
PUBLISH_TIMEOUT = 240.0
#: How many seconds a request waits beyond its timeout, so that the node's timeout error arrives first.
REQUEST_GRACE = 5.0


class Roost:
    """
    A client for one cluster. If its node fails, the client connects to another, resumes all subscriptions, and resends
    unacknowledged messages. Every call eventually returns or raises a `RoostError`. All times are in seconds.

        async with Roost(["ws://127.0.0.1:6336", "ws://127.0.0.1:6338"]) as roost:
            await roost.publish("orders", {"n": 1})
    """

    def __init__(
        self,
        nodes: str | Iterable[str],
        *misplaced: NoReturn,
        token: Token = None,
        discover: bool = True,
        timeout: float = 30.0,
        outbox_limit: int = 10_000,
        ssl: ssl.SSLContext | None = None,
    ):
        if misplaced:
            raise TypeError("pass several nodes as a list, and options as keyword arguments such as token=…")
        _validate_token(token)
        self._machine = Machine(
            nodes,
            random=random.random,
            can_renew=callable(token),
            timeout=timeout,
            outbox_limit=outbox_limit,
            discover=discover,
        )
        self._listeners = Listeners()
        self._driver = Driver(self._machine, self._listeners, token, ssl)

    async def __aenter__(self) -> Roost:
        self._driver.step()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @property
    def state(self) -> str:
        """`connecting`, `connected`, `unauthorized` or `closed`."""
        return self._machine.state

    @property
    def session(self) -> Session | None:
        """The current session, or None while disconnected."""
        session = self._machine.session
        return Session.from_frame(session) if session else None

    @property
    def nodes(self) -> list[str]:
        """The known node addresses, including discovered ones."""
        return list(self._machine.nodes)

    def on(self, name: str, listener: Callable[[Any], Any]) -> Callable[[], None]:
        """
        Adds an event listener, which may be a coroutine function. Returns a function that removes it.

        | name | value |
        |---|---|
        | `state` | the new `state` |
        | `connected` | the `Session` |
        | `disconnected` | the `Disconnection` |
        | `gap` | a `Gap` of any subscription |
        | `expiring` | the token's expiry time. Emitted 30 seconds before that time |
        | `error` | a background error, or an exception from one of your callbacks. Logged if there is no listener |

        If `token` is a function, the client renews the token itself after `expiring`.
        """
        return self._listeners.add(name, listener)

    def set_nodes(self, nodes: str | Iterable[str]) -> None:
        """Replaces the node addresses. The current connection stays open."""
        self._driver.step(self._machine.set_nodes, nodes)

    def set_token(self, token: Token) -> None:
        """Replaces the token. Reconnects if the client stopped because its token was refused."""
        _validate_token(token)
        self._driver.token = token
        self._machine.can_renew = callable(token)
        if callable(token) and self.state != "unauthorized":
            self._driver.renew_token()
        else:
            self._driver.step(self._machine.authenticate, None if callable(token) else token)

    async def subscribe(
        self,
        topic: str,
        *misplaced: NoReturn,
        since: Since | None = None,
        filters: dict[str, Any] | None = None,
        on_event: Callable[[Event], Any] | None = None,
        on_gap: Callable[[Gap], Any] | None = None,
        on_presence: Callable[[Presence], Any] | None = None,
        on_typing: Callable[[list[Member]], Any] | None = None,
        on_end: Callable[[RoostError], Any] | None = None,
        timeout: float | None = None,
    ) -> Subscription:
        """
        Subscribes to a topic or wildcard, and returns when the subscription is active. Without `since`, you receive
        only new messages.

        To receive events, iterate over the subscription or pass `on_event`, which is called for one event at a time.
        `on_end` is called if an error ends a subscription that you do not iterate over. Passing `on_presence` or
        `on_typing` makes the connection a member of the topic. Any callback may be a coroutine function.
        """
        if misplaced:
            raise TypeError("subscribe takes one topic; pass options as keyword arguments such as on_event=…")
        callbacks = {"gap": on_gap, "presence": on_presence, "typing": on_typing, "end": on_end}
        for name, function in {"event": on_event, **callbacks}.items():
            validate_function(f"on_{name}", function)
        presence = bool(on_presence or on_typing)
        options = Options(since=since, filters=filters, presence=presence, timeout=timeout)
        subscription = await self._subscribe(topic, options, callbacks)
        if on_event:
            subscription._inbox.has_reader = True
            self._listeners.start_task(self._read(subscription, on_event, on_end))
        return subscription

    async def unsubscribe(self, subscription: Subscription) -> None:
        """Same as `Subscription.unsubscribe`."""
        await self._driver.call(self._machine.unsubscribe, subscription._subscriber)

    async def consume(
        self,
        topic: str,
        group: str,
        on_event: Callable[[Event], Any],
        *,
        ack: bool = True,
        ack_timeout: float | None = None,
    ) -> Subscription:
        """
        Joins a queue group. Each message goes to one member, and is acknowledged when `on_event` returns. If `on_event`
        raises or exceeds `ack_timeout` (default: 30 seconds), the message goes to another member.
        """
        validate_function("on_event", on_event, is_optional=False)
        return await self._subscribe(
            topic, Options(group=group, ack=ack, ack_timeout=ack_timeout), {"consume": on_event}
        )

    async def respond(self, topic: str, answer: Callable[[IncomingRequest], Any]) -> Subscription:
        """
        Answers a topic's requests with the return value of `answer`. If `answer` raises, the request fails with
        `RESPONDER_FAILED` and the exception's message.
        """
        validate_function("answer", answer, is_optional=False)
        return await self._subscribe(topic, Options(respond=True), {"respond": answer})

    async def request(
        self, topic: str, message: Any, *, timeout: float = 30.0, on_reply: Callable[[Any], Any] | None = None
    ) -> Any:
        """
        Sends a request to one of the topic's responders, and returns the last reply. `on_reply` is called for every
        reply. The client never resends a request.
        """
        validate_function("on_reply", on_reply)
        last = None

        def on_each_reply(data: Any) -> None:
            nonlocal last
            last = data
            self._listeners.run(on_reply, data)

        attributes = {"topicName": topic, "message": message, "timeout": round(timeout * 1_000)}
        await self._driver.request("request", attributes, on_each_reply, once=True, timeout=timeout + REQUEST_GRACE)
        return last

    async def publish(
        self,
        topic: str,
        message: Any,
        *,
        ack: str = "accepted",
        message_id: str | None = None,
        event: str | None = None,
        key: str | None = None,
        readers: dict[str, list[str]] | Literal["everybody"] | None = None,
        ttl: float | None = None,
        headers: dict[str, str] | None = None,
        except_session: str | None = None,
        timeout: float = PUBLISH_TIMEOUT,
    ) -> Published:
        """
        Publishes a JSON value or `bytes`. Retries with the same id until a node responds or the timeout expires.

        `ack` is the acknowledgement level to wait for: `accepted`, `stored` or `replicated`. With `none`, the node
        sends no acknowledgement, so the result has offset 0 and an empty id, partition and timestamp.

        `event` is the event name, and `key` identifies a table row. The message expires after `ttl` seconds. Set
        `message_id` to retry safely after your process restarts. Retries after 5 minutes may cause duplicates.
        The session with the id `except_session` does not receive the message.

        `readers` restricts a table row to some `users` and `groups`, as in `{"users": ["ann"]}`. Pass `"everybody"`
        to open the row to all who may read the table. By default, the row keeps its readers.
        """
        optional = {"event": event, "key": key, "ttl": None if ttl is None else round(ttl * 1_000), "headers": headers}
        optional["except"] = except_session
        if isinstance(message, bytes):
            message, optional["encoding"] = base64.b64encode(message).decode(), "base64"
        attributes = {
            "topicName": topic,
            "message": message,
            "ack": ack,
            "messageId": uuid.uuid4().hex if message_id is None else message_id,
            **_without_none(optional),
        }
        if readers is not None:
            attributes["readers"] = None if readers == "everybody" else readers
        data = await self._driver.request("publish", attributes, is_fire_and_forget=ack == "none", timeout=timeout)
        if ack != "none":
            return Published(data["id"], data["partition"], data["offset"], data["timestamp"], data["ack"])
        await self._driver.flush()  # backpressure: keeps the caller from outrunning the network
        return Published("", "", 0, "", ack)

    async def history(
        self,
        topic: str,
        *,
        since: Since | None = None,
        until: str | None = None,
        before: None | str | Event = None,
        limit: int = 100,
    ) -> Page:
        """
        Reads stored messages, by default the newest. Use `since` to page forward, or `before` (an event or its id) to
        page backward.
        """
        message_id = before.id if isinstance(before, Event) else before
        optional = {"since": since, "until": until, "before": message_id}
        data = await self.call("history", {"topicName": topic, "limit": limit, **_without_none(optional)})
        return Page([Event.from_frame(each) for each in data["messages"]], data["more"], data.get("cursor"))

    async def presence(self, topic: str) -> Presence:
        """Returns a topic's members without joining the topic."""
        return Presence.from_frame(await self.call("presence", {"topicName": topic}))

    async def set_presence(self, topic: str, state: Any) -> None:
        """Same as `Subscription.set_presence`."""
        try:
            await self._driver.call(self._machine.set_presence, topic, state)
        except RoostError as error:
            if error.code != "DISCONNECTED":  # the client sends the state again after reconnecting
                raise

    async def create_topic(
        self,
        name: str,
        *,
        kind: str | None = None,
        durability: str | None = None,
        retention: dict[str, int] | None = None,
        permission: int | None = None,
        owner: str | None = None,
        exist_ok: bool = False,
    ) -> None:
        """
        Creates a topic. `kind` is `stream` or `table`, `durability` is `disk` or `memory`, and `retention` has any of
        the limits `messages`, `bytes` and `seconds`. With `exist_ok`, an existing topic is left unchanged. But if
        `permission` is private, the call still fails if that topic has another owner or grants more rights.
        """
        unknown = set(retention or ()) - {"messages", "bytes", "seconds"}
        if unknown:
            raise ValueError(f"unknown retention limit {', '.join(map(repr, unknown))}: use messages, bytes or seconds")
        optional = {
            "kind": kind,
            "durability": durability,
            "retention": retention,
            "permission": permission,
            "owner": owner,
        }
        try:
            await self.call("create-topic", {"topicName": name, **_without_none(optional)}, once=not exist_ok)
        except RoostError as error:
            if error.code != "TOPIC_EXISTS" or not exist_ok:
                raise
            everybody_reads = 2
            if permission is not None and not permission & everybody_reads:
                found = await self.call("get-topic-permission", {"topicName": name})
                if owner is None and self.session:
                    owner = self.session.user
                if found["owner"] != owner or found["permission"] & ~permission:
                    raise

    async def destroy_topic(self, name: str) -> None:
        """Destroys a topic and its messages."""
        await self.call("destroy-topic", {"topicName": name}, once=True)

    async def list_topics(
        self, *, filter: str | None = None, limit: int | None = None, after: str | None = None
    ) -> dict[str, Any]:
        """Lists topics, sorted by name: `{"topics": […], "more": …}`."""
        optional = {"filter": filter, "limit": limit, "after": after}
        result: dict[str, Any] = await self.call("list-topic", _without_none(optional))
        return result

    async def get_topic(self, name: str) -> dict[str, Any]:
        """Describes a topic."""
        result: dict[str, Any] = await self.call("get-topic", {"topicName": name})
        return result

    async def ping(self) -> float:
        """Returns the round-trip time to the node, in seconds."""
        loop = asyncio.get_running_loop()
        start = loop.time()
        await self.call("ping", once=True)
        return loop.time() - start

    async def call(
        self,
        method: str,
        attributes: dict[str, Any] | None = None,
        *,
        once: bool = False,
        timeout: float | None = None,
    ) -> Any:
        """
        Calls any protocol method, and returns the response's `data`. If the connection drops before the response, the
        client resends the call. With `once`, the call fails with `DISCONNECTED` instead.
        """
        return await self._driver.request(method, attributes or {}, once=once, timeout=timeout)

    async def close(self) -> None:
        """Closes the client. Pending calls fail with `CLOSED`."""
        self._driver.step(self._machine.close)
        await self._driver.wait_closed()

    # Subscriptions

    async def _subscribe(self, topic: str, options: Options, callbacks: Mapping[str, Function | None]) -> Subscription:
        if not isinstance(topic, str):
            raise TypeError(f"topic must be a str, not {topic!r}: use one call for each topic, or a wildcard")
        machine, driver = self._machine, self._driver
        subscriber = Subscriber(topic, options)
        inbox = Inbox(lambda: driver.step(machine.pause, subscriber), lambda: driver.step(machine.unpause, subscriber))
        driver.readers[subscriber] = Reader(inbox, callbacks)
        try:
            await driver.call(machine.subscribe, subscriber)
        except BaseException:  # includes cancellation, which must not leave a subscription behind
            driver.readers.pop(subscriber, None)
            await driver.call(machine.unsubscribe, subscriber)
            raise
        return Subscription(self, subscriber, inbox, partial(self._listeners.call, callbacks.get("gap")))

    async def _read(
        self,
        subscription: Subscription,
        on_event: Callable[[Event], Any],
        on_end: Callable[[RoostError], Any] | None,
    ) -> None:
        try:
            async for event in subscription:
                await self._listeners.call(on_event, event)
        except RoostError as error:
            await self._listeners.call(on_end or self._listeners.report_error, error)


def _without_none(optional: dict[str, Any]) -> dict[str, Any]:
    """Returns the attributes that are not None."""
    return {name: value for name, value in optional.items() if value is not None}


def _validate_token(token: Any) -> None:
    if not isinstance(token, str):
        validate_function("token", token, expected="a str or a function")

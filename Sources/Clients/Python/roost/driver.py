"""Connects the state machine to asyncio and WebSockets."""

from __future__ import annotations

import asyncio
import contextlib
import math
import ssl
from collections.abc import Mapping
from typing import Any, Callable, Union

from . import effects
from .connection import Connection
from .errors import RoostError
from .inbox import Inbox
from .listeners import Function, Listeners, await_result, message_of
from .machine import Machine
from .subscriber import Subscriber
from .values import Disconnection, Event, Gap, IncomingRequest, Member, Presence, Session

#: A JSON Web Token, or a function that fetches one.
Token = Union[None, str, Callable[..., Any]]


#: The maximum size of a responder's error message, in bytes.
MAX_ERROR_LENGTH = 4_096


class Call:
    """A pending call."""

    def __init__(self, on_reply: Function | None = None):
        self.future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.on_reply = on_reply


class Reader:
    """A subscription's inbox and its callbacks. The callbacks are keyed by names such as `gap` and `presence`."""

    def __init__(self, inbox: Inbox, callbacks: Mapping[str, Any]):
        self.inbox = inbox
        self.callbacks = callbacks


class Driver:
    """Passes inputs to the state machine and runs its effects."""

    def __init__(self, machine: Machine, listeners: Listeners, token: Token, ssl_context: ssl.SSLContext | None):
        self.machine = machine
        self.listeners = listeners
        self.token = token
        self.readers: dict[Subscriber, Reader] = {}
        self._ssl_context = ssl_context
        self._connection: Connection | None = None
        #: The tasks of all connections, including those that are closing.
        self._connections: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._is_running_effects = False
        self._frame_size = 0
        self._effect_handlers: dict[type, Callable[..., None]] = {
            effects.Connect: self._connect,
            effects.Disconnect: self._disconnect,
            effects.Send: self._send,
            effects.RenewToken: self.renew_token,
            effects.CompleteCall: self._complete_call,
            effects.Reply: self._reply,
            effects.Deliver: self._deliver,
            effects.Consume: self._consume,
            effects.Respond: self._respond,
            effects.Emit: self._emit,
        }

    def step(self, handler: Callable[..., None] | None = None, *values: Any) -> None:
        """
        Passes an input to the machine, and runs the resulting effects. A nested call, for example from a listener, only
        queues its effects.
        """
        loop = asyncio.get_running_loop()
        self.machine.step(loop.time(), handler, *values)
        if self._is_running_effects:
            return
        self._is_running_effects = True
        try:
            while self.machine.effects:
                batch, self.machine.effects = self.machine.effects, []
                for effect in batch:
                    self._effect_handlers[type(effect)](*effect)
        finally:
            self._is_running_effects = False
        self._set_timer(loop, self.machine.deadline)

    async def call(self, handler: Callable[..., None], *values: Any) -> Any:
        """Passes a call to the machine and waits for the result."""
        call = Call()
        self.step(handler, call, *values)
        return await call.future

    async def request(
        self, method: str, attributes: dict[str, Any], on_reply: Function | None = None, **options: Any
    ) -> Any:
        """Sends a request to a node, and waits for the answer."""
        call = Call(on_reply)
        self.step(lambda: self.machine.request(call, method, attributes, **options))
        return await call.future

    async def flush(self) -> None:
        """Waits until all queued frames are written to the socket, or the connection closes."""
        if self._connection:
            await self._connection.flush()

    async def wait_closed(self) -> None:
        """Waits until all connections are closed."""
        if self._connections:
            await asyncio.wait(set(self._connections))

    def renew_token(self) -> None:
        """Fetches a token for the current session."""

        async def renew() -> None:
            self.step(self.machine.authenticate, await self._fetch_token())

        self.listeners.start_task(renew())

    async def _fetch_token(self) -> str | None:
        """Returns the token. Raises `AUTH_FAILED` if the token function fails or returns no token."""
        if not callable(self.token):
            return self.token
        try:
            token = await await_result(self.token())
        except Exception as error:
            raise RoostError("AUTH_FAILED", f"The token function failed: {message_of(error)}") from error
        if isinstance(token, str) and token:
            return token
        what = repr(token) if not token else type(token).__name__  # keeps tokens out of logs
        raise RoostError("AUTH_FAILED", f"The token function returned {what}; it must return a non-empty string.")

    def _set_timer(self, loop: asyncio.AbstractEventLoop, deadline: float) -> None:
        if self._timer and self._timer.when() <= deadline < math.inf:
            return  # keep the existing timer; waking up early is harmless
        if self._timer:
            self._timer.cancel()
        self._timer = loop.call_at(deadline, self._wake) if deadline < math.inf else None

    def _wake(self) -> None:
        self._timer = None
        self.step()

    # Effects

    def _connect(self, url: str) -> None:
        machine = self.machine
        self._connection = Connection(
            url,
            fetch_token=self._fetch_token,
            dialing=lambda: self.step(machine.dialing),
            # A fixed token may have been replaced while the socket opened.
            opened=lambda token: self.step(machine.opened, token if callable(self.token) else self.token),
            received=self._received,
            closed=lambda code, reason: self.step(machine.closed, code, reason),
            failed=self.listeners.report_error,
            ssl_context=self._ssl_context,
        )
        self._connections.add(self._connection.task)
        self._connection.task.add_done_callback(self._connections.discard)

    def _received(self, text: str) -> None:
        self._frame_size = len(text)
        self.step(self.machine.received, text)

    def _disconnect(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None

    def _send(self, text: str) -> None:
        if self._connection:
            self._connection.send(text)

    def _complete_call(self, call: Call, error: RoostError | None, value: Any) -> None:
        if call.future.done():
            return  # the caller was cancelled
        if error:
            call.future.set_exception(error)
        else:
            call.future.set_result(value)

    def _reply(self, call: Call, data: Any) -> None:
        if call.on_reply:
            call.on_reply(data)

    def _deliver(self, subscriber: Subscriber, kind: str, value: Any) -> None:
        reader = self.readers.get(subscriber)
        if not reader:
            return
        if kind == "event":
            reader.inbox.put(Event.from_frame(value), self._frame_size)
        elif kind == "gap":
            reader.inbox.put(Gap.from_frame(value))
        elif kind == "presence":
            self.listeners.run(reader.callbacks.get("presence"), Presence.from_frame(value))
        elif kind == "typing":
            self.listeners.run(reader.callbacks.get("typing"), [Member.from_frame(each) for each in value])
        elif kind == "end":
            del self.readers[subscriber]
            reader.inbox.end(value)
            if value and not reader.inbox.has_reader:
                self.listeners.run(reader.callbacks.get("end") or self.listeners.report_error, value)

    async def _send_ack_or_reply(self, connection: Connection | None, method: str, attributes: dict[str, Any]) -> None:
        """
        Sends an ack or a reply. Fails after a reconnect, because the id of a delivery or request is valid only on the
        connection that received it.
        """
        if connection is not self._connection:
            raise RoostError("DISCONNECTED", f"The connection ended before the {method}.")
        await self.request(method, attributes, once=True, is_internal=True)

    def _consume(self, subscriber: Subscriber, frame: dict[str, Any]) -> None:
        on_event = self.readers[subscriber].callbacks["consume"]
        connection = self._connection

        async def consume() -> None:
            await await_result(on_event(Event.from_frame(frame)))
            if "ackId" in frame:
                await self._send_ack_or_reply(connection, "ack", {"ackId": frame["ackId"]})

        self.listeners.start_task(consume())

    def _respond(self, subscriber: Subscriber, frame: dict[str, Any]) -> None:
        answer = self.readers[subscriber].callbacks["respond"]
        connection = self._connection

        async def reply(**attributes: Any) -> None:
            await self._send_ack_or_reply(connection, "reply", {"replyTo": frame["replyTo"], **attributes})

        async def send_partial_reply(part: Any) -> None:
            await reply(message=part, done=False)

        async def respond() -> None:
            try:
                last = await await_result(answer(IncomingRequest.from_frame(frame, send_partial_reply)))
                await (reply() if last is None else reply(message=last))
            except BaseException as error:
                # The error may also come from a reply that cannot be encoded as JSON. If the error cannot be sent,
                # ignore that: after a disconnect, the request has already failed.
                with contextlib.suppress(RoostError):
                    await reply(error=truncate_error(message_of(error)))
                raise

        self.listeners.start_task(respond())

    def _emit(self, name: str, value: Any) -> None:
        if name == "error":
            return self.listeners.report_error(value)
        if name == "connected":
            value = Session.from_frame(value)
        elif name == "disconnected":
            value = Disconnection(**value)
        elif name == "gap":
            value = Gap.from_frame(value)
        self.listeners.emit(name, value)


def truncate_error(text: str) -> str:
    """Truncates an error message to the size that a node accepts."""
    return text.encode("utf-8", "replace")[:MAX_ERROR_LENGTH].decode("utf-8", "ignore")

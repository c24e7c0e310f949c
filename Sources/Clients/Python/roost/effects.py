"""The effects that the state machine produces. The driver runs them in order."""

from __future__ import annotations

from typing import Any, NamedTuple

from .errors import RoostError
from .subscriber import Subscriber


class Connect(NamedTuple):
    """Fetch a token, call `dialing`, and open a WebSocket. Then call `opened` with the token, or `closed`."""

    url: str


class Disconnect(NamedTuple):
    """Close the socket and ignore its remaining events."""


class Send(NamedTuple):
    """Send a text frame."""

    text: str


class RenewToken(NamedTuple):
    """Fetch a token, then call `authenticate`."""


class CompleteCall(NamedTuple):
    """Complete a call: return `value` to the caller, or raise `error`."""

    call: Any
    error: RoostError | None = None
    value: Any = None


class Reply(NamedTuple):
    """Deliver one of the replies to a request."""

    call: Any
    data: Any


class Deliver(NamedTuple):
    """Deliver a value to a subscriber. `kind` is `event`, `gap`, `presence`, `typing` or `end`."""

    subscriber: Subscriber
    kind: str
    value: Any


class Consume(NamedTuple):
    """Handle a message of a queue group, then acknowledge it."""

    subscriber: Subscriber
    event: dict[str, Any]


class Respond(NamedTuple):
    """Answer a request."""

    subscriber: Subscriber
    request: dict[str, Any]


class Emit(NamedTuple):
    """Call the client's listeners."""

    name: str
    value: Any

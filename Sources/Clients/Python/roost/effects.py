"""The effects that the state machine produces. The driver runs them in order."""

from __future__ import annotations

from typing import Any, NamedTuple

from .errors import RoostError
from .follower import Follower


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


class Settle(NamedTuple):
    """Return from a call, or raise the error."""

    call: Any
    error: RoostError | None = None
    value: Any = None


class Reply(NamedTuple):
    """Deliver one of the replies to a request."""

    call: Any
    data: Any


class Notify(NamedTuple):
    """Notify a subscription. `kind` is `event`, `gap`, `presence`, `typing` or `end`."""

    follower: Follower
    kind: str
    value: Any


class Consume(NamedTuple):
    """Handle a message of a queue group, then acknowledge it."""

    follower: Follower
    event: dict[str, Any]


class Respond(NamedTuple):
    """Answer a request."""

    follower: Follower
    request: dict[str, Any]


class Emit(NamedTuple):
    """Call the client's listeners."""

    name: str
    value: Any

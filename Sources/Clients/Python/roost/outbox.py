"""Tracks queued and in-flight requests."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Callable, Optional

from .errors import RoostError

#: How many requests may be in flight. A node refuses more than 10,000.
WINDOW = 1_000
#: The maximum nesting depth of a frame.
DEPTH = 64
#: Close codes for client errors: a protocol violation, or a frame with a bad type, encoding or size.
BLAME = (1002, 1003, 1007, 1009)
#: A request with this many strikes is sent alone, so that only the bad request gets more strikes. See `Outbox`.
SUSPECT = 2
#: A request with this many strikes fails.
GUILTY = 8

#: Receives the outcome of a request, and its strikes.
Done = Callable[[Optional[RoostError], Any, int], None]


@dataclass(eq=False)
class Request:
    """One request to a node. `strikes` counts the connections that ended while it was in flight."""

    method: str
    attributes: dict[str, Any]
    done: Done
    deadline: float
    call: Any = None
    #: If set, the request is never resent.
    once: bool = False
    #: If set, the node sends no response.
    silent: bool = False
    #: If set, the request comes from the client itself, and fails when the connection closes.
    internal: bool = False
    strikes: int = 0
    id: str = ""
    text: str = ""

    def finish(self, error: RoostError | None = None, data: Any = None) -> None:
        """Passes the result to the request's callback."""
        self.done(error, data, self.strikes)


class Outbox:
    """
    The queued and in-flight requests, in call order.

    One bad request could make every node close the connection, and block all other requests. To find it, each request
    that is in flight when a connection drops gets a strike. If the close code indicates a client error, they all become
    suspects immediately. Suspects are sent one at a time, so the bad request fails after a few connections and the
    others continue.
    """

    def __init__(self) -> None:
        self.queued: dict[str, Request] = {}
        self.sent: dict[str, Request] = {}
        self._counter = 0

    def __len__(self) -> int:
        return len(self.queued) + len(self.sent)

    def add(self, request: Request) -> None:
        """Appends a request. Raises `INVALID_MESSAGE` if a node could not parse it."""
        self._counter += 1
        request.id = str(self._counter)
        frame = {"method": request.method, "attributes": request.attributes}
        request.text = encode(frame if request.silent else {"id": request.id, **frame})
        self.queued[request.id] = request

    def next(self) -> Request | None:
        """Removes and returns the next request that may be sent now."""
        if not self.queued or len(self.sent) >= WINDOW:
            return None
        request = next(iter(self.queued.values()))
        in_flight = next(iter(self.sent.values()), None)
        if in_flight and max(in_flight.strikes, request.strikes) >= SUSPECT:
            return None
        del self.queued[request.id]
        if not request.silent:
            self.sent[request.id] = request
        return request

    def answered(self, request_id: Any) -> Request | None:
        """Removes and returns the request that an answer belongs to."""
        return self.sent.pop(request_id, None)

    def answered_method(self, method: str) -> Request | None:
        """Removes and returns the oldest in-flight request for a method. Used for responses that have no id."""
        found = next((each for each in self.sent.values() if each.method == method), None)
        return found and self.answered(found.id)

    def disconnected(self, code: int, is_expected: bool) -> list[Request]:
        """
        Moves the requests that can be resent to the front of the queue, in order. Removes and returns the others. An
        expected disconnect adds no strikes.
        """
        sent = list(self.sent.values())
        for request in sent:
            if code in BLAME:
                is_alone = len(sent) == 1 and request.strikes >= SUSPECT
                request.strikes = GUILTY if is_alone else max(SUSPECT, request.strikes)
            elif not is_expected:
                request.strikes += 1
        over: list[Request] = []
        again: list[Request] = []
        for request in [*sent, *self.queued.values()]:
            is_over = request.strikes >= GUILTY or request.internal or (request.once and request.id in self.sent)
            (over if is_over else again).append(request)
        self.queued = {request.id: request for request in again}
        self.sent = {}
        return over

    def remove(self, condition: Callable[[Request], bool]) -> list[Request]:
        """Removes and returns the requests for which `condition` holds."""
        removed = [request for request in [*self.sent.values(), *self.queued.values()] if condition(request)]
        for request in removed:
            self.sent.pop(request.id, None)
            self.queued.pop(request.id, None)
        return removed


def encode(frame: dict[str, Any]) -> str:
    """
    Encodes a frame. Raises `INVALID_MESSAGE` if a node could not parse it, because the node's error would have no
    request id.
    """
    try:
        text = json.dumps(frame, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
        text.encode()
    except UnicodeEncodeError:
        raise RoostError("INVALID_MESSAGE", "A string contains a lone surrogate.") from None
    except (TypeError, ValueError, RecursionError) as error:
        raise RoostError("INVALID_MESSAGE", f"Cannot encode the value as JSON: {error}") from None
    if len(text) > DEPTH and not _nests_within(frame, DEPTH):
        raise RoostError("INVALID_MESSAGE", f"The message is nested more than {DEPTH - 2} levels deep.")
    return text


def _nests_within(value: Any, levels: int) -> bool:
    if isinstance(value, dict):
        value = value.values()
    elif not isinstance(value, (list, tuple)):
        return True
    return levels > 0 and all(_nests_within(each, levels - 1) for each in value)

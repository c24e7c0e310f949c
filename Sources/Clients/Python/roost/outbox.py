"""Tracks queued and in-flight requests."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Callable, Optional

from .errors import RoostError

#: How many requests may be in flight. A node refuses more than 10,000.
MAX_IN_FLIGHT = 1_000
#: The maximum nesting depth of a frame.
MAX_DEPTH = 64
#: Close codes that report a client error: a protocol violation, or a frame with an invalid type, encoding or size.
CLIENT_ERROR_CODES = (1002, 1003, 1007, 1009)
#: After this many failed attempts, a request is sent alone. An attempt fails if the connection drops while the request
#: is in flight.
ISOLATE_AFTER_ATTEMPTS = 2
#: After this many failed attempts, the client gives up on a request.
MAX_ATTEMPTS = 8

#: A callback that receives a request's error, its response data, and its number of failed attempts.
Done = Callable[[Optional[RoostError], Any, int], None]


@dataclass(eq=False)
class Request:
    """One request to a node. `failed_attempts` counts the connections that dropped while it was in flight."""

    method: str
    attributes: dict[str, Any]
    done: Done
    deadline: float
    call: Any = None
    #: If set, the request is never resent.
    once: bool = False
    #: If set, the node sends no response.
    is_fire_and_forget: bool = False
    #: If set, the request is valid only on the current connection, and fails when that connection closes.
    is_internal: bool = False
    failed_attempts: int = 0
    id: str = ""
    text: str = ""

    def complete(self, error: RoostError | None = None, data: Any = None) -> None:
        """Passes the result to the request's callback."""
        self.done(error, data, self.failed_attempts)


class Outbox:
    """
    The queued and in-flight requests, in call order.

    One bad request could make every node close the connection. If the client kept resending it, no other request would
    succeed. The client finds the bad request as follows:

    1. When a connection drops, each request in flight counts one failed attempt.
    2. After `ISOLATE_AFTER_ATTEMPTS` failed attempts, a request is sent alone. From then on, only the bad request keeps
       failing.
    3. After `MAX_ATTEMPTS` failed attempts, the client gives up on the request.

    A close code that reports a client error shortens this search. All requests in flight go straight to step 2. A
    request that was already sent alone goes straight to step 3.
    """

    def __init__(self) -> None:
        self.queued: dict[str, Request] = {}
        self.in_flight: dict[str, Request] = {}
        self._last_id = 0

    def __len__(self) -> int:
        return len(self.queued) + len(self.in_flight)

    def add(self, request: Request) -> None:
        """Appends a request. Raises `INVALID_MESSAGE` if a node could not parse it."""
        self._last_id += 1
        request.id = str(self._last_id)
        frame = {"method": request.method, "attributes": request.attributes}
        request.text = encode(frame if request.is_fire_and_forget else {"id": request.id, **frame})
        self.queued[request.id] = request

    def dequeue(self) -> Request | None:
        """Removes and returns the next request that may be sent now."""
        if not self.queued or len(self.in_flight) >= MAX_IN_FLIGHT:
            return None
        request = next(iter(self.queued.values()))
        oldest = next(iter(self.in_flight.values()), None)
        if oldest and max(oldest.failed_attempts, request.failed_attempts) >= ISOLATE_AFTER_ATTEMPTS:
            return None
        del self.queued[request.id]
        if not request.is_fire_and_forget:
            self.in_flight[request.id] = request
        return request

    def remove_in_flight(self, request_id: Any) -> Request | None:
        """Removes and returns the in-flight request with this id."""
        return self.in_flight.pop(request_id, None)

    def remove_oldest_ping(self) -> Request | None:
        """Removes and returns the oldest in-flight ping. Pings are matched by order, because a `pong` has no id."""
        found = next((each for each in self.in_flight.values() if each.method == "ping"), None)
        return found and self.remove_in_flight(found.id)

    def requeue_in_flight(self, code: int, is_expected: bool) -> list[Request]:
        """
        Handles a disconnect. Moves the in-flight requests that can be resent to the front of the queue, in order.
        Removes and returns the requests that must fail. An expected disconnect does not count as a failed attempt.
        """
        interrupted = list(self.in_flight.values())
        for request in interrupted:
            if code in CLIENT_ERROR_CODES:
                is_alone = len(interrupted) == 1 and request.failed_attempts >= ISOLATE_AFTER_ATTEMPTS
                request.failed_attempts = (
                    MAX_ATTEMPTS if is_alone else max(ISOLATE_AFTER_ATTEMPTS, request.failed_attempts)
                )
            elif not is_expected:
                request.failed_attempts += 1
        failed: list[Request] = []
        retried: list[Request] = []
        for request in [*interrupted, *self.queued.values()]:
            must_fail = (
                request.failed_attempts >= MAX_ATTEMPTS
                or request.is_internal
                or (request.once and request.id in self.in_flight)
            )
            (failed if must_fail else retried).append(request)
        self.queued = {request.id: request for request in retried}
        self.in_flight = {}
        return failed

    def remove(self, condition: Callable[[Request], bool]) -> list[Request]:
        """Removes and returns the requests for which `condition` holds."""
        removed = [request for request in [*self.in_flight.values(), *self.queued.values()] if condition(request)]
        for request in removed:
            self.in_flight.pop(request.id, None)
            self.queued.pop(request.id, None)
        return removed


def encode(frame: dict[str, Any]) -> str:
    """
    Encodes a request. Raises `INVALID_MESSAGE` if a node could not parse the request. The client must check this
    itself, because a node's parse error does not say which request caused it.
    """
    try:
        text = json.dumps(frame, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
        text.encode()
    except UnicodeEncodeError:
        raise RoostError("INVALID_MESSAGE", "A string contains a lone surrogate.") from None
    except (TypeError, ValueError, RecursionError) as error:
        raise RoostError("INVALID_MESSAGE", f"Cannot encode the value as JSON: {error}") from None
    if len(text) > MAX_DEPTH and not _nests_within(frame, MAX_DEPTH):
        raise RoostError("INVALID_MESSAGE", f"The message is nested more than {MAX_DEPTH - 2} levels deep.")
    return text


def _nests_within(value: Any, levels: int) -> bool:
    if isinstance(value, dict):
        value = value.values()
    elif not isinstance(value, (list, tuple)):
        return True
    return levels > 0 and all(_nests_within(each, levels - 1) for each in value)

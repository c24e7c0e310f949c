"""Buffers a subscription's unread messages."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterator
from typing import Any, Callable

from .errors import RoostError
from .values import Event, Gap

#: The capacity of an inbox, in messages and in characters. When an inbox is full, delivery pauses until the inbox is
#: half empty.
MAX_MESSAGES = 10_000
MAX_CHARACTERS = 16 * 1024 * 1024


class Inbox:
    """
    A queue between the socket and the code that reads a subscription. It calls `pause` when it is full, and `unpause`
    when it has room again.
    """

    def __init__(self, pause: Callable[[], None], unpause: Callable[[], None]):
        self._pause = pause
        self._unpause = unpause
        self._unread: deque[tuple[Event | Gap, int]] = deque()
        self._characters = 0
        self._is_paused = False
        self._is_ended = False
        self._error: RoostError | None = None
        self._changed = asyncio.Event()
        #: Whether the inbox has a reader. If so, that reader receives the error that ends the subscription.
        self.has_reader = False

    def __iter__(self) -> Iterator[Event | Gap]:
        """Iterates over the unread events and gaps, oldest first."""
        return (value for value, _ in self._unread)

    def put(self, value: Event | Gap, characters: int = 0) -> None:
        self._unread.append((value, characters))
        self._characters += characters
        self._changed.set()
        if not self._is_paused and self._is_filled(1):
            self._is_paused = True
            self._pause()

    def end(self, error: RoostError | None) -> None:
        """
        Closes the inbox. If `error` is set, the reader receives the unread messages and then the error. Otherwise, the
        unread messages are dropped.
        """
        if not error:
            self._unread.clear()
        self._is_ended, self._error = True, error
        self._changed.set()

    async def get(self) -> Any:
        """The next event or gap. Raises the error with which the subscription ended, or StopAsyncIteration."""
        self.has_reader = True
        while not self._unread:
            if self._error:
                raise self._error
            if self._is_ended:
                raise StopAsyncIteration
            self._changed.clear()
            await self._changed.wait()
        value, characters = self._unread.popleft()
        self._characters -= characters
        if self._is_paused and not self._is_filled(0.5):
            self._is_paused = False
            self._unpause()
        return value

    def _is_filled(self, fraction: float) -> bool:
        return len(self._unread) >= MAX_MESSAGES * fraction or self._characters >= MAX_CHARACTERS * fraction

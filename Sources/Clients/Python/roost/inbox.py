"""Buffers a subscription's unread messages."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterator
from typing import Any, Callable

from .errors import RoostError
from .values import Event, Gap

#: The capacity of an inbox, in messages and in characters. A full inbox pauses delivery until it is half empty.
MESSAGES = 10_000
CHARACTERS = 16 * 1024 * 1024


class Inbox:
    """
    A queue between the socket and whoever reads a subscription. `pause` is called when it is full, and `proceed` when
    there is room again.
    """

    def __init__(self, pause: Callable[[], None], proceed: Callable[[], None]):
        self._pause = pause
        self._proceed = proceed
        self._waiting: deque[tuple[Event | Gap, int]] = deque()
        self._characters = 0
        self._is_paused = False
        self._is_ended = False
        self._error: RoostError | None = None
        self._changed = asyncio.Event()
        #: Whether the inbox has a reader. If so, that reader receives the error that ends the subscription.
        self.has_reader = False

    def __iter__(self) -> Iterator[Event | Gap]:
        """Iterates over the unread events and gaps, oldest first."""
        return (value for value, _ in self._waiting)

    def put(self, value: Event | Gap, characters: int = 0) -> None:
        self._waiting.append((value, characters))
        self._characters += characters
        self._changed.set()
        if not self._is_paused and self._is_filled(1):
            self._is_paused = True
            self._pause()

    def end(self, error: RoostError | None) -> None:
        """Closes the inbox. With an error, the reader gets the unread messages first. Otherwise, they are dropped."""
        if not error:
            self._waiting.clear()
        self._is_ended, self._error = True, error
        self._changed.set()

    async def get(self) -> Any:
        """The next event or gap. Raises the error with which the subscription ended, or StopAsyncIteration."""
        self.has_reader = True
        while not self._waiting:
            if self._error:
                raise self._error
            if self._is_ended:
                raise StopAsyncIteration
            self._changed.clear()
            await self._changed.wait()
        value, characters = self._waiting.popleft()
        self._characters -= characters
        if self._is_paused and not self._is_filled(0.5):
            self._is_paused = False
            self._proceed()
        return value

    def _is_filled(self, share: float) -> bool:
        return len(self._waiting) >= MESSAGES * share or self._characters >= CHARACTERS * share

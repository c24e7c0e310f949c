"""The public interface of a subscription."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any, Callable

from .errors import RoostError
from .inbox import Inbox
from .subscriber import Subscriber, covering_entry, is_covered_by, is_wildcard
from .values import Cursor, Event, Gap

if TYPE_CHECKING:
    from .client import Roost


class Subscription:
    """
    A subscription to a topic or wildcard. Iterate over it to receive events:

        async for event in subscription:
            print(event.data)

    The loop ends when you unsubscribe or close the client. It raises a `RoostError` if the subscription fails, for
    example if the topic is deleted or you lose read permission.
    """

    def __init__(self, roost: Roost, subscriber: Subscriber, inbox: Inbox, on_gap: Callable[[Gap], Awaitable[None]]):
        self._roost = roost
        self._subscriber = subscriber
        self._inbox = inbox
        self._on_gap = on_gap

    @property
    def topic(self) -> str:
        return self._subscriber.topic

    @property
    def live(self) -> bool:
        """Whether a node is currently delivering messages to this subscription."""
        return self._subscriber.live

    @property
    def recovered(self) -> bool:
        """Whether no messages were lost when the subscription last started or resumed."""
        return self._subscriber.recovered

    @property
    def missed(self) -> int:
        """How many messages were lost when the subscription last started or resumed."""
        return self._subscriber.missed

    @property
    def cursor(self) -> Cursor:
        """The position after the latest event that you have read. Pass it as `since` to resume later."""
        cursor = {topic: dict(offsets) for topic, offsets in self._subscriber.cursors.items()}
        unread = [event for event in self._inbox if isinstance(event, Event)]
        if not unread:
            self._subscriber.replaced.clear()
        for event in unread:
            offsets = cursor.setdefault(event.topic, {})
            last = covering_entry(offsets, event.partition)
            if last:
                # A `COMPLETE` entry marks this partition as fully read, but this event is unread. Restore the earlier
                # entries that the `COMPLETE` entry replaced.
                del offsets[last]
                replaced = self._subscriber.replaced.get(event.topic, {})
                offsets.update({each: offset for each, offset in replaced.items() if is_covered_by(each, last)})
            offsets[event.partition] = min(offsets.get(event.partition, event.offset), event.offset - 1)
        # Omit partitions that have not been read yet.
        cursor = {topic: {key: offset for key, offset in each.items() if offset} for topic, each in cursor.items()}
        return cursor if is_wildcard(self.topic) else cursor.get(self.topic, {})

    async def unsubscribe(self) -> None:
        """Ends the subscription and stops its callbacks. Never fails."""
        await self._roost.unsubscribe(self)

    async def set_presence(self, state: Any) -> None:
        """
        Sets the state that other members see: any JSON value up to 1 KiB. The client sends the state again after each
        reconnect.
        """
        self._raise_if_ended()
        await self._roost.set_presence(self.topic, state)

    async def typing(self, is_typing: bool = True) -> None:
        """
        Turns the typing indicator on or off. The indicator also turns off after 8 seconds, or when you publish to the
        topic.
        """
        self._raise_if_ended()
        await self._roost.call("typing", {"topicName": self.topic, "typing": is_typing}, once=True)

    def _raise_if_ended(self) -> None:
        """Raises `CLOSED` if the subscription has ended."""
        if self._subscriber.is_ended:
            raise RoostError("CLOSED", f"The subscription to {self.topic} has ended.")

    def __aiter__(self) -> Subscription:
        return self

    async def __anext__(self) -> Event:
        while True:
            value = await self._inbox.get()
            if isinstance(value, Event):
                return value
            await self._on_gap(value)

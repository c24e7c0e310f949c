"""Tracks a topic's members and who is typing."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Callable

Member = dict[str, Any]


class PresenceTracker:
    """A topic's members, as reported by the node. Hides this client's previous sessions in the member list."""

    def __init__(self, is_previous_session: Callable[[str], bool]):
        self._is_previous_session = is_previous_session
        self.members: dict[str, Member] = {}
        self.count = 0
        self.typists: dict[str, Member] = {}
        #: This client's presence state. Valid only if `has_state` is set.
        self.state: Any = None
        self.has_state = False
        #: Identifies the in-flight request for the member list. Updates that arrive before the response are ignored,
        #: because the list in the response includes them.
        self.list_request: object | None = None
        #: Whether sending the state or requesting the list has failed with a temporary error.
        self.is_retry_pending = False

    def replace(self, members: list[Member], count: int) -> dict[str, Any]:
        """
        Replaces the member list with the list from the node, and returns the changes. For a topic with many members,
        the node sends only their number.
        """
        current = {each["connection"]: each for each in members if not self._is_previous_session(each["connection"])}
        before, self.members = self.members, current
        joined = [each for connection, each in current.items() if connection not in before]
        left = [each for connection, each in before.items() if connection not in current]
        changed = [
            each
            for connection, each in current.items()
            if connection in before and before[connection].get("state") != each.get("state")
        ]
        return self._summary(len(current) if members else count, joined, left, changed)

    def update(self, event: str, data: dict[str, Any]) -> dict[str, Any] | None:
        """Applies one presence update. Returns the changes, or None if the update is ignored."""
        if event == "count":
            self.members.clear()
            return self._summary(data["members"])
        connection = data["connection"]
        if event == "leave":
            if self.members.pop(connection, None) is None:
                return None
            return self._summary(len(self.members), left=[data])
        if self._is_previous_session(connection):
            return None
        is_known = connection in self.members
        self.members[connection] = data
        if is_known:
            return self._summary(len(self.members), changed=[data])
        return self._summary(len(self.members), joined=[data])

    @property
    def is_count_only(self) -> bool:
        """Whether only the number of members is known, because there are too many to list."""
        return self.count > len(self.members)

    def _summary(
        self, count: int, joined: Sequence[Member] = (), left: Sequence[Member] = (), changed: Sequence[Member] = ()
    ) -> dict[str, Any]:
        self.count = count
        members = list(self.members.values())
        return {"members": members, "count": count, "joined": joined, "left": left, "changed": changed}

"""Tracks a topic's members and who is typing."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Callable

Member = dict[str, Any]


class Members:
    """A topic's members, as reported by the node. `is_former` identifies this client's previous connections."""

    def __init__(self, is_former: Callable[[str], bool]):
        self._is_former = is_former
        self.members: dict[str, Member] = {}
        self.count = 0
        self.typists: dict[str, Member] = {}
        #: This client's presence state. Valid only if `has_state` is set.
        self.state: Any = None
        self.has_state = False
        #: Identifies the in-flight request for the member list. Its response includes any updates that arrive first.
        self.asked: object | None = None

    def replace(self, members: list[Member], count: int) -> dict[str, Any]:
        """Replaces the member list and returns the changes. Large topics have only a count."""
        now = {each["connection"]: each for each in members if not self._is_former(each["connection"])}
        before, self.members = self.members, now
        joined = [each for connection, each in now.items() if connection not in before]
        left = [each for connection, each in before.items() if connection not in now]
        changed = [
            each
            for connection, each in now.items()
            if connection in before and before[connection].get("state") != each.get("state")
        ]
        return self._summary(len(now) if members else count, joined, left, changed)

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
        if self._is_former(connection):
            return None
        is_known = connection in self.members
        self.members[connection] = data
        if is_known:
            return self._summary(len(self.members), changed=[data])
        return self._summary(len(self.members), joined=[data])

    @property
    def is_crowd(self) -> bool:
        """Whether only the number of members is known, because there are too many to list."""
        return self.count > len(self.members)

    def _summary(
        self, count: int, joined: Sequence[Member] = (), left: Sequence[Member] = (), changed: Sequence[Member] = ()
    ) -> dict[str, Any]:
        self.count = count
        members = list(self.members.values())
        return {"members": members, "count": count, "joined": joined, "left": left, "changed": changed}

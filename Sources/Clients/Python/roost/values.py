"""The value types that the client returns."""

from __future__ import annotations

import base64
from collections.abc import Awaitable, Mapping
from dataclasses import dataclass
from typing import Any, Callable, Union

#: A position in a topic: `{partition: last offset read}`. A partition is the part of a topic that one node has written.
#: The cursor of a wildcard has one position for each topic: `{topic: {partition: offset}}`.
Cursor = dict[str, Any]
#: Where a subscription or a page of history starts: `"beginning"`, a cursor, `{"last": 50}`, or
#: `{"time": "2026-01-31T12:00:00Z"}`.
Since = Union[str, Mapping[str, Any]]


@dataclass(frozen=True)
class Event:
    """One message."""

    topic: str
    #: The event name that the publisher set. Default: `new-message`.
    event: str
    #: The JSON value; `str` for a text message, and `bytes` for a binary message.
    data: Any
    #: Unique in the cluster.
    id: str
    partition: str
    #: The message's position in its partition. Offsets start at 1 and are consecutive.
    offset: int
    #: ISO 8601 in UTC.
    timestamp: str
    #: The id of the publisher's session, or the string `database` if the message describes a change in a database.
    source: str = ""
    #: The user who published the message. Empty if the publisher was not logged in.
    user: str = ""
    key: str | None = None
    message_id: str | None = None
    #: The version of a table's row.
    revision: int | None = None
    #: For queue groups only: the name of the group, and the number of this delivery attempt, starting at 1.
    group: str | None = None
    attempt: int | None = None
    headers: Mapping[str, str] | None = None

    @classmethod
    def from_frame(cls, frame: Mapping[str, Any]) -> Event:
        return cls(
            topic=frame["topic"],
            event=frame["event"],
            data=base64.b64decode(frame["data"]) if frame.get("encoding") == "base64" else frame.get("data"),
            id=frame["id"],
            partition=frame["partition"],
            offset=frame["offset"],
            timestamp=frame["timestamp"],
            source=frame.get("source", ""),
            user=frame.get("user", ""),
            key=frame.get("key"),
            message_id=frame.get("messageId"),
            revision=frame.get("revision"),
            group=frame.get("group"),
            attempt=frame.get("attempt"),
            headers=frame.get("headers"),
        )


@dataclass(frozen=True)
class Gap:
    """Messages that will not arrive."""

    topic: str
    partition: str
    #: `expired`, `lost`, `overrun`, `destroyed`, `CURSOR_TOO_OLD`, or `unannounced` (the node gave no reason).
    reason: str
    #: The first and the last missing offset, if known.
    first: int | None = None
    last: int | None = None

    @classmethod
    def from_frame(cls, frame: Mapping[str, Any]) -> Gap:
        return cls(frame["topic"], frame["partition"], frame["reason"], frame.get("from"), frame.get("to"))


@dataclass(frozen=True)
class Member:
    """A connection that is a member of a topic."""

    #: The connection's `session_id`.
    connection: str
    #: The user name. Empty if the connection is not logged in.
    user: str
    node: str
    state: Any = None

    @classmethod
    def from_frame(cls, frame: Mapping[str, Any]) -> Member:
        return cls(frame["connection"], frame.get("user", ""), frame.get("node", ""), frame.get("state"))


@dataclass(frozen=True)
class Presence:
    """
    A topic's current members, and the changes since the last `on_presence` call. If the topic has more than 200
    members, only `count` is reported.
    """

    members: list[Member]
    count: int
    joined: list[Member]
    left: list[Member]
    changed: list[Member]

    @classmethod
    def from_frame(cls, frame: Mapping[str, Any]) -> Presence:
        def members(name: str) -> list[Member]:
            return [Member.from_frame(each) for each in frame.get(name) or ()]

        return cls(members("members"), frame["count"], members("joined"), members("left"), members("changed"))


@dataclass(frozen=True)
class Published:
    """Where a message was stored."""

    id: str
    partition: str
    offset: int
    timestamp: str
    #: The acknowledgement level reached: `accepted`, `stored` or `replicated`.
    ack: str


@dataclass(frozen=True)
class Page:
    """A part of a topic's history."""

    messages: list[Event]
    #: Whether there is another page.
    more: bool
    #: Pass this as `since` to get the next page. None when you page backward.
    cursor: Cursor | None = None


@dataclass(frozen=True)
class Session:
    """The connection to a node."""

    #: The user name. Empty if the client is not logged in.
    user: str
    session_id: str
    node: str
    cluster: str
    groups: list[str]
    #: When the token expires: ISO 8601 in UTC.
    expires_at: str | None = None

    @classmethod
    def from_frame(cls, data: Mapping[str, Any]) -> Session:
        return cls(
            user=data.get("user", ""),
            session_id=data["sessionId"],
            node=data["node"],
            cluster=data.get("cluster", ""),
            groups=list(data.get("groups") or ()),
            expires_at=data.get("expires_at"),
        )


@dataclass(frozen=True)
class Disconnection:
    """A closed connection or a failed connection attempt."""

    code: int
    reason: str
    url: str
    #: None if no session had started.
    node: str | None
    #: Seconds until the next attempt; None if the client will not retry.
    retry_in: float | None


@dataclass(frozen=True)
class IncomingRequest:
    """A request to a topic that this client answers."""

    topic: str
    data: Any
    #: The user who sent the request. Empty if the requester is not logged in.
    user: str
    #: `await request.reply(part)` sends a partial reply. The responder's return value is the final reply.
    reply: Callable[[Any], Awaitable[None]]

    @classmethod
    def from_frame(cls, frame: Mapping[str, Any], reply: Callable[[Any], Awaitable[None]]) -> IncomingRequest:
        return cls(frame["topic"], frame.get("data"), frame.get("user", ""), reply)

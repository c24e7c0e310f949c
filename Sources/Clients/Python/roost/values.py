"""What the client hands over."""

from __future__ import annotations

import base64
from collections.abc import Awaitable, Mapping
from dataclasses import dataclass
from typing import Any, Callable, Union

#: What has been seen: offsets by partition, of a wildcard by topic and partition.
Cursor = dict[str, Any]
#: Where a subscription or a page of history starts: `"beginning"`, a cursor, `{"last": 50}`, or
#: `{"time": "2026-01-31T12:00:00Z"}`.
Since = Union[str, Mapping[str, Any]]


@dataclass(frozen=True)
class Event:
    """One message."""

    topic: str
    #: The event's name: `new-message` unless its publisher gave another.
    event: str
    #: The JSON value; `str` for a text message, and `bytes` for a binary message.
    data: Any
    #: Unique in the cluster.
    id: str
    partition: str
    #: Dense from 1 in its partition.
    offset: int
    #: ISO 8601 in UTC.
    timestamp: str
    #: The session that published it, or `database`.
    source: str = ""
    #: Who published it; empty where nobody was logged in.
    user: str = ""
    key: str | None = None
    message_id: str | None = None
    #: The version of a table's row.
    revision: int | None = None
    #: The queue group that shares the message, and how often it was given out.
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
    #: `expired`, `lost`, `overrun`, `destroyed`, `CURSOR_TOO_OLD`, or `unannounced`: the node did not explain the jump.
    reason: str
    #: The first and the last missing offset, where they are known.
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
    #: Empty where nobody was logged in.
    user: str
    node: str
    state: Any = None

    @classmethod
    def from_frame(cls, frame: Mapping[str, Any]) -> Member:
        return cls(frame["connection"], frame.get("user", ""), frame.get("node", ""), frame.get("state"))


@dataclass(frozen=True)
class Presence:
    """Who is in a topic, and what has changed since the last call. Of more than 200 members only `count` is told."""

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
    #: What was reached: `accepted`, `stored` or `replicated`.
    ack: str


@dataclass(frozen=True)
class Page:
    """A part of a topic's history."""

    messages: list[Event]
    #: Whether there is another page.
    more: bool
    #: Give it as `since` for the next page. None in pages that go backwards.
    cursor: Cursor | None = None


@dataclass(frozen=True)
class Session:
    """The connection to a node."""

    #: Empty where nobody is logged in.
    user: str
    session_id: str
    node: str
    cluster: str
    groups: list[str]
    #: When the token ends, ISO 8601 in UTC.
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
    """The end of a connection, or of an attempt to make one."""

    code: int
    reason: str
    url: str
    #: None where there was no session yet.
    node: str | None
    #: Seconds until the next attempt; None if there is none.
    retry_in: float | None


@dataclass(frozen=True)
class IncomingRequest:
    """A request to a topic that this client answers."""

    topic: str
    data: Any
    #: Who asks; empty where nobody is logged in.
    user: str
    #: `await request.reply(part)` sends a part of the answer. What the function returns is its end.
    reply: Callable[[Any], Awaitable[None]]

    @classmethod
    def from_frame(cls, frame: Mapping[str, Any], reply: Callable[[Any], Awaitable[None]]) -> IncomingRequest:
        return cls(frame["topic"], frame.get("data"), frame.get("user", ""), reply)

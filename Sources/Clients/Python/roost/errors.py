"""The client's exception type."""

from __future__ import annotations


class RoostError(Exception):
    """An error from a node or from the client. `code` is for programs, and `message` is for people."""

    def __init__(self, code: str, message: str = "", message_id: str | None = None):
        super().__init__(code, message)
        self.code = code
        self.message = message
        #: Set if a publish failed. Retry with this id to avoid a duplicate message.
        self.message_id = message_id

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


def comma_error(topic: object) -> RoostError | None:
    """Refuses a name with a comma. The node would read it as a list, so `f"user/{name}"` could reach any topic."""
    if isinstance(topic, str) and "," in topic:
        return RoostError("INVALID_MESSAGE", "Topics cannot contain commas.")
    return None

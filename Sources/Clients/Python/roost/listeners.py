"""Runs the application's callbacks, which may be coroutine functions."""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import Awaitable
from typing import Any, Callable

from .errors import RoostError

Function = Callable[[Any], Any]

#: The valid event names.
EVENT_NAMES = ("state", "connected", "disconnected", "gap", "expiring", "error")

_log = logging.getLogger("roost")


class Listeners:
    """Runs callbacks. Catches their exceptions and reports them to the `error` listeners."""

    def __init__(self) -> None:
        self._listeners: dict[str, list[Function]] = {}
        self._tasks: set[asyncio.Task[None]] = set()  # asyncio itself keeps only weak references

    def add(self, name: str, listener: Function) -> Callable[[], None]:
        """Adds a listener. Returns a function that removes it."""
        if name not in EVENT_NAMES:
            raise ValueError(f"unknown event {name!r}: use one of {', '.join(EVENT_NAMES)}")
        validate_function("the listener", listener, is_optional=False)
        listeners = self._listeners.setdefault(name, [])
        listeners.append(listener)
        return lambda: listeners.remove(listener) if listener in listeners else None

    def emit(self, name: str, value: Any) -> None:
        for listener in list(self._listeners.get(name, ())):
            self.run(listener, value)

    def report_error(self, error: Exception) -> None:
        """Reports a background error to the `error` listeners, or logs it if there are none."""
        listeners = list(self._listeners.get("error", ()))
        if not listeners:
            _log.warning("%s", error, exc_info=None if isinstance(error, RoostError) else error)
        for listener in listeners:
            self.start_task(self._call_error_listener(listener, error))

    def run(self, function: Function | None, value: Any) -> None:
        """Calls a function. A coroutine function runs in a separate task."""
        try:
            result = function(value) if function else None
        except Exception as error:
            return self.report_error(error)
        if inspect.isawaitable(result):
            self.start_task(result)

    async def call(self, function: Function | None, value: Any) -> None:
        """Calls a function, and waits for it."""
        try:
            if function:
                await await_result(function(value))
        except Exception as error:
            self.report_error(error)

    async def _call_error_listener(self, listener: Function, error: Exception) -> None:
        try:
            await await_result(listener(error))
        except Exception:
            _log.exception("An error listener raised an exception.")

    def start_task(self, awaitable: Awaitable[Any]) -> None:
        """Runs an awaitable in a separate task."""
        task = asyncio.get_running_loop().create_task(self.call(lambda _: awaitable, None))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def validate_function(name: str, value: Any, *, is_optional: bool = True, expected: str = "a function") -> None:
    """Raises a TypeError if `value` is not callable. None is allowed if `is_optional` is set."""
    if callable(value) or (value is None and is_optional):
        return
    if inspect.iscoroutine(value):
        value.close()
        raise TypeError(f"{name} is the result of {value.__name__}(), not {expected}: leave out the parentheses")
    raise TypeError(f"{name} must be {expected}, not {value!r}")


def message_of(error: BaseException) -> str:
    """Returns an error message that is understandable without the traceback."""
    text = str(error)
    return text if text and not isinstance(error, KeyError) else f"{type(error).__name__} {text}".rstrip()


async def await_result(value: Any) -> Any:
    """Returns a callback's result, awaiting it if necessary."""
    return await value if inspect.isawaitable(value) else value

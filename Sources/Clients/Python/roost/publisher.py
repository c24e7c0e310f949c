"""Publishing from code that does not use asyncio."""

from __future__ import annotations

import asyncio
import os
import threading
import weakref
from collections.abc import Iterable
from concurrent.futures import Future
from typing import Any

from .client import Roost
from .values import Published


class Publisher:
    """
    Publishes from code that does not use asyncio, such as a Django view. A publisher is thread-safe. It connects on the
    first publish and stays connected. You can create it before a server forks its workers.

        publisher = Publisher(["ws://127.0.0.1:6336", "ws://127.0.0.1:6338"])
        publisher.publish("orders", {"n": 1}, ack="stored")
    """

    def __init__(self, nodes: str | Iterable[str], **options: Any):
        """Accepts the same arguments as `Roost`."""
        self._nodes = [nodes] if isinstance(nodes, str) else list(nodes)
        self._options = options
        Roost(self._nodes, **options)  # validates the arguments now instead of on the first publish
        self._lock = threading.Lock()
        self._worker: _Worker | None = None
        _publishers.add(self)

    def publish(self, topic: str, message: Any, *, timeout: float = 10.0, **options: Any) -> Published:
        """
        Publishes a message and blocks until it is acknowledged. Accepts the same options as `Roost.publish`. If it
        fails, retry with the error's `message_id` to avoid a duplicate message.
        """
        return self._enqueue(topic, message, timeout=timeout, **options).result()

    async def apublish(self, topic: str, message: Any, *, timeout: float = 10.0, **options: Any) -> Published:
        """The asynchronous version of `publish`, for example for async views. Works in any event loop."""
        return await asyncio.wrap_future(self._enqueue(topic, message, timeout=timeout, **options))

    def _enqueue(self, topic: str, message: Any, **options: Any) -> Future[Published]:
        with self._lock:
            if not self._worker:
                self._worker = _Worker(Roost(self._nodes, **self._options))
            worker = self._worker
        return worker.start(worker.roost.publish(topic, message, **options))

    def close(self) -> None:
        """Closes the connection. The next publish reconnects."""
        with self._lock:
            worker, self._worker = self._worker, None
        if worker:
            worker.stop()

    def _forget_worker(self) -> None:
        """Resets the publisher after a fork. The child process needs its own thread and connection."""
        self._lock = threading.Lock()
        self._worker = None


class _Worker:
    """Runs a client in a background thread."""

    def __init__(self, roost: Roost):
        self.roost = roost
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="roost", daemon=True)
        self._thread.start()

    def start(self, coroutine: Any) -> Future[Any]:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    def stop(self) -> None:
        self.start(self.roost.close()).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


_publishers: weakref.WeakSet[Publisher] = weakref.WeakSet()


def _forget_workers() -> None:
    for publisher in list(_publishers):
        publisher._forget_worker()


if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(after_in_child=_forget_workers)

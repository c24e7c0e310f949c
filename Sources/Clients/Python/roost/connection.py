"""One WebSocket to one node."""

from __future__ import annotations

import asyncio
import itertools
import ssl
from collections.abc import Awaitable
from typing import Any, Callable

from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed, InvalidHandshake, InvalidStatus

from .errors import RoostError

#: The timeout for each step of closing, in seconds: flushing queued frames, then the close handshake.
CLOSE_TIMEOUT = 1.0
#: The connection yields to other tasks after this many frames, so that subscription readers can run.
FRAMES_PER_YIELD = 100


class Connection:
    """
    Connects, reads and writes in a separate task. Calls `opened(token)`, `received(text)` and `closed(code, reason)`
    until `close` is called.
    """

    def __init__(
        self,
        url: str,
        *,
        fetch_token: Callable[[], Awaitable[str | None]],
        dialing: Callable[[], None],
        opened: Callable[[str | None], None],
        received: Callable[[Any], None],
        closed: Callable[[int, str], None],
        failed: Callable[[Exception], None],
        ssl_context: ssl.SSLContext | None = None,
    ):
        self._url = url
        self._fetch_token = fetch_token
        self._dialing = dialing
        self._opened = opened
        self._received = received
        self._closed = closed
        self._failed = failed
        self._ssl_context = ssl_context
        self._is_closing = False
        self._outgoing: asyncio.Queue[str | None] = asyncio.Queue()
        self.task = asyncio.get_running_loop().create_task(self._run())

    def send(self, text: str) -> None:
        self._outgoing.put_nowait(text)

    async def flush(self) -> None:
        """Waits until all queued frames are written to the socket, or the connection closes."""
        await self._outgoing.join()

    def close(self) -> None:
        """Closes the connection in the background. No callbacks run after this."""
        self._is_closing = True
        if asyncio.current_task() is not self.task:
            self.task.cancel()

    async def _run(self) -> None:
        socket: ClientConnection | None = None
        writer: asyncio.Task[None] | None = None
        code, reason = 1006, ""
        try:
            token = await self._fetch_token()
            self._dialing()
            socket = await self._connect()
            writer = asyncio.get_running_loop().create_task(self._write(socket))
            self._opened(token)
            frames = itertools.count(1)
            while not self._is_closing:
                self._received(await socket.recv())
                if next(frames) % FRAMES_PER_YIELD == 0:
                    await asyncio.sleep(0)  # `recv` does not suspend while frames are buffered
        except asyncio.CancelledError:
            if not self._is_closing:  # the program is exiting
                self._is_closing = True
                raise
        except ConnectionClosed as error:
            if error.rcvd:
                code, reason = error.rcvd.code, error.rcvd.reason
        except InvalidStatus as error:
            # A node that is full or shutting down says how many seconds to wait before retrying.
            wait = error.response.headers.get("Retry-After", "")
            code, reason = (1013, f"{wait}000") if wait.isdigit() else (1006, str(error))
        except (OSError, InvalidHandshake, asyncio.TimeoutError) as error:
            reason = str(error) or type(error).__name__
        except RoostError as error:  # the token function failed
            if isinstance(error.__cause__, Exception):
                self._failed(error.__cause__)
            reason = str(error)
        except Exception as error:
            self._failed(error)
            reason = str(error)
        finally:
            if not self._is_closing:
                self._closed(code, reason)
            await self._flush_and_close(socket, writer)

    async def _connect(self) -> ClientConnection:
        # The state machine handles timeouts and pings, so disable them in the library.
        options: dict[str, Any] = {"open_timeout": None, "ping_interval": None, "max_size": None}
        if self._ssl_context and self._url.startswith("wss:"):
            options["ssl"] = self._ssl_context
        return await connect(self._url, close_timeout=CLOSE_TIMEOUT, **options)

    async def _write(self, socket: ClientConnection) -> None:
        while True:
            text = await self._outgoing.get()
            try:
                if text is None:
                    return
                await socket.send(text)
            except ConnectionClosed:
                return  # the read loop reports the close
            finally:
                self._outgoing.task_done()

    async def _flush_and_close(self, socket: ClientConnection | None, writer: asyncio.Task[None] | None) -> None:
        """Flushes the queued frames and closes the socket."""
        if writer:
            self._outgoing.put_nowait(None)
            await asyncio.wait([writer], timeout=CLOSE_TIMEOUT)
            writer.cancel()
        while not self._outgoing.empty():
            self._outgoing.get_nowait()
            self._outgoing.task_done()
        if socket:
            await socket.close()

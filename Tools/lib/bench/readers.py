"""Clients that read a topic's history in the background, while `Tools/bench readers` measures a publisher."""

import contextlib
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

from publishers import MESSAGE, LivePublisher
from wire import masked

#: The pause between two reads of a connection, in seconds.
TICK = 0.01


class Reader(LivePublisher):
    """A subscriber that catches up from the beginning of a topic. It starts again before it reaches the end."""

    def __init__(self, server, topic, messages, bytes_per_second):
        super().__init__(server)
        self._subscribe = masked(self.opcode, self._request("subscribe", topic, since="beginning"))
        # An event is longer than its message, so the node has more than this to send.
        self._history_bytes = messages * len(MESSAGE)
        self._buffer = bytearray(int(bytes_per_second * TICK))
        self._remaining = 0
        self.bytes_read = 0

    def __enter__(self):
        self._restart()
        return self

    def read(self):
        """Discards at most the bytes for one tick."""
        if self._remaining <= 0:
            self._restart()
        with contextlib.suppress(BlockingIOError):
            # With MSG_TRUNC, the kernel does not copy the data. This leaves the client's core to the publisher.
            count = self._socket.recv_into(self._buffer, 0, socket.MSG_TRUNC)
            if not count:
                raise RuntimeError("the server closed a reader's connection")
            self._remaining -= count
            self.bytes_read += count

    def _restart(self):
        self._connect("/live")
        self._exchange(self._subscribe, self.ack)
        self._socket.setblocking(False)
        self._remaining = self._history_bytes


@contextlib.contextmanager
def reading(readers):
    """Runs the readers on a thread during a `with` block. Raises the thread's error at the end."""
    is_done = threading.Event()

    def read():
        while not is_done.wait(TICK):
            for reader in readers:
                reader.read()

    with contextlib.ExitStack() as stack:
        for reader in readers:
            stack.enter_context(reader)
        task = stack.enter_context(ThreadPoolExecutor(1)).submit(read)
        stack.callback(is_done.set)
        yield
    task.result()

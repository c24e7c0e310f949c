"""A TCP proxy that can hold back or slow down the traffic that a node receives from its peers on the bus port."""

import socket
import threading
import time


class Relay:
    """Listens on one address and forwards to another. While it is on hold, nothing from the connecting side is
    forwarded. The other direction continues, and all connections stay open."""

    def __init__(self, listen, target):
        self._listener = socket.create_server(listen)
        self._target = target
        self._going = threading.Event()
        self._going.set()
        self._wires = []
        # The speed limit for each connection's data from the connecting side; None for no limit.
        self.bytes_per_second = None
        # How many bytes the connecting side has sent under that limit.
        self.limited_bytes = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def hold(self):
        self._going.clear()

    def resume(self):
        self._going.set()

    def _accept(self):
        while True:
            try:
                near, _ = self._listener.accept()
            except OSError:  # closed
                return
            try:
                far = socket.create_connection(self._target)
            except OSError:  # the target does not listen yet, and the peer will retry
                near.close()
                continue
            self._wires += [near, far]
            threading.Thread(target=self._pass, args=(near, far, self._going), daemon=True).start()
            threading.Thread(target=self._pass, args=(far, near, None), daemon=True).start()

    def _pass(self, source, sink, gate):
        try:
            while data := source.recv(65_536):
                if gate:
                    gate.wait()
                    self._pace(len(data))
                sink.sendall(data)
        except OSError:
            pass
        for wire in (source, sink):
            try:
                wire.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def _pace(self, size):
        if speed := self.bytes_per_second:
            self.limited_bytes += size
            time.sleep(size / speed)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._going.set()
        # Closing a descriptor does not wake a thread that waits for it, but shutting down the connection does.
        for wire in [self._listener, *self._wires]:
            try:
                wire.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass
            wire.close()

"""A test client for `/events` over plain HTTP. A thread reads the lines; every wait has a timeout."""

import http.client
import json
import queue
import socket
import threading

from cluster import LIMIT


class Events:
    """One event stream. `status` is the HTTP status; `body` is the parsed response if the status is not 200."""

    def __init__(self, address, query="", headers=None, context=None):
        kind = http.client.HTTPConnection if context is None else http.client.HTTPSConnection
        more = {} if context is None else {"context": context}
        self._connection = kind(address, timeout=LIMIT, **more)
        self._connection.request("GET", f"/events{query}", headers=headers or {})
        self._socket = self._connection.sock  # getresponse() may remove it from the connection
        self._answer = self._connection.getresponse()
        self.status = self._answer.status
        self.headers = self._answer.headers
        self.last_id = (headers or {}).get("Last-Event-ID")
        self.retry = None
        self.ended = False
        self.comments = 0
        self._taken = queue.Queue()
        self.body = None
        if self.status != 200:
            self.body = json.loads(self._answer.read())
            return
        # A stream may be silent for longer than the timeout of a request.
        self._socket.settimeout(None)
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        data, ident = [], None
        try:
            for line in self._answer:
                line = line.decode().rstrip("\r\n")
                name, _, value = line.partition(": ")
                if line == "":
                    if data or ident:
                        self._taken.put((ident, "\n".join(data) if data else None))
                    data, ident = [], None
                elif name == "data":
                    data.append(value)
                elif name == "id":
                    ident = value
                elif name == "retry":
                    self.retry = int(value)
                elif line.startswith(":"):
                    self.comments += 1
                else:
                    self._taken.put(AssertionError(f"unexpected line: {line}"))
        except (OSError, ValueError, http.client.HTTPException, AttributeError):
            pass
        self._taken.put(None)

    def next(self, within=LIMIT):
        """Returns the next event with data as parsed JSON, or None at the end of the stream. Updates `last_id` like a
        browser."""
        while True:
            try:
                taken = self._taken.get(timeout=within)
            except queue.Empty:
                raise AssertionError(f"no event within {within} s") from None
            if taken is None:
                self.ended = True
                return None
            if isinstance(taken, AssertionError):
                raise taken
            ident, data = taken
            if ident:
                self.last_id = ident
            if data is not None:
                return json.loads(data)

    def message(self, within=LIMIT):
        """Returns the data of the next event. Fails if it is not a message."""
        event = self.next(within)
        assert event and event["type"] == "event", event
        return event["data"]

    def await_start(self, within=LIMIT):
        """Waits for the first event id of the stream. The stream delivers every message that is published
        afterwards."""
        ident, data = self._taken.get(timeout=within)
        assert ident and data is None, (ident, data)
        self.last_id = ident
        return self

    def close(self):
        """Shuts down the connection, which also ends the reading thread."""
        try:
            self._socket.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass  # already closed

"""A test client for `/live`. A thread reads the frames; every wait has a timeout."""

import itertools
import json
import queue
import threading
import time
import uuid
from contextlib import ExitStack, contextmanager
from urllib.parse import urlencode

from websockets.exceptions import ConnectionClosed
from websockets.sync import client

from cluster import LIMIT


def connect(url, **options):
    """Opens a WebSocket connection with the test timeout and without keepalive pings, so that slow nodes are not
    disconnected."""
    return client.connect(url, **{"open_timeout": LIMIT, "ping_interval": None, **options})


class Refused(Exception):
    """The node answered with `ok: false`."""

    def __init__(self, frame):
        super().__init__(f"{frame.get('code')}: {frame.get('error')}")
        self.code = frame.get("code")


class Gone(Exception):
    """The connection is closed. `code` and `reason` are those of the close frame."""

    def __init__(self, code, reason):
        super().__init__(f"closed with {code} {reason}")
        self.code = code


class Live:
    """One connection. `events` contains messages, cursors and gaps in the order of arrival."""

    def __init__(self, node, token=None, compression="deflate", query=None, **options):
        parameters = ([f"token={token}"] if token else []) + ([urlencode(query)] if query else [])
        query = "?" + "&".join(parameters) if parameters else ""
        self._connection = ExitStack()
        self.socket = self._connection.enter_context(
            connect(f"{node.url}/live{query}", max_size=None, max_queue=None, compression=compression, **options)
        )
        self.session = json.loads(self.socket.recv(LIMIT))
        assert self.session["type"] == "session", self.session
        self.events = queue.Queue()
        self.others = queue.Queue()
        self.cursor = {}
        self._ids = itertools.count(1)
        self._answers = {}
        self._closed = None
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        try:
            for text in self.socket:
                frame = json.loads(text)
                if frame["type"] in ("event", "cursor", "gap"):
                    self.events.put(frame)
                elif frame["type"] == "response" and frame.get("id") in self._answers:
                    self._answers[frame["id"]].put(frame)
                else:
                    self.others.put(frame)
        except ConnectionClosed:
            pass
        code, reason = self.socket.close_code, self.socket.close_reason
        self._closed = Gone(code, reason)
        for each in (self.events, self.others, *list(self._answers.values())):
            each.put(self._closed)

    @staticmethod
    def _take(source, within, what):
        try:
            taken = source.get(timeout=within)
        except queue.Empty:
            raise AssertionError(f"{what}: nothing within {within} s") from None
        if isinstance(taken, Gone):
            source.put(taken)
            raise taken
        return taken

    def send(self, frame):
        """Sends text and bytes unchanged, and other values as JSON."""
        self.socket.send(frame if isinstance(frame, (str, bytes)) else json.dumps(frame))

    def ask(self, method, within=LIMIT, **attributes):
        """Sends a request and returns the data of the response. Raises `Refused` if the node refuses it."""
        return self.ask_for(1, method, within, **attributes)[0]

    def ask_for(self, count, method, within=LIMIT, **attributes):
        """Like `ask`, for methods that send one response per topic."""
        return [self._data(frame) for frame in self._answers_to(count, method, within, attributes)]

    @staticmethod
    def _data(frame):
        if not frame["ok"]:
            raise Refused(frame)
        return frame["data"]

    def _answers_to(self, count, method, within, attributes):
        ident = f"q{next(self._ids)}"
        answers = self._answers[ident] = queue.Queue()
        if self._closed:
            raise self._closed
        try:
            self.send({"id": ident, "method": method, "attributes": attributes})
        except ConnectionClosed as error:
            raise Gone(self.socket.close_code, self.socket.close_reason) from error
        try:
            return [self._take(answers, within, f"an answer to {method}") for _ in range(count)]
        finally:
            del self._answers[ident]

    def create(self, topic, **attributes):
        return self.ask("create-topic", topicName=topic, **attributes)

    def publish(self, topic, message, **attributes):
        return self.ask("publish", topicName=topic, message=message, **attributes)

    def replicate(self, topic, message, **attributes):
        """Publishes a message and waits until a majority of nodes has it.

        On a busy machine, the node may not confirm the replication in time. This method then retries with the same
        message id, as the client libraries do."""
        attributes = {"messageId": str(uuid.uuid4()), "ack": "replicated"} | attributes
        deadline = time.monotonic() + LIMIT
        while True:
            try:
                return self.publish(topic, message, **attributes)
            except Refused as refusal:
                if refusal.code != "NOT_REPLICATED" or time.monotonic() > deadline:
                    raise

    def subscribe(self, topic, **attributes):
        """Subscribes and stores the cursor from the reply, as every client must."""
        data = self.ask("subscribe", topicName=topic, **attributes)
        wild = "+" in topic or "#" in topic
        for name, cursor in (data["cursor"] if wild else {topic: data["cursor"]}).items():
            self.cursor[name] = dict(cursor)
        return data

    def history(self, topic):
        """Returns all stored messages. Reads them page by page."""
        messages, since, more = [], "beginning", True
        while more:
            page = self.ask("history", topicName=topic, since=since, limit=1_000)
            messages += page["messages"]
            assert page["messages"] or not page["more"], "an empty page with more: true"
            since, more = page["cursor"], page["more"]
        return messages

    def event(self, within=LIMIT):
        """Returns the next message and advances the cursor. Fails if the node reports a gap, or skips an offset without
        reporting it."""
        while True:
            frame = self._take(self.events, within, "an event")
            place = self.cursor.setdefault(frame["topic"], {})
            if frame["type"] == "cursor":
                place.update(frame["cursor"])
                continue
            assert frame["type"] != "gap", f"a gap: {frame}"
            expected = place.get(frame["partition"], 0) + 1
            assert frame["offset"] == expected, f"expected offset {expected}, got {frame}"
            place[frame["partition"]] = frame["offset"]
            return frame

    def take(self, count, within=LIMIT):
        """Returns the next `count` messages. The timeout applies to each."""
        return [self.event(within) for _ in range(count)]

    def other(self, within=LIMIT):
        """Returns the next frame that is neither an event nor a response to `ask`."""
        return self._take(self.others, within, "a frame")

    def expect_close(self, within=LIMIT):
        """Waits until the node closes the connection, and returns the close code."""
        while True:
            try:
                self.other(within)
            except Gone as gone:
                return gone.code

    def expect_nothing_more(self):
        """Checks that no event is left. The request makes a round trip, so earlier events have arrived before its
        response."""
        self.ask("list-topic", within=LIMIT)
        assert self.events.empty(), self.events.get_nowait()

    def close(self):
        self._connection.close()


@contextmanager
def live(node, token=None, **options):
    client = Live(node, token, **options)
    try:
        yield client
    finally:
        client.close()

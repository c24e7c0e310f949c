"""A `/live` client on a plain socket. It checks every byte, and tests control when and how much it reads."""

import base64
import json
import os
import socket
import struct

from live import LIMIT


class Wire:
    """One connection with a small receive buffer. It reads only when `receive` is called."""

    def __init__(self, node, path="/live", buffer=None, token=None, subprotocol=None, answers_pings=True):
        """Turn `answers_pings` off if another thread sends, because a pong could land inside that thread's frame."""
        self._answers_pings = answers_pings
        host, port = node.front.split(":")
        self.socket = socket.socket()
        if buffer:
            # The buffer size must be set before connecting, because the TCP handshake announces the window.
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer)
        self.socket.settimeout(LIMIT)
        self.socket.connect((host, int(port)))
        self._held = bytearray()  # grows in place, because a large message can arrive in thousands of parts
        key = base64.b64encode(os.urandom(16)).decode()
        target = f"{path}?token={token}" if token else path
        offer = f"Sec-WebSocket-Protocol: {subprotocol}\r\n" if subprotocol else ""
        self.socket.sendall(
            f"GET {target} HTTP/1.1\r\nHost: {node.front}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            f"{offer}Sec-WebSocket-Key: {key}\r\nSec-WebSocket-Version: 13\r\n\r\n".encode()
        )
        while b"\r\n\r\n" not in self._held:
            self._held += self._some(4096)
        head, self._held = self._held.split(b"\r\n\r\n", 1)
        assert head.startswith(b"HTTP/1.1 101 "), head
        self.messages = []

    def _some(self, size):
        data = self.socket.recv(size)
        assert data, "the node has closed the connection"
        return data

    def say(self, method, **attributes):
        """Sends a request. If it has an id, its response arrives among the messages."""
        ident = attributes.pop("id", None)
        frame = {"method": method, "attributes": attributes, **({"id": ident} if ident else {})}
        self.socket.sendall(masked(0x81, json.dumps(frame).encode()))

    def receive(self, size=65_536):
        """Waits for data, reads at most `size` bytes, and returns all messages that are complete."""
        self._held += self._some(size)
        messages, place = [], 0
        while frame := whole(self._held, place):
            opcode, content, place = frame
            assert opcode in (0x81, 0x89, 0x8A), f"opcode {opcode:#x}: {content[:200]}"
            if opcode == 0x89 and self._answers_pings:
                self.socket.sendall(masked(0x8A, content))
            elif opcode == 0x81:
                messages.append(content.decode())
        del self._held[:place]
        return messages

    def answer(self, ident):
        """Reads until the response with this id arrives, checks that it succeeded, and returns its data. Skips all
        frames before it."""
        while True:
            for text in self.receive():
                frame = json.loads(text)
                if frame.get("id") == ident:
                    assert frame["ok"], frame
                    return frame["data"]

    def write_all(self, requests):
        """Sends requests that have an id, given as JSON texts, and checks that the node accepts all of them.

        On a busy machine an ack can time out. This is no failure, because the node still stores the change."""
        frames = [masked(0x81, request.encode()) for request in requests]
        self.socket.sendall(b"".join(frames))
        replies = []
        while len(replies) < len(frames):
            replies += [reply for reply in self.receive() if '"ok":' in reply]
        refusals = [reply for reply in replies if '"ok":true' not in reply and "outcome is unknown" not in reply]
        assert not refusals, refusals[0]

    def close(self):
        self.socket.close()


def masked(first, content):
    """Encodes a client frame of any length. The mask is zero, so the content stays readable."""
    size = len(content)
    if size < 126:
        length = bytes([0x80 | size])
    elif size < 65_536:
        length = b"\xfe" + struct.pack(">H", size)
    else:
        length = b"\xff" + struct.pack(">Q", size)
    return bytes([first]) + length + bytes(4) + content


def whole(data, place):
    """Decodes the first frame in a server's bytes. Returns opcode, content and the end position, or None if bytes are
    missing."""
    if len(data) < place + 2:
        return None
    start, size = place + 2, data[place + 1]
    assert size < 0x80, "a server must not mask its frames"
    if size > 125:
        wide = 2 if size == 126 else 8
        if len(data) < start + wide:
            return None
        size = int.from_bytes(data[start : start + wide], "big")
        start += wide
    if len(data) < start + size:
        return None
    return data[place], data[start : start + size], start + size


class Account:
    """Checks that a subscriber receives every offset of a topic as an event or in a gap. Only one node may publish to
    the topic."""

    def __init__(self, cursor, payload):
        self.place = dict(cursor)
        self._payload = payload
        self.events = self.gaps = self.missed = 0

    def take(self, text):
        """Checks one message: its offset must follow the previous one, and its data must be what was published."""
        frame = json.loads(text)
        if frame["type"] == "event":
            partition, offset = frame["partition"], frame["offset"]
            assert offset == self.place.get(partition, 0) + 1, f"after {self.place}: {text[:300]}"
            self.place[partition] = offset
            sent = self._payload(offset)
            assert f'"data":{sent},' in text, f"offset {offset} is not what was sent: {text[:300]}"
            self.events += 1
        elif frame["type"] == "gap":
            partition = frame["partition"]
            assert frame["from"] == self.place.get(partition, 0) + 1, f"after {self.place}: {text}"
            assert frame["to"] >= frame["from"], text
            self.place[partition] = frame["to"]
            self.gaps += 1
            self.missed += frame["to"] - frame["from"] + 1
        else:
            raise AssertionError(f"neither an event nor a gap: {text}")

    @property
    def last(self):
        return max(self.place.values(), default=0)

"""WebSocket clients for loads without subscribers, one for each protocol. `roost bench` cannot run these loads, because
it waits for deliveries. These clients wait for an acknowledgement of each message instead. They also provide the
requests that the client in storm.c sends."""

import json
import socket
import struct

from live import LIMIT
from wire import masked, whole

#: As a JSON string, this text has 128 bytes.
TEXT = "x" * 126
MESSAGE = json.dumps(TEXT).encode()
UPGRADED = b"HTTP/1.1 101 "


def upgrade(path, headers=""):
    """The request that opens a WebSocket connection."""
    return (
        f"GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n{headers}"
        "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    ).encode()


class Publisher:
    """A client of one server. Its connection ends with the `with` block."""

    #: The first byte of each frame: binary or text.
    opcode = 0x82
    #: Bytes that occur once in each acknowledgement.
    ack = None
    #: Bytes that occur only in refusals.
    refusals = ()

    def __init__(self, server):
        self.server = server
        self._socket = None
        self._received = b""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._close()

    def create(self, topics):
        """Creates topics, if the server needs this."""

    def publish(self, topics, count=1):
        """Sends `count` messages to each topic in one write, and waits until all are acknowledged."""
        frames = b"".join(masked(self.opcode, self._encode(topic)) * count for topic in topics)
        self._exchange(frames, self.ack, len(topics) * count)

    def check_retained(self, topic, count):
        """Fails if the server does not retain the expected number of messages. Does nothing unless a subclass overrides
        it."""

    def subscription_steps(self, topic):
        """How a new connection subscribes: pairs of a request, and bytes that occur in the successful reply."""
        raise NotImplementedError

    def _encode(self, topic):
        raise NotImplementedError

    def _close(self):
        if self._socket:
            self._socket.close()

    def _connect(self, path, headers=""):
        self._close()
        self._socket = socket.create_connection(("127.0.0.1", self.server.port), timeout=LIMIT)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Closing with a reset frees the port at once. Some loads open more connections than there are ports.
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self._socket.sendall(upgrade(path, headers))
        self._received = b""
        while b"\r\n\r\n" not in self._received:
            self._receive()
        head, self._received = self._received.split(b"\r\n\r\n", 1)
        if UPGRADED not in head:
            raise RuntimeError(f"the upgrade was refused: {head[:300]!r}")

    def _receive(self):
        data = self._socket.recv(65_536)
        if not data:
            raise RuntimeError("the server closed the connection")
        self._received += data

    def _exchange(self, frames, ack, count=1):
        """Sends frames, and reads until `ack` has arrived `count` times. Returns the joined payloads."""
        self._socket.sendall(frames)
        replies = bytearray()
        while replies.count(ack) < count:
            self._receive()
            place = 0
            while frame := whole(self._received, place):
                opcode, payload, place = frame
                if opcode == 0x89:
                    self._socket.sendall(masked(0x8A, payload))
                else:
                    replies += payload
            self._received = self._received[place:]
            for refusal in self.refusals:
                if refusal in replies:
                    raise RuntimeError(f"a request was refused: {bytes(replies[replies.index(refusal) :][:300])!r}")
        return replies


class LivePublisher(Publisher):
    """Roost's JSON protocol, by default with the ack `accepted`."""

    opcode = 0x81
    ack = b'"type":"response"'
    refusals = (b'"ok":false',)

    def __init__(self, server, **attributes):
        """Adds the attributes to every publish."""
        super().__init__(server)
        self._attributes = attributes

    def __enter__(self):
        self._connect("/live")
        return self

    def create(self, topics):
        requests = [self._request("create-topic", topic, durability=self.server.durability) for topic in topics]
        self._exchange(b"".join(masked(self.opcode, request) for request in requests), self.ack, len(topics))

    def check_retained(self, topic, count):
        # A message with the ack `accepted` may not be in the log yet. Once a later message has the ack `stored`, all
        # earlier messages are in the log.
        self._exchange(masked(self.opcode, self._request("publish", topic, message=TEXT, ack="stored")), self.ack)
        reply = self._exchange(masked(self.opcode, self._request("get-topic", topic)), self.ack)
        retained = json.loads(reply)["data"]["messages"]
        if retained != count + 1:
            raise RuntimeError(f"{retained} of {count + 1} messages are retained")

    def subscription_steps(self, topic):
        if self.server.subscribes_in_url:
            return [(upgrade(f"/live?topics={topic}"), b'"ok":true')]
        return [(upgrade("/live"), UPGRADED), (masked(self.opcode, self._request("subscribe", topic)), b'"ok":true')]

    def _encode(self, topic):
        return self._request("publish", topic, message=TEXT, **self._attributes)

    @staticmethod
    def _request(method, topic, **attributes):
        request = {"id": 1, "method": method, "attributes": {"topicName": topic, **attributes}}
        return json.dumps(request, separators=(",", ":")).encode()


class PlainPublisher(Publisher):
    """The protocol of the loop in C. The path names the topic, so each topic needs a new connection."""

    opcode = 0x81
    ack = b"ok"
    _topic = None

    def publish(self, topics, count=1):
        for topic in topics:
            if topic != self._topic:
                self._connect(self._path(topic))
                self._topic = topic
            super().publish([topic], count)

    def subscription_steps(self, topic):
        return [(upgrade(f"/sub/{topic}"), UPGRADED)]

    def _path(self, topic):
        return f"/log/{topic}" if self.server.retains else f"/ack/{topic}"

    def _encode(self, topic):
        return MESSAGE


class NchanPublisher(PlainPublisher):
    ack = b"queued messages"

    def _path(self, topic):
        return f"/pub/{topic}"

    def _receive(self):
        # nchan sends its replies with Nagle's algorithm, so a delayed TCP acknowledgement would stall them for 40 ms.
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        super()._receive()


class MQTTPublisher(Publisher):
    """MQTT 3.1.1 at quality of service 1. All packets have the identifier 1, which mosquitto accepts."""

    ack = b"\x40\x02\x00\x01"
    _headers = "Sec-WebSocket-Protocol: mqtt\r\n"
    #: CONNECT with a clean session and without keep-alive (§3.1).
    _greeting = masked(Publisher.opcode, b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x00\x00\x00")

    def __enter__(self):
        self._connect("/mqtt", self._headers)
        # The reply is CONNACK (§3.2).
        self._exchange(self._greeting, b"\x20\x02\x00\x00")
        return self

    def subscription_steps(self, topic):
        # SUBSCRIBE at quality of service 0 (§3.8), then SUBACK (§3.9).
        body = b"\x00\x01" + len(topic).to_bytes(2, "big") + topic.encode() + b"\x00"
        subscribe = masked(self.opcode, bytes([0x82, len(body)]) + body)
        return [(upgrade("/mqtt", self._headers), UPGRADED), (self._greeting + subscribe, b"\x90\x03\x00\x01\x00")]

    def _encode(self, topic):
        body = len(topic).to_bytes(2, "big") + topic.encode() + b"\x00\x01" + MESSAGE
        return bytes([0x33 if self.server.retains else 0x32, len(body) & 0x7F | 0x80, len(body) >> 7]) + body


class NatsPublisher(Publisher):
    """Core NATS in verbose mode. To retain messages, it uses one JetStream stream with a subject for each topic."""

    ack = b"+OK"
    refusals = (b"-ERR", b'"error"')

    def __enter__(self):
        self._connect("/")
        options = json.dumps({"verbose": not self.server.retains})
        self._exchange(masked(self.opcode, f"CONNECT {options}\r\nSUB reply 1\r\nPING\r\n".encode()), b"PONG")
        if self.server.retains:
            stream = json.dumps({"name": "BENCH", "subjects": ["bench.>"], "storage": "file"})
            request = f"PUB $JS.API.STREAM.CREATE.BENCH reply {len(stream)}\r\n{stream}\r\n"
            self._exchange(masked(self.opcode, request.encode()), b'"created"')
            self.ack = b'"seq"'
        return self

    def subscription_steps(self, topic):
        request = f'CONNECT {{"verbose":false}}\r\nSUB bench.{topic} 1\r\nPING\r\n'
        return [(upgrade("/"), UPGRADED), (masked(self.opcode, request.encode()), b"PONG")]

    def _encode(self, topic):
        reply = " reply" if self.server.retains else ""
        return f"PUB bench.{topic}{reply} {len(MESSAGE)}\r\n".encode() + MESSAGE + b"\r\n"

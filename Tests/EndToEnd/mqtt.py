"""A small MQTT client that sends exactly the packets that a test asks for, and acknowledges nothing by itself."""

import io
import socket
import struct
from dataclasses import dataclass

from cluster import LIMIT
from crowd import address

PUBACK, PUBREC, PUBREL, PUBCOMP, DISCONNECT = 0x40, 0x50, 0x62, 0x70, 0xE0
PINGREQ, PINGRESP, AUTH = 0xC0, 0xD0, 0xF0


def sized(body):
    """Prefixes bytes with their length as a variable byte integer."""
    length, prefix = len(body), b""
    while length > 127:
        length, prefix = length >> 7, prefix + bytes([length & 127 | 128])
    return prefix + bytes([length]) + body


def read_sized(take):
    """Reads what `sized` has written. `take(count)` must return the next `count` bytes."""
    length = 0
    for shift in (0, 7, 14, 21):
        byte = take(1)[0]
        length |= (byte & 127) << shift
        if byte < 128:
            break
    return take(length)


def field(text):
    data = text.encode() if isinstance(text, str) else text
    return struct.pack(">H", len(data)) + data


def packet(first, body=b""):
    return bytes([first]) + sized(body)


def seconds(identifier, value):
    return struct.pack(">BL", identifier, value)


LASTING = seconds(0x11, 3_600)


@dataclass
class Will:
    topic: str
    payload: bytes = b"gone"
    delay: int = 0
    retain: bool = False


@dataclass
class Message:
    topic: str
    payload: bytes
    qos: int
    retain: bool
    duplicate: bool
    id: int
    properties: bytes


class Packets:
    """Encodes the packets of one protocol level: 3, 4 (for 3.1.1) or 5."""

    def __init__(self, version=5):
        self.version = version

    def _properties(self, properties=b""):
        return sized(properties) if self.version == 5 else b""

    def connect(self, name="", clean=True, keep_alive=0, properties=b"", will=None, user=None, password=None):
        flags, rest = clean << 1, self._properties(properties) + field(name)
        if will:
            flags |= 0x0C | will.retain << 5
            rest += self._properties(seconds(0x18, will.delay)) + field(will.topic) + field(will.payload)
        for flag, value in ((0x80, user), (0x40, password)):
            if value is not None:
                flags, rest = flags | flag, rest + field(value)
        protocol = field("MQIsdp" if self.version == 3 else "MQTT")
        return packet(0x10, protocol + struct.pack(">BBH", self.version, flags, keep_alive) + rest)

    def publish(self, topic, payload, qos=0, retain=False, properties=b"", id=1):
        head = field(topic) + (struct.pack(">H", id) if qos else b"") + self._properties(properties)
        return packet(0x30 | qos << 1 | retain, head + payload)

    def subscribe(self, filter, options=0, properties=b""):
        return packet(0x82, b"\0\1" + self._properties(properties) + field(filter) + bytes([options]))

    def subscribe_all(self, subscriptions):
        """One SUBSCRIBE for a list of filters and their options."""
        filters = b"".join(field(filter) + bytes([options]) for filter, options in subscriptions)
        return packet(0x82, b"\0\1" + self._properties() + filters)

    def unsubscribe(self, filter):
        return packet(0xA2, b"\0\1" + self._properties() + field(filter))


def acknowledgement(kind, id):
    return packet(kind, struct.pack(">H", id))


class Client:
    """Connects to a node's main port. `code` and `present` are the fields of CONNACK."""

    def __init__(self, node, name="", version=5, pipelined=b"", **options):
        self.packets = Packets(version)
        self.socket = socket.create_connection(address(node), LIMIT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._input = self.socket.makefile("rb")
        self._messages = []
        self.send(self.packets.connect(name, **options), pipelined)
        first, self.connack = self.read()
        if first != 0x20:
            raise ConnectionError("the node sent no CONNACK")
        self.present, self.code = self.connack[:2]

    def send(self, *packets):
        self.socket.sendall(b"".join(packets))

    def _take(self, count):
        data = self._input.read(count)
        if len(data) < count:
            raise ConnectionError("the node closed the connection")
        return data

    def read(self):
        """Returns the first byte and the body of the next packet. The body of a PUBLISH is a `Message`."""
        first = self._take(1)[0]
        body = read_sized(self._take)
        return first, self._parse(first, body) if first >> 4 == 3 else body

    def _parse(self, first, body):
        end, qos = 2 + int.from_bytes(body[:2]), first >> 1 & 3
        topic, rest, id, properties = body[2:end].decode(), body[end:], 0, b""
        if qos:
            id, rest = int.from_bytes(rest[:2]), rest[2:]
        if self.packets.version == 5:
            stream = io.BytesIO(rest)
            properties, rest = read_sized(stream.read), stream.read()
        return Message(topic, rest, qos, bool(first & 1), bool(first & 8), id, properties)

    def expect(self, wanted):
        """Returns the body of the next packet that is not a PUBLISH. PUBLISH packets are queued for the method
        `message`."""
        while True:
            first, body = self.read()
            if not isinstance(body, Message):
                assert first == wanted, (hex(first), body)
                return body
            self._messages.append(body)

    def message(self):
        message = self._messages.pop(0) if self._messages else self.read()[1]
        assert isinstance(message, Message), message
        return message

    def subscribe(self, *arguments):
        """Returns the reason code."""
        self.send(self.packets.subscribe(*arguments))
        return self.expect(0x90)[-1]

    def publish(self, topic, payload, qos=1, **options):
        """Publishes a message, and exchanges the acknowledgements that its QoS requires. Returns the reason code."""
        self.send(self.packets.publish(topic, payload, qos, **options))
        code = int.from_bytes(self.expect(PUBACK if qos == 1 else PUBREC)[2:3]) if qos else 0
        if qos == 2 and not code:
            self.send(acknowledgement(PUBREL, 1))
            self.expect(PUBCOMP)
        return code

    def await_close(self):
        assert self._input.read() == b""

    def disconnect(self):
        self.send(packet(DISCONNECT))
        self._input.read()
        self.close()

    def close(self):
        self._input.close()
        self.socket.close()


def hostile_packets(inputs, chance):
    """Returns a CONNECT and further packets with extreme values. Some of them are damaged."""

    def properties(*choices):
        return b"".join(each for each in choices if inputs.often(0.3))

    def extreme(identifier):
        return seconds(identifier, chance.choice([0, 1, 2**32 - 1]))

    def topic():
        return chance.choice([inputs.topic().encode("utf-8", "replace")[:65_535], "hostile/mqtt", "hostile/" * 8_000])

    def filter():
        return chance.choice([topic(), "#", "hostile/+", "$share/g/hostile/#", "$SYS/#", "+/" * 127 + "#"])

    def publish():
        extras = properties(extreme(0x02), b"\x23\0\1", (b"\x26" + field(":retain") * 2) * chance.choice([1, 300]))
        payload = chance.randbytes(chance.choice([0, 10, 100_000]))
        return encode.publish(topic(), payload, chance.randrange(3), inputs.often(0.3), extras, chance.randint(1, 4))

    encode = Packets(chance.choice([3, 4, 5, 5]))
    will = Will(topic(), delay=chance.choice([0, 1, 2**32 - 1]), retain=True) if inputs.often(0.3) else None
    limits = properties(extreme(0x11), b"\x21\0\1", b"\x22\xff\xff", seconds(0x27, 40))
    login = ("eve", inputs.token().encode("utf-8", "replace")[:65_535]) if inputs.secret and inputs.often(0.8) else ()
    packets = [encode.connect(chance.choice("abc"), inputs.flag(), chance.choice([0, 1, 65_535]), limits, will, *login)]
    makers = [
        publish,
        publish,
        lambda: encode.subscribe(filter(), chance.randrange(3), properties(b"\x0b\xff\xff\xff\x7f")),
        lambda: packet(PINGREQ),
        lambda: encode.unsubscribe(filter()),
        lambda: acknowledgement(chance.choice([PUBACK, PUBREC, PUBREL, PUBCOMP]), chance.choice([1, 2, 65_535])),
    ]
    packets += [chance.choice(makers)() for _ in range(chance.choice([1, 10, 50]))]
    if inputs.often(0.3):
        packets.append(packet(chance.choice([DISCONNECT, AUTH]), inputs.one(b"", b"\x04" + sized(extreme(0x11)))))
    if inputs.often(0.5):
        index = chance.randrange(len(packets))
        place = chance.randrange(min(40, len(packets[index])))
        packets[index] = packets[index][:place] + chance.randbytes(1) + packets[index][place + 1 :]
    return packets

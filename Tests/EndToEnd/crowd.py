"""Raw sockets for handshakes and frames that no library would send, one at a time or thousands at once."""

import base64
import http.client
import os
import resource
import select
import socket
import struct
import time

from cluster import eventually
from live import LIMIT

# The errors of an HTTP request whose connection the node has closed.
DISCONNECTED = (OSError, http.client.HTTPException)


def address(node):
    host, port = node.front.split(":")
    return host, int(port)


def upgrade(node, path="/live", *lines, leave_out=()):
    """The HTTP request that opens a WebSocket. `lines` replace the default headers with the same name."""
    fields = {
        "Host": node.front, "Upgrade": "websocket", "Connection": "Upgrade", "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": base64.b64encode(os.urandom(16)).decode(),
    }  # fmt: skip
    fields.update(line.split(": ", 1) for line in lines)
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items() if name not in leave_out)
    return f"GET {path} HTTP/1.1\r\n{head}\r\n".encode()


def connection(node):
    return socket.create_connection(address(node), LIMIT)


def narrow_connection(node):
    """Opens a connection with the TCP segment size of Ethernet, instead of the 64 KiB of loopback.

    Smaller segments give the node a smaller send buffer, so a test needs far less output to fill it."""
    wire = socket.socket()
    wire.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1_460)
    wire.settimeout(LIMIT)
    wire.connect(address(node))
    return wire


def raw(node, path="/live", *lines, dial=connection):
    """Opens a WebSocket and returns its raw socket, for frames that no library would send."""
    wire = dial(node)
    wire.sendall(upgrade(node, path, *lines))
    stream = wire.makefile("rb")
    assert b" 101 " in stream.readline()
    while stream.readline() != b"\r\n":
        pass
    return wire, stream


def response(node, request):
    """Sends raw bytes and reads until the connection ends. Returns the status (0 if there is none), headers and
    body."""
    with connection(node) as wire:
        wire.sendall(request)
        answer = b""
        try:
            while part := wire.recv(65_536):
                answer += part
        except ConnectionResetError:
            pass
    return parsed(answer)


def parsed(answer):
    head, _, body = answer.partition(b"\r\n\r\n")
    first, *lines = head.decode("latin-1").split("\r\n")
    fields = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
    return int(first.split(" ")[1]) if first.startswith("HTTP/1.1 ") else 0, fields, body


def frame(stream):
    """Like `any_frame`, but skips pings. The node pings on a fixed schedule, so even a new connection can get one."""
    while (received := any_frame(stream)) and received[0] == 0x09:
        pass
    return received


def any_frame(stream):
    """Reads the next frame. Returns opcode and content, or None at the end of the stream."""
    head = stream.read(2)
    if len(head) < 2:
        return None
    length = head[1] & 0x7F
    if length == 126:
        (length,) = struct.unpack(">H", stream.read(2))
    elif length == 127:
        (length,) = struct.unpack(">Q", stream.read(8))
    return head[0] & 0x0F, stream.read(length)


def close_code(stream):
    """Reads frames until the node's close frame, and returns the close code."""
    while True:
        opcode, content = frame(stream)
        if opcode == 8:
            return struct.unpack(">H", content[:2])[0]


def reset(wire):
    """Closes the connection with a TCP reset, so that no port stays in TIME_WAIT."""
    wire.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    wire.close()


def raise_own_limit():
    """Raises this process' limit of open files to the hard limit."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard


class Crowd:
    """Many sockets that share one epoll.

    Each socket is driven by a generator, `talk`. The generator receives the incoming bytes (b"" at the end of the
    connection), and yields the bytes to send, or None. When the generator returns, the socket stays open, unless the
    return value is "close"."""

    def __init__(self, node, small_buffers=False):
        self.node = node
        self.small_buffers = small_buffers
        self.poll = select.epoll()
        self.wires = {}
        self.busy = 0

    def add(self, talk):
        wire = socket.socket()
        wire.setblocking(False)
        if self.small_buffers:
            wire.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
            wire.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
        wire.connect_ex(address(self.node))
        self.wires[wire.fileno()] = [wire, talk, b"", False]
        self.poll.register(wire.fileno(), select.EPOLLIN | select.EPOLLOUT)
        self.busy += 1

    def run(self, within=LIMIT * 4):
        """Runs until every generator has returned."""
        deadline = time.monotonic() + within
        while self.busy:
            assert time.monotonic() < deadline, f"{self.busy} connections are not done within {within} s"
            for number, event in self.poll.poll(0.2, 4_096):
                self._step(number, event)

    def _step(self, number, event):
        entry = self.wires[number]
        wire, talk, rest, is_begun = entry
        came = None
        if event & (select.EPOLLIN | select.EPOLLHUP | select.EPOLLERR):
            try:
                came = wire.recv(65_536)
            except BlockingIOError:
                came = None
            except OSError:
                came = b""
        try:
            if not is_begun:
                entry[3] = True
                rest += next(talk) or b""
            if came is not None:
                rest += talk.send(came) or b""
        except StopIteration as done:
            self.poll.unregister(number)
            self.busy -= 1
            if done.value == "close":
                wire.close()
                del self.wires[number]
            return
        if rest:
            try:
                rest = rest[wire.send(rest):]
            except BlockingIOError:
                pass
            except OSError:
                rest = b""
        entry[2] = rest
        wanted = select.EPOLLIN | (select.EPOLLOUT if rest else 0)
        self.poll.modify(number, wanted)

    def end(self):
        """Resets every connection that is still open."""
        self.poll.close()
        for wire, *_ in self.wires.values():
            reset(wire)
        self.wires = {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.end()


def closed(node, reason):
    """The number of connections that the node closed for this reason."""
    return node.metric("roost_connections_closed_total", reason=reason)


def despite_eviction(node, request):
    """Returns the result of `request`. Repeats it if the node closes its connection or ends its session, as it may in
    a memory shortage."""
    ended = "the session ended before the answer: the node is short of memory"

    def attempt():
        assert node.process.poll() is None, node.tail()
        try:
            result = request()
        except DISCONNECTED:
            return None
        return None if ended in str(result) else [result]

    return eventually("the node answers", attempt)[0]


def evicted(node):
    """The number of connections that the node closed to free memory."""
    return despite_eviction(node, lambda: closed(node, "memory"))


def refused(node, reason):
    """The number of WebSocket upgrades that the node refused for this reason."""
    return node.metric("roost_websockets_refused_total", reason=reason)

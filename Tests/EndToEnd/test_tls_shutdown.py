"""A node survives if it evicts a TLS connection while it sends `close_notify` on that connection."""

import contextlib
import socket
import ssl

import pytest

from bystanders import MEBIBYTE
from certificates import needs_openssl
from crowd import connection, despite_eviction, frame, raise_own_limit, reset, upgrade
from mqtt import Packets
from node_threads import frozen, named_threads
from test_floods import dial
from test_tls import Secure
from wire import masked

MEMORY = 64 * MEBIBYTE
# The unfinished messages of this many clients are far more than the node can hold.
FILLERS = 2_000
UNFINISHED = masked(0x01, b" " * 60_000)
PING = masked(0x89, b"echo")


class Client:
    """A TLS client that decides itself when its records reach the socket."""

    def __init__(self, wire, context):
        self.wire, self.input, self.output = wire, ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.input, self.output, server_hostname="127.0.0.1")
        self._complete(self.tls.do_handshake)

    def _complete(self, operation):
        while True:
            try:
                return operation()
            except ssl.SSLWantReadError:
                self.wire.sendall(self.output.read())
                if received := self.wire.recv(65_536):
                    self.input.write(received)
                else:
                    self.input.write_eof()

    def ask(self, request, until):
        self.tls.write(request)
        answer = b""
        while until not in answer:
            if not (part := self._complete(self.tls.read)):
                raise ConnectionError(answer)
            answer += part

    def leave(self, *records):
        """Sends the records and `close_notify` at once, and closes. The node's second write will then fail."""
        for record in records:
            self.tls.write(record)
        with contextlib.suppress(ssl.SSLWantReadError):
            self.tls.unwrap()
        self.wire.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        self.wire.sendall(self.output.read())
        self.wire.close()


def fill_until_critical(node, stack):
    """Opens connections with small unfinished messages, until the event loop evicts or refuses one."""
    with contextlib.suppress(ConnectionError):
        for _ in range(FILLERS):
            wire = connection(node)
            stack.callback(reset, wire)
            wire.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            wire.sendall(upgrade(node))
            if b" 101 " not in wire.recv(4_096):
                return
            with wire.makefile("rb") as stream:
                wire.sendall(UNFINISHED)
                # The node checks its memory after it has answered the first ping.
                for _ in range(2):
                    wire.sendall(PING)
                    while (answer := frame(stream)) != (0x0A, b"echo"):
                        if answer is None:
                            return
        pytest.fail("the shortage did not become critical")


@needs_openssl
def test_an_eviction_during_a_failed_close_notify_does_not_crash_the_node(tmp_path):
    def await_shutdown_timers():
        """Ignores the `close_notify` after a refusal. The timer that ends this connection follows all earlier ones."""
        with dial(secure.address) as wire:
            Client(wire, context).ask(upgrade(node, "/live", "Sec-WebSocket-Version: 1"), until=b"\r\n\r\n")
            while wire.recv(65_536):
                pass

    if raise_own_limit() < 2 * FILLERS:
        pytest.skip("the limit on open files is too low")
    limits = f"memory-bytes: {MEMORY}, head-seconds: 60, ping-seconds: 600, pong-seconds: 1200"
    (tmp_path / "roost.yaml").write_text(f"loops: 1\nlimits: {{{limits}}}\n")
    secure = Secure(tmp_path, "--config", str(tmp_path / "roost.yaml"))
    node, context = secure.node, secure.authority.context(ssl.TLSVersion.TLSv1_3)
    with secure.cluster, contextlib.ExitStack() as stack:
        clients = []
        for number in range(5):
            client = Client(stack.enter_context(dial(secure.address)), context)
            client.ask(upgrade(node, "/mqtt", "Sec-WebSocket-Protocol: mqtt"), until=b"\r\n\r\n")
            client.ask(masked(0x82, Packets(4).connect(f"client{number}")), until=b"\x20\2\0\0")
            # Small reads shrink the node's receive buffer to 1 KiB.
            for _ in range(3):
                client.ask(PING, until=b"echo")
            clients.append(client)
        # The memory guard would end the shortage too early.
        with contextlib.ExitStack() as fillers, frozen(named_threads(node, "roost-memory")[0], is_loop=False):
            fill_until_critical(node, fillers)
            for client in clients:
                # Reads of 1 and 2 KiB reach the invalid opcode. The node reads the rest inside its failed write. The
                # empty messages pause decoding, so the second record waits. It exceeds the 4 KiB that a critical
                # shortage allows, although no single read does.
                with contextlib.suppress(ConnectionError):
                    client.leave(masked(0x82, b"") * 260 + masked(0x83, b""), bytes(4_500))
            despite_eviction(node, lambda: node.call("GET", "/healthz"))
        despite_eviction(node, await_shutdown_timers)
        despite_eviction(node, lambda: node.call("GET", "/healthz"))

"""Runs several hostile clients against one node. They have their own process, so that they do not slow down the clients
that check the node.

The process reads its task as JSON from standard input. It writes everything it sends to a journal, one line each."""

import itertools
import json
import random
import select
import socket
import sys
import threading
import time

from centrifugo import as_protobuf, hostile_call, hostile_commands
from cluster import Node
from crowd import address, reset, upgrade
from hostile_inputs import STREAMS, TABLE, Inputs, Known, quoted, written
from mqtt import hostile_packets
from wire import masked

# The endpoints to attack, each with its method of `Inputs` and its relative frequency. The patterns are those of
# DialectTable.
ENDPOINTS = {
    "/live": ("live", 10), "/api/v1/stream": ("rusty", 5), "/ws": ("sqlatte", 5), "/graphql/ws": ("graphql_message", 5),
    "/app/app-key": ("pusher", 4),
    "/ws/chat": ("chat", 1), "/ws/chat/": ("chat", 3), "/ws/streams": ("chat", 1), "/ws/streams/": ("chat", 1),
    "/mqtt": ("mqtt", 4),
    "/api/v1/metrics/stream": ("rusty", 1), "/api/v1/documents/collections/*/watch": ("rusty", 2),
    "/environment/*/proxy/api/ws/v2/sql/execute": ("lenses", 2),
    "/api/v1/environments/*/proxy/api/ws/v2/sql/execute": ("lenses", 2),
    "/connection/websocket": ("centrifugo", 5), "/connection/uni_sse": ("centrifugo", 1),
    "/events": ("stream", 3), "HTTP": ("request", 8), "/graphql": ("graphql_http", 3),
    "/apps/*": ("pusher_api", 2), "/api/*": ("centrifugo_api", 2),
}  # fmt: skip
CLIENTS = 8
# How many old connections each client keeps open while it opens new ones. It no longer reads from the old ones.
KEPT = 12


class Client(threading.Thread):
    """Opens one connection after another, and sends valid and invalid input for the endpoint."""

    def __init__(self, node, known, secret, seed, number, until, journal):
        super().__init__(daemon=True)
        self.node, self.number, self.until, self.journal = node, number, until, journal
        self.chance = random.Random(f"{seed}/{number}")
        self.inputs = Inputs(known, self.chance, secret)
        self.kept = []
        self.said = 0
        self.has_finished = False

    def run(self):
        while time.monotonic() < self.until:
            (endpoint,) = self.chance.choices(list(ENDPOINTS), [weight for _, weight in ENDPOINTS.values()])
            maker = ENDPOINTS[endpoint][0]
            try:
                wire = socket.create_connection(address(self.node), 5)
                wire.settimeout(5)
                attack = getattr(self, f"_{maker}", self._talk)
                attack(wire, endpoint, maker)
                self._leave(wire)
            except OSError:
                pass  # The node may refuse, close or ignore a connection.
        self.has_finished = True

    def _in_time(self, items):
        """Stops a series of inputs when the time is over. On a busy machine, a whole series can take a minute."""
        return itertools.takewhile(lambda _: time.monotonic() < self.until, items)

    def _note(self, endpoint, data):
        self.said += 1
        text = data if isinstance(data, str) else data.decode("latin-1")
        shown = text if len(text) < 2_000 else f"{text[:1_500]}… {len(text)} characters … {text[-300:]}"
        self.journal.write(json.dumps([round(time.time(), 3), self.number, endpoint, shown]) + "\n")
        self.journal.flush()

    def _token(self):
        return f"?token={quoted(self.inputs.token())}" if self.inputs.secret and self.inputs.often(0.95) else ""

    def _talk(self, wire, endpoint, maker):
        query = "&".join(filter(None, [self._token().removeprefix("?"), self.inputs.url_parameters(endpoint)]))
        path = endpoint.replace("*", quoted(self.inputs.topic() or "x")) + (f"?{query}" if query else "")
        protocol = ["Sec-WebSocket-Protocol: graphql-transport-ws"] if maker == "graphql_message" else []
        self._note(endpoint, path)
        wire.sendall(upgrade(self.node, path, *protocol))
        self.inputs.greeting = wire.recv(65_536)
        if b" 101 " not in self.inputs.greeting:
            return
        if maker == "pusher" and b"pusher:" not in self.inputs.greeting:
            self.inputs.greeting += wire.recv(65_536)  # Signatures need the socket id from the first frame.
        if protocol:
            wire.sendall(masked(0x81, b'{"type":"connection_init"}'))
        frames = []
        for _ in self._in_time(range(1 if maker == "lenses" else self.chance.choice([1, 3, 10, 50]))):
            text = getattr(self.inputs, maker)()
            self._note(endpoint, text)
            frames.append(self._framed(text.encode("utf-8", "replace")))
            # Sometimes sends several frames in one write, and sometimes reads the responses in between.
            if self.inputs.often(0.7):
                wire.sendall(b"".join(frames))
                frames = []
            if self.inputs.often(0.5):
                self._drain(wire, 0)
        wire.sendall(b"".join(frames))
        if self.inputs.often(0.5):
            self._drain(wire, 0.2)

    def _mqtt(self, wire, endpoint, _):
        is_framed = self.inputs.often(0.7)
        if is_framed:
            wire.sendall(upgrade(self.node, endpoint + self._token(), "Sec-WebSocket-Protocol: mqtt"))
            wire.recv(65_536)
        for packet in self._in_time(hostile_packets(self.inputs, self.chance)):
            self._note(endpoint, packet)
            wire.sendall(masked(0x82, packet) if is_framed else packet)
        self._drain(wire, 0.2)

    def _framed(self, data):
        if self.inputs.often(0.005):
            return masked(self.chance.choice([0x82, 0x83, 0xC1, 0x01, 0x80, 0x88, 0x89]), data[:100])
        if self.inputs.often(0.05) and len(data) > 2:
            middle = self.chance.randrange(1, len(data))
            return masked(0x01, data[:middle]) + masked(0x89, b"") + masked(0x80, data[middle:])
        return masked(0x81, data)

    def _request(self, wire, endpoint, _):
        self._send_requests(wire, endpoint, self.inputs.request)

    def _graphql_http(self, wire, endpoint, _):
        self._send_requests(wire, endpoint, self.inputs.graphql_request)

    def _pusher_api(self, wire, endpoint, _):
        self._send_requests(wire, endpoint, self.inputs.pusher_request)

    def _centrifugo_api(self, wire, endpoint, _):
        def request():
            method, body = hostile_call(self.inputs)
            return "POST", f"/api/{method}", {"X-API-Key": self.inputs.known.admin or "x"}, written(body).encode()

        self._send_requests(wire, endpoint, request)

    def _send_requests(self, wire, endpoint, make):
        for _ in self._in_time(range(self.chance.choice([1, 5, 20]))):
            method, target, headers, body = make()
            if body and self.inputs.often(0.95):
                headers["Content-Type"] = "application/json"
            if self.inputs.secret and self.inputs.often(0.95):
                headers["Authorization"] = f"Bearer {quoted(self.inputs.token())}"
            fields = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
            start = f"{method} {target} HTTP/1.1\r\nHost: localhost\r\n"
            head = f"{start}{fields}Content-Length: {len(body)}\r\n\r\n".encode()
            self._note(endpoint, head + body)
            wire.sendall(head + body)
            if self.inputs.often(0.8):
                self._drain(wire, 0.1)

    def _stream(self, wire, endpoint, _):
        token = self._token().removeprefix("?")
        head = f"GET /events?{self.inputs.stream()}&{token} HTTP/1.1\r\nHost: localhost\r\n"
        if self.inputs.often(0.2):
            head += f"Last-Event-ID: {quoted(self.inputs.text())[:10_000]}\r\n"
        self._note(endpoint, head)
        wire.sendall(f"{head}\r\n".encode())
        self._drain(wire, 0.2)

    def _centrifugo(self, wire, endpoint, _):
        commands = hostile_commands(self.inputs, self.chance)
        if endpoint.endswith("sse"):
            target = f"{endpoint}?cf_connect={quoted(written(next(commands)['connect']))}"
            self._note(endpoint, target)
            wire.sendall(f"GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            return self._drain(wire, 0.2)
        is_binary = self.inputs.often(0.3)
        wire.sendall(upgrade(self.node, endpoint + ("?format=protobuf" if is_binary else "")))
        wire.recv(65_536)
        for command in self._in_time(commands):
            data = as_protobuf(command, self.chance) if is_binary else written(command).encode("utf-8", "replace")
            self._note(endpoint, data)
            wire.sendall(masked(0x82, data) if is_binary else self._framed(data))
        self._drain(wire, 0.2)

    def _drain(self, wire, timeout):
        """Reads the available data, up to some megabytes."""
        for _ in range(50):
            if not select.select([wire], [], [], timeout)[0]:
                return
            if not wire.recv(262_144):
                raise ConnectionError

    def _leave(self, wire):
        """Leaves the connection while requests are in flight. Sends a reset, a close frame or a half-close, or keeps
        the connection open."""
        end = self.chance.choice(["reset", "reset", "close", "half", "keep", "keep"])
        if end == "reset":
            return reset(wire)
        if end == "close":
            wire.sendall(masked(0x88, b"\x03\xe8"))
            return wire.close()
        if end == "half":
            wire.shutdown(socket.SHUT_WR)
        self.kept.append(wire)
        if len(self.kept) > KEPT:
            reset(self.kept.pop(self.chance.randrange(KEPT)))


def prepare(node, admin):
    """Creates topics of every kind with some messages. All users may access them."""
    for name in STREAMS:
        node.call("POST", "/api/v1/topics", {"name": name}, admin)
    node.call("POST", "/api/v1/topics", {"name": TABLE, "kind": "table"}, admin)
    node.call("POST", "/api/v1/topics", {"name": "hostile/memory", "durability": "memory"}, admin)
    for number in range(300):
        message = {"message": {"n": number, "text": "x" * number}}
        node.call("POST", f"/api/v1/topics/{quoted(STREAMS[number % len(STREAMS)])}/messages", message, admin)


def main():
    wanted = json.load(sys.stdin)
    node = Node.__new__(Node)
    node.front, node.token = wanted["front"], None
    known = Known(node, wanted["admin"])
    missing = [endpoint for endpoint in known.endpoints if endpoint not in ENDPOINTS]
    assert not missing, f"add these endpoints to ENDPOINTS in hostile.py: {missing}"
    prepare(node, wanted["admin"])
    until = time.monotonic() + wanted["seconds"]
    with open(wanted["journal"], "w") as journal:
        clients = [
            Client(node, known, wanted["secret"], wanted["seed"], number, until, journal) for number in range(CLIENTS)
        ]
        for client in clients:
            client.start()
        for client in clients:
            client.join()
        assert all(client.has_finished for client in clients), "a hostile client has crashed"
        # The remaining connections stay open until the node stops.
        print(json.dumps({"said": sum(client.said for client in clients)}), flush=True)
        sys.stdin.close()
        time.sleep(wanted["linger"])


if __name__ == "__main__":
    main()

"""Ends sessions while answers are outstanding. The test stops the node's log thread, so no answer can arrive early.

Other tests do this for REST and for GraphQL over HTTP."""

import json
import select
import socket
from contextlib import ExitStack
from urllib.parse import quote

import pytest

import mqtt
from cluster import Cluster, eventually
from crowd import connection, reset, upgrade
from live import live
from node_threads import frozen, named_threads
from pusher_clients import server
from test_connections import PATH, listed
from wire import masked

MARK = "the-answer"
SQL = {"sql": "SELECT text FROM stored"}
HISTORY = {"query": '{ history(topic: "stored") { messages { data } } }'}
RECOVERY = {"subs": {"stored": {"recover": True}}}
# For each protocol: a path, and the messages to send. `None` means an event stream. Every answer contains MARK.
REQUESTS = {
    "live": ("/live", [{"id": 1, "method": "history", "attributes": {"topicName": "stored", "since": "beginning"}}]),
    "live-url": ("/live?topics=stored&since=beginning", []),
    "events": ("/events?topics=stored&since=beginning", None),
    "rustydb": ("/api/v1/stream", [{"type": "query", "id": 1, "payload": SQL}]),
    "sqlatte": ("/ws", [{"type": "query", "data": SQL}]),
    "lenses": ("/api/v1/environments/e/proxy/api/ws/v2/sql/execute", [SQL]),
    # Each client creates its own chat. The broker's reply to that is outstanding, but NewLoom does not pass it on.
    "newloom": ("/ws/chat/", [{"type": "message", "content": MARK, "chat_id": "<port>"}]),
    "pusher": ("/app/app-key?protocol=7", [{"event": "pusher:subscribe", "data": {"channel": "cache-stored"}}]),
    "centrifugo": (
        "/connection/websocket", [{"id": 1, "connect": {}}, {"id": 2, "history": {"channel": "stored", "limit": 1}}],
    ),
    "centrifugo-events": (f"/connection/uni_sse?cf_connect={quote(json.dumps(RECOVERY))}", None),
    "graphql": ("/graphql/ws", [{"type": "connection_init"}, {"type": "subscribe", "id": "1", "payload": HISTORY}]),
}  # fmt: skip
HEADERS = {"/graphql/ws": ["Sec-WebSocket-Protocol: graphql-transport-ws"]}


class Session:
    """A client that sends a request, and waits until the node has read its WebSocket messages."""

    def __init__(self, stack, node, path, messages):
        self.socket, self.received = stack.enter_context(connection(node)), b""
        if messages is None:
            self.socket.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        else:
            self.socket.sendall(upgrade(node, path, *HEADERS.get(path, [])))
        if messages:
            self.read_until("\r\n\r\n")
        for number, message in enumerate(messages or []):
            text, ping = json.dumps(message).replace("<port>", str(self.socket.getsockname()[1])), f"ping-{number}"
            self.socket.sendall(masked(0x81, text.encode()) + masked(0x89, ping.encode()))
            self.read_until(ping)

    def _read(self):
        data = self.socket.recv(65_536)
        assert data, f"the node closed the connection after {self.received}"
        self.received += data

    def read_until(self, text):
        while text.encode() not in self.received:
            self._read()

    def has_answer(self):
        while select.select([self.socket], [], [], 0)[0]:
            self._read()
        return MARK.encode() in self.received


@pytest.mark.parametrize("protocol", REQUESTS)
def test_sessions_that_end_before_their_answers_leave_nothing_behind(protocol):
    path, messages = REQUESTS[protocol]
    with Cluster(1) as cluster, ExitStack() as stack:
        node = cluster[0]
        with live(node) as client:
            client.create("stored")
            client.publish("stored", {"text": MARK}, ack="stored")
        server(node, "app").trigger("cache-stored", "event", MARK)
        eventually("the publisher is gone", lambda: not listed(node))

        (log_thread,) = named_threads(node, "roost-log")
        with frozen(log_thread, is_loop=False):
            Session(stack, node, path, messages)
            (evicted,) = eventually("the session is listed", lambda: listed(node))
            aborting, closing, staying = (Session(stack, node, path, messages) for _ in range(3))
            eventually("all sessions are listed", lambda: len(listed(node)) == 4)
            assert node.call("DELETE", f"{PATH}/{evicted['id']}")[0] == 200
            reset(aborting.socket)
            if messages:
                closing.socket.sendall(masked(0x88, b"\x03\xe8"))
            closing.socket.shutdown(socket.SHUT_WR)
            eventually("one session is left", lambda: len(listed(node)) == 1)
            # This client may take the place of an ended session. It must not get that session's answer.
            successor = stack.enter_context(live(node))
            assert protocol == "newloom" or not staying.has_answer()

        staying.read_until(MARK)
        successor.expect_nothing_more()
        assert successor.others.empty()
        stack.close()
        for metric in ("roost_connections", "roost_subscriptions", "roost_queries"):
            eventually(f"{metric} is 0", lambda: node.metric(metric) == 0)
        assert node.stop() == 0, node.tail()


@pytest.mark.parametrize("qos", [1, 2])
def test_mqtt_sessions_that_end_before_their_acknowledgements_leave_nothing_behind(qos):
    with Cluster(1) as (node,):
        with live(node) as reader:
            reader.create("stored")
            reader.subscribe("stored")
            aborting, closing, staying = clients = [mqtt.Client(node) for _ in range(3)]
            (log_thread,) = named_threads(node, "roost-log")
            with frozen(log_thread, is_loop=False):
                for number, client in enumerate(clients, start=1):
                    client.send(client.packets.publish("stored", b"%d" % number, qos, id=number))
                reader.take(len(clients))
                reset(aborting.socket)
                aborting.close()
                closing.send(mqtt.packet(mqtt.DISCONNECT))
                closing.close()
                eventually("two sessions are left", lambda: len(listed(node)) == 2)
                assert not select.select([staying.socket], [], [], 0)[0]
            assert staying.expect(mqtt.PUBACK if qos == 1 else mqtt.PUBREC)[:2] == b"\0\3"
            assert len(reader.history("stored")) == len(clients)
            staying.disconnect()
        eventually("no connection is left", lambda: node.metric("roost_connections") == 0)
        assert node.stop() == 0, node.tail()

"""Tests that all endpoints share topics and permissions: a message published at one endpoint reaches the clients of all
others."""

import collections
import json
from contextlib import ExitStack, closing

import pytest

from cluster import Cluster
from events import Events
from javascript import FIXTURES, needs_chromium
from live import LIMIT, Live, Refused, connect
from tokens import auth_flags, token


class LiveEndpoint:
    def __init__(self, node, secret=None):
        self.client = Live(node, secret)
        self.can_follow = True
        try:
            self.client.subscribe("chat/1")
        except Refused as refused:
            assert refused.code == "PERMISSION_DENIED"
            self.can_follow = False

    def publish(self, text):
        try:
            self.client.publish("chat/1", {"content": text, "chat_id": 1})
        except Refused as refused:
            assert refused.code == "PERMISSION_DENIED"
            return False
        return True

    def create(self, name):
        try:
            self.client.create(name)
        except Refused as refused:
            assert refused.code == "PERMISSION_DENIED"
            return False
        return True

    def next_content(self):
        return self.client.event()["data"]["content"]

    def close(self):
        self.client.close()


class StreamEndpoint:
    """Reads with Server-Sent Events, and publishes with REST."""

    def __init__(self, node, secret=None):
        self.node, self.secret = node, secret
        headers = {"Authorization": f"Bearer {secret}"} if secret else {}
        self.events = Events(node.front, "?topics=chat%2F1", headers)
        self.can_follow = self.events.status == 200
        if self.can_follow:
            self.events.await_start()
        else:
            assert self.events.status == 403 and self.events.body["error"]["code"] == "PERMISSION_DENIED"

    def publish(self, text):
        message = {"message": {"content": text, "chat_id": 1}}
        status, answer = self.node.call("POST", "/api/v1/topics/chat%2F1/messages", message, self.secret)
        assert status in (201, 403), answer
        return status == 201

    def create(self, name):
        status, answer = self.node.call("POST", "/api/v1/topics", {"name": name}, self.secret)
        assert status == 201 or answer["error"]["code"] == "PERMISSION_DENIED", answer
        return status == 201

    def next_content(self):
        return self.events.message()["content"]

    def close(self):
        self.events.close()


class SocketEndpoint:
    """A WebSocket with JSON messages. Its `receive` returns the next frame, and adds the topic's messages to
    `heard`."""

    def __init__(self, node, path, secret, **options):
        self._stack = ExitStack()
        query = f"?token={secret}" if secret else ""
        self.socket = self._stack.enter_context(connect(f"{node.url}{path}{query}", **options))
        self.heard = collections.deque()

    def send(self, message):
        self.socket.send(json.dumps(message))

    def next(self):
        return json.loads(self.socket.recv(LIMIT))

    def until(self, is_wanted):
        while not is_wanted(frame := self.receive()):
            pass
        return frame

    def next_content(self):
        while not self.heard:
            self.receive()
        return self.heard.popleft()

    def close(self):
        self._stack.close()


class NewLoomEndpoint(SocketEndpoint):
    def __init__(self, node, secret=None):
        super().__init__(node, "/ws/chat/", secret)
        # This protocol does not confirm subscriptions. To detect an error, the test sends another request and checks
        # what arrives before its response.
        self.send({"type": "typing", "chat_id": "nobody-types-here", "is_typing": False})
        self.is_refused()
        self.can_follow = True

    def receive(self):
        frame = self.next()
        if frame.get("type") == "message":
            self.heard.append(frame["message"]["content"])
        return frame

    def is_refused(self):
        """Whether the previous request was refused. Sends a request that always fails, and checks whether another error
        arrives first."""
        self.send({"type": "status", "chat_id": "nobody-made-this", "message_id": "m", "status": "read"})
        frame = self.until(lambda frame: frame.get("type") != "message")
        if "nobody-made-this" in frame["message"]:
            return False
        assert frame["code"] == "permission_denied", frame
        self.until(lambda frame: "nobody-made-this" in frame["message"])
        return True

    def publish(self, text):
        self.send({"type": "message", "content": text, "chat_id": 1})
        return not self.is_refused()


class SQLatteEndpoint(SocketEndpoint):
    """Reads events. This protocol has no command to publish."""

    def __init__(self, node, secret=None):
        super().__init__(node, "/ws", secret)
        self.send({"type": "subscribe", "data": {"events": ["new-message"]}})
        frame = self.next()
        self.can_follow = frame["type"] == "subscribed"
        assert self.can_follow or frame["data"]["code"] == "PERMISSION_DENIED", frame

    def receive(self):
        frame = self.next()
        if frame["type"] == "new-message":
            assert frame["topic"] == "chat/1", frame
            self.heard.append(frame["data"]["content"])
        return frame

    def may_query(self):
        self.send({"type": "query", "data": {"sql": 'SELECT count(*) FROM "chat/1"'}})
        frame = self.until(lambda frame: frame["type"] in ("query_result", "error"))
        is_allowed = frame["type"] == "query_result"
        assert is_allowed or frame["data"]["code"] in ("PERMISSION_DENIED", "TABLE_NOT_FOUND"), frame
        return is_allowed


class RustyDBEndpoint(SocketEndpoint):
    def __init__(self, node, secret=None):
        super().__init__(node, "/api/v1/stream", secret)
        self.can_follow = self.ask({"type": "subscribe", "id": "s", "payload": {"topic": "chat/1"}})

    def receive(self):
        frame = self.next()
        if frame["payload"]["status"] == "event":
            assert frame["id"] == "s" and frame["payload"]["topic"] == "chat/1", frame
            self.heard.append(frame["payload"]["data"]["content"])
        return frame

    def ask(self, message):
        """Sends a request. Returns whether it is allowed."""
        self.send(message)
        frame = self.until(
            lambda frame: frame.get("id") == message["id"] and frame["payload"]["status"] not in ("event", "cursor")
        )
        assert frame["type"] == "data" or frame["payload"]["code"] == "PERMISSION_DENIED", frame
        return frame["type"] == "data"

    def publish(self, text):
        message = {"content": text, "chat_id": 1}
        return self.ask({"type": "publish", "id": "p", "payload": {"topic": "chat/1", "message": message}})


class GraphQLEndpoint(SocketEndpoint):
    def __init__(self, node, secret=None):
        super().__init__(node, "/graphql/ws", None, subprotocols=["graphql-transport-ws"])
        init = {"authorization": f"Bearer {secret}"} if secret else {}
        self.send({"type": "connection_init", "payload": init})
        assert self.next() == {"type": "connection_ack"}
        follow = 'subscription { messages(topic: "chat/1", notices: true) { topic data } }'
        self.send({"id": "s", "type": "subscribe", "payload": {"query": follow}})
        frame = self.next()
        self.can_follow = frame["type"] == "next"
        assert self.can_follow or frame["payload"][0]["extensions"]["code"] == "PERMISSION_DENIED", frame

    def receive(self):
        frame = self.next()
        if frame["id"] == "s":
            message = frame["payload"]["data"]["messages"]
            if message:
                assert message["topic"] == "chat/1"
                self.heard.append(message["data"]["content"])
        return frame

    def mutate(self, text, **variables):
        """Sends a mutation. Returns whether it is allowed."""
        self.send({"id": "m", "type": "subscribe", "payload": {"query": text, "variables": variables}})
        frame = self.until(lambda frame: frame["id"] == "m")
        self.until(lambda frame: frame["type"] == "complete")
        errors = frame["payload"].get("errors", [])
        assert all(each["extensions"]["code"] == "PERMISSION_DENIED" for each in errors), errors
        return not errors

    def publish(self, text):
        publish = 'mutation ($message: JSON!) { publish(topic: "chat/1", message: $message) { id } }'
        return self.mutate(publish, message={"content": text, "chat_id": 1})

    def create(self, name):
        return self.mutate("mutation ($name: String!) { createTopic(name: $name) { name } }", name=name)


class LensesEndpoint(SocketEndpoint):
    """Reads with a live query. This protocol has no command to publish."""

    def __init__(self, node, secret=None):
        super().__init__(node, "/api/v1/environments/demo/proxy/api/ws/v2/sql/execute", secret)
        self.send({"sql": 'SELECT content, chat_id FROM "chat/1"', "live": True, "stats": 100})
        frame = self.next()
        self.can_follow = frame["type"] == "METADATA"
        assert self.can_follow or frame["type"] == "ERROR" and frame["data"].startswith("TABLE_NOT_FOUND"), frame

    def receive(self):
        frame = self.next()
        assert frame["type"] in ("RECORD", "STATS", "HEARTBEAT"), frame
        if frame["type"] == "RECORD":
            assert frame["data"]["value"]["chat_id"] == 1
            self.heard.append(frame["data"]["value"]["content"])
        return frame

    def may_query(self):
        return self.can_follow


ENDPOINTS = [LiveEndpoint, StreamEndpoint, NewLoomEndpoint, RustyDBEndpoint, GraphQLEndpoint]
# Endpoints where clients cannot publish.
READING_ENDPOINTS = [SQLatteEndpoint, LensesEndpoint]


def test_clients_of_seven_protocols_on_six_nodes_exchange_messages(connect_client):
    """Six of the clients have their own node. Each message reaches all clients, in the format of their protocol."""
    with Cluster(6) as six:
        connect_client(six[0]).create("chat/1")
        six.await_equal_vectors()
        order = [LiveEndpoint, RustyDBEndpoint, GraphQLEndpoint, StreamEndpoint, NewLoomEndpoint, LensesEndpoint, SQLatteEndpoint]
        assert set(order) == set(ENDPOINTS + READING_ENDPOINTS)
        with ExitStack() as open_ones:
            endpoints = [open_ones.enter_context(closing(endpoint(six[number % 6]))) for number, endpoint in enumerate(order)]
            publishers = [endpoint for endpoint in endpoints if type(endpoint) in ENDPOINTS]
            assert len(publishers) == 5
            for number, publisher in enumerate(publishers):
                assert publisher.publish(f"message {number}")
                for endpoint in endpoints:
                    pair = f"{type(endpoint).__name__} by {type(publisher).__name__}"
                    assert endpoint.next_content() == f"message {number}", pair


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    """A node with a role for each permission."""
    folder = tmp_path_factory.mktemp("guarded")
    flags = auth_flags(
        folder,
        'roles:\n  reader: {read: ["#"]}\n  writer: {write: ["#"]}\n  both: {read: ["#"], write: ["#"]}\n  maker: {create: ["made/#"]}\n',
    )
    root = token("root", roles=["admin"])
    with Cluster(1, *flags, token=root) as cluster:
        client = Live(cluster[0], root)
        client.create("chat/1")
        client.close()
        yield cluster[0]


@pytest.mark.parametrize("endpoint", ENDPOINTS + READING_ENDPOINTS)
@pytest.mark.parametrize(
    ("role", "may_read", "may_write"),
    [("reader", True, False), ("writer", False, True), ("both", True, True), ("nothing", False, False)],
)
def test_permissions_are_the_same_at_every_endpoint(guarded, endpoint, role, may_read, may_write):
    root = token("root", roles=["admin"])
    with closing(endpoint(guarded, token("someone", roles=[role]))) as client, closing(LiveEndpoint(guarded, root)) as witness:
        if endpoint is not NewLoomEndpoint:  # it subscribes to all readable topics and gets no refusal
            assert client.can_follow == may_read
        if endpoint in READING_ENDPOINTS:
            assert client.may_query() == may_read
        else:
            assert client.publish(f"by {role}") == may_write
            if may_write:
                assert witness.next_content() == f"by {role}"
        word = f"a word for {endpoint.__name__} and {role}"
        assert witness.publish(word)
        if may_read:
            while (heard := client.next_content()) != word:  # a Lenses query first returns the older messages
                assert heard == f"by {role}" or endpoint is LensesEndpoint
        elif endpoint is NewLoomEndpoint:
            client.publish("one more")
            assert not client.heard, "the client received messages that it must not read"


@pytest.mark.parametrize("endpoint", [LiveEndpoint, StreamEndpoint, GraphQLEndpoint])
@pytest.mark.parametrize(("role", "name", "may"), [("maker", "made/it", True), ("maker", "it", False), ("both", "made/it", False)])
def test_permissions_to_create_topics_are_the_same_at_every_endpoint(guarded, endpoint, role, name, may):
    with closing(endpoint(guarded, token("someone", roles=[role]))) as client:
        assert client.create(f"{name}/{endpoint.__name__}") == may


@needs_chromium
def test_the_event_source_of_sqlattes_document_works_unchanged(node, connect_client, browser, tmp_path):
    script = (FIXTURES / "sqlatte-events.js").read_text().replace("localhost:8000", node.front)
    (tmp_path / "index.html").write_text(
        "<!doctype html><script>window.got = []; console.log = (...said) => window.got.push(said);</script>"
        f"<script>{script}</script>"
    )
    writer = connect_client(node)
    writer.create("dashboard")
    browser.open_folder(tmp_path)
    browser.until("eventSource.readyState === 1")
    writer.publish("dashboard", {"rows": 3})
    browser.until("window.got.length === 1")
    words, data = browser.run("window.got[0]")
    assert (words, data["topic"], data["data"]) == ("Update:", "dashboard", {"rows": 3})

"""Tests NewLoom's chats and streams with the unchanged examples of its documentation."""

import json
import re
from contextlib import ExitStack

import pytest
from websockets.exceptions import ConnectionClosed

from cluster import Cluster
from javascript import FIXTURES, needs_chromium
from live import LIMIT, connect
from tokens import auth_flags, token

DOCUMENT = (FIXTURES / "newloom-websocket-api.rst").read_text()


def examples(heading):
    """The JSON examples below a heading of the document, as text."""
    part = DOCUMENT.split(heading, 1)[1].split(".. code-block:: ")[1:]
    return [re.match(r"json\n\n((?:    .*\n|\n)+)", each).group(1) for each in part if each.startswith("json")]


def example(heading):
    return examples(heading)[0]


class NewLoom:
    """A client of NewLoom's protocol."""

    def __init__(self, node, endpoint="chat", query="", **options):
        self._stack = ExitStack()
        self.socket = self._stack.enter_context(
            connect(f"{node.url}/ws/{endpoint}/{query}", max_size=None, max_queue=None, **options)
        )

    def send(self, frame):
        self.socket.send(frame if isinstance(frame, str) else json.dumps(frame))

    def next(self, within=LIMIT):
        return json.loads(self.socket.recv(within))

    def beat(self):
        """Sends a heartbeat and waits for the response, so that all earlier requests are processed. Returns the frames
        that arrived before it."""
        before = []
        self.send({"type": "heartbeat"})
        while (frame := self.next()) != {"type": "heartbeat"}:
            before.append(frame)
        return before

    def expect_close(self):
        with pytest.raises(ConnectionClosed):
            while True:
                self.socket.recv(LIMIT)
        return self.socket.close_code

    def close(self):
        self._stack.close()


@pytest.fixture
def loom():
    clients = []

    def loom(node, *arguments, **options):
        clients.append(NewLoom(node, *arguments, **options))
        return clients[-1]

    yield loom
    for client in clients:
        client.close()


def follow(client):
    """Waits until the client has subscribed to its chats, which is when it receives its own message."""
    client.send({"type": "message", "content": "begin", "chat_id": "begin"})
    while client.next().get("message", {}).get("content") != "begin":
        pass


def shape(value):
    """The keys of an object, including nested objects."""
    return {key: shape(each) for key, each in value.items()} if isinstance(value, dict) else None


def test_every_example_of_the_document_works_unchanged(node, loom, connect_client):
    ann, bob = loom(node), loom(node)
    for client in (ann, bob):
        follow(client)
    bob.beat()
    ann.beat()
    ann.send(example("1. Send Message:"))
    expected = json.loads(example("2. Receive Message:"))
    for client in (ann, bob):
        while (got := client.next()).get("message", {}).get("content") == "begin":
            pass
        assert shape(got) == shape(expected)
        assert (got["message"]["content"], got["message"]["chat_id"]) == ("Your message here", 123)
    ann.send(example("3. Typing Indicator:"))
    typing = json.loads(example("3. Typing Indicator:"))
    assert bob.next() == {**typing, "user": ""}
    assert ann.beat() == [], "clients do not receive their own typing indicator"
    (said,) = re.findall(r"chatSocket\.send\(JSON\.stringify\((\{.*?\})\)\)", DOCUMENT, re.DOTALL)
    ann.send(said.replace("'", '"'))
    # The two frames may arrive in any order. Sending a message ends the typing indicator.
    two = sorted((bob.next() for _ in range(2)), key=lambda frame: frame["type"])
    assert two[0]["message"]["content"] == "Hello, World!"
    assert two[1] == {**typing, "user": "", "is_typing": False}
    assert ann.next()["message"]["content"] == "Hello, World!"
    ann.send(example("1. Heartbeat"))
    assert ann.next() == json.loads(example("1. Heartbeat"))
    ann.send(example("2. Disconnection"))
    assert ann.expect_close() == 1000


def test_errors_have_the_format_and_text_of_the_document(tmp_path, loom, connect_client):
    origin = "https://app.example"
    root = token("root", roles=["admin"])
    connection, format, permission = (json.loads(each) for each in examples("Error Handling\n")[:3])
    flags = auth_flags(tmp_path, f"origins: [{origin}]\n")

    def expect(error, frame):
        assert shape(frame) == shape(error) and frame["code"] == error["code"]
        assert frame["message"].startswith(error["message"]), frame

    with Cluster(1, *flags, token=root) as cluster:
        node = cluster[0]
        connect_client(node, root).create("chat/9", permission=0)
        for query in ("", "?token=nonsense", f"?token={token('eve', lifetime=-60)}"):
            stranger = loom(node, "chat", query)
            expect(connection, stranger.next())
            assert stranger.expect_close() == 1008
        alice = token("alice", roles=["user"])
        client = loom(node, "chat", f"?token={alice}")
        follow(client)
        client.send("{")
        expect(format, client.next())
        client.send({"type": "message", "content": "let me in", "chat_id": 9})
        expect(permission, client.next())
        by_cookie = loom(node, additional_headers={"Cookie": f"token={alice}"}, origin=origin)
        follow(by_cookie)
        by_cookie.send({"type": "message", "content": "by cookie", "chat_id": 1})
        assert by_cookie.next()["message"]["user"] == "alice"
        for headers in ({}, {"origin": "https://evil.example"}):
            with pytest.raises(Exception) as refused:
                # Without an Origin header, the cookie is ignored and the client gets an error message. With a foreign
                # origin, it gets a 403.
                lone = loom(node, additional_headers={"Cookie": f"token={alice}"}, **headers)
                expect(connection, lone.next())
                assert lone.expect_close() == 1008
                raise AssertionError("told")
            assert "told" in str(refused.value) if not headers else "403" in str(refused.value)


def test_a_chat_reaches_every_node_and_endpoint_and_keeps_the_type_of_its_id(three, loom, connect_client):
    clients = [loom(node) for node in three.nodes]
    for client in clients:
        follow(client)
    for index, chat in enumerate((7, "seven", "8", "\N{COMBINING ACUTE ACCENT}x")):
        clients[index % 3].send({"type": "message", "content": f"to {chat}", "chat_id": chat})
        for client in clients:
            while (got := client.next()).get("message", {}).get("content") == "begin":
                pass
            assert (got["message"]["content"], got["message"]["chat_id"]) == (f"to {chat}", chat)
    other = connect_client(three[1])
    assert [each["data"] for each in other.history("chat/seven")] == [{"content": "to seven", "chat_id": "seven"}]
    other.publish("chat/seven", {"name": "Eve", "text": "from /live"})
    for client in clients:
        got = client.next()["message"]
        assert (got["content"], got["user"], got["chat_id"]) == ("from /live", "Eve", "seven")
    clients[2].send({"type": "status", "chat_id": "seven", "message_id": got["id"], "status": "read"})
    for client in clients:
        receipt = client.next()
        assert (receipt["type"], receipt["message_id"], receipt["status"]) == ("status", got["id"], "read")


def test_the_typing_indicator_ends_on_silence_disconnect_and_node_failure(fresh_three, loom, connect_client):
    cluster = fresh_three
    connect_client(cluster[0]).create("chat/5")
    cluster.await_equal_vectors()
    watcher = loom(cluster[1])
    follow(watcher)

    def typing(client):
        client.send({"type": "typing", "chat_id": "5", "is_typing": True})
        assert expect()["is_typing"] is True

    def expect(within=LIMIT):
        while (frame := watcher.next(within))["type"] != "typing":
            pass
        assert frame["chat_id"] == "5"
        return frame

    silent = loom(cluster[2])
    typing(silent)
    assert expect()["is_typing"] is False
    leaving = loom(cluster[2])
    typing(leaving)
    leaving.close()
    assert expect()["is_typing"] is False
    doomed = loom(cluster[0])
    typing(doomed)
    cluster[0].kill()
    assert expect()["is_typing"] is False
    assert [each["event"] for each in connect_client(cluster[1]).history("chat/5")] == [], "typing is never stored"


def test_streams_show_messages_from_every_endpoint(node, loom, connect_client):
    client = loom(node, "streams")
    writer = connect_client(node)
    writer.create("streams/123")
    client.beat()
    shapes = [json.loads(each) for each in examples("Stream Status WebSocket\n")[:3]]
    for event in shapes:
        writer.publish("streams/123", event)
        assert client.next() == event
        inner = {key: value for key, value in event.items() if key not in ("type", "stream_id")}
        payload = inner if event["type"] == "status_update" else inner.popitem()[1]
        status, _ = node.call(
            "POST", "/api/v1/topics/streams%2F123/messages", {"message": payload, "event": event["type"]}
        )
        assert status == 201 and client.next() == event
    client.send({"type": "message", "content": "a", "chat_id": 1})
    assert client.next()["code"] == "invalid_format"


@needs_chromium
def test_the_documents_javascript_works_in_a_browser(node, loom, browser):
    """Runs the document's example in a page that the node serves. Only the token is changed."""
    (script,) = re.findall(r"\.\. code-block:: javascript\n\n((?:    .*\n|\n)+)", DOCUMENT)
    setup, message = script.split("    // Send a message")
    browser.open(f"http://{node.front}/roost.js")
    browser.run(
        "(() => { const yourAuthToken = ''; window.got = [];"
        "const handleNewMessage = (each) => window.got.push(each), handleTypingIndicator = () => {},"
        f"handleError = (each) => window.got.push(each);\n{setup}\nwindow.say = () => {{ // say\n{message} }}; window.socket ="
        " chatSocket; return true; })()".replace("'/ws/chat/?token='", "'/ws/chat/?x='")
    )
    browser.until("window.socket.readyState === 1")
    browser.run("window.say()")
    browser.until("window.got.length === 1")
    got = browser.run("window.got[0]")
    assert (got["content"], got["chat_id"]) == ("Hello, World!", 123)

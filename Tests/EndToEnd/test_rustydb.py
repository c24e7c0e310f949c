"""Tests RustyDB's protocol with a WebSocket library and the messages of RustyDB's own documentation."""

import json
import time
from urllib.parse import quote

import pytest
from websockets.exceptions import ConnectionClosed

from cluster import Cluster, eventually
from live import LIMIT, connect
from rustydb_document import examples, javascript_messages
from tokens import auth_flags, token
from wire import masked


class Client:
    """One connection. Sends messages unchanged, and checks that the responses have the document's envelope."""

    def __init__(self, node, path="/api/v1/stream", query=""):
        self.socket = connect(f"{node.url}{path}{query}")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def send(self, message):
        self.socket.send(message if isinstance(message, (str, bytes)) else json.dumps(message))

    def receive(self):
        answer = json.loads(self.socket.recv(LIMIT))
        assert set(answer) <= {"type", "payload", "timestamp", "id"}, answer
        time.strptime(answer["timestamp"], "%Y-%m-%dT%H:%M:%S.%fZ")
        return answer

    def ask(self, message):
        self.send(message)
        return self.receive()

    def close_code(self):
        with pytest.raises(ConnectionClosed):
            while True:
                self.socket.recv(LIMIT)
        return self.socket.close_code


def shape(value):
    """The keys of a message and of its payload."""
    return set(value), set(value.get("payload", {}))


def test_the_ping_in_the_document_works(node):
    ping, pong = (each for each in examples() if each.get("type") in ("ping", "pong"))
    with Client(node) as client:
        assert shape(client.ask(ping)) == shape(pong)
        for sent in javascript_messages():
            if isinstance(sent, dict) and sent["type"] == "ping":
                assert client.ask(sent)["type"] == "pong"


def test_every_message_of_the_document_gets_a_response_in_its_format(node):
    error = next(each for each in examples() if each.get("id") == "correlation-id")
    sent = [each for each in examples() if each.get("type") in ("query", "ping")]
    sent += [each for each in javascript_messages() if isinstance(each, dict) and each["type"] != "auth"]
    assert len(sent) >= 5
    with Client(node) as client:
        for message in sent:
            answer = client.ask(message)
            assert answer.get("id") == message.get("id")
            if message.get("id") == "query-001":
                # The example's table does not exist here. The document also shows the error for this case.
                (shown,) = (each for each in examples() if each.get("type") == "error" and each["id"] == "query-001")
                assert answer["type"] == "error" and answer["payload"]["code"] == shown["payload"]["code"]
            if answer["type"] == "error":
                assert shape(answer)[1] == shape(error)[1] and answer["payload"]["status"] == "error"


def test_authentication_works_as_documented(guarded):
    """Tests both ways: the token in a message, and the token in the URL."""
    sample = next(each for each in javascript_messages() if isinstance(each, dict) and each["type"] == "auth")
    with Client(guarded) as client:
        refused = client.ask(sample)
        assert refused["type"] == "auth_error" and refused["payload"]["code"] == "AUTH_FAILED"
        assert client.close_code() == 1008
    good = {**sample, "payload": {"token": token("root", roles=["admin"])}}
    with Client(guarded) as client:
        assert client.ask({"type": "publish", "payload": {"topic": "x", "message": 1}})["payload"]["code"] == "AUTH_REQUIRED"
        answer = client.ask(good)
        assert answer["type"] == "auth_success" and answer["payload"]["user"] == "root"
        # A client can authenticate again on the same connection.
        assert client.ask({**good, "id": 2})["id"] == 2
    with Client(guarded, query=f"?token={good['payload']['token']}") as client:
        assert client.ask({"type": "ping"})["type"] == "pong"


def test_the_login_works_as_documented(tmp_path):
    import subprocess

    from cluster import BINARY

    users = tmp_path / "users.yaml"
    subprocess.run(
        [str(BINARY), "user", "add", "admin", "--users-file", str(users), "--role", "admin"],
        input="secret123\n", text=True, check=True, capture_output=True, timeout=LIMIT,
    )  # fmt: skip
    with Cluster(1, *auth_flags(tmp_path), "--users-file", str(users), token=token("root", roles=["admin"])) as cluster:
        status, answer = cluster[0].call("POST", "/api/v1/auth/login", {"username": "admin", "password": "secret123"})
        (shown,) = (each for each in examples() if "success" in each)
        assert status == 200 and answer.keys() == shown.keys() and answer["data"].keys() == shown["data"].keys()
        with Client(cluster[0]) as client:
            granted = client.ask({"type": "auth", "payload": {"token": answer["data"]["token"]}})
            assert granted["type"] == "auth_success" and granted["payload"]["user"] == "admin"
        assert cluster[0].call("POST", "/api/v1/auth/login", {"username": "admin", "password": "no"})[0] == 401


def test_subscriptions_on_one_connection_have_separate_ids_and_positions(three, topic, connect_client):
    writer = connect_client(three[0])
    writer.create(topic)
    writer.replicate(topic, {"n": 0})
    three.await_equal_vectors()
    with Client(three[1]) as client:
        all_of_it = {"type": "subscribe", "id": "all", "payload": {"topic": topic, "since": "beginning"}}
        assert client.ask(all_of_it)["payload"]["status"] == "subscribed"
        first = client.receive()
        assert (first["id"], first["payload"]["data"]) == ("all", {"n": 0})
        answer = client.ask({"type": "subscribe", "id": 2, "payload": {"topics": ["test/+"], "filters": {"n": 2}}})
        assert answer["payload"]["status"] == "subscribed" and answer["id"] == 2
        with Client(three[2]) as other:
            for number in (1, 2):
                done = other.ask({"type": "publish", "payload": {"topic": topic, "message": {"n": number}}})
                assert done["payload"]["status"] == "success"
        got = [client.receive() for _ in range(3)]
        events = [(each["id"], each["payload"]["data"]["n"]) for each in got if each["payload"]["status"] == "event"]
        while len(events) < 3:
            each = client.receive()
            if each["payload"]["status"] == "event":
                events.append((each["id"], each["payload"]["data"]["n"]))
        assert sorted(events, key=str) == [("all", 1), ("all", 2), (2, 2)]
        assert client.ask({"type": "unsubscribe", "id": "all"})["payload"]["status"] == "unsubscribed"
        writer.publish(topic, {"n": 2})
        assert client.receive()["id"] == 2
        again = client.ask({"type": "unsubscribe", "id": "all"})
        assert again["type"] == "error" and again["payload"]["code"] == "INVALID_MESSAGE"


def test_a_slow_client_receives_a_thousand_events_in_order_on_both_subscriptions(node, topic, connect_client):
    """The messages exceed the connection's queue, so both subscriptions must catch up from the log."""
    writer = connect_client(node)
    writer.create(topic)
    with Client(node) as client:
        for ident in ("a", "b"):
            client.send({"type": "subscribe", "id": ident, "payload": {"topic": topic}})
            assert client.receive()["payload"]["status"] == "subscribed"
        for number in range(1_000):
            writer.send({"method": "publish", "attributes": {"topicName": topic, "message": {"n": number, "pad": "x" * 4_000}}})
        writer.ask("list-topic")
        got = {"a": [], "b": []}
        while min(map(len, got.values())) < 1_000:
            answer = client.receive()
            if answer["payload"]["status"] == "event":
                got[answer["id"]].append(answer["payload"]["data"]["n"])
        assert got["a"] == got["b"] == list(range(1_000))


def test_overlapping_filters_list_each_topic_once(node, topic, connect_client):
    names = [f"{topic}/a/{number}" for number in range(3)]
    writer = connect_client(node)
    for name in names:
        writer.create(name)

    def cursors(*filters):
        """Returns the cursors of the confirmation as pairs, because a dictionary would hide duplicate keys."""
        with Client(node) as client:
            client.send({"type": "subscribe", "payload": {"topics": [f"{topic}/{each}" for each in filters]}})
            answer = json.loads(client.socket.recv(LIMIT), object_pairs_hook=list)
        return sorted(dict(dict(answer)["payload"])["cursor"])

    overlapping = cursors("#", "a/#", "a/+", "+/+", "a/0")
    assert [name for name, _ in overlapping] == names
    assert overlapping == cursors("#")


def test_close_codes(node):
    with Client(node) as client:
        client.send(b"\0\1")
        assert client.close_code() == 1003
    with Client(node) as client:
        client.send(json.dumps({"type": "ping", "payload": {"pad": "x" * (1 << 21)}}))
        assert client.close_code() == 1009
    with Client(node) as client:
        client.socket.close(1000)
        assert client.socket.close_code == 1000


def test_more_than_a_hundred_messages_per_second_are_throttled(node):
    """The client gets a notice, and no message is lost."""
    with Client(node) as client:
        # All requests are sent in one write, because a slow machine could not send a hundred per second otherwise.
        pings = [json.dumps({"type": "ping", "id": number}).encode() for number in range(300)]
        client.socket.socket.sendall(b"".join(masked(0x81, ping) for ping in pings))
        pongs, told = [], []
        while len(pongs) < 300:
            answer = client.receive()
            (told if answer["type"] == "error" else pongs).append(answer)
        assert [each["id"] for each in pongs] == list(range(300))
        assert {each["payload"]["code"] for each in told} == {"RATE_LIMIT_EXCEEDED"}


def test_all_subscriptions_of_a_closed_connection_end(connect_client):
    """The node ends them one at a time, and may serve other clients in between."""
    with Cluster(1) as cluster:
        node = cluster[0]
        writer = connect_client(node)
        for number in range(500):
            writer.send({"method": "create-topic", "attributes": {"topicName": f"t/{number}"}})
        writer.create("t/last")
        before = node.metric("roost_subscriptions")
        with Client(node) as client:
            for number in range(90):
                answer = client.ask({"type": "subscribe", "id": number, "payload": {"topic": "t/#"}})
                assert answer["payload"]["status"] == "subscribed"
            eventually("all subscriptions are counted", lambda: node.metric("roost_subscriptions") == before + 90)
        eventually("all subscriptions have ended", lambda: node.metric("roost_subscriptions") == before)


def test_a_client_at_the_limit_can_replace_a_subscription_while_its_requests_wait(node, topic, connect_client):
    """The ping waits until the client's messages are delivered. The requests after it must keep their order."""
    connect_client(node).create(topic)
    with Client(node) as client:

        def wait_for(ident, status):
            while (answer := client.receive()).get("id") != ident or answer["payload"]["status"] != status:
                assert answer["type"] != "error" or answer["payload"]["code"] == "RATE_LIMIT_EXCEEDED", answer

        for number in range(100):
            client.send({"type": "subscribe", "id": number, "payload": {"topic": topic}})
            wait_for(number, "subscribed")
        publish = {"type": "publish", "payload": {"topic": topic, "message": 1}}
        messages = [publish] * 8 + [
            {"type": "ping"},
            {"type": "unsubscribe", "id": 0},
            {"type": "subscribe", "id": "new", "payload": {"topic": topic}},
        ]
        client.socket.socket.sendall(b"".join(masked(0x81, json.dumps(each).encode()) for each in messages))
        wait_for("new", "subscribed")
        client.send(publish)
        wait_for("new", "event")


def test_metrics_need_the_permission_to_monitor(guarded):
    with Client(guarded, "/api/v1/metrics/stream", f"?token={token('root', roles=['admin'])}") as client:
        for _ in range(2):
            answer = client.receive()
            assert answer["type"] == "data" and answer["payload"]["status"] == "metrics"
            assert answer["payload"]["memory"] > 1_000_000 and answer["payload"]["cluster"]["alive"] == 1
    with Client(guarded, "/api/v1/metrics/stream", f"?token={token('ann', roles=['user'])}") as client:
        answer = client.receive()
        assert answer["type"] == "error" and answer["payload"]["code"] == "PERMISSION_DENIED"


def test_queries_can_be_streamed_and_batched(node):
    assert node.call("POST", "/api/v1/topics", {"topicName": "rustydb/orders"})[0] == 201
    path = "/api/v1/topics/rustydb%2Forders/messages"
    for number in range(4):
        message = {"currency": ["EUR", "USD"][number % 2], "amount": number}
        assert node.call("POST", path, {"message": message})[0] == 201
    totals = 'SELECT currency, sum(amount) AS total FROM "rustydb/orders" WHERE amount >= ? GROUP BY currency'
    with Client(node) as client:
        answer = client.ask({"type": "query", "id": "q1", "payload": {"sql": totals, "params": [1]}})
        assert answer["id"] == "q1" and answer["payload"]["status"] == "success"
        assert answer["payload"]["columns"] == ["currency", "total"]
        assert answer["payload"]["rows"] == [["EUR", 2], ["USD", 4]] and answer["payload"]["has_more"] is False
        wrong = {"sql": "DELETE FROM \"rustydb/orders\""}
        answer = client.ask({"type": "batch", "id": 2, "payload": {"queries": [{"sql": "SELECT 1 AS one"}, wrong]}})
        first, second = answer["payload"]["results"]
        assert first["rows"] == [[1]] and second["code"] == "QUERY_ERROR"
        rows = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2500) SELECT i FROM n"
        client.send({"type": "query", "id": 3, "payload": {"sql": rows, "streaming": True}})
        parts = [client.receive()["payload"]]
        while parts[-1]["has_more"]:
            parts.append(client.receive()["payload"])
        assert [row for part in parts for row in part["rows"]] == [[number] for number in range(1, 2_501)]
        assert max(len(part["rows"]) for part in parts) <= 1_000  # a slow query sends smaller parts


def test_a_subscription_to_a_query_works_as_documented(node, connect_client, topic):
    writer = connect_client(node)
    writer.create(topic)
    writer.publish(topic, {"name": "Alice", "age": 25}, ack="stored")
    with Client(node) as client:
        client.send({"type": "subscribe", "payload": {"query": f'SELECT name, age FROM "{topic}"'}, "id": "sub-1"})
        writer.publish(topic, {"name": "Bob", "age": 30})
        rows = []
        while len(rows) < 2:
            answer = client.receive()
            assert answer["id"] == "sub-1" and answer["payload"]["columns"] == ["name", "age"], answer
            rows += answer["payload"]["rows"]
        assert rows == [["Alice", 25], ["Bob", 30]]
        client.send({"type": "unsubscribe", "id": "sub-1"})
        while answer["payload"]["status"] != "unsubscribed":
            answer = client.receive()


def watch(node, collection, query=""):
    return Client(node, f"/api/v1/documents/collections/{quote(collection, safe='')}/watch", query)


def change(client):
    """Returns the resume token and the next change, without its time. Skips cursors, which report positions without
    changes."""
    while (payload := client.receive()["payload"])["status"] == "cursor":
        assert payload["resumeToken"]
    assert payload.pop("status") == "change" and payload.pop("clusterTime")
    return payload.pop("resumeToken"), payload


def test_watching_a_collection_can_resume_at_another_node(three, connect_client, topic):
    def document(kind, key, **value):
        full = {"fullDocument": value} if value else {}
        return {"operationType": kind, "ns": {"coll": topic}, "documentKey": {"_id": key}, **full}

    writer = connect_client(three[0])
    writer.create(topic, kind="table")
    writer.replicate(topic, {"n": 1}, key="a")
    three.await_equal_vectors()
    with watch(three[0], topic) as client:
        answer = client.receive()["payload"]
        assert (answer["status"], answer["collection"]) == ("subscribed", topic) and answer["resumeToken"]
        assert client.ask({"type": "ping", "payload": {}, "timestamp": "2026-01-01T00:00:00Z"})["type"] == "pong"
        writer.publish(topic, {"n": 2}, key="b")
        token_of_b, answer = change(client)
        assert answer == document("insert", "b", n=2)
        writer.publish(topic, {"n": 3}, key="a")
        assert change(client)[1] == document("update", "a", n=3)
        writer.publish(topic, None, key="b")
        assert change(client)[1] == document("delete", "b")
        client.send({"type": "query", "payload": {"sql": "SELECT 1"}, "timestamp": "2026-01-01T00:00:00Z"})
        assert client.receive()["payload"]["code"] == "INVALID_MESSAGE"
    connect_client(three[1]).replicate(topic, {"n": 4}, key="c")
    three.await_equal_vectors()
    with watch(three[2], topic, f"?resume_token={token_of_b}") as client:
        assert client.receive()["payload"]["status"] == "subscribed"
        came = [change(client) for _ in range(3)]
        assert sorted((answer for _, answer in came), key=str) == sorted(
            [document("update", "a", n=3), document("delete", "b"), document("insert", "c", n=4)], key=str
        )
    with watch(three[1], topic, f"?resume_token={came[-1][0]}") as client:
        assert client.receive()["payload"]["status"] == "subscribed"
        writer.publish(topic, {"n": 5}, key="d")
        assert change(client)[1] == document("insert", "d", n=5)


def test_an_invalid_watch_gets_an_error_and_is_closed(node, topic):
    node.call("POST", "/api/v1/topics", {"name": topic})
    for collection, query, code in [
        (topic, "", "NOT_SUPPORTED"), (topic + "/nowhere", "", "TOPIC_NOT_FOUND"), ("a+b", "", "INVALID_MESSAGE"),
        (topic, "?resume_token=nonsense", "INVALID_MESSAGE"),
    ]:  # fmt: skip
        with watch(node, collection, query) as client:
            answer = client.receive()
            assert (answer["type"], answer["payload"]["code"]) == ("error", code)
            assert client.close_code() == 1008


def test_a_watch_only_shows_rows_that_the_user_may_read(guarded, connect_client, topic):
    writer = connect_client(guarded, token("root", roles=["admin"]))
    writer.create(topic, kind="table")
    with watch(guarded, topic, "?token=" + token("bob", roles=["user"])) as client:
        assert client.receive()["payload"]["status"] == "subscribed"
        writer.publish(topic, {"n": 1}, key="secret", readers={"users": ["ann"]})
        writer.publish(topic, {"n": 2}, key="open")
        assert change(client)[1]["documentKey"] == {"_id": "open"}

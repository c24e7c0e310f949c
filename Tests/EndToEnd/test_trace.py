"""Tests tracing, which shows why a subscriber does not get messages, over REST and with the `roost` command."""

import contextlib
import http.client
import json
import socket
import subprocess
import threading
from urllib.parse import urlencode

import pytest

from cluster import BINARY, LIMIT, Cluster, eventually
from tokens import auth_flags, token
from wire import Wire

ROLES = """
roles:
  user: {read: ["test/#"], write: ["test/#"], create: ["test/#"], manage: ["test/#"]}
  guest: {read: ["lobby/#"]}
  watcher: {monitor: ["#"]}
  planner: {read: ["$schedules"]}
"""
ROOT = token("root", roles=["admin"])


class Trace:
    """A running trace. `events` contains all events so far."""

    def __init__(self, node, bearer=ROOT, **query):
        self._connection = http.client.HTTPConnection(node.front, timeout=LIMIT)
        path = f"/api/v1/trace?{urlencode({'follow': 'true', **query})}"
        self._connection.request("GET", path, headers={"Authorization": f"Bearer {bearer}"})
        self._socket = self._connection.sock
        self._answer = self._connection.getresponse()
        self.status = self._answer.status
        self.events = []
        self._found = set()
        if self.status == 200:
            threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        try:
            for line in self._answer:
                if line.strip():
                    self.events.append(json.loads(line))
        except (OSError, ValueError, http.client.HTTPException, AttributeError):
            pass

    def until(self, **wanted):
        """Waits for an event with these fields, and returns it.

        Events of different nodes arrive in any order, so the search includes earlier events. Each event is returned
        only once."""

        def found():
            for place, event in enumerate(self.events):
                if place not in self._found and wanted.items() <= event.items():
                    self._found.add(place)
                    return event
            return None

        return eventually(f"{wanted} is traced", found)

    def close(self):
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._connection.close()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three nodes with roles. The role `guest` can read only the lobby."""
    with Cluster(3, *auth_flags(tmp_path_factory.mktemp("roles"), ROLES), token=ROOT) as cluster:
        yield cluster


@pytest.fixture
def trace():
    """Starts traces, and ends them after the test."""
    traces = []

    def trace(node, bearer=ROOT, **query):
        traces.append(Trace(node, bearer, **query))
        traces[-1].until(type="ready")
        return traces[-1]

    yield trace
    for each in traces:
        each.close()


def as_user(name, role="user"):
    return token(name, roles=[role])


def explain(node, topic, user):
    """Runs a trace for a user without waiting for new messages. Returns the first event of each type."""
    connection = http.client.HTTPConnection(node.front, timeout=LIMIT)
    query = urlencode({"topic": topic, "user": user})
    connection.request("GET", f"/api/v1/trace?{query}", headers={"Authorization": f"Bearer {ROOT}"})
    answer = connection.getresponse()
    events = [json.loads(line) for line in answer.read().splitlines() if line.strip()]
    connection.close()
    assert answer.status == 200 and events[-1]["type"] == "ready", events
    return {event["type"]: event for event in reversed(events)}


def test_a_trace_includes_the_subscribers_of_all_nodes(cluster, connect_client, trace, topic):
    ann = connect_client(cluster[0], as_user("ann"))
    ann.create(topic)
    cluster.await_equal_vectors()
    for node, name, filters in [(1, "bob", {}), (2, "carl", {"EventType": "sale"}), (2, "dora", {"n": 1})]:
        connect_client(cluster[node], as_user(name)).subscribe(topic, filters=filters)
    # Subscribing to a wildcard is always allowed. If the user may not read a topic, its messages are not delivered.
    connect_client(cluster[1], as_user("eve", "guest")).subscribe("test/#")
    traced = trace(cluster[1], topic=topic)
    ann.publish(topic, {"n": 1})
    told = traced.until(type="published")
    assert (told["user"], told["node"], told["protocol"], told["data"]) == ("ann", "node-1", "Live", {"n": 1})
    assert told["session"] == ann.session["data"]["sessionId"]
    outcomes = {}
    while len(outcomes) < 4 or any(outcomes[name]["outcome"] != "received" for name in ("bob", "dora")):
        event = traced.until(type="delivery", id=told["id"])
        outcomes[event["user"]] = event
    assert {name: (event["node"], event["outcome"]) for name, event in outcomes.items()} == {
        "bob": ("node-2", "received"), "carl": ("node-3", "filtered"), "dora": ("node-3", "received"),
        "eve": ("node-2", "forbidden"),
    }  # fmt: skip
    assert "sale" in outcomes["carl"]["reason"]
    assert "user or admin" in outcomes["eve"]["reason"]


def test_a_trace_hides_the_filters_from_a_user_who_may_not_read_the_topic(cluster, connect_client, trace, topic):
    ann = connect_client(cluster[0], as_user("ann"))
    ann.create(topic)
    ann.subscribe(topic, filters={"result": "positive"})
    traced = trace(cluster[1], bearer=as_user("eve", "watcher"), topic=topic)
    ann.publish(topic, {"result": "negative"})
    for kind in ("subscriber", "delivery"):
        assert "result" not in traced.until(type=kind, outcome="filtered")["reason"]


def test_messages_to_a_slow_reader_are_traced_as_queued_and_then_sent(cluster, connect_client, trace, topic):
    ann = connect_client(cluster[0], as_user("ann"))
    ann.create(topic)
    slow = Wire(cluster[0], buffer=4_096, token=as_user("slow"))
    slow.say("subscribe", id="s", topicName=topic)
    slow.answer("s")
    traced = trace(cluster[0], topic=topic, user="slow")
    stopped = threading.Event()

    def read():
        while not stopped.is_set():
            slow.receive()

    def is_queued():
        for _ in range(20):
            ann.publish(topic, "x" * 100_000)
        return any(event.get("outcome") == "queued" for event in traced.events)

    eventually("the slow reader is behind", is_queued)
    queued = next(event for event in traced.events if event.get("outcome") == "queued")
    assert "too slowly" in queued["reason"]
    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    assert traced.until(type="delivery", outcome="sent", reason="from the log")["user"] == "slow"
    stopped.set()
    ann.publish(topic, 1)
    reader.join(LIMIT)
    slow.close()


def test_a_trace_shows_why_a_connection_was_closed(cluster, connect_client, trace, topic):
    gone = connect_client(cluster[1], as_user("gone"))
    gone.create(topic)
    cluster.await_equal_vectors()
    gone.subscribe(topic)
    traced = trace(cluster[0], topic=topic)
    assert [each["user"] for each in traced.events if each["type"] == "subscriber"] == ["gone"]
    gone.socket.close(1001)
    told = traced.until(type="closed", user="gone")
    assert told["node"] == "node-2" and "the client closed it with 1001" in told["reason"]
    told = explain(cluster[2], topic, "gone")
    assert "the client closed it with 1001" in told["closed"]["reason"]
    assert told["subscriber"]["outcome"] == "absent"
    back = connect_client(cluster[0], as_user("gone"))
    back.subscribe(topic)
    (connection,) = cluster[0].get("/api/v1/connections?user=gone")["data"]["connections"]
    cluster[0].call("DELETE", f"/api/v1/connections/{connection['id']}")
    assert back.expect_close() == 1008
    assert "an operator" in traced.until(type="closed", user="gone", node="node-1")["reason"]


def test_a_trace_reports_a_dead_node_for_each_message(fresh_three, connect_client, topic):
    client = connect_client(fresh_three[0])
    client.create(topic)
    traced = Trace(fresh_three[0], topic=topic)
    traced.until(type="ready")
    fresh_three[2].kill()
    traced.until(type="node", node="node-3")
    client.publish(topic, 1)
    told = traced.until(type="missing")
    assert told["node"] == "node-3" and told["reason"] in ("is dead", "cannot be reached")
    fresh_three[2].start()
    traced.until(type="node", node="node-3", reason="can be reached again")
    traced.close()


def test_a_trace_explains_the_state_of_a_users_subscription(cluster, connect_client, topic):
    node = cluster[0]
    client = connect_client(cluster[1], as_user("una"))
    told = explain(node, topic, "una")
    assert told["topic"]["reason"].startswith("the topic does not exist")
    client.create(topic)
    client.create(f"{topic}/orders")
    cluster.await_equal_vectors()
    assert explain(node, topic, "una")["subscriber"]["outcome"] == "unsubscribed"
    client.subscribe(f"{topic}/orders")
    told = explain(node, f"{topic}/order", "una")
    assert f'"{topic}/orders"' in told["topic"]["reason"] and f'"{topic}/orders"' in told["subscriber"]["reason"]
    client.subscribe(topic, filters={"EventType": "sale"})
    assert explain(node, topic, "una")["subscriber"]["outcome"] == "filtered"
    client.subscribe(topic)
    eventually("it answers a ping in time", lambda: explain(node, topic, "una")["subscriber"]["outcome"] == "sent")
    connect_client(cluster[2], as_user("guest", "guest"))
    told = explain(node, topic, "guest")["subscriber"]
    assert (told["outcome"], told["node"]) == ("forbidden", "node-3") and "the role user or admin" in told["reason"]
    assert explain(node, topic, "nobody")["subscriber"]["outcome"] == "absent"


def test_refused_and_repeated_publishes_are_traced(cluster, connect_client, trace, topic):
    ann, eve = connect_client(cluster[0], as_user("ann")), connect_client(cluster[0], as_user("eve", "guest"))
    ann.create(topic)
    traced = trace(cluster[0], topic=topic)
    eve.send({"method": "publish", "attributes": {"topicName": topic, "message": 1}})
    assert "no permission to write" in traced.until(type="refused", user="eve")["reason"]
    for _ in range(2):
        ann.publish(topic, 1, messageId="m")
    assert "messageId" in traced.until(type="refused", user="ann")["reason"]


def test_tracing_needs_the_right_to_monitor_and_message_data_the_right_to_read(cluster, connect_client, trace, topic):
    assert cluster[0].call("GET", f"/api/v1/trace?topic={topic}", token=as_user("ann"))[0] == 403
    for query in ("", "follow=true", "topic=%23", "topic=a&follow=maybe", "user=ann"):
        assert cluster[0].call("GET", f"/api/v1/trace?{query}")[0] == 400, query
    ann = connect_client(cluster[0], as_user("ann"))
    ann.create(topic)
    traced = trace(cluster[0], as_user("wat", "watcher"), topic=topic)
    ann.publish(topic, "secret")
    assert "data" not in traced.until(type="published")


@pytest.mark.parametrize("guess", [1234, 9999])
def test_a_trace_does_not_tell_a_former_reader_whether_a_filter_matches(cluster, connect_client, trace, topic, guess):
    ann, eve = connect_client(cluster[0], as_user("ann")), token("eve", roles=["user", "watcher"])
    ann.create(topic, kind="table")
    ann.replicate(topic, {"pin": 0}, key="card", readers={"users": ["ann", "eve"]})
    connect_client(cluster[0], eve).subscribe(topic, filters={"pin": guess})
    traced = trace(cluster[0], eve, topic=topic)
    ann.publish(topic, {"pin": 1234}, key="card", readers={"users": ["ann"]})
    published = traced.until(type="published")
    assert traced.until(type="delivery", id=published["id"], user="eve")["outcome"] == "forbidden"


def test_a_trace_shows_the_reports_of_schedules_only_to_admins(cluster, trace):
    watcher = trace(cluster[0], token("wat", roles=["watcher", "planner"]), topic="$schedules")
    admin = trace(cluster[0], topic="$schedules")
    schedule = {"name": "secret", "interval": 1_000, "query": {"sql": "SELECT 1"}}
    ident = cluster[0].call("POST", "/api/v1/schedules", schedule)[1]["data"]["id"]
    # The first run creates the topic, which the tracing node may not know yet.
    reports = [(watcher.until(type="published"), admin.until(type="published")) for _ in range(2)]
    assert cluster[0].call("DELETE", f"/api/v1/schedules/{ident}")[0] == 200
    assert not any("data" in event for event, _ in reports)
    assert any("data" in event for _, event in reports)


def test_a_trace_ends_with_its_client(cluster, topic):
    traces = []
    while not traces or traces[-1].status == 200:
        traces.append(Trace(cluster[0], topic=topic))
        assert len(traces) < 10_000, "the number of traces must be limited"
    assert traces[-1].status == 429
    for each in traces:
        each.close()

    def have_ended():
        tried = [Trace(cluster[0], topic=topic, follow="false") for _ in range(10)]
        for each in tried:
            each.close()
        return {each.status for each in tried} == {200}

    eventually("the traces of disconnected clients have ended", have_ended)


def test_a_head_request_leaves_no_trace_running(cluster, topic):
    path, headers = f"/api/v1/trace?follow=true&topic={topic}", {"Authorization": f"Bearer {ROOT}"}
    with contextlib.closing(http.client.HTTPConnection(cluster[0].front, timeout=LIMIT)) as connection:
        # More requests than the number of traces that may run at once.
        for _ in range(12):
            connection.request("HEAD", path, headers=headers)
            answer = connection.getresponse()
            assert (answer.status, answer.read()) == (200, b"")


def test_roost_trace_prints_readable_text(cluster, connect_client, topic):
    def roost(*arguments):
        return [BINARY, "trace", *arguments, "--url", f"http://{cluster[0].front}", "--token", ROOT]

    cleo = connect_client(cluster[1], as_user("cleo"))
    cleo.create(topic)
    cluster.await_equal_vectors()
    told = subprocess.run(
        roost(topic, "--explain", "cleo"), check=True, capture_output=True, text=True, timeout=LIMIT
    ).stdout
    assert "unsubscribed" in told and "it has not subscribed to the topic" in told
    assert " nobody: " in subprocess.check_output(roost(topic, "--explain", "nobody"), text=True, timeout=LIMIT)
    cleo.subscribe(topic)
    with subprocess.Popen(roost(topic), stdout=subprocess.PIPE, text=True) as process:
        lines = iter(process.stdout.readline, "")
        next(line for line in lines if "Tracing new messages" in line)
        cleo.publish(topic, {"n": 1})
        assert "cleo (Live" in next(line for line in lines if "published" in line)
        assert "node-2)" in next(line for line in lines if "sent" in line)
        process.terminate()
    assert subprocess.run(roost(), check=False, capture_output=True, timeout=LIMIT).returncode == 64

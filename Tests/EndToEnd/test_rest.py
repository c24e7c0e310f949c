"""Tests the HTTP API of one node: topics, messages, login, metrics, and the OpenAPI description."""

import contextlib
import gzip
import http.client
import itertools
import json
import threading
import urllib.error
import urllib.request
from urllib.parse import quote

import pytest
from openapi_spec_validator import validate

from cluster import LIMIT, Cluster, eventually


def path_of(topic):
    return f"/api/v1/topics/{quote(topic, safe='')}"


def test_topics_are_created_read_listed_and_deleted(node, topic):
    status, made = node.call("POST", "/api/v1/topics", {"name": topic})
    assert status == 201, made
    assert node.call("POST", "/api/v1/topics", {"name": topic})[0] == 409
    assert node.get(path_of(topic))["data"]["name"] == topic
    assert topic in [each["name"] for each in node.get("/api/v1/topics?limit=1000")["data"]["topics"]]
    assert node.call("DELETE", path_of(topic))[0] in (200, 204)
    status, refusal = node.call("GET", path_of(topic))
    assert (status, refusal["error"]["code"]) == (404, "TOPIC_NOT_FOUND")
    assert node.call("DELETE", path_of(topic))[0] == 404


@pytest.mark.parametrize("start", ["//api/v1/topics", "/api//v1/topics", "/api/v1//topics", "///api/v1//topics"])
def test_surplus_slashes_do_not_lead_to_another_topic_or_node(node, topic, start):
    names = [topic, f"/{topic}", f"{topic}//a"]
    for name in names:
        assert node.call("POST", start, {"name": name})[0] == 201
    for name in names:
        assert node.call("POST", f"{start}/{name}/messages", {"message": name, "ack": "stored"})[0] == 201
        assert [each["data"] for each in node.get(f"{path_of(name)}/messages")["data"]["messages"]] == [name]
    assert node.call("GET", f"{start}/{topic}?node=another")[0] == 421


def test_a_byte_order_mark_does_not_lead_to_another_topic_or_row(node, topic):
    names = [topic, f"\N{BYTE ORDER MARK}{topic}"]
    for name in names:
        assert node.call("POST", "/api/v1/topics", {"name": name, "kind": "table"})[0] == 201
    for name, key in itertools.product(names, names):
        assert node.call("POST", f"{path_of(name)}/messages", {"message": name + key, "key": key})[0] == 201
    for name, key in itertools.product(names, names):
        row = node.get(f"/api/v1/tables/{quote(name, safe='')}/{quote(key, safe='')}")
        assert row["data"]["data"] == name + key


def test_names_of_deleted_topics_are_forgotten(node, topic):
    def purge():
        status, answer = node.call("POST", "/api/v1/cluster/purge")
        assert status == 200, answer
        return answer["data"]["forgotten"]

    before = purge()
    assert node.call("POST", "/api/v1/topics", {"name": topic})[0] == 201
    assert node.call("DELETE", path_of(topic))[0] == 200
    assert purge() == before + 1
    assert node.call("POST", "/api/v1/topics", {"name": topic})[0] == 201
    assert purge() == before


def test_messages_are_published_and_read(node, connect_client, topic):
    node.call("POST", "/api/v1/topics", {"name": topic})
    reader = connect_client(node)
    reader.subscribe(topic)
    for number in range(3):
        status, answer = node.call("POST", f"{path_of(topic)}/messages", {"message": {"n": number}, "ack": "stored"})
        assert status in (200, 201), answer
        answer = answer["data"]
        assert answer["offset"] == number + 1 and answer["id"] and answer["ack"] == "stored"
    assert [event["data"]["n"] for event in reader.take(3)] == [0, 1, 2]
    page = node.get(f"{path_of(topic)}/messages?since=beginning&limit=2")["data"]
    assert [each["data"]["n"] for each in page["messages"]] == [0, 1] and page["more"] is True
    cursor = quote(json.dumps(page["cursor"]))
    rest = node.get(f"{path_of(topic)}/messages?since={cursor}")["data"]
    assert [each["data"]["n"] for each in rest["messages"]] == [2] and rest["more"] is False


def test_a_repeated_message_id_stores_one_message(node, topic):
    node.call("POST", "/api/v1/topics", {"name": topic})
    answers = [
        node.call("POST", f"{path_of(topic)}/messages", {"message": 1, "messageId": "m"})[1]["data"]["id"] for _ in range(2)
    ]
    assert answers[0] == answers[1]
    assert len(node.get(f"{path_of(topic)}/messages?since=beginning")["data"]["messages"]) == 1


@pytest.mark.parametrize("limit", ["messages", "bytes", "seconds"])
def test_a_retention_that_would_keep_nothing_is_refused(node, topic, limit):
    status, answer = node.call("POST", "/api/v1/topics", {"name": topic, "retention": {limit: 0}})
    assert status == 400 and limit in answer["error"]["message"], answer
    assert node.call("POST", "/api/v1/topics", {"name": topic})[0] == 201
    assert node.call("PUT", path_of(topic), {"retention": {limit: 0}})[0] == 400


def test_errors_have_a_status_and_a_code(node, topic):
    for method, path, body, expected in [
        ("POST", "/api/v1/topics", {"name": "a/#"}, (400, "INVALID_MESSAGE")),
        ("POST", "/api/v1/topics", {}, (400, "INVALID_MESSAGE")),
        ("POST", "/api/v1/topics", [1], (400, "INVALID_MESSAGE")),
        ("POST", f"{path_of(topic)}/messages", {"message": 1}, (404, "TOPIC_NOT_FOUND")),
        ("GET", f"{path_of(topic)}/messages", None, (404, "TOPIC_NOT_FOUND")),
    ]:
        status, answer = node.call(method, path, body)
        assert (status, answer["error"]["code"]) == expected, f"{method} {path} {body}: {status} {answer}"
    assert node.call("GET", "/api/v1/nowhere")[0] == 404
    assert node.call("POST", "/api/v1/topics", {"name": "x" * (2 << 20)})[0] == 413


def test_an_unsupported_method_gets_405_with_the_allowed_methods(node, topic):
    node.call("POST", "/api/v1/topics", {"name": topic})
    for method, path, allowed in [
        ("DELETE", "/api/v1/topics", "GET, POST"), ("GET", "/api/v1/auth/login", "POST"),
        ("POST", "/api/v1/cluster", "GET"), ("PUT", "/metrics", "GET"), ("POST", "/", "GET"),
        ("PATCH", path_of(topic), "GET, PUT, DELETE"), ("PATCH", f"{path_of(topic)}/messages", "GET, POST"),
        ("PUT", "/api/v1/schedules", "GET, POST"), ("PATCH", "/api/v1/schedules/mine", "GET, PUT, DELETE"),
    ]:  # fmt: skip
        request = urllib.request.Request(f"http://{node.front}{path}", method=method)
        try:
            with urllib.request.urlopen(request, timeout=LIMIT) as answer:
                raise AssertionError(f"{method} {path}: {answer.status}")
        except urllib.error.HTTPError as answer:
            assert (answer.code, answer.headers["Allow"]) == (405, allowed), f"{method} {path}"
            assert json.load(answer)["error"]["code"] == "NOT_SUPPORTED"


def test_a_wrong_login_is_refused(node):
    status, answer = node.call("POST", "/api/v1/auth/login", {"username": "nobody", "password": "wrong"})
    assert status == 401 and answer["success"] is False


def test_the_cluster_is_described(node):
    told = node.get("/api/v1/cluster")
    assert {"cluster", "node", "members", "vector"} <= told.keys()
    (member,) = told["members"]
    assert member["name"] == node.name and member["state"] == "alive" and member["listen"] == node.front
    assert member["id"] and "incarnation" in member


def test_probes_answer(node):
    assert node.call("GET", "/healthz")[0] == 200
    assert node.call("GET", "/readyz")[0] == 200


def test_metrics_have_the_prometheus_format(node, connect_client):
    connect_client(node)
    lines = node.get("/metrics").splitlines()
    named = {line.split()[2] for line in lines if line.startswith("# TYPE ")}
    assert named
    for line in lines:
        if line and not line.startswith("#"):
            name = line.split("{")[0].split(" ")[0]
            assert name.startswith(("roost_", "process_")) and float(line.rsplit(" ", 1)[1]) is not None
            known = any(name in (each, f"{each}_bucket", f"{each}_sum", f"{each}_count") for each in named)
            assert known, f"{name} has no TYPE"


def test_the_openapi_description_is_valid(node):
    description = node.get("/openapi.json")
    validate(description)
    for path in ("/api/v1/topics", "/api/v1/cluster", "/api/v1/auth/login"):
        assert path in description["paths"]


def test_pages_have_the_correct_type_and_security_headers(node):
    for path, kind in [("/", "text/html"), ("/chat", "text/html"), ("/chat.css", "text/css"),
                       ("/chat.js", "text/javascript"), ("/roost.js", "text/javascript"), ("/console", "text/html"),
                       ("/console/console.css", "text/css"), ("/console/console.js", "text/javascript"),
                       ("/roost/machine.js", "text/javascript")]:  # fmt: skip
        with urllib.request.urlopen(f"http://{node.front}{path}", timeout=LIMIT) as answer:
            assert answer.headers["Content-Type"].startswith(kind), path
            assert answer.headers["X-Content-Type-Options"] == "nosniff", path
            assert answer.read()


@pytest.mark.parametrize("path", ["/roost.js", "/console", "/openapi.json"])
def test_built_in_files_are_compressed_and_can_be_cached(node, path):
    with contextlib.closing(http.client.HTTPConnection(node.front, timeout=LIMIT)) as connection:

        def get(headers):
            connection.request("GET", path, headers=headers)
            answer = connection.getresponse()
            return answer.status, answer.headers, answer.read()

        _, headers, plain = get({})
        assert (headers["Content-Encoding"], headers["Vary"]) == (None, "Accept-Encoding")
        tag = headers["ETag"]
        status, headers, body = get({"If-None-Match": tag})
        assert (status, headers["ETag"], headers["Content-Length"], body) == (304, tag, None, b"")
        _, headers, body = get({"Accept-Encoding": "gzip", "If-None-Match": '"old"', "Origin": "http://127.0.0.1:9"})
        assert (headers["Content-Encoding"], headers["Vary"]) == ("gzip", "Accept-Encoding, Origin")
        assert gzip.decompress(body) == plain and len(body) < len(plain)


def test_a_node_stops_while_clients_send_requests():
    """Requests during the stop get a response or lose their connection. They must not delay the stop."""
    with Cluster(1) as cluster:
        node = cluster[0]
        host, port = node.front.rsplit(":", 1)
        ended = threading.Event()

        def ask():
            while not ended.is_set():
                connection = http.client.HTTPConnection(host, int(port), timeout=LIMIT)
                try:
                    while not ended.is_set():
                        connection.request("GET", "/api/v1/cluster")
                        connection.getresponse().read()
                except (OSError, http.client.HTTPException):
                    connection.close()
                    ended.wait(0.01)

        askers = [threading.Thread(target=ask, daemon=True) for _ in range(8)]
        for asker in askers:
            asker.start()
        try:
            eventually("clients are connected", lambda: node.metric("roost_connections_accepted_total") >= len(askers))
            assert node.stop() == 0
        finally:
            ended.set()
            for asker in askers:
                asker.join(LIMIT)

"""Sends malformed HTTP requests. The status of the response must never be 5xx, except 501 for unsupported encodings."""

import itertools
import json
from pathlib import Path

import pytest

from crowd import response, upgrade

ROUTES = json.loads((Path(__file__).parents[2] / "Sources/Assets/openapi.json").read_text())["paths"]
CASES = [
    (method.upper(), path, [each for each in operation.get("parameters", []) if each.get("in") == "query"])
    for path, methods in ROUTES.items()
    for method, operation in methods.items()
    # These routes stop the node or report that it is not ready.
    if method in ("get", "post", "put", "delete") and path not in ("/api/v1/cluster/leave", "/readyz")
]


def head(node, method, path, *lines):
    fields = [f"Host: {node.front}", "Connection: close", "Content-Type: application/json", *lines]
    return "\r\n".join([f"{method} {path} HTTP/1.1", *fields, "", ""]).encode("latin-1")


def check(node, request, expected=range(200, 500)):
    """Sends a request, checks the status and that the node still runs, and returns the body."""
    status, _, body = response(node, request)
    assert status in expected, (request[:300], status, body[:300])
    assert node.process.poll() is None, node.tail()
    return body


FRAMING = [
    (["Transfer-Encoding: xchunked"], b"", 501),
    (["Transfer-Encoding: gzip, chunked"], b"", 501),
    (["Transfer-Encoding: chunked, chunked"], b"0\r\n\r\n", 400),
    (["Transfer-Encoding: chunked", "Content-Length: 2"], b"{}", 400),
    (["Content-Length: 2", "Content-Length: 3"], b"{}", 400),
    (["Content-Length: -1"], b"", 400),
    (["Content-Length: two"], b"{}", 400),
    (["Content-Length: 99999999999999999999"], b"", 400),
    (["Content-Length : 2"], b"{}", 400),
    (["X: a\x00b"], b"", 400),
    ([" folded: 1"], b"", 400),
]


@pytest.mark.parametrize("method, path", [case[:2] for case in CASES])
def test_invalid_content_length_and_transfer_encoding_are_refused(node, method, path):
    path = path.replace("{", "").replace("}", "")
    for lines, body, status in FRAMING:
        # `/events` accepts no body, so every framing is an error there.
        answer = check(node, head(node, method, path, *lines) + body, [400 if path == "/events" else status])
        assert json.loads(answer)["error"]["message"]


@pytest.mark.parametrize("method, path", [case[:2] for case in CASES if case[0] in ("POST", "PUT")])
def test_invalid_bodies_cause_no_server_error(node, method, path):
    path = path.replace("{", "").replace("}", "")
    deep, text = "[" * 100_000, "x" * 100_000
    fields = ["name", "message", "sql", "query", "retention", "cron", "interval", "permission", "ttl", "publish", "params", "variables"]
    values = ["null", "-1", "1e999", "1" * 400, "18446744073709551615", '"\\u0000"', "[]", "{}", f'"{text}"', "true"]
    bodies = ["", "{", "[]", "7", "null", '"', "\x00", "\xff\xfe", deep, '{"a":' * 5_000, '{"name":"a","name":"b"}']
    bodies += [f'{{"{field}":{value}}}' for field, value in itertools.product(fields, values)]
    expected = range(200, 500)
    for body in bodies:
        content = body.encode("latin-1")
        check(node, head(node, method, path, f"Content-Length: {len(content)}") + content, expected)
    # An invalid chunk.
    check(node, head(node, method, path, "Transfer-Encoding: chunked") + b"zz\r\n\r\n", expected)


@pytest.mark.parametrize("method, path, parameters", CASES)
def test_invalid_paths_and_queries_cause_no_server_error(node, method, path, parameters):
    if path == "/events":
        parameters = [each for each in parameters if each["name"] == "since"]
    values = ["-1", "0", "1e999", "9" * 30, "9223372036854775807", "last:9223372036854775807", "%00", "%FF", "%zz", "{", "%7B%7D", "x" * 5_000]
    names = [each["name"] for each in parameters]
    targets = [f"{path}?{name}={value}" for name in names for value in values] if names else []
    if "{" in path:
        targets += [path.replace("{", "%00").replace("}", value) for value in ["%FF", "%zz", "%00", "%2F%2F", "x" * 5_000]]
    if path not in ("/events", "/api/v1/backups"):
        targets += [f"http://{node.front}{path}", path + "?&&=&%", "/" + path]
    for target in targets:
        target = target.replace("{", "").replace("}", "")
        if path == "/events" and target.endswith(("=0", "=")):  # valid, so the stream would never end
            continue
        check(node, head(node, method, target, "Content-Length: 0"))


def test_unusual_methods_and_request_lines_cause_no_server_error(node):
    for method in ["FOO", "PATCH", "TRACE", "CONNECT", "OPTIONS", "HEAD", "get", "X" * 5_000]:
        check(node, head(node, method, "/api/v1/topics", "Content-Length: 0"))
    for line in ["GET", "GET /", "GET / HTTP/9.9", "GET  / HTTP/1.1", "* * *", "GET /\x00 HTTP/1.1", "GET / HTTP/1.1 x", "PRI * HTTP/2.0"]:
        check(node, f"{line}\r\nHost: {node.front}\r\n\r\n".encode(), [400])
    for target in ["*", "topics", "http://", "//", "?", "/%", "http://[::1"]:
        check(node, head(node, "GET", target))


def test_any_request_can_follow_an_invalid_one_in_the_same_packet(node):
    """An invalid request can close the connection while the node still holds the requests that came with it."""

    def request(line, *lines, body=""):
        return "\r\n".join([f"{line} HTTP/1.1", f"Host: {node.front}", *lines, "", body]).encode()

    valid, fields, chunked = request("GET /healthz"), ["A: b"] * 300, "Transfer-Encoding: chunked"
    invalid = [
        request("GET /healthz", *fields),
        request("POST /graphql", chunked, body="\r\n".join(["0", *fields, "", ""])),
        request("POST /graphql", chunked, body="zz\r\n"),
        request("FOO /healthz"),
    ]
    following = [valid, *invalid, upgrade(node), upgrade(node, "/unknown"), request("GET /healthz", "Upgrade: h2c")]
    last = head(node, "GET", "/healthz")
    for parts in itertools.product([b"", valid], invalid, following):
        response(node, b"".join(parts) + last)
        check(node, last, [200])

"""A proxy sends the requests of many users over one connection, so it must agree with the node on where each request
and each response ends. Every request must get one response, and no part of a body may be treated as a request."""

import re

import pytest

from crowd import connection

CHUNKED = "Transfer-Encoding: chunked"
HANDSHAKE = ["Connection: Upgrade", "Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=="]


def request(line, *fields, body=""):
    return "\r\n".join([f"{line} HTTP/1.1", "Host: localhost", *fields, "", body])


# The node answers this request with 204, a status that no other request in this file gets.
HIDDEN = request("OPTIONS /")
LENGTH = f"Content-Length: {len(HIDDEN)}"
HIDDEN_IN_CHUNK = f"{len(HIDDEN):x}\r\n{HIDDEN}\r\n0\r\n\r\n"


def statuses(node, text):
    """Sends `text` between two health checks, and returns the statuses of all responses after the first.

    If the connection is still usable after `text`, the last status is the 200 of the second health check."""
    answer = b""
    with connection(node) as wire:
        wire.sendall((request("GET /healthz") + text + request("GET /healthz", "Connection: close")).encode())
        try:
            while part := wire.recv(65_536):
                answer += part
        except ConnectionResetError:
            pass
    first, *rest = map(int, re.findall(rb"HTTP/1\.1 (\d{3}) ", answer))
    assert first == 200
    return [status for status in rest if status != 100]


@pytest.mark.parametrize("method", ["GET", "POST", "HEAD", "CONNECT"])
@pytest.mark.parametrize("handshake", [HANDSHAKE, HANDSHAKE[:1], HANDSHAKE[:2], []], ids=len)
def test_an_upgrade_with_a_body_is_refused_and_ends_the_connection(node, method, handshake):
    for fields, body in [
        ([LENGTH], HIDDEN),
        ([LENGTH, "Expect: 100-continue"], HIDDEN),
        ([CHUNKED], HIDDEN_IN_CHUNK),
        ([CHUNKED, LENGTH], HIDDEN),
        (["Content-Length: 0", "Content-Length: 0"], ""),
    ]:
        text = request(f"{method} /live", "Upgrade: websocket", *handshake, *fields, body=body)
        assert statuses(node, text) in ([400], [405], [426]), fields


def test_a_refused_upgrade_with_the_method_head_ends_the_connection(node):
    assert statuses(node, request("HEAD /live", "Upgrade: websocket", *HANDSHAKE)) == [405]


def test_a_request_for_an_event_stream_with_a_body_ends_the_connection(node):
    assert statuses(node, request("GET /events?topics=a", LENGTH, body=HIDDEN)) == [400]


@pytest.mark.parametrize("line, status", [("GET /healthz", 200), ("HEAD /healthz", 200), ("POST /nowhere", 404)])
def test_a_body_that_nobody_reads_is_skipped(node, line, status):
    for fields in [
        [],
        ["Expect: 100-continue"],
        ["Upgrade: h2c", "Connection: Upgrade"],
        ["Upgrade: websocket", *HANDSHAKE],
        ["Proxy-Connection: close"],
    ]:
        assert statuses(node, request(line, *fields, LENGTH, body=HIDDEN)) == [status, 200], fields
        assert statuses(node, request(line, *fields, CHUNKED, body=HIDDEN_IN_CHUNK)) == [status, 200], fields


@pytest.mark.parametrize("trailer", ["A: b", "Connection: close", "Content-Length: 5", CHUNKED, "no colon"])
def test_trailers_do_not_affect_the_next_request(node, trailer):
    assert statuses(node, request("POST /nowhere", CHUNKED, body=f"1\r\nx\r\n0\r\n{trailer}\r\n\r\n")) == [404, 200]


def test_nothing_is_read_after_connect(node):
    assert statuses(node, request("CONNECT /healthz", body=HIDDEN)) == [405]


@pytest.mark.parametrize(
    "fields",
    [[LENGTH, LENGTH], [CHUNKED, LENGTH], [f"{CHUNKED},"], ["Content-Length: +5"], [f"A: b\n{LENGTH}"], ["A: b\n"]],
)
def test_an_ambiguous_head_ends_the_connection(node, fields):
    assert statuses(node, request("POST /nowhere", *fields, body="0\r\n\r\n" + HIDDEN)) == [400]


@pytest.mark.parametrize("line, status", [("POST /nowhere", 404), ("POST /api/v1/topics", 400)])
@pytest.mark.parametrize("chunks", ["zz\r\n", "0\n\n", "0 \r\n\r\n", "0" * 17 + "\r\n\r\n", "1;a\nb\r\n0\r\n\r\n"])
def test_an_invalid_chunk_gets_one_response_and_ends_the_connection(node, line, status, chunks):
    assert statuses(node, request(line, CHUNKED, body=chunks + HIDDEN)) == [status]

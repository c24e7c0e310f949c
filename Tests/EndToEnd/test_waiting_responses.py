"""The memory that a request holds while it waits is counted, or it stays small."""

import contextlib
import json

import pytest

from bystanders import MEBIBYTE, memory
from cluster import Cluster, eventually
from crowd import connection, evicted, narrow_connection
from live import live
from test_floods import frames, send_together
from test_memory_shares import EVE, MEMORY, ROOT, inflate, node  # noqa: F401 (a fixture)
from test_socket_memory import queues
from tokens import auth_flags
from wire import Wire


def http_request(method, path, body=""):
    head = f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {EVE}\r\n"
    return f"{head}Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def peak(node):
    """The highest resident memory so far, without the program's code."""
    return memory(node, "VmHWM") - memory(node, "RssFile")


def test_small_graphql_requests_with_large_arguments_cannot_fill_the_memory(node):
    """Each request has less than 1 KiB, but its arguments take 100 KB."""
    query = 'mutation($v:JSON!){publish(topic:"none",message:[' + "$v" * 225 + "]){id}}"
    request = http_request("POST", "/graphql", json.dumps({"query": query, "variables": {"v": "x" * 470}}))
    with contextlib.ExitStack() as stack:
        wires = [stack.enter_context(connection(node)) for _ in range(2_000)]
        for wire in wires:
            wire.sendall(request[:-1])
        eventually("the node has read the heads", lambda: not any(unread for _, unread in queues(node.front)))
        assert node.call("GET", "/api/v1/topics")[0] == 200
        node.pause()
        for wire in wires:
            wire.sendall(request[-1:])
        node.resume()
        for wire in wires:
            with contextlib.suppress(ConnectionError):
                wire.recv(1)
    assert peak(node) < 1.45 * MEMORY


def test_a_pipelined_request_waits_until_the_client_reads_the_earlier_response(node):
    with live(node, EVE) as eve, narrow_connection(node) as wire:
        for topic in ("large", "log"):
            eve.create(topic)
        eve.publish("large", "x" * 1_000_000, ack="stored")
        publish = http_request("POST", "/api/v1/topics/log/messages", body='{"message":"pipelined"}')
        wire.sendall(http_request("GET", "/api/v1/topics/large/messages") + publish)
        received = wire.recv(1)
        for _ in range(20):
            assert node.call("GET", "/api/v1/topics/log/messages")[1]["data"]["messages"] == []
        while received.count(b"HTTP/1.1 2") < 2:
            received += wire.recv(MEBIBYTE) or pytest.fail("the node has closed the connection")
        assert [message["data"] for message in eve.history("log")] == ["pipelined"]


def test_small_responses_in_open_batches_cannot_fill_the_memory(node):
    """Each batch stays open, because nobody responds to its first request."""
    stalled = {"method": "request", "id": 1, "attributes": {"topic": "r", "message": 0, "timeout": 300_000}}
    lookup = {"method": "get-topic-permission", "id": "i" * 250, "attributes": {"topic": ",".join("a" * 100)}}
    batch = {"id": 1, "method": "batch", "attributes": {"messages": [stalled] + [lookup] * 2}}
    with live(node, EVE) as responder, contextlib.ExitStack() as stack:
        responder.create("r")
        responder.subscribe("r", respond=True)
        wires = [stack.enter_context(contextlib.closing(Wire(node, token=EVE))) for _ in range(600)]
        node.pause()
        for wire in wires:
            send_together(wire, [batch] * 60)
        node.resume()
        eventually("the node has read the requests", lambda: not any(unread for _, unread in queues(node.front)))
        eventually("the node closes connections", lambda: evicted(node) > 0)
    assert peak(node) < 1.45 * MEMORY


def test_a_row_that_does_not_fit_in_memory_is_not_encoded(tmp_path, monkeypatch):
    """The row takes 1 MB, but six times as much as JSON. Encoding it would take 36 MiB."""
    monkeypatch.setenv("ROOST_LOOPS", "8")  # `inflate` needs their stacks.
    sql = "SELECT replace(hex(zeroblob(500000)), '0', char(1)) AS a"
    with Cluster(1, *auth_flags(tmp_path, f"limits: {{memory-bytes: {MEMORY}}}\n"), token=ROOT) as cluster:
        node = cluster[0]
        with contextlib.closing(Wire(node, "/api/v1/stream", token=EVE)) as wire:
            inflate(node.process.pid, 132 * MEBIBYTE - memory(node))
            send_together(wire, [{"type": "query", "id": "1", "payload": {"sql": sql, "streaming": True}}])
            # The node may also close the connection, or kill the query.
            with contextlib.suppress(OSError, AssertionError):
                next(frames(wire))
        assert memory(node, "VmHWM") < 152 * MEBIBYTE

"""HTTP requests collect replies from the broker. These replies are limited, and count towards their user's memory."""

import contextlib
import http.client
import json
import os
import socket
import struct

import pytest

from bystanders import MEBIBYTE, memory
from cluster import LIMIT, Cluster, eventually
from crowd import DISCONNECTED, connection, despite_eviction, narrow_connection
from live import Live
from test_socket_memory import queues
from tokens import auth_flags, token
from wire import Wire

EVE, ROOT = token("eve", ["admin"]), token("root", ["admin"])
CONFIGURATION = f"limits: {{memory-bytes: {256 * MEBIBYTE}}}\n"
TOPICS = 400
# Each field reads a message of 1 MB, but adds only a cursor to the response.
QUERY = "{" + " ".join(f'h{number}: history(topic: "big", last: 1) {{ cursor }}' for number in range(39)) + "}"


@contextlib.contextmanager
def node_with_large_message(folder):
    """Later messages push the large one out of the caches, so that each read makes a copy."""
    with Cluster(1, *auth_flags(folder, CONFIGURATION), token=ROOT) as cluster:
        with contextlib.closing(Live(cluster[0], ROOT, compression=None)) as publisher:
            for topic, count in (("big", 1), ("other", 40)):
                publisher.create(topic)
                for _ in range(count):
                    publisher.publish(topic, "x" * 1_000_000, ack="stored")
        yield cluster[0]


def send_query(node):
    connection = http.client.HTTPConnection(node.front, timeout=LIMIT)
    headers = {"Authorization": f"Bearer {EVE}", "Content-Type": "application/json"}
    connection.request("POST", "/graphql", json.dumps({"query": QUERY}), headers)
    return connection


def response_on(connection):
    with contextlib.closing(connection):
        return connection.getresponse().read().decode()


def test_one_request_holds_at_most_16_mebibytes(tmp_path):
    with node_with_large_message(tmp_path) as node:
        assert "exceed 16 MiB" in response_on(send_query(node))


@pytest.mark.parametrize("disconnects", [False, True])
def test_a_subscriber_survives_requests_that_fill_the_memory(tmp_path, disconnects):
    with node_with_large_message(tmp_path) as node, contextlib.closing(Live(node, ROOT)) as subscriber:
        for number in range(TOPICS):
            subscriber.create(f"news/{number}")
        subscriber.subscribe("news/#")
        connections = [send_query(node) for _ in range(40)]
        if disconnects:
            for connection in connections:
                connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                connection.close()
            connections = [send_query(node)]  # waits behind the reads of the others
        for connection in connections:
            try:
                assert "errors" in response_on(connection)
            except DISCONNECTED:
                # A slow node reaches the last stage of a shortage, in which it closes a quarter of its connections.
                assert "it refuses new messages" in node.log.read_text()
        despite_eviction(node, lambda: eventually("the node is ready", lambda: node.call("GET", "/readyz")[0] == 200))
        subscriber.publish("news/0", "still here")
        assert subscriber.event()["data"] == "still here"


def test_an_idle_connection_keeps_no_memory_for_the_chunks_of_its_last_request():
    head = b"POST /x HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
    request = head + b"1\r\n \r\n" * 10_000 + b"0\r\n\r\n"
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        before = memory(cluster[0], "RssAnon")
        for _ in range(150):
            wire = stack.enter_context(connection(cluster[0]))
            wire.sendall(request)
            assert wire.recv(4_096).startswith(b"HTTP/1.1 404")
        assert memory(cluster[0], "RssAnon") - before < 150 * 250_000


def test_requests_that_wait_for_a_thread_cannot_fill_the_memory():
    """Each request expands to 4 MB. The thread pool starts all of them before it finishes any."""
    fields = "".join(f'p{number}: publish(topic: "none", message: [{"$v " * 30}]) {{ id }} ' for number in range(4))
    body = json.dumps({"query": f"mutation ($v: JSON!) {{ {fields} }}", "variables": {"v": "x" * 34_000}})
    head = "POST /graphql HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
    request = f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode()
    with Cluster(1, "--limits-memory-bytes", str(64 * MEBIBYTE)) as cluster, contextlib.ExitStack() as stack:
        node = cluster[0]
        wires = [stack.enter_context(connection(node)) for _ in range(200)]
        for wire in wires:
            wire.sendall(request[:-1])
        eventually("the node has read the requests", lambda: not any(unread for _, unread in queues(node.front)))
        node.pause()
        for wire in wires:
            wire.sendall(request[-1:])
        node.resume()
        for wire in wires:
            with contextlib.suppress(ConnectionError):
                wire.recv(4_096)
        # The peak includes the program's code, and one request for each thread of the pool.
        assert memory(node, "VmHWM") < (160 + 8 * os.cpu_count()) * MEBIBYTE


def download_backup_part(node):
    """Returns the start of the largest file of a new backup. It does not fit into the socket at once."""
    status, response = despite_eviction(node, lambda: node.call("POST", "/api/v1/backups"))
    assert status == 201, response
    backup = response["data"]
    name = max(backup["files"], key=lambda file: file["size"])["name"]

    def download():
        with contextlib.closing(http.client.HTTPConnection(node.front)) as client:
            client.sock = narrow_connection(node)
            client.request("GET", f"/api/v1/backups/{backup['id']}/{name}?count={MEBIBYTE}")
            return client.getresponse().read()

    return despite_eviction(node, download)


def test_a_node_that_is_far_above_its_limit_refuses_only_large_requests(monkeypatch):
    """The node restarts with too little memory for its topics, so closing connections cannot end the shortage."""
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1, "--limits-memory-bytes", str(1_024 * MEBIBYTE)) as cluster:
        node = cluster[0]
        create = json.dumps({"id": 1, "method": "create-topic", "attributes": {"topicName": "%s"}})
        with contextlib.closing(Wire(node)) as wire:
            for batch in range(400):
                stem = f"0/{batch}" if batch < 45 else batch
                wire.write_all(create % name for name in [batch, *(f"{stem}-{number:0240}" for number in range(200))])
        small, large = "/api/v1/topics/0/messages", "/api/v1/topics/1/messages"
        for path, size in ((small, 100), (large, 30_000)):
            assert node.call("POST", path, {"message": "x" * size})[0] < 300
        schedule = {"name": "large", "interval": 86_400_000, "publish": {"topic": "0", "message": "x" * 15_000}}
        for _ in range(5):
            assert node.call("POST", "/api/v1/schedules", schedule)[0] == 201
        assert node.stop() == 0
        node.flags[-1] = str(32 * MEBIBYTE)
        node.start()
        status, error = despite_eviction(node, lambda: node.call("GET", large))
        assert status == 503 and "ask for less data" in str(error)
        assert "x" * 100 in str(despite_eviction(node, lambda: node.call("GET", small)))
        status, error = despite_eviction(node, lambda: node.call("GET", "/api/v1/schedules"))
        assert status == 503 and "ask for less data" in str(error)
        for path in ("/api/v1/query", "/api/v1/topics", "/api/v1/schedules", "/api/publish", small):
            status, error = despite_eviction(node, lambda path=path: node.call("POST", path, {"x": "x" * 1_100}))
            assert status == 503 and "send less data" in str(error), path
        # The handler refuses a long list of topics, unless the event loop has already closed the connection for it.
        is_stopped = pytest.raises((AssertionError, ConnectionError), match="short of memory|0x88|closed|Errno")
        with is_stopped, contextlib.closing(Wire(node)) as wire:
            for _ in range(30):
                wire.say("list-topic", id="list", limit=1_000)
                wire.answer("list")
        # This list keeps 9,000 topics while it searches the other names. No handler estimates that memory, so only
        # the loop's measurement can close the connection before the handler refuses the reply.
        is_closed = pytest.raises((AssertionError, ConnectionError), match="0x88|closed|Errno")
        with is_closed, contextlib.closing(Wire(node)) as wire:
            wire.say("list-topic", id="list", filter="0/+", limit=10_000)
            wire.answer("list")
        assert len(download_backup_part(node)) == MEBIBYTE
        # The node may close the connection after the deletion. The next attempt then finds no topic.
        status, _ = despite_eviction(node, lambda: node.call("DELETE", "/api/v1/topics/1"))
        assert status < 300 or status == 404

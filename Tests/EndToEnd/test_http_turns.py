"""HTTP handlers share a thread pool with health probes. A backlog of costly requests must not delay the probes."""

import json
import os
from contextlib import ExitStack, suppress

from bystanders import cpu_seconds
from cluster import Cluster
from crowd import connection, reset

# A short query with a large result.
COSTLY = """{ a: __schema {...S} b: __schema {...S} }
fragment S on __Schema { a: types {...T} b: types {...T} }
fragment T on __Type { a: fields {...F} b: fields {...F} }
fragment F on __Field { a: name b: name c: name d: name e: name f: name g: name h: name }"""


def queue_costly_requests(node, stack):
    """Sends the heads of 400 requests, and then all their bodies. Returns their connections."""
    body = json.dumps({"query": COSTLY}).encode()
    fields = f"Host: {node.front}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n"
    clients = [stack.enter_context(connection(node)) for _ in range(400)]
    for client in clients:
        client.sendall(f"POST /graphql HTTP/1.1\r\n{fields}\r\n".encode())
    node.get("/api/v1/topics")  # waits behind the handlers of the heads
    # With many cores, the node could finish the backlog before the test goes on.
    for thread in os.listdir(f"/proc/{node.process.pid}/task"):
        with suppress(ProcessLookupError):
            os.sched_setaffinity(int(thread), {min(os.sched_getaffinity(0))})
    for client in clients:
        client.sendall(body)
    return clients


def test_a_health_probe_overtakes_costly_requests_whose_bodies_arrive_late():
    with Cluster(1) as cluster, ExitStack() as stack:
        node = cluster[0]
        clients = queue_costly_requests(node, stack)

        def probe():
            # The first probe can pass the bodies before they reach the pool.
            for _ in range(2):
                assert node.call("GET", "/healthz")[0] == 200

        def await_responses():
            for client in clients:
                assert client.recv(12) == b"HTTP/1.1 200"

        waited = cpu_seconds(node, probe)
        overtaken = cpu_seconds(node, await_responses)
        assert overtaken > waited / 4


def test_clients_that_leave_the_queue_do_not_strand_the_others():
    with Cluster(1) as cluster, ExitStack() as stack:
        clients = queue_costly_requests(cluster[0], stack)
        for client in clients[::2]:
            client.close()
        for client in clients[1::2]:
            assert client.recv(12) == b"HTTP/1.1 200"


def test_the_queries_of_clients_that_have_left_are_not_executed():
    def backlog_seconds(leave):
        with Cluster(1) as cluster, ExitStack() as stack:
            node = cluster[0]
            for client in queue_costly_requests(node, stack):
                leave(client)
            # The first request can pass the bodies before they reach the pool.
            return cpu_seconds(node, lambda: [node.get("/api/v1/topics") for _ in range(2)])

    assert backlog_seconds(leave=reset) < backlog_seconds(leave=lambda client: None) / 4


def test_a_node_stops_cleanly_while_requests_wait_for_their_turns():
    with Cluster(1) as cluster, ExitStack() as stack:
        for client in queue_costly_requests(cluster[0], stack)[::2]:
            client.close()
        assert cluster[0].stop() == 0

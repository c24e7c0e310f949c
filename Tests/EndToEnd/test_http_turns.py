"""HTTP handlers share a thread pool with health probes. A backlog of costly requests must not delay the probes."""

import json
import os
from contextlib import ExitStack, suppress

from bystanders import cpu_seconds
from cluster import Cluster
from crowd import connection

# A short query with a large result.
COSTLY = """{ a: __schema {...S} b: __schema {...S} }
fragment S on __Schema { a: types {...T} b: types {...T} }
fragment T on __Type { a: fields {...F} b: fields {...F} }
fragment F on __Field { a: name b: name c: name d: name e: name f: name g: name h: name }"""


def test_a_health_probe_overtakes_costly_requests_whose_bodies_arrive_late():
    body = json.dumps({"query": COSTLY}).encode()
    with Cluster(1) as cluster, ExitStack() as stack:
        node = cluster[0]
        fields = f"Host: {node.front}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        clients = [stack.enter_context(connection(node)) for _ in range(400)]
        for client in clients:
            client.sendall(f"POST /graphql HTTP/1.1\r\n{fields}\r\n".encode())
        node.get("/api/v1/topics")  # waits behind the handlers of the heads
        # With many cores, the node could finish the backlog before the probe is sent.
        for thread in os.listdir(f"/proc/{node.process.pid}/task"):
            with suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread), {min(os.sched_getaffinity(0))})
        for client in clients:
            client.sendall(body)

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

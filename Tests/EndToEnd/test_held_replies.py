"""Some protocols keep the result of a read until they can answer. These results must not fill the node."""

import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import centrifugo
from cluster import Cluster, eventually
from crowd import DISCONNECTED, despite_eviction, evicted, raise_own_limit
from live import live
from node_threads import frozen, named_threads
from test_deleted_row_memory import EVE, MEMORY, ROOT, staying_within_container
from tokens import auth_flags
from wire import Wire, masked

CHANNELS = [f"cache-{number}" for number in range(40)]
CLIENTS = 600


@pytest.fixture
def node(monkeypatch, tmp_path):
    if raise_own_limit() < 4_096:
        pytest.skip("the limit on open files is too low")
    monkeypatch.setenv("ROOST_LOOPS", "2")
    settings = f"limits: {{memory-bytes: {MEMORY}}}\npusher:\n  2: {{key: shop, secret: secret}}\n"
    client = {"token": centrifugo.CONFIGURATION["client"]["token"], "ping_interval": "1h"}
    flags = centrifugo.flags(tmp_path, {**centrifugo.CONFIGURATION, "client": client})
    with Cluster(1, *auth_flags(tmp_path, settings), *flags, token=ROOT) as cluster:
        yield cluster[0]


def pusher_cache(node, event):
    with live(node, EVE) as eve:
        for channel in CHANNELS:
            eve.create(f"pusher/2/{channel}")
            eve.publish(f"pusher/2/{channel}", event, ack="stored")
    return "/app/shop?protocol=7", [{"event": "pusher:subscribe", "data": {"channel": name}} for name in CHANNELS]


def centrifugo_recovery(node, event):
    commands = [{"id": 1, "connect": {"token": centrifugo.signed("eve")}}]
    for number, channel in enumerate(CHANNELS, 2):
        centrifugo.publish(node, f"cache:{channel}", event)
        commands.append({"id": number, "subscribe": {"channel": f"cache:{channel}", "recover": True}})
    return "/connection/websocket", commands


def await_evictions(node):
    """Waits until the node has closed most clients, or has closed many and then none for 20 s.

    How many it must close depends on timing: between 55% and 90% in most runs."""
    first_seen = {}

    def is_over():
        count = evicted(node)
        quiet_seconds = time.monotonic() - first_seen.setdefault(count, time.monotonic())
        return count > CLIENTS / 2 or (count > CLIENTS / 10 and quiet_seconds > 20)

    eventually("the node has closed enough clients", is_over)


@pytest.mark.parametrize("prepare", [pusher_cache, centrifugo_recovery])
def test_unconfirmed_subscriptions_do_not_fill_the_container(node, prepare):
    path, requests = prepare(node, "x" * 800_000)
    frames = b"".join(masked(0x81, json.dumps(request).encode()) for request in requests)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(contextlib.closing(Wire(node, path, buffer=2_048))) for _ in range(CLIENTS)]
        with staying_within_container(node):
            for client in clients:
                with contextlib.suppress(OSError):
                    client.socket.sendall(frames)
            await_evictions(node)
    assert despite_eviction(node, lambda: node.call("GET", "/healthz"))[0] == 200


def test_unfinished_http_calls_do_not_fill_the_container(node):
    topics = [f"t{number}" for number in range(40)]
    with live(node, EVE) as eve:
        for topic in topics:
            eve.create(topic)
            eve.publish(topic, "x" * 1_000_000, ack="stored")
    # The oldest messages are no longer cached, so each read makes a copy.
    fields = " ".join(f'{topic}: history(topic: "{topic}") {{ messages {{ offset }} }}' for topic in topics[:16])

    def read(_):
        with contextlib.suppress(*DISCONNECTED):
            return node.call("POST", "/graphql", {"query": f"{{ {fields} }}"}, token=EVE)

    assert "errors" not in read(0)[1]
    # The event loops must not depend on the memory guard, which can be late on a busy machine.
    with staying_within_container(node), frozen(named_threads(node, "roost-memory")[0], is_loop=False):
        with ThreadPoolExecutor(30) as pool:
            list(pool.map(read, range(30)))

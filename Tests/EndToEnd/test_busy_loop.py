"""Many connections send costly input at once, so the node must postpone most of it."""

import json
import socket
from contextlib import ExitStack, closing, contextmanager

import pytest

from cluster import Cluster
from crowd import address, upgrade
from live import LIMIT, live
from wire import Wire, masked

SENDERS = 100


def request(method, **attributes):
    return masked(0x81, json.dumps({"method": method, "attributes": attributes}, separators=(",", ":")).encode())


# Each of these 50 small requests is refused for 100 topics.
COSTLY = request("publish", topicName=",".join("x" * 100), message=0) * 50


@pytest.fixture
def node(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1) as cluster:
        yield cluster[0]


@contextmanager
def stopped(node):
    """The node finds everything that is sent meanwhile in one iteration of its loop."""
    node.pause()
    try:
        yield
    finally:
        node.resume()


def test_a_cheap_request_overtakes_costly_input(node):
    with ExitStack() as stack:
        *senders, bystander = (stack.enter_context(closing(Wire(node))) for _ in range(SENDERS + 1))
        subscriber = stack.enter_context(live(node))
        subscriber.ask("create-topic", topicName="order")
        subscriber.ask("subscribe", topicName="order")
        with stopped(node):
            for wire in senders:
                wire.socket.sendall(request("publish", topicName="order", message="costly") + COSTLY)
            bystander.say("publish", topicName="order", message="cheap")
        assert [event["data"] for event in subscriber.take(SENDERS + 1)].index("cheap") < SENDERS / 2


@pytest.mark.parametrize("ending", [b"", masked(0x88, b"")], ids=["without a close frame", "with a close frame"])
@pytest.mark.parametrize("reads_on", [True, False], ids=["half closed", "closed"])
def test_postponed_input_is_processed_after_the_client_has_left(node, ending, reads_on):
    with ExitStack() as stack:
        senders = [stack.enter_context(closing(Wire(node))) for _ in range(SENDERS // 4)]
        subscriber = stack.enter_context(live(node))
        subscriber.ask("create-topic", topicName="order")
        subscriber.ask("subscribe", topicName="order")
        with stopped(node):
            for number, wire in enumerate(senders):
                first, last = (request("publish", topicName="order", message=[number, step]) for step in range(2))
                wire.socket.sendall(first + COSTLY * 4 + last + ending)
                if reads_on:
                    wire.socket.shutdown(socket.SHUT_WR)
                else:
                    wire.close()
        received = [event["data"] for event in subscriber.take(2 * len(senders))]
        for number in range(len(senders)):
            assert [step for sender, step in received if sender == number] == [0, 1]


def test_a_session_that_outlives_its_socket_counts_towards_the_address_behind_a_proxy(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    limit = 3
    with Cluster(1, "--limits-connections-per-address", str(limit), "--trusted-proxies", "127.0.0.1") as cluster:
        node = cluster[0]
        head = upgrade(node, "/live", "X-Forwarded-For: 203.0.113.7")
        for _ in range(5):
            with ExitStack() as stack:
                wires = [stack.enter_context(socket.create_connection(address(node), LIMIT)) for _ in range(limit)]
                for wire in wires:
                    wire.sendall(head)
                accepted = [wire for wire in wires if b" 101 " in wire.recv(4_096)]
                with stopped(node):
                    for wire in accepted:
                        wire.sendall(COSTLY * 4)
                        wire.shutdown(socket.SHUT_WR)
                for wire in accepted:
                    while wire.recv(1 << 20):
                        pass
            assert node.metric("roost_connections") <= limit + 1  # the request for the metrics

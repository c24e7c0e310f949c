"""A small request deletes a large row, and the delete event carries the row's last value.

Receivers that keep many such events must not take the node above the memory of its container."""

import contextlib
import json
import socket

import pytest

import mqtt
from bystanders import MEBIBYTE, memory
from cluster import Cluster, eventually
from crowd import despite_eviction, evicted, raise_own_limit
from live import LIMIT, live
from node_threads import frozen, named_threads
from test_backlogs import ask, read_until, send
from tokens import auth_flags, token
from wire import Wire, masked

EVE, ROOT = token("eve", ["user"]), token("root", ["admin"])
MEMORY = 96 * MEBIBYTE
CONTAINER = MEMORY * 4 // 3
ROW = b"x" * 1_000_000
# After this many seconds without a response, the remaining deletions count as delayed.
PATIENCE = 5


@pytest.fixture
def node(monkeypatch, tmp_path):
    if raise_own_limit() < 4_096:
        pytest.skip("the limit on open files is too low")
    monkeypatch.setenv("ROOST_LOOPS", "1")
    limits = f"limits: {{memory-bytes: {MEMORY}, ping-seconds: 600, pong-seconds: 1200}}\n"
    with Cluster(1, *auth_flags(tmp_path, limits), token=ROOT) as cluster:
        yield cluster[0]


@pytest.fixture
def connect(node):
    """Opens WebSockets that stay open until the test ends."""
    with contextlib.ExitStack() as stack:
        yield lambda **options: stack.enter_context(contextlib.closing(Wire(node, token=EVE, **options)))


def publish_request(table, key, message):
    attributes = {"topicName": table, "key": key, "message": message, "ack": "stored"}
    return json.dumps({"id": 1, "method": "publish", "attributes": attributes}).encode()


def create_tables(writer, count, keys):
    """Creates tables with a large row for each key, and returns their names."""
    tables = [f"table{number}" for number in range(count)]
    for table in tables:
        assert ask(writer, "create-topic", topicName=table, kind="table")[0]["ok"]
        for key in keys:
            # Replacing a word is much faster than encoding the row as JSON.
            writer.socket.sendall(masked(0x81, publish_request(table, key, "ROW").replace(b"ROW", ROW)))
            writer.answer(1)
    return tables


def delete_rows(writer, tables, keys):
    """Returns when the node has executed, refused or delayed each deletion, or has closed the connection."""
    requests = [masked(0x81, publish_request(table, key, None)) for key in keys for table in tables]
    writer.socket.settimeout(PATIENCE)
    responses = b""
    with contextlib.suppress(OSError):
        writer.socket.sendall(b"".join(requests))
        while responses.count(b'"ok":') < len(requests) and (part := writer.socket.recv(65_536)):
            responses += part


@contextlib.contextmanager
def staying_within_container(node):
    assert evicted(node) == 0, "the preparation alone has filled the memory"
    code_before = memory(node, "RssFile")
    yield
    # Deletions can continue after the node has closed the connection that requested them.
    eventually("the memory has stopped growing", lambda: is_peak_stable(node))
    # The peak includes the program's code. The kernel may have dropped some of that code since the peak.
    peak = memory(node, "VmHWM") - max(code_before, memory(node, "RssFile"))
    # If nothing limits the deleted rows, the peak is about twice `MEMORY`.
    assert peak < CONTAINER, f"the peak is {peak / MEMORY:.0%} of memory-bytes"


def is_peak_stable(node):
    """Whether the node answers 20 requests without reaching a new peak."""
    before = memory(node, "VmHWM")
    for _ in range(20):
        despite_eviction(node, lambda: node.call("GET", "/healthz"))
    return memory(node, "VmHWM") <= before


def test_deleted_rows_in_the_windows_of_consumers_do_not_fill_the_container(node, connect):
    writer, keys = connect(), "abcd"
    tables = create_tables(writer, 60, keys)
    # The consumers of a table share its rows, so closing only some of them frees nothing.
    consumers = []
    for number, table in enumerate(tables * 15):
        consumer = connect()
        assert ask(consumer, "open-consumer", consumer=f"c{number}", window=1, expiry=0, ackTimeout=600_000)[0]["ok"]
        assert ask(consumer, "consume", topicName=table)[0]["ok"]
        consumers.append(consumer)
    # All later events wait behind this delivery.
    for table in tables:
        assert ask(writer, "publish", topicName=table, key="small", message="never acknowledged")[0]["ok"]
    for consumer in consumers:
        read_until(consumer, "never acknowledged")
    with staying_within_container(node):
        delete_rows(writer, tables, keys)


def test_a_consumer_gets_every_delete_event_in_a_shortage(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    # From 26 MiB on, this node has no room for deleted rows. Its event loop closes no connections below 36 MiB.
    with Cluster(1, "--limits-memory-bytes", str(32 * MEBIBYTE)) as cluster, contextlib.ExitStack() as stack:
        node, value = cluster[0], {"text": "x" * 200_000}
        client = stack.enter_context(live(node, compression=None))
        client.create("orders", kind="table")
        # These rows exceed the consumer's window, which keeps the values of deleted rows.
        keys = [f"row{number}" for number in range(80)]
        for key in keys:
            client.publish("orders", value, key=key, ack="stored")
        client.ask("open-consumer", consumer="worker", window=1, expiry=600, ackTimeout=600_000)
        client.ask("consume", topicName="orders")

        def process(key, is_deletion):
            """Acknowledges the next event, and returns the row's value in it."""
            event = client.events.get(timeout=LIMIT)
            assert (event["key"], event["event"] == "delete") == (key, is_deletion)
            client.ask("ack", delivery=event["delivery"])
            return event["data"]["attributes"]

        # The memory guard could end the shortage, or close the consumer's connection.
        stack.enter_context(frozen(named_threads(node, "roost-memory")[0], is_loop=False))
        while node.metric("roost_postponed_subscribers_total") == 0:
            assert evicted(node) == 0, "the memory is full, but the node has postponed no delete event"
            # An unfinished message stays in the node's memory.
            stack.enter_context(contextlib.closing(Wire(node))).socket.sendall(masked(0x01, b" " * 500_000))
            for message in (value, None):
                client.publish("orders", message, key="probe", ack="stored")
                process("probe", is_deletion=message is None)

        for key in keys:
            client.publish("orders", None, key=key, ack="stored")
        last_values = [process(key, is_deletion=True) for key in keys]
        assert {} in last_values and all(last in ({}, value) for last in last_values)
        client.publish("orders", {"price": 5}, key="probe")
        assert process("probe", is_deletion=False) == {"price": 5}


def subscribe(connect, topic, selections):
    """Opens a GraphQL connection with one subscription for each selection of fields."""
    wire = connect(path="/graphql/ws", subprotocol="graphql-transport-ws")
    wire.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    send(wire, {"type": "connection_init"})
    read_until(wire, "connection_ack")
    for number, fields in enumerate(selections):
        query = f'subscription {{ messages(topic: "{topic}") {{ {fields} }} }}'
        send(wire, {"type": "subscribe", "id": str(number), "payload": {"query": query}})
    send(wire, {"type": "ping"})
    assert "error" not in read_until(wire, "pong")
    return wire


def test_deleted_rows_in_backlogs_do_not_fill_the_container(node, connect):
    writer, keys = connect(), "a"
    tables = create_tables(writer, 160, keys)
    # With this many subscriptions, one event uses up the loop's output budget, and starts a backlog.
    for table in tables:
        subscribe(connect, table, ["key"] * 34)
    # The decoys keep the loop from writing those backlogs. Their own backlogs look large, but share one message.
    assert ask(writer, "create-topic", topicName="decoy")[0]["ok"]
    decoys = [
        subscribe(connect, "decoy", [f"a{decoy}_{number}: headers b: headers" for number in range(60)])
        for decoy in range(120)
    ]
    user_properties = (b"\x26" + mqtt.field("n" * 4_000) + mqtt.field("")) * 250
    publisher = mqtt.Client(node, "", user="eve", password=EVE)
    with publisher.socket, staying_within_container(node):
        publisher.send(mqtt.Packets(5).publish("decoy", b"1", 0, False, user_properties))
        with contextlib.suppress(ConnectionError):
            decoys[0].socket.recv(1)  # waits for the delivery to begin
        delete_rows(writer, tables, keys)

"""Tests that a small GraphQL request cannot stop a node, or take much of its time or memory."""

import json
from contextlib import closing

import pytest

from cluster import Cluster, eventually
from live import LIMIT, connect
from wire import Wire, masked


@pytest.fixture
def socket(node):
    with connect(f"{node.url}/graphql/ws", subprotocols=["graphql-transport-ws"], max_size=None) as socket:
        socket.send('{"type":"connection_init"}')
        socket.recv(LIMIT)
        yield socket


def error(socket, query, operation_id="1", **variables):
    """Starts an operation. Returns the first error of its first answer, or an empty string."""
    payload = {"query": query, "variables": variables}
    socket.send(json.dumps({"type": "subscribe", "id": operation_id, "payload": payload}))
    answer = json.loads(socket.recv(LIMIT))
    errors = answer["payload"] if answer["type"] == "error" else answer["payload"].get("errors")
    return errors[0]["message"] if errors else ""


def test_a_subscription_to_typename_is_refused(socket):
    for selection in ["__typename", "messages: __typename", "... { __typename }"]:
        assert "cannot subscribe" in error(socket, "subscription { %s }" % selection)


def aliases(field, count):
    return " ".join(f"a{number}: {field}" for number in range(count))


def test_a_variable_counts_each_time_it_is_used(socket):
    in_one_field = 'publish(topic: "t", message: [%s]) { id }' % ("$v " * 50)
    for fields in [in_one_field, aliases('publish(topic: "t", message: $v) { id }', 50)]:
        assert "exceed 4 MiB" in error(socket, "mutation ($v: JSON!) { %s }" % fields, v="x" * 100_000)


def test_a_fragment_counts_each_time_it_is_used(socket):
    operations = " ".join("mutation m%d { ...F }" % number for number in range(50))
    fragment = 'fragment F on Mutation { publish(topic: "t", message: "%s") { id } }' % ("x" * 100_000)
    assert "exceed 4 MiB" in error(socket, operations + fragment)


def test_nested_list_types_cannot_multiply_a_variable(socket):
    query = 'mutation ($v: %sInt%s) { publish(topic: "t", message: {v: $v}) { id } }' % ("[" * 60, "]" * 60)
    assert "at most 2 lists" in error(socket, query, v=[1] * 2_000)


def test_wrapped_values_count_as_list_items(socket):
    query = 'mutation ($v: [[Int]]) { publish(topic: "t", message: {v: $v}) { id } }'
    assert "100000 list items" in error(socket, query, v=[1] * 50_001)


def test_nested_list_types_cannot_expand_a_default(socket, node):
    field = 'publish(topic: "t", message: {v: $v}) @skip(if: true) { id }'
    query = "mutation ($v: %sInt%s = [%s]) { %s }" % ("[" * 60, "]" * 60, "0 " * 100, field)
    assert "at most 2 lists" in str(node.call("POST", "/graphql", {"query": query}))
    assert "at most 2 lists" in error(socket, query)


@pytest.mark.parametrize("value", ["x" * 1_000, "\x01" * 150], ids=["plain", "escaped"])
def test_arguments_expand_in_proportion_to_the_request(socket, value):
    query = 'mutation ($v: String!) { publish(topic: "t", message: [%s]) { id } }' % ("$v " * 500)
    assert "128 times" in error(socket, query, v=value)


def test_a_variable_inside_a_literal_counts_towards_the_depth_of_a_message(socket, node, topic, connect_client):
    connect_client(node).create(topic)
    query = 'mutation ($v: JSON!) { publish(topic: "%s", message: %s) { id } }' % (topic, "[" * 32 + "$v" + "]" * 32)
    assert "at most 64 levels" in error(socket, query, v=json.loads("[" * 33 + "]" * 33))
    # Skip the `complete` of the first operation.
    socket.send(json.dumps({"type": "ping"}))
    while json.loads(socket.recv(LIMIT))["type"] != "pong":
        pass
    assert not error(socket, query, "2", v=json.loads("[" * 32 + "]" * 32))


def test_a_name_has_at_most_255_characters(socket):
    assert "at most 255" in error(socket, "{ %s: __typename }" % ("x" * 256))
    assert not error(socket, "{ %s: __typename }" % ("x" * 255))


def test_every_key_counts_towards_the_size_of_a_response(socket):
    keys = " ".join(f"{'x' * 250}{number}: __typename" for number in range(500))
    assert "would be larger" in error(socket, "{ __schema { types { fields { %s } } } }" % keys)


def test_repeated_fields_count_for_each_item_of_a_list(socket):
    assert "100000 fields" in error(socket, "{ __schema { types { fields { %s } } } }" % ("name " * 2_000))


def subscription(topic, fields):
    return 'subscription { messages(topic: "%s", notices: true) { %s } }' % (topic, fields)


def test_a_subscription_cannot_multiply_its_events(socket, node, topic, connect_client):
    connect_client(node).create(topic)
    assert "at most 2 names" in error(socket, subscription(topic, aliases("data", 3)))
    assert "at most 100 fields" in error(socket, subscription(topic, "data " * 100))
    assert not error(socket, subscription(topic, aliases("data", 2)))


def test_the_subscriptions_of_a_connection_share_a_size_limit(socket, node, topic, connect_client):
    connect_client(node).create(topic)
    large = subscription(topic, "data") + "#" + "x" * 900_000
    for operation_id in "1234":
        assert not error(socket, large, operation_id)
    assert "4 MiB in total" in error(socket, large, "5")
    socket.send('{"type":"complete","id":"1"}')
    assert not error(socket, large, "5")


def test_a_connection_has_at_most_8_subscriptions_to_the_presence_of_a_topic(socket, node, topic, connect_client):
    for name in (topic, f"{topic}-other"):
        connect_client(node).create(name)
    watch = "subscription ($topic: String!) { presence(topic: $topic) { a%d: count } }"
    for number in range(8):
        assert not error(socket, watch % number, str(number), topic=topic)
    assert "at most 8 subscriptions" in error(socket, watch % 8, "8", topic=topic)
    assert not error(socket, watch % 8, "other", topic=f"{topic}-other")
    assert not error(socket, subscription(topic, "data"), "messages")
    socket.send('{"type":"complete","id":"0"}')
    assert not error(socket, watch % 8, "8", topic=topic)


def test_pipelined_operations_wait_until_the_client_reads_their_results():
    query = (
        "{%s} fragment A on __Schema {%s} fragment B on __Type {%s} fragment C on __Field {%s}"
        % (aliases("__schema{...A}", 1), aliases("types{...B}", 5), aliases("fields{...C}", 5), aliases("description", 12))
    )  # fmt: skip
    count = 40  # each result has almost 1 MB
    operation = masked(0x81, json.dumps({"type": "subscribe", "id": "1", "payload": {"query": query}}).encode())
    with Cluster(1) as cluster:
        node = cluster[0]
        options = {"subprotocols": ["graphql-transport-ws"], "max_size": None, "max_queue": 1, "compression": None}
        with connect(f"{node.url}/graphql/ws", **options) as socket:
            socket.send('{"type":"connection_init"}')
            socket.send(json.dumps({"type": "ping", "payload": {"grows the read buffer": "x" * 200_000}}))
            assert [json.loads(socket.recv(LIMIT))["type"] for _ in range(2)] == ["connection_ack", "pong"]
            socket.socket.sendall(operation * count)
            eventually("the client is congested", lambda: node.metric("roost_slow_consumers_total") >= 1)
            assert node.metric("roost_client_messages_total") < count
            assert [json.loads(socket.recv(LIMIT))["type"] for _ in range(2 * count)] == ["next", "complete"] * count


def test_operations_that_have_their_data_wait_until_the_client_reads(tmp_path, connect_client):
    count, copies, size = 12, 100, 40_000
    query = '{ history(topic: "t", last: 1) { messages { %s } } }' % aliases("data", copies)
    operations = [{"type": "subscribe", "id": str(number), "payload": {"query": query}} for number in range(count)]
    (tmp_path / "roost.yaml").write_text("loops: 1\n")
    with Cluster(1, "--config", str(tmp_path / "roost.yaml")) as cluster:
        node = cluster[0]
        other = connect_client(node)
        other.create("t")
        other.publish("t", "x" * size)
        with closing(Wire(node, "/graphql/ws", buffer=4_096, subprotocol="graphql-transport-ws")) as wire:
            messages = [{"type": "connection_init"}, *operations]
            wire.socket.sendall(b"".join(masked(0x81, json.dumps(message).encode()) for message in messages))
            eventually("the client is congested", lambda: node.metric("roost_slow_consumers_total") >= 1)
            # Each round trip gives the event loop a chance to continue an operation.
            for _ in range(count):
                other.ask("list-topic")
            assert node.metric("roost_bytes_sent_total") < 3.5 * copies * size
            kinds = []
            while kinds.count("complete") < count:
                kinds += [json.loads(text)["type"] for text in wire.receive(1 << 20)]
            assert kinds == ["connection_ack"] + ["next", "complete"] * count


def test_the_subscriptions_of_a_slow_client_do_not_count_as_slow_clients(connect_client):
    count = 50
    payload = {"query": subscription("t", "data")}
    operations = [{"type": "subscribe", "id": str(number), "payload": payload} for number in range(count)]
    with Cluster(1) as cluster:
        node = cluster[0]
        publisher = connect_client(node)
        publisher.create("t")
        with closing(Wire(node, "/graphql/ws", buffer=4_096, subprotocol="graphql-transport-ws")) as wire:
            messages = [{"type": "connection_init"}, *operations]
            wire.socket.sendall(b"".join(masked(0x81, json.dumps(message).encode()) for message in messages))
            eventually("all have subscribed", lambda: node.metric("roost_subscriptions") == count)
            publisher.publish("t", "x" * 400_000)
            # The client can become congested more than once while the kernel enlarges the socket's buffer.
            assert eventually("the client is congested", lambda: node.metric("roost_slow_consumers_total")) < count


def test_all_mutations_of_a_closed_connection_run_although_nobody_reads_their_results(topic):
    # The results of the first query exceed the limit on unread replies.
    large = "{%s} fragment A on __Schema {types {name description fields {name description}}}"
    queries = [large % aliases("__schema {...A}", 20)] * 4
    count = 200
    queries += ['mutation {publish(topic: "%s", message: 1) {id}}' % topic] * count
    operations = [{"type": "subscribe", "id": str(n), "payload": {"query": query}} for n, query in enumerate(queries)]
    with Cluster(1) as (node,), closing(Wire(node, "/graphql/ws", subprotocol="graphql-transport-ws")) as client:
        assert node.call("POST", "/api/v1/topics", {"name": topic})[0] == 201
        client.socket.sendall(masked(0x81, b'{"type":"connection_init"}'))
        assert client.receive()
        node.pause()
        client.socket.sendall(b"".join(masked(0x81, json.dumps(each).encode()) for each in operations))
        client.close()
        node.resume()
        eventually("the session has ended", lambda: node.metric("roost_connections") == 0)
        assert node.metric("roost_messages_published_total") == count

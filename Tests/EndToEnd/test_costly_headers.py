"""Large headers cannot block an event loop, even if the output that comes from them is small."""

import json
from contextlib import ExitStack, closing

import pytest

import mqtt
from cluster import Cluster, eventually
from crowd import frame, raise_own_limit, raw
from loop_probes import loop_cpu_seconds, probed_loops
from test_eviction import send
from test_large_fan_out import next_text

NAME = "k" * 4_000
LONG_TOPIC = "long/" + ("a" + "\u0301" * 60 + "\u0323" * 60) * 270
ALIASES = b"\x22\0\x08"


@pytest.fixture
def node(tmp_path):
    (tmp_path / "roost.yaml").write_text("loops: 1\nlimits: {ping-seconds: 600, pong-seconds: 1200}\n")
    with Cluster(1, "--config", str(tmp_path / "roost.yaml")) as cluster:
        cluster[0].call("POST", "/api/v1/topics", {"name": "t"})
        yield cluster[0]


def publish_repeated_header(node, name=NAME):
    with closing(mqtt.Client(node)) as client:
        assert client.publish("t", b"1", properties=(b"\x26" + mqtt.field(name) + mqtt.field("v")) * 250) < 0x80


def graphql_subscribers(node, stack, clients, fields):
    """Opens connections with 100 subscriptions each, and returns their streams. The first field gets a unique alias, so
    that no two subscriptions share their output."""
    streams = []
    for client in range(clients):
        wire, stream = raw(node, "/graphql/ws", "Sec-WebSocket-Protocol: graphql-transport-ws")
        stack.enter_context(wire)
        streams.append(stack.enter_context(stream))
        send(wire, type="connection_init")
        next_text(stream)
        for number in range(100):
            query = f'subscription {{ messages(topic: "t") {{ a{client}_{number}: {fields} }} }}'
            send(wire, type="subscribe", id=str(number), payload={"query": query})
        send(wire, type="ping")
        assert json.loads(next_text(stream)) == {"type": "pong"}
    eventually("all have subscribed", lambda: node.metric("roost_subscriptions") == clients * 100)
    return streams


@pytest.mark.parametrize("name, too_many", [(NAME, 40), ("k", 2_000)], ids=["long", "short"])
def test_each_graphql_alias_counts_the_headers_that_it_reads(node, name, too_many):
    def select(count):
        fields = " ".join(f"a{number}: headers" for number in range(count))
        return node.call("POST", "/graphql", {"query": '{ history(topic: "t", last: 1) { messages { %s } } }' % fields})

    publish_repeated_header(node, name)
    assert select(16)[1]["data"]["history"]["messages"][0]["a15"] == {name: "v"}
    errors = select(too_many)[1].get("errors", [])
    assert [error["extensions"]["code"] for error in errors] == ["RESULT_TOO_LARGE"]


def test_a_loop_answers_pings_while_it_renders_headers_for_many_subscriptions(node):
    def broadcast():
        publish_repeated_header(node)
        for stream in streams * 100:
            assert list(json.loads(frame(stream)[1])["payload"]["data"]["messages"].values()) == [{NAME: "v"}]

    with ExitStack() as stack:
        streams = graphql_subscribers(node, stack, 5, "headers")
        with probed_loops(node, 1) as delays:
            total = loop_cpu_seconds(node, broadcast)
        assert max(delay for delay, _ in delays) < total / 2


@pytest.mark.parametrize("properties", [mqtt.seconds(0x27, 200), ALIASES], ids=["dropped", "aliased"])
def test_a_long_mqtt_name_costs_little_for_subscribers_that_do_not_get_it(node, properties):
    def broadcast(topic):
        publisher.publish(topic, b"1")
        publisher.publish("long/end", b"end")
        for client in clients:
            while client.message().payload != b"end":
                pass

    def cost(topic):
        broadcast(topic)  # creates the topic and its aliases
        return loop_cpu_seconds(node, lambda: broadcast(topic))

    with ExitStack() as stack:
        publisher, clients = stack.enter_context(closing(mqtt.Client(node))), []
        publishing = cost(LONG_TOPIC)
        for _ in range(200):
            clients.append(stack.enter_context(closing(mqtt.Client(node, properties=properties))))
            clients[-1].subscribe("long/#", 1)
        assert cost(LONG_TOPIC) < 5 * (publishing + cost("long/short"))


@pytest.mark.parametrize("cause, clients", [("message", 100), ("deletion", 400)])
def test_a_loop_answers_pings_during_one_small_notice_for_many_subscriptions(node, cause, clients):
    def notify():
        if cause == "deletion":
            node.call("DELETE", "/api/v1/topics/t")
        else:
            with closing(mqtt.Client(node)) as client:
                headers = b"".join(b"\x26" + mqtt.field(f"{number:x}") + mqtt.field("") for number in range(60))
                client.publish("t", b"1", properties=headers)
        for stream in streams:
            assert len({json.loads(next_text(stream))["id"] for _ in range(100)}) == 100

    with ExitStack() as stack:
        streams = graphql_subscribers(node, stack, clients, "headers b: headers")
        with probed_loops(node, 1) as delays:
            total = loop_cpu_seconds(node, notify)
        # On a fast machine, the loop's first 50 ms are a large part of the total.
        assert max(delay for delay, _ in delays) < 0.05 + total / 2


def test_a_loop_answers_pings_while_it_encodes_one_small_row_for_each_connection(node, connect_client):
    def write():
        # NewLoom compares this id with the topic's name, which is slow because of the combining marks.
        row = {"topicName": topic, "key": "public", "message": {"chat_id": marks[::-1] * 15}}
        # With escapes, the row would be a large message, which is encoded only once.
        writer.send(json.dumps({"method": "publish", "attributes": row}, ensure_ascii=False))
        for stream in streams:
            assert json.loads(next_text(stream))["type"] == "event"

    raise_own_limit()
    marks = "\u0323" * 60 + "\u0301" * 60
    topic = f"chat/q{marks}"
    writer = connect_client(node)
    writer.create(topic, kind="table")
    # Once a table has a private row, the loop serves its subscribers one by one.
    writer.publish(topic, 1, key="private", readers={"users": ["ann"]})
    with ExitStack() as stack:
        streams = []
        for _ in range(3_000):
            wire, stream = raw(node, "/ws/chat/")
            stack.enter_context(wire)
            streams.append(stack.enter_context(stream))
        eventually("all have subscribed", lambda: node.metric("roost_subscriptions") == len(streams))
        with probed_loops(node, 1) as delays:
            total = loop_cpu_seconds(node, write)
        assert max(delay for delay, _ in delays) < 0.05 + total / 2

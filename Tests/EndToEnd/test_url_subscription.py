"""Tests subscriptions in the URL of the JSON protocol: `/live?topics=…&since=…`."""

import base64
import json
import socket
import subprocess
from contextlib import closing
from urllib.parse import urlencode

import pytest
from websockets.exceptions import InvalidStatus

from cluster import BINARY, LIMIT, Cluster
from live import live
from tokens import token
from wire import masked, whole


def responses(client, count=1):
    frames = [client.other() for _ in range(count)]
    assert all((each["type"], each["id"], each["method"]) == ("response", "url", "subscribe") for each in frames)
    return frames


def outcomes(client, count=1):
    """The subscribed topics and the codes of the refusals, sorted."""
    return sorted(each["data"]["topic"] if each["ok"] else each["code"] for each in responses(client, count))


def assert_like_a_request(node, topics, secret=None, count=1):
    """Checks that the URL and a request get the same responses. Returns their codes, sorted."""
    with live(node, secret, query={"topics": topics}) as by_url, live(node, secret) as by_request:
        by_request.send({"id": "url", "method": "subscribe", "attributes": {"topicName": topics}})
        found, expected = (sorted(responses(client, count), key=str) for client in (by_url, by_request))
    assert found == expected
    return sorted(each.get("code", "ok") for each in found)


def upgrade(node, topics, then=b"", **query):
    """Sends an upgrade request and further bytes in one write. Returns the socket."""
    host, port = node.front.split(":")
    connection = socket.create_connection((host, int(port)), LIMIT)
    head = (
        f"GET /live?{urlencode({'topics': topics} | query)} HTTP/1.1\r\nHost: {node.front}\r\nUpgrade: websocket\r\n"
        "Connection: Upgrade\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
    )
    connection.sendall(head.encode() + then)
    return closing(connection)


@pytest.mark.parametrize("durability", ["disk", "memory"])
def test_a_client_receives_new_messages_until_it_unsubscribes(three, connect_client, topic, durability):
    writer = connect_client(three[0])
    writer.create(topic, durability=durability)
    three.await_topic(topic)
    reader = connect_client(three[1], query={"topics": topic, "encoding": "compact"})
    assert outcomes(reader) == [topic]
    writer.publish(topic, "hello")
    event = reader.event()
    assert event["data"] == "hello" and "timestamp" not in event
    reader.ask("unsubscribe", topicName=topic)
    reader.publish(topic, "unheard")
    reader.expect_nothing_more()


def test_the_response_arrives_together_with_the_upgrade(node, connect_client, topic):
    connect_client(node).create(topic)
    with upgrade(node, topic) as connection:
        head, frames = connection.recv(65_536).split(b"\r\n\r\n", 1)
    assert head.startswith(b"HTTP/1.1 101 ")
    _, session, place = whole(frames, 0)
    assert json.loads(session)["type"] == "session"
    assert json.loads(whole(frames, place)[1])["data"]["topic"] == topic


def test_the_subscription_comes_before_a_request_in_the_same_packet(node, connect_client, topic):
    connect_client(node).create(topic)
    publish = json.dumps({"method": "publish", "attributes": {"topicName": topic, "message": "my own"}})
    with upgrade(node, topic, then=masked(0x81, publish.encode())) as connection:
        received = b""
        while b"my own" not in received:
            assert (more := connection.recv(65_536)), received
            received += more
    assert received.index(b'"id":"url"') < received.index(b"my own")


def test_a_close_frame_in_the_same_packet_is_answered_after_the_upgrade(node, connect_client, topic):
    writer = connect_client(node)
    writer.create(topic)
    writer.publish(topic, "old", ack="stored")
    code = (1000).to_bytes(2, "big")
    with upgrade(node, topic, then=masked(0x88, code), since="last:2") as connection:
        received = b"".join(iter(lambda: connection.recv(65_536), b""))
    assert received.startswith(b"HTTP/1.1 101 ") and received.endswith(b"\x88\x02" + code)


def test_each_topic_gets_the_response_that_a_request_gets(node, connect_client):
    names = ["url/a b&c=d%", "url/é", "url/" + "x" * 251]
    for name in names:
        connect_client(node).create(name)
    topics = [*names, names[0], "none/+/#", "url/missing"]
    assert assert_like_a_request(node, ",".join(topics), count=6) == ["TOPIC_NOT_FOUND"] + ["ok"] * 5


@pytest.mark.parametrize("topics", ["a,", ",", "a/#/b", "a\0", "x" * 256], ids=range(5))
def test_an_invalid_name_refuses_all_topics(node, topics):
    assert assert_like_a_request(node, topics) == ["INVALID_MESSAGE"]


def test_a_client_resumes_with_every_form_of_since(node, connect_client, topic):
    writer = connect_client(node)
    writer.create(topic)
    for number in range(3):
        writer.publish(topic, number, ack="stored")
    partition = writer.history(topic)[0]["partition"]
    origin = base64.urlsafe_b64decode(partition.split(".")[0] + "==")
    # The version, the number of partitions, the node and the epoch, the generation, and the offset.
    compact = base64.urlsafe_b64encode(b"\1\1" + origin + b"\1\1").rstrip(b"=").decode()
    starts = {
        "": 3,
        "beginning": 0,
        "last:1": 2,
        "last:1000000": 0,
        "2001-01-31T12:00:00.000Z": 0,
        json.dumps({partition: 1}): 1,
        json.dumps({topic: {partition: 2}}): 2,
        compact: 1,
    }
    readers = {since: connect_client(node, query={"topics": topic, "since": since}) for since in starts}
    for reader in readers.values():
        reader.cursor[topic] = responses(reader)[0]["data"]["cursor"]
    writer.publish(topic, 3)
    for since, first in starts.items():
        assert [event["data"] for event in readers[since].take(4 - first)] == list(range(first, 4)), since


def test_overlapping_filters_replay_each_message_once(node, connect_client, topic):
    writer = connect_client(node)
    # The many topics delay the wildcard, so that the other filter delivers first.
    for number in range(150):
        writer.create(f"{topic}/{number}")
    name = f"{topic}/1"
    for number in range(3):
        writer.publish(name, number, ack="stored")
    overlaps = [f"{name},{topic}/#", f"{topic}/#,{name}", f"{topic}/+,{topic}/#"]
    readers = [connect_client(node, query={"topics": topics, "since": "beginning"}) for topics in overlaps * 5]
    for reader in readers:
        assert all(each["ok"] for each in responses(reader, 2))
    writer.publish(name, 3)
    for reader in readers:
        assert [event["data"] for event in reader.take(4)] == [0, 1, 2, 3]
        reader.subscribe(name, since="beginning")
        assert [event["data"] for event in reader.take(4)] == [0, 1, 2, 3]


BAD_STARTS = ["soon", "last:0", "last:1000001", "last:" + "9" * 30, "{", '{"a":1}', '{"a":' * 500, "A" * 9_000, b"\xff"]


@pytest.mark.parametrize(
    "query, culprit",
    [({"topics": ""}, "topics"), ({"since": "beginning"}, "topics")]
    + [({"topics": "#", "since": since}, "since") for since in BAD_STARTS],
    ids=lambda value: str(value)[:45],
)
def test_a_bad_parameter_is_named_and_the_connection_stays_open(node, connect_client, topic, query, culprit):
    client = connect_client(node, query=query)
    [response] = responses(client)
    assert response["code"] == "INVALID_MESSAGE" and f'"{culprit}"' in response["error"]
    client.create(topic)
    client.publish(topic, "unheard")
    client.expect_nothing_more()


def test_a_private_topic_is_refused(guarded, connect_client):
    admin, alice = connect_client(guarded, guarded.token), token("alice", ["user"])
    admin.create("rooms/open")
    admin.create("rooms/closed", permission=0)
    assert assert_like_a_request(guarded, "rooms/open,rooms/closed", alice, count=2) == ["PERMISSION_DENIED", "ok"]
    admin.publish("rooms/closed", "old secret", ack="stored")
    query = {"topics": "rooms/closed,rooms/#", "since": "beginning"}
    reader = connect_client(guarded, query=query, additional_headers={"Authorization": f"Bearer {alice}"})
    assert outcomes(reader, 2) == ["PERMISSION_DENIED", "rooms/#"]
    admin.publish("rooms/closed", "new secret")
    admin.publish("rooms/open", "hello")
    assert reader.event()["data"] == "hello"
    reader.expect_nothing_more()


def test_a_client_without_a_token_is_refused_and_can_still_authenticate(guarded, connect_client, topic):
    connect_client(guarded, guarded.token).create(topic)
    assert assert_like_a_request(guarded, f"{topic},missing") == ["AUTH_REQUIRED"]
    client = connect_client(guarded, query={"topics": topic})
    assert outcomes(client) == ["AUTH_REQUIRED"]
    client.ask("auth", token=guarded.token)
    client.publish(topic, "unheard")
    client.expect_nothing_more()


def test_an_invalid_token_refuses_the_upgrade(guarded, connect_client):
    with pytest.raises(InvalidStatus, match="401"):
        connect_client(guarded, "nonsense", query={"topics": "#"})


def test_the_limit_of_subscriptions_applies(connect_client):
    with Cluster(1, "--limits-subscriptions", "2") as cluster:
        for name in "abc":
            connect_client(cluster[0]).create(name)
        assert assert_like_a_request(cluster[0], "a,b,c", count=3) == ["CONNECTION_LIMIT", "ok", "ok"]


def test_the_size_of_the_request_head_limits_the_topics(node, connect_client):
    connect_client(node).create("z")
    assert assert_like_a_request(node, ",".join("z" * 3_500), count=3_500) == ["ok"] * 3_500
    with upgrade(node, ",".join("z" * 4_100)) as connection:
        assert connection.recv(65_536).startswith(b"HTTP/1.1 431 ")


def test_roost_bench_subscribes_without_a_request(node):
    before = node.metric("roost_client_messages_total")
    command = [BINARY, "bench", "storm", "--url", node.url, "--subscribers", "50", "--subscribe-in-url"]
    subprocess.run(command, check=True, timeout=LIMIT)
    assert node.metric("roost_client_messages_total") - before < 50

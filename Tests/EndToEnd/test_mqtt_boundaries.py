"""Tests what an MQTT client must not receive, and what users of mosquitto expect.

To show that a message is not sent, a test publishes a second message and expects that one to arrive first."""

import subprocess
from urllib.parse import quote

import pytest
from websockets.sync.client import connect

from cluster import BINARY, LIMIT, Cluster
from mqtt import LASTING, PUBACK, Client, Packets, Will, acknowledgement, packet
from tokens import auth_flags, token

ONE_IN_FLIGHT = b"\x21\0\1"
OWNER_ONLY = 127 << 7
INBOX = OWNER_ONLY | 4 | 8 | 32  # Everybody may publish, but only the owner may read.
CONFIGURATION = """
anonymous: guest
roles:
  guest: {read: ["$retained"]}
  user: {read: ["#"], write: ["#"], create: ["#"]}
retention: {messages: 50}
topics: {"ruled/jos%C3%A9": {owner: ann, permission: owner}, "anns/#": {owner: ann}}
"""


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    """A node with `CONFIGURATION`, and a user whose password resembles a token."""
    folder = tmp_path_factory.mktemp("guarded")
    users = ["--users-file", str(folder / "users")]
    add = [str(BINARY), "user", "add", "ann", "--role", "user", *users]
    subprocess.run(add, input="eyes.wide.shut\n", text=True, check=True, capture_output=True)
    with Cluster(1, *auth_flags(folder, CONFIGURATION), *users, token=token("root", ["admin"])) as cluster:
        yield cluster[0]


def path(topic):
    return "/api/v1/topics/" + quote(topic, safe="")


def retention(node, topic):
    return {name: limit for name, limit in node.get(path(topic))["data"]["retention"].items() if limit}


def test_new_topics_keep_messages_as_long_as_sessions_last(node, topic):
    Client(node, will=Will(topic + "/will")).publish(topic, b"1")
    assert retention(node, topic) == retention(node, topic + "/will") == {"seconds": 604_800}


def test_a_configured_retention_applies_instead(guarded, topic):
    Client(guarded, password=guarded.token).publish(topic, b"1")
    assert retention(guarded, topic) == {"messages": 50}


def test_a_session_gets_no_qos_0_messages_from_its_absence(node, topic):
    client, writer = Client(node, topic, properties=LASTING), Client(node)
    client.subscribe(topic, 1)
    client.disconnect()
    writer.publish(topic, b"stale", 0)
    writer.publish(topic, b"queued", 1)
    client = Client(node, topic, clean=False, properties=LASTING)
    writer.publish(topic, b"live", 0)
    assert [client.message().payload for _ in range(2)] == [b"queued", b"live"]


def blocked_reader(node, topic, count):
    """Retains `count` messages. Returns a subscriber that has not acknowledged the first one, and its packet id."""
    writer = Client(node, password=node.token)
    for number in range(count):
        writer.publish(f"{topic}/{number:02}", b"%d" % number, retain=True)
    reader = Client(node, topic, properties=LASTING + ONE_IN_FLIGHT, password=token("bob", ["user"]))
    reader.subscribe(topic + "/+", 1)
    return reader, reader.message().id


def test_a_narrower_token_does_not_inherit_retained_messages(guarded, topic):
    blocked_reader(guarded, topic, 3)[0].disconnect()
    narrow = token("bob", ["user"], topics={"read": [topic + "/02"]})
    client = Client(guarded, topic, clean=False, properties=LASTING, password=narrow)
    client.subscribe(topic + "/+", 1)
    assert client.message().payload == b"2"
    # The narrower token has a separate session. The first one still waits for its acknowledgement.
    wide = Client(guarded, topic, clean=False, properties=LASTING, password=token("bob", ["user"]))
    assert wide.message().payload == b"0"


def test_a_waiting_retained_message_ends_with_its_permission_or_its_topic(guarded, topic):
    # The node reads retained messages in pages of 32. It must send the second page even though it skips two messages of
    # the first page.
    reader, id = blocked_reader(guarded, topic, 34)
    assert guarded.call("PUT", path(topic + "/01"), {"permission": OWNER_ONLY})[0] == 200
    guarded.call("DELETE", path(topic + "/02"))
    # After this round trip, the reader's event loop knows of both changes.
    reader.publish(topic, b"")
    for number in range(3, 34):
        reader.send(acknowledgement(PUBACK, id))
        message = reader.message()
        assert int(message.payload) == number
        id = message.id


def test_anonymous_clients_do_not_own_the_retained_messages(guarded, topic):
    Client(guarded, password=guarded.token).publish(topic, b"1", retain=True)
    assert Client(guarded).subscribe("$retained") == 0x80


def test_a_password_may_resemble_a_token(guarded):
    assert Client(guarded, user="ann", password="eyes.wide.shut").code == 0


def test_a_mosquitto_bridge_gets_retain_flags_and_no_echo(node, topic):
    bridge = Client(node, topic, version=0x84, will=Will("$SYS/broker/connection/edge/state", b"0", retain=True))
    assert bridge.code == 0
    bridge.subscribe(topic)
    bridge.publish(topic, b"own")
    Client(node).publish(topic, b"other", retain=True)
    message = bridge.message()
    assert (message.payload, message.retain) == (b"other", True)


def test_a_websocket_message_with_many_packets_takes_several_turns(node):
    with connect(node.url + "/mqtt", subprotocols=["mqtt"], open_timeout=LIMIT) as wire:
        wire.send(Packets().connect(keep_alive=600))
        wire.recv(LIMIT)
        wire.send(packet(0xC0) * 40_000)
        # The node handles at most 16,384 packets per turn on its event loop, and sends their responses as one
        # WebSocket message.
        for count in (16_384, 16_384, 7_232):
            assert wire.recv(LIMIT).count(packet(0xD0)) == count


@pytest.mark.parametrize("level", ["jos%C3%A9", "ann%2Bwork", "dialog%23ann", "Doe%2CJohn", "e%CC%81"])
@pytest.mark.parametrize("has_twin", [False, True])
def test_a_message_for_a_private_topic_does_not_go_to_its_escaped_twin(guarded, connect_client, topic, level, has_twin):
    name, ann = f"{topic}/{level}", token("ann", ["user"])
    eve, twin = connect_client(guarded, token("eve", ["user"])), name.replace("%", "%25")
    if has_twin:
        eve.create(twin)
    connect_client(guarded, ann).create(name, permission=OWNER_ONLY)
    assert Client(guarded, password=ann).publish(name, b'"secret"') == 0x83
    assert eve.history(twin) == [] if has_twin else guarded.call("GET", path(twin))[0] == 404


@pytest.mark.parametrize("accents", [1, 90], ids=["short", "too long for a name"])
def test_another_spelling_of_a_private_name_creates_no_public_topic(guarded, connect_client, topic, accents):
    ann = token("ann", ["user"])
    owner = connect_client(guarded, ann)
    owner.create(f"{topic}/" + "\u00e9" * accents, permission=OWNER_ONLY)
    assert Client(guarded, password=ann).publish(f"{topic}/" + "e\u0301" * accents, b'"secret"') == 0x83
    assert len(owner.ask("list-topic", filter=f"{topic}/#")["topics"]) == 1


def test_the_update_of_a_private_row_does_not_go_to_the_twin_of_its_table(guarded, connect_client, topic):
    ann = token("ann", ["user"])
    connect_client(guarded, ann).create(f"{topic}/a%23", kind="table")
    assert Client(guarded, password=ann).publish(f"{topic}/a%23", b'{"id": 1, "text": "secret"}') == 0x83
    assert guarded.call("GET", path(f"{topic}/a%2523"))[0] == 404


def test_an_older_twin_does_not_get_the_messages_for_another_users_inbox(guarded, connect_client, topic):
    eve, twin = connect_client(guarded, token("eve", ["user"])), f"{topic}/a%2523"
    eve.create(twin)
    connect_client(guarded, token("ann", ["user"])).create(f"{topic}/a%23", permission=INBOX)
    assert Client(guarded, password=token("bob", ["user"])).publish(f"{topic}/a%23", b'"secret"') == 0x83
    assert eve.history(twin) == []


def test_a_twin_that_was_created_in_the_writers_name_gets_no_private_messages(guarded, connect_client):
    ann, eve = token("ann", ["user"]), connect_client(guarded, token("eve", ["user"]))
    eve.create("anns/a%2523")
    assert guarded.get(path("anns/a%2523"))["data"]["owner"] == "ann"
    connect_client(guarded, ann).create("anns/a%23", permission=OWNER_ONLY)
    assert Client(guarded, password=ann).publish("anns/a%23", b'"secret"') == 0x83
    assert eve.history("anns/a%2523") == []


def test_a_twin_also_counts_if_it_is_long_or_has_only_a_rule(guarded, connect_client):
    ann, long = token("ann", ["user"]), "%23" * 85
    connect_client(guarded, ann).create(long, permission=OWNER_ONLY)
    assert [Client(guarded, password=ann).publish(name, b"1") for name in (long, "ruled/jos%C3%A9")] == [0x83, 0x83]


def test_a_will_or_an_alias_does_not_reach_the_twin_of_a_private_topic(guarded, connect_client, topic):
    name, ann, alias = f"{topic}/a%23", token("ann", ["user"]), b"\x23\0\1"
    connect_client(guarded, ann).create(name, permission=OWNER_ONLY)
    assert Client(guarded, password=ann, will=Will(name)).code == 0x83
    client = Client(guarded, password=ann)
    assert [client.publish(each, b"1", retain=True, properties=alias) for each in (name, "")] == [0x83, 0x83]
    assert guarded.call("GET", path(f"{topic}/a%2523"))[0] == 404


def test_the_ids_that_the_node_gives_to_messages_cannot_be_derived_from_a_session_id(guarded, connect_client, topic):
    """With a message's id, a client that may only write could test guesses of its content."""
    ann = token("ann", ["user"])
    reader = connect_client(guarded, ann)
    reader.create(topic, permission=INBOX)
    reader.subscribe(topic)
    for _ in range(2):
        client = Client(guarded, password=ann, will=Will(topic))
        assert client.publish(topic, b"home", qos=2) == 0
        client.close()
    ids = [event["messageId"].removeprefix("will/") for event in reader.take(4)]
    # All sessions of an event loop have ids with the same start.
    assert len({each[:10] for each in ids}) == 4, ids


def test_an_open_or_hidden_twin_does_not_block_a_topic(guarded, connect_client, topic):
    ann, eve = Client(guarded, password=token("ann", ["user"])), connect_client(guarded, token("eve", ["user"]))
    assert ann.publish(f"{topic}/old%23", b"1") == 0
    eve.create(f"{topic}/old%23")
    eve.create(f"{topic}/hidden%23", permission=OWNER_ONLY)
    eve.create(f"{topic}/a%2Cb")  # MQTT calls this topic `a,b`.
    eve.create(f"{topic}/open%23")
    for level in ("old%23", "open%23", "hidden%23", "a%2Cb"):
        assert ann.publish(f"{topic}/{level}", b"2") == 0

"""Tests MQTT packet by packet. To show that a message is not sent, a test publishes a second message and expects that
one to arrive first."""

import json
import re
import socket
import subprocess
from urllib.parse import quote

import pytest

from cluster import LIMIT, Cluster, Node, eventually
from crowd import address
from live import Refused
from mqtt import (
    DISCONNECT, LASTING, PUBACK, PUBCOMP, PUBREC, PUBREL, Client, Packets, Will, acknowledgement, field, packet, seconds,
)  # fmt: skip
from tokens import PASSWORD, auth_flags, token


def subscriber(node, filter, options=0, **connect):
    client = Client(node, **connect)
    assert client.subscribe(filter, options) == options & 3
    return client


def resume(node, name, **options):
    return Client(node, name, clean=False, properties=LASTING, **options)


@pytest.mark.parametrize("version", [3, 4, 5])
@pytest.mark.parametrize("granted", [0, 1, 2])
def test_a_message_reaches_another_node_with_the_lower_qos(three, topic, version, granted):
    reader = subscriber(three[0], topic, granted, name=topic, version=version)
    writer = Client(three[1], topic + "w", version)
    for qos in range(3):
        writer.publish(topic, b"\xff\0%d" % qos, qos)
        message = reader.message()
        assert (message.topic, message.payload, message.qos) == (topic, b"\xff\0%d" % qos, min(qos, granted))


def test_plain_subscribers_share_one_encoding(node, topic):
    readers = [subscriber(node, topic) for _ in range(5)]
    before = node.metric("roost_event_encodings_total")
    Client(node).publish(topic, b"once")
    assert [reader.message().payload for reader in readers] == [b"once"] * 5
    assert node.metric("roost_event_encodings_total") == before + 1


@pytest.mark.parametrize("qos", [0, 1])
def test_a_client_receives_what_it_publishes_right_after_subscribe(three, topic, qos):
    client = Client(three[0])
    client.send(client.packets.subscribe(topic + "/#", qos), client.packets.publish(topic, b"x" * 200_000))
    client.expect(0x90)
    assert len(client.message().payload) == 200_000


def test_a_client_may_publish_and_leave_without_reading(three, topic):
    reader, packets = subscriber(three[0], topic), Packets(4)
    for number in range(10):
        with socket.create_connection(address(three[1])) as wire:
            wire.sendall(packets.connect() + packets.publish(topic, b"%d" % number) + packet(DISCONNECT))
        assert reader.message().payload == b"%d" % number


@pytest.mark.parametrize("name", ["a,b", "100%2C", "e\u0301", "/", "x" * 5_000], ids=range(5))
def test_names_that_roost_forbids_arrive_unchanged(node, topic, name):
    name = f"{topic}/{name}"
    readers = [subscriber(node, name), subscriber(node, topic + "/#", 1)]
    Client(node).publish(name, b"1", retain=True)
    assert [reader.message().topic for reader in [*readers, subscriber(node, name)]] == [name] * 3


def test_properties_arrive_unchanged_and_cannot_forge_headers(node, topic):
    properties = b"\x01\x01\x03" + field("text/plain") + b"\x08" + field("back") + b"\x09" + field(b"\xff")
    for key, value in [("b", "1"), (":name", "forged"), ("b", "2"), ("", "")]:
        properties += b"\x26" + field(key) + field(value)
    readers = [subscriber(node, topic, qos) for qos in (0, 1)]
    Client(node).publish(topic, b"null", retain=True, properties=properties)
    for reader in [*readers, subscriber(node, topic)]:
        message = reader.message()
        assert (message.topic, message.payload, message.properties) == (topic, b"null", properties)


def test_topics_are_shared_with_other_protocols(node, topic):
    client, path = subscriber(node, topic, 1), f"/api/v1/topics/{quote(topic, safe='')}/messages"
    for payload in (b'{"a": 1}', b"text", b"\xff"):
        client.publish(topic, payload)
        client.message()
    assert [each["data"] for each in node.get(path)["data"]["messages"]] == [{"a": 1}, "text", "/w=="]
    node.call("POST", path, {"message": {"b": 2}})
    message = client.message()
    assert (json.loads(message.payload), message.qos) == ({"b": 2}, 1)


def test_memory_topics_accept_every_qos(node, topic):
    node.call("POST", "/api/v1/topics", {"name": topic, "durability": "memory"})
    client = subscriber(node, topic, 1)
    assert client.publish(topic, b"1", 2) == 0 and client.message().payload == b"1"


@pytest.mark.parametrize("qos", [0, 1])
def test_retained_messages_are_replaced_deleted_and_paged(three, topic, qos):
    writer = Client(three[0])
    for number in range(70):
        writer.publish(f"{topic}/{number:02}", b"old", 0, retain=True)
    writer.publish(f"{topic}/00", b"", retain=True)
    writer.publish(f"{topic}/01", b"new", retain=True)
    writer.publish(f"{topic}/02", b"not retained")
    three.await_equal_vectors()
    reader = subscriber(three[2], f"{topic}/+", qos)
    found = [(each.topic[-2:], each.payload, each.qos, each.retain) for each in (reader.message() for _ in range(69))]
    assert found == [("01", b"new", qos, True)] + [(f"{number:02}", b"old", 0, True) for number in range(2, 70)]


def test_a_retained_message_ends_with_its_expiry_or_its_topic(node, topic):
    writer = Client(node)
    writer.publish(topic + "/a", b"expired", retain=True, properties=seconds(0x02, 1))
    writer.publish(topic + "/b", b"deleted", retain=True)
    writer.publish(topic + "/c", b"kept", retain=True, properties=seconds(0x02, 1_000))
    node.call("DELETE", "/api/v1/topics/" + quote(topic + "/b", safe=""))
    writer.publish(topic + "/b", b"in a new topic")
    eventually("only one is left", lambda: subscriber(node, topic + "/+").message().payload == b"kept")
    eventually("it ages", lambda: 0 < int.from_bytes(subscriber(node, topic + "/c").message().properties[1:]) < 1_000)


def test_subscription_options(node, topic):
    writer = Client(node)
    writer.publish(topic, b"not wanted", retain=True)
    # The subscriptions use the options No Local, Retain As Published and "send no retained messages". Their
    # subscription identifiers are 2 and 3.
    client = Client(node)
    client.subscribe(topic, 0x2C, b"\x0b\x02")
    client.subscribe(topic + "/#", 0x25, b"\x0b\x03")
    client.publish(topic, b"own")
    writer.publish(topic, b"first", retain=True)
    writer.publish(topic, b"second")
    first, second = client.message(), client.message()
    assert (first.payload, first.retain, first.qos, sorted(first.properties[1::2])) == (b"first", True, 1, [2, 3])
    assert (second.payload, second.retain) == (b"second", False)


@pytest.mark.parametrize(("first", "last"), [(0, 0), (2, 1), (0, 1), (1, 0)])
def test_a_repeated_filter_gets_a_code_each_time_and_its_last_options(node, topic, first, last):
    writer, client = Client(node), Client(node)
    writer.publish(topic, b"retained", 2, retain=True)
    # The option 0x20 means "send no retained messages".
    client.send(client.packets.subscribe_all([(topic, first | 0x20), (topic, first), (topic, last | 0x20)]))
    assert list(client.expect(0x90)[3:]) == [first, first, last]
    assert client.message().payload == b"retained"
    writer.publish(topic, b"live", 2)
    message = client.message()
    assert (message.payload, message.qos) == (b"live", last)


@pytest.mark.parametrize("qos", [0, 1])
def test_a_refused_filter_is_refused_each_time(login_node, topic, qos):
    client = Client(login_node, user="ann", password=token("ann", ["user"]))
    client.send(client.packets.subscribe_all([("$retained", qos), (topic, qos), ("$retained", qos)]))
    assert list(client.expect(0x90)[-3:]) == [0x80, qos, 0x80]


def test_a_subscription_is_replaced_and_removed(node, topic):
    client = subscriber(node, topic)
    client.subscribe(topic, 1)
    client.subscribe(topic + "/end")
    client.publish(topic, b"once")
    assert client.message().qos == 1
    for code in (0, 0x11):
        client.send(client.packets.unsubscribe(topic))
        assert client.expect(0xB0)[-1] == code
    client.publish(topic, b"never")
    client.publish(topic + "/end", b"end")
    assert client.message().payload == b"end"


def test_the_node_respects_aliases_packet_size_and_receive_maximum(node, topic):
    client = subscriber(node, topic, 1, properties=b"\x22\0\1\x21\0\1" + seconds(0x27, 64))
    writer = Client(node)
    for name, payload in [(topic, b"x" * 64), ("", b"1"), ("", b"2")]:
        writer.publish(name, payload, properties=b"\x23\0\7")
    first = client.message()
    client.send(packet(0xC0))
    assert client.read() == (0xD0, b"")
    client.send(acknowledgement(PUBACK, first.id))
    found = [(each.topic, each.payload, each.properties) for each in (first, client.message())]
    assert found == [(topic, b"1", b"\x23\0\1"), ("", b"2", b"\x23\0\1")]


def test_a_burst_is_acknowledged_in_order_but_unreleased_messages_are_limited(node, topic):
    client = Client(node)
    client.send(*(client.packets.publish(topic, b"1", 1, id=id) for id in range(1, 2_501)))
    assert [int.from_bytes(client.expect(PUBACK)) for _ in range(2_500)] == list(range(1, 2_501))
    client.send(*(client.packets.publish(topic, b"1", 2, id=id) for id in range(1, 1_026)))
    while (answer := client.read())[0] == PUBREC:
        pass
    assert answer == (DISCONNECT, b"\x93")


def test_a_session_moves_to_another_node_with_its_unfinished_deliveries(three, topic):
    old, writer = resume(three[0], topic), Client(three[2])
    old.subscribe(topic, 2)
    writer.publish(topic, b"received", 2)
    writer.publish(topic, b"unanswered", 1)
    received, unanswered = old.message(), old.message()
    old.send(acknowledgement(PUBREC, received.id))
    old.expect(PUBREL)
    new = resume(three[1], topic)
    assert (old.present, new.present, old.expect(DISCONNECT)) == (0, 1, b"\x8e")
    assert int.from_bytes(new.expect(PUBREL)) == received.id
    again = new.message()
    assert (again.payload, again.id, again.duplicate) == (b"unanswered", unanswered.id, True)
    new.send(acknowledgement(PUBCOMP, received.id), acknowledgement(PUBACK, again.id))
    new.disconnect()
    writer.publish(topic, b"while away")
    assert resume(three[2], topic).message().payload == b"while away"
    assert not Client(three[0], topic).present and not resume(three[0], topic).present


def test_connack_states_what_the_node_has_chosen(node):
    client = Client(node, clean=False, keep_alive=120, properties=seconds(0x11, 2**32 - 1))
    assert client.connack.endswith(seconds(0x11, 604_800) + b"\x13\0\x3c")
    assigned = client.connack[:-8].rpartition(b"\x12\0")[2][1:]
    assert resume(node, assigned).present


def test_disconnect_can_end_a_session_but_not_make_it_last(node, topic):
    client = resume(node, topic)
    client.send(packet(DISCONNECT, b"\0\5" + seconds(0x11, 0)))
    client.await_close()
    client = Client(node, topic, clean=False)
    client.send(packet(DISCONNECT, b"\0\5" + LASTING))
    assert (client.present, client.expect(DISCONNECT)) == (0, b"\x82")


def test_a_subscription_lasts_even_if_the_client_leaves_before_suback(node, topic):
    watcher, client = subscriber(node, topic + "/left"), resume(node, topic, will=Will(topic + "/left"))
    client.send(client.packets.subscribe(topic + "/+/+", 2), packet(DISCONNECT, b"\x04"))
    client.close()
    watcher.message()
    watcher.publish(topic + "/a/b", b"kept")
    assert resume(node, topic).message().payload == b"kept"


def test_an_unacknowledged_retained_message_is_sent_again(three, topic):
    client = resume(three[0], topic)
    client.publish(topic, b"state", retain=True)
    client.subscribe(topic, 1)
    first = client.message()
    again = resume(three[1], topic).message()
    assert (again.topic, again.payload, again.retain, again.id) == (topic, b"state", True, first.id)


def test_a_qos_2_message_is_published_once_until_its_id_is_released(three, topic):
    reader = subscriber(three[2], topic)
    for node in (three[0], three[1]):
        writer = resume(node, topic)
        writer.send(writer.packets.publish(topic, b"same", 2))
        writer.expect(PUBREC)
    assert reader.message().payload == b"same"
    writer.send(acknowledgement(PUBREL, 1))
    writer.expect(PUBCOMP)
    writer.publish(topic, b"same", 2)
    writer.publish(topic, b"end", 2)
    assert [reader.message().payload for _ in range(2)] == [b"same", b"end"]


def test_a_shared_subscription_gives_each_message_to_one_member(three, topic):
    # Each member takes only two messages, because it acknowledges none.
    members = [subscriber(node, f"$share/g/{topic}/+", 1, properties=b"\x21\0\2") for node in three.nodes]
    writer = Client(three[0])
    for number in range(6):
        writer.publish(f"{topic}/jobs", b"%d" % number)
    assert sorted(int(member.message().payload) for member in members for _ in range(2)) == list(range(6))


def test_a_will_is_published_unless_the_client_disconnects_or_returns(three, topic):
    reader = subscriber(three[0], topic, 1)
    Client(three[1], will=Will(topic, b"disconnected")).disconnect()
    resume(three[1], topic, will=Will(topic, b"returned", delay=3_000)).close()
    resume(three[1], topic, will=Will(topic, b"delayed", delay=1)).close()
    assert reader.message().payload == b"delayed"
    silent = Client(three[1], keep_alive=1, will=Will(topic, b"silent", delay=3_000, retain=True))
    assert silent.expect(DISCONNECT) == b"\x8d"
    assert reader.message().payload == b"silent"
    three.await_equal_vectors()
    assert subscriber(three[0], topic).message().payload == b"silent"


def test_system_topics_are_read_only_metrics(node):
    client = subscriber(node, "$SYS/+/version")
    assert client.message().payload.startswith(b"roost version ")
    assert [client.publish(name, b"{}") for name in ("$SYS/broker/version", "$retained")] == [0x87, 0x87]


@pytest.mark.parametrize(("version", "codes"), [(4, [5, 4, 4, 0, 0]), (5, [0x87, 0x86, 0x86, 0, 0])])
def test_a_client_needs_a_password_or_a_token(login_node, version, codes):
    passwords = [None, "wrong", token("ann", secret="wrong"), PASSWORD, token("ann")]
    assert [Client(login_node, version=version, user="ann", password=each).code for each in passwords] == codes


def test_permissions_cover_retained_messages_wills_and_sessions(login_node, topic):
    login_node.call("POST", "/api/v1/topics", {"name": topic + "/a", "permission": 127 << 7})
    owner = resume(login_node, topic, password=login_node.token)
    owner.publish(topic + "/a", b"secret", retain=True)
    owner.publish(topic + "/b", b"public", retain=True)
    other = resume(login_node, topic, password=token("bob", ["user"]))
    assert not other.present and owner.publish(topic + "/a", b"still connected") == 0
    assert other.publish(topic + "/a", b"", retain=True) == 0x87
    assert [other.subscribe(name, 1) for name in (topic + "/a", "$retained", topic + "/+")] == [0x80, 0x80, 1]
    assert other.message().payload == b"public"
    assert Client(login_node, password=token("bob", ["user"]), will=Will(topic + "/a")).code == 0x87


@pytest.mark.parametrize("room", ["a" * 245, "," * 82], ids=["long", "escaped"])
def test_a_shortened_name_escapes_neither_rules_nor_roles(tmp_path, room):
    settings = """
roles:
  lobby: {read: ["halls/+", "open/#"]}
  personal: {read: ["halls/{sub}/+", "open/#"]}
topics:
  "rooms/+/private": {permission: owner}
  "open/#": {retention: {messages: 10}}
  "sensors/+": {retention: {messages: 10}}
"""
    with Cluster(1, *auth_flags(tmp_path, settings), token=token("root", ["admin"])) as (node,):
        ann = Client(node, password=token("ann", ["user"]))
        assert ann.publish(f"rooms/{room}/private", b"secret") >= 0x80
        assert ann.publish("rooms/short/private", b"secret") == 0
        # No rule can match the first of these names, and only one without permissions can match the second.
        assert [ann.publish(name, b"1") for name in ("\u0416" * 130, f"sensors/{room}/temperature")] == [0, 0]
        narrowed = token("eve", ["user"], topics={"read": ["halls/+", "open/#"]})
        readers = [Client(node, password=each) for each in (token("eve", ["lobby", "personal"]), narrowed)]
        for reader in readers:
            assert reader.subscribe("#", 1) == 1
        for name in f"halls/{room}/private", f"halls/eve/{room}/private", f"open/{room}/private":
            assert ann.publish(name, name[:4].encode()) == 0
        assert [reader.message().payload for reader in readers] == [b"open", b"open"]


def test_creating_a_topic_by_a_shortened_name(tmp_path, connect_client):
    settings = 'topics:\n  "rooms/+/private": {permission: owner}\n  "halls/+": {permission: 1}\n'
    with Cluster(1, *auth_flags(tmp_path, settings), token=token("root", ["admin"])) as (node,):
        admin, eve = connect_client(node, node.token), connect_client(node, token("eve", ["user"]))

        def mask(name):
            return admin.ask("get-topic-permission", topicName=name)["permission"]

        # U+0600 forms one character with the percent sign that follows it.
        shortened = "rooms/" + "a" * 221 + "\u0600%~" + "h" * 24
        with pytest.raises(Refused, match="cannot tell which topic rule"):
            eve.create(shortened)
        admin.create(shortened)
        eve.create("rooms/short/private")
        assert mask(shortened) == mask("rooms/short/private")
        # A real hash has no slash. This name has three levels, so the rule for two does not apply.
        imitation = "halls/" + "a" * 223 + "%~" + "h" * 22 + "/h"
        for name in imitation, "other":
            admin.create(name)
        assert mask(imitation) == mask("other")


def test_another_spelling_of_a_shortened_name_gives_no_access(tmp_path, connect_client):
    flags = auth_flags(tmp_path, 'roles:\n  lobby: {write: ["halls/+"]}\n')
    with Cluster(1, *flags, token=token("root", ["admin"])) as (node,):
        letter, shorter = "\u0915\u093c", "\u0958"
        assert Client(node, password=node.token).publish(f"halls/{letter * 2}{'a' * 250}/private", b"1") == 0
        names = re.findall(r'halls/[^"]*', json.dumps(node.get("/api/v1/topics"), ensure_ascii=False))
        eve = connect_client(node, token("eve", ["lobby"]))
        with pytest.raises(Refused, match="PERMISSION_DENIED"):
            eve.publish(names[0].replace(letter, shorter), 1)


def test_escaping_a_name_does_not_change_who_may_read_it(tmp_path):
    settings = """
roles:
  personal: {read: ["user/{sub}/#", "open"]}
topics:
  "priv\u00e9/#": {permission: owner}
  "\u0f71\u0f72\u0f72/#": {permission: owner}
"""
    with Cluster(1, *auth_flags(tmp_path, settings), token=token("root", ["admin"])) as (node,):
        ann = Client(node, password=token("ann", ["user"]))
        for user, role, names in [
            ("eve", "user", ["priv\u00e9/a,\u0327b", "prive\u0301/a", "\u0f72\u0f73/a"]),
            ("a%2Cb", "personal", ["user/a,b/inbox"]),
        ]:
            reader = Client(node, password=token(user, [role]))
            assert reader.subscribe("#", 1) == 1
            for name in names:
                assert ann.publish(name, b"secret") == 0
            assert ann.publish("open", b"public") == 0
            assert reader.message().payload == b"public"


def test_a_rule_closes_a_topic_before_it_exists(tmp_path):
    file = tmp_path / "roost.yaml"
    file.write_text("anonymous: user\ntopics:\n  test/nosubscribe: {permission: owner, owner: admin}\n")
    with Cluster(1, "--config", str(file)) as cluster:
        client = Client(cluster[0])
        codes = [client.subscribe(name, qos) for qos in (0, 2) for name in ("test/nosubscribe", "test/other")]
        assert codes == [0x80, 0, 0x80, 2]


@pytest.mark.parametrize("sent", [packet(0x10, bytes(30_000))[:10], Packets().publish("a", b"")], ids=["large", "other"])
def test_a_stranger_can_send_only_a_small_connect(login_node, sent):
    with socket.create_connection(address(login_node), LIMIT) as wire:
        wire.sendall(sent)
        assert wire.recv(1) == b""


@pytest.mark.parametrize(("sent", "code"), [("c100", 0x81), ("d000", 0x82), ("30ffffff7f", 0x95)])
def test_a_violation_is_explained_on_request(node, sent, code):
    client = Client(node, properties=b"\x17\x01")
    client.send(bytes.fromhex(sent))
    answer = client.expect(DISCONNECT)
    assert (answer[0], answer[2]) == (code, 0x1F)
    client.await_close()


def test_an_address_that_was_asked_for_must_be_free(node, tmp_path):
    command = Node("second", tmp_path, "--mqtt-listen", node.front).command()
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT, check=False)
    assert done.returncode == 75 and "choose another address with --mqtt-listen" in done.stderr


def test_a_stopping_node_redirects_its_clients_and_keeps_their_data(topic):
    with Cluster(2) as cluster:
        client = resume(cluster[0], topic)
        client.publish(topic, b"kept", retain=True)
        assert "MQTT" in json.dumps(cluster[0].get("/api/v1/connections"))
        cluster[0].process.terminate()
        answer = client.expect(DISCONNECT)
        assert answer[0] == 0x9C and answer.endswith(cluster[1].front.encode())
        client.close()
        assert cluster[0].process.wait(LIMIT) == 0
        cluster[0].start()
        eventually("the session is resumed", lambda: resume(cluster[0], topic).present)
        assert subscriber(cluster[0], topic).message().payload == b"kept"

"""One client floods a node, does not read, or asks for too much. Other clients must not be harmed."""

import contextlib
import itertools
import json
import select
import socket
import ssl

import pytest

from bystanders import MEBIBYTE, memory
from certificates import needs_openssl
from cluster import LIMIT, Cluster, eventually
from live import Refused, connect
from mqtt import Packets
from pusher_clients import SUCCEEDED
from test_tls import Secure
from tokens import auth_flags, token
from wire import Wire, masked, whole

ANN, EVE, ROOT = token("ann", ["user"]), token("eve", ["user"]), token("root", ["admin"])
LARGE = "x" * 1_000_000


@pytest.fixture
def node(tmp_path, request):
    """A new node for each test, because reused memory would hide growth. All clients share one event loop."""
    configuration = 'loops: 1\nroles:\n  worker: {read: ["$schedules"], consume: ["$schedules"]}\n'
    configuration += "pusher:\n  2: {key: shop, secret: secret}\n" + getattr(request, "param", "")
    with Cluster(1, *auth_flags(tmp_path, configuration), token=ROOT) as cluster:
        yield cluster[0]


def publish_large(client, topic, count):
    """Publishes large messages in bursts of four. One frame may create at most 4 MiB of copies."""
    for _ in range(count // 4):
        client.ask_for(4, "publish", topicName=[topic] * 4, message=LARGE)


def dial(address):
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), LIMIT)


def test_pipelined_requests_are_not_kept_in_memory(node):
    request = b"POST /nowhere HTTP/1.1\r\nHost: localhost\r\nContent-Length: 20000\r\n\r\n" + bytes(20_000)
    with dial(node.front) as client:

        def exchange(count):
            for _ in range(count):
                client.sendall(request[5:] + request[:5])  # always ends inside the next head
                response = b""
                while not response.endswith(b"}"):
                    response += client.recv(4_096) or pytest.fail("the node has closed the connection")

        client.sendall(request[:5])
        exchange(10)
        before = memory(node)
        exchange(1_000)
        assert memory(node) - before < 10 * MEBIBYTE


@needs_openssl
def test_input_after_a_refusal_is_dropped_while_tls_shuts_down(tmp_path):
    secure = Secure(tmp_path, *auth_flags(tmp_path))
    secure.node.token = ROOT
    context = secure.authority.context()
    with secure.cluster, context.wrap_socket(dial(secure.address), server_hostname="127.0.0.1") as client:
        client.sendall(b"GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert client.recv(12) == b"HTTP/1.1 401"
        before = memory(secure.node)
        with contextlib.suppress(OSError):
            for _ in range(64):
                client.sendall(bytes(MEBIBYTE))
                assert memory(secure.node) - before < 16 * MEBIBYTE


@needs_openssl
def test_a_flood_of_tls_handshakes_does_not_delay_another_address(tmp_path):
    secure = Secure(tmp_path, *auth_flags(tmp_path, "loops: 1\n"))
    secure.node.token = ROOT
    context = secure.authority.context()
    hello = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="127.0.0.1").do_handshake()
    hello = hello.read()
    host, port = secure.address.split(":")

    def overtakes():
        with contextlib.ExitStack() as stack:
            flood = [stack.enter_context(dial(secure.address)) for _ in range(300)]
            other = stack.enter_context(socket.create_connection((host, int(port)), LIMIT, ("127.0.0.2", 0)))
            secure.shown()  # The node has accepted all connections when a later one works.
            answered = select.poll()
            for each in flood:
                answered.register(each, select.POLLIN)
            secure.node.pause()
            try:
                for each in (*flood, other):
                    each.sendall(hello)
            finally:
                secure.node.resume()
            assert other.recv(1)
            before = len(answered.poll(0))
            assert all(each.recv(1) for each in flood)
            return before < len(flood) / 2

    # On a busy machine, the node may answer the flood before the test has counted the answers.
    with secure.cluster:
        assert any(overtakes() for _ in range(5))


def send_together(wire, messages):
    wire.socket.sendall(b"".join(masked(0x81, json.dumps(message).encode()) for message in messages))


def frames(wire):
    while True:
        yield from map(json.loads, wire.receive(MEBIBYTE))


def create_rooms(node, count):
    with contextlib.closing(Wire(node, token=ANN)) as wire:
        for number in range(1, count + 1):
            wire.say("create-topic", topicName=f"rooms/{number}", id=number)
        wire.answer(count)


def test_sockets_are_served_between_the_turns_of_wildcard_subscriptions(node):
    create_rooms(node, 1_000)

    def is_ping_answered_early():
        with contextlib.closing(Wire(node, "/ws", token=EVE)) as wire:
            # Each change of the event types subscribes to all topics again.
            changes = [{"type": "subscribe", "data": {"events": [str(number)]}} for number in range(100)]
            send_together(wire, [{"type": "batch", "data": {"messages": changes}}])
            types = (frame["type"] for frame in frames(wire))
            assert next(types) == "subscribed"
            send_together(wire, [{"type": "ping"}])
            return "pong" in itertools.islice(types, 99)

    # On a busy machine, the node may finish the batch before the test has sent its ping.
    assert any(is_ping_answered_early() for _ in range(10))


def test_a_small_request_overtakes_costly_ones_whose_ends_were_held_back(node):
    create_rooms(node, 1)

    def publish(**attributes):
        attributes |= {"topicName": "rooms/1", "message": 1, "ack": "accepted"}
        return masked(0x81, json.dumps({"id": 1, "method": "publish", "attributes": attributes}).encode())

    small, costly = publish(), publish(padding=[0] * 300_000)
    with contextlib.ExitStack() as stack:
        flood = [stack.enter_context(contextlib.closing(Wire(node, token=EVE))) for _ in range(60)]
        other = stack.enter_context(contextlib.closing(Wire(node, token=ANN)))
        for wire in flood:
            wire.socket.sendall(costly[: -len(small)])
        # Each round trip lets the node read more of the unfinished messages.
        for _ in range(100):
            other.say("get-topic", topicName="rooms/1", id="wait")
            other.answer("wait")
        node.pause()
        try:
            for wire in flood:
                wire.socket.sendall(costly[-len(small) :])
            other.socket.sendall(small)
        finally:
            node.resume()
        offsets = sorted(wire.answer(1)["offset"] for wire in flood)
        assert other.answer(1)["offset"] < offsets[-5]


def test_sockets_are_served_during_a_flood_of_empty_messages(node):
    create_rooms(node, 1)

    def publish(text):
        request = {"method": "publish", "attributes": {"topicName": "rooms/1", "message": text}}
        return masked(0x81, json.dumps(request).encode())

    def is_bystander_served_early():
        with contextlib.closing(Wire(node, token=EVE)) as flooder, contextlib.closing(Wire(node, token=ANN)) as other:
            other.say("subscribe", topicName="rooms/1", id="join")
            other.answer("join")
            # The node's read buffer grows with this message, so that it can read the whole flood at once.
            flooder.say("get-topic", topicName="rooms/1", padding="x" * 500_000, id="grow")
            flooder.answer("grow")
            flooder.socket.sendall(publish("first") + masked(0x81, b"") * 5_000 + publish("last"))
            texts = (frame["data"] for frame in frames(other) if frame["type"] == "event")
            assert next(texts) == "first"
            other.socket.sendall(publish("bystander"))
            return [next(texts), next(texts)] == ["bystander", "last"]

    # On a busy machine, the node may finish the flood before the test has sent its message.
    assert any(is_bystander_served_early() for _ in range(10))


def test_messages_without_a_request_count_towards_the_rate_limit(tmp_path):
    configuration = "limits: {requests-per-second: 10}\npusher:\n  2: {key: shop, secret: secret}\n"
    with Cluster(1, *auth_flags(tmp_path, configuration), token=ROOT) as cluster:
        node = cluster[0]
        with connect(f"{node.url}/mqtt", subprotocols=["mqtt"]) as client:
            client.send(Packets(4).connect(user="ann", password=ANN))
            client.recv(LIMIT)
            client.socket.sendall(masked(0x82, b"") * 20)
            eventually("the MQTT client is paused", lambda: node.metric("roost_connections_held_total") > 0)
        with contextlib.closing(Wire(node, "/app/shop?protocol=7")) as wire:
            wire.socket.sendall(masked(0x81, b"") * 20 + masked(0x81, b'{"event":"pusher:ping"}'))
            events = itertools.islice((frame["event"] for frame in frames(wire)), 23)
            assert list(events).count("pusher:error") == 21, "one for each message, and one for the rate"


def test_a_message_is_encoded_for_many_subscriptions_only_as_the_client_reads(node, connect_client):
    publisher = connect_client(node, ANN)
    publisher.create("news")
    with contextlib.closing(Wire(node, "/api/v1/stream", buffer=65_536, token=EVE)) as wire:
        send_together(wire, [{"type": "subscribe", "id": each, "payload": {"topic": "news"}} for each in range(50)])
        received = frames(wire)
        assert [next(received)["payload"]["status"] for _ in range(50)] == ["subscribed"] * 50
        publisher.publish("news", LARGE)
        publisher.publish("news", "next")
        assert node.metric("roost_bytes_sent_total") < 16 * MEBIBYTE
        send_together(wire, [{"type": "ping"}])
        offsets = {each: [] for each in range(50)}
        for frame in itertools.islice(received, 101):
            if frame["type"] == "pong":
                assert all(offsets.values()), "the reply overtook a message"
            else:
                offsets[frame["id"]].append(frame["payload"]["offset"])
        assert list(offsets.values()) == [[1, 2]] * 50


def test_a_burst_is_encoded_for_a_filtered_subscription_only_as_the_client_reads(node, connect_client):
    publisher = connect_client(node, ANN)
    publisher.create("news")
    with contextlib.closing(Wire(node, buffer=65_536, token=EVE)) as wire:
        wire.say("subscribe", topicName="news", filters={"EventType": "new-message"}, id=1)
        wire.answer(1)
        publish_large(publisher, "news", 24)
        assert node.metric("roost_bytes_sent_total") < 16 * MEBIBYTE
        publisher.publish("news", "next")
        assert [frame["offset"] for frame in itertools.islice(frames(wire), 25)] == list(range(1, 26))


def test_members_of_groups_share_one_compressed_copy_of_a_large_message(node, connect_client):
    members = [connect_client(node, ANN) for _ in range(3)]
    members[0].create("jobs")
    for number, member in enumerate(members):
        member.subscribe("jobs", group=f"group-{number}")
    before = node.metric("roost_compression_bytes_before_total")
    members[0].publish("jobs", LARGE)
    for number, member in enumerate(members):
        event = member.event()
        assert (event["group"], event["data"]) == (f"group-{number}", LARGE)
    assert len(LARGE) < node.metric("roost_compression_bytes_before_total") - before < 2 * len(LARGE)


def test_an_event_stream_holds_back_little_output_while_it_subscribes(node, connect_client):
    create_rooms(node, 1_000)
    publisher = connect_client(node, ANN)
    publisher.create("news")
    publish_large(publisher, "news", 24)
    wildcards = ",".join(f"%2B/{number}" for number in range(1, 100))
    with dial(node.front) as client:
        target = f"/events?token={EVE}&since=beginning&topics=news,{wildcards}"
        client.sendall(f"GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        assert client.recv(12) == b"HTTP/1.1 200"
        assert node.metric("roost_bytes_sent_total") < 16 * MEBIBYTE


def test_a_client_that_does_not_read_presence_events_is_disconnected(node):
    create_rooms(node, 1)
    with contextlib.closing(Wire(node, buffer=4_096, token=EVE)) as slow:
        with contextlib.closing(Wire(node, token=ANN)) as busy:
            for wire in (slow, busy):
                wire.say("subscribe", topicName="rooms/1", presence=True, id="join")
                wire.answer("join")
            for number in range(1, 12_001):
                busy.say("set-presence", topicName="rooms/1", state=f"{number:1000}", id=number)
                if number % 50 == 0:
                    busy.answer(number)
                    # Switches to another user, because a single user may not change its presence state this often.
                    busy.say("auth", token=token(str(number), ["user"]) if number < 12_000 else ANN, id="auth")
                    busy.answer("auth")
            assert [each["user"] for each in node.get("/api/v1/connections")["data"]["connections"]] == ["ann"]


@pytest.mark.parametrize(
    "changes",
    [
        [("set-presence", {"state": 1}), ("set-presence", {"state": 2})],
        [("set-presence", {"state": 1}), ("set-presence", {"state": None})],
        [("unsubscribe", {}), ("subscribe", {"presence": True})],
        [("subscribe", {"presence": False}), ("subscribe", {"presence": True})],
    ],
    ids=["replace state", "remove state", "unsubscribe", "replace subscription"],
)
def test_a_flood_of_presence_changes_is_refused(node, connect_client, changes):
    create_rooms(node, 1)
    with contextlib.closing(Wire(node, token=EVE)) as wire:
        wire.say("subscribe", topicName="rooms/1", presence=True, id="join")
        wire.answer("join")
        flood = [{"id": 1, "method": name, "attributes": {"topicName": "rooms/1", **rest}} for name, rest in changes]
        send_together(wire, flood * 300)
        responses = itertools.islice((frame for frame in frames(wire) if frame["type"] == "response"), 600)
        assert "RATE_LIMIT_EXCEEDED" in json.dumps([each for each in responses if not each["ok"]])
        connect_client(node, ANN).subscribe("rooms/1", presence=True)


def test_a_member_at_the_rate_limit_can_renew_its_subscription(node):
    create_rooms(node, 1)
    room = {"topicName": "rooms/1"}
    change = {"id": "change", "method": "set-presence", "attributes": {**room, "state": 1}}
    renewal = {"id": "renewal", "method": "subscribe", "attributes": {**room, "presence": True}}
    with contextlib.closing(Wire(node, token=EVE)) as wire:
        wire.say("subscribe", **room, presence=True, id="join")
        wire.answer("join")
        send_together(wire, [change] * 599 + [renewal])
        responses = itertools.islice((frame for frame in frames(wire) if frame["type"] == "response"), 600)
        assert {each["id"] for each in responses if not each["ok"]} == {"change"}


def test_only_the_start_of_a_large_burst_is_compressed(node, connect_client):
    client = connect_client(node, ANN)
    client.create("news")
    with connect(f"ws://{node.front}/graphql/ws", subprotocols=["graphql-transport-ws"], max_size=None) as reader:
        reader.send(json.dumps({"type": "connection_init", "payload": {"authorization": f"Bearer {ANN}"}}))
        reader.recv(LIMIT)
        # Each subscription has its own name for the field, so the node makes six copies of a message at once.
        for number in range(6):
            query = f'subscription {{ messages(topic: "news") {{ copy{number}: data }} }}'
            reader.send(json.dumps({"type": "subscribe", "id": str(number), "payload": {"query": query}}))
        eventually("the subscriptions have started", lambda: node.metric("roost_subscriptions") == 6)
        compressed = 0
        for _ in range(2):  # the second burst shows that the budget is renewed
            client.publish("news", LARGE)
            assert all(LARGE in reader.recv(LIMIT) for _ in range(6))
            before, compressed = compressed, node.metric("roost_compression_bytes_before_total")
            assert len(LARGE) < compressed - before < 6 * len(LARGE)


def test_only_admins_can_take_schedule_reports_through_a_group(node, connect_client):
    node.call("POST", "/api/v1/schedules", {"name": "private", "interval": 1_000, "query": {"sql": "SELECT 1"}}, ANN)
    eventually("the first report", lambda: node.call("GET", "/api/v1/topics/$schedules")[0] == 200)
    worker = connect_client(node, token("eve", ["worker"]))
    with pytest.raises(Refused, match="no permission to consume"):
        worker.subscribe("$schedules", group="all")
    worker.subscribe("$schedules")
    connect_client(node, ROOT).subscribe("$schedules", group="all")


def test_one_user_cannot_take_all_room_for_requests(node, connect_client):
    responder, eve = connect_client(node, ANN), connect_client(node, EVE)
    responder.create("slow")
    responder.create("nobody")
    responder.subscribe("slow", respond=True)
    request = {"topicName": ["slow"] * 4, "message": "x" * (MEBIBYTE - 2), "timeout": 300_000}
    for _ in range(16):
        eve.send({"method": "request", "attributes": request})
        assert [responder.other()["type"] for _ in range(4)] == ["request"] * 4
    for client, code in ((eve, "RATE_LIMIT_EXCEEDED"), (responder, "NO_RESPONDER")):
        with pytest.raises(Refused) as refusal:
            client.ask("request", topicName="nobody", message=1)
        assert refusal.value.code == code


def lenses_row_of_three_copies(node, client, message):
    client.create("wide")
    client.publish("wide", message)
    with connect(f"{node.url}/environment/e/proxy/api/ws/v2/sql/execute?token={ANN}", max_size=None) as lenses:
        lenses.send(json.dumps({"sql": "SELECT *, *, * FROM wide"}))
        (row,) = [frame["data"]["value"] for frame in map(json.loads, lenses) if frame["type"] == "RECORD"]
    return row


def test_a_lenses_row_flattens_a_limited_number_of_bytes(node, connect_client):
    row = lenses_row_of_three_copies(node, connect_client(node, ANN), {"text": LARGE})
    assert [type(value) for value in row.values()] == [str, str, dict]


def test_a_lenses_row_flattens_a_limited_number_of_fields(node, connect_client):
    message = {f"f{number}": 0 for number in range(10_000)}
    row = lenses_row_of_three_copies(node, connect_client(node, ANN), message)
    assert len(row) == 20_001
    assert list(row.values())[-1] == message


def test_a_sqlatte_client_does_not_change_what_mqtt_clients_receive(node, connect_client):
    publisher, packets = connect_client(node, ANN), Packets(4)
    publisher.create("news")
    with connect(f"{node.url}/ws"), connect(f"{node.url}/mqtt", subprotocols=["mqtt"]) as subscriber:
        for packet in (packets.connect(user="ann", password=ANN), packets.subscribe("news")):
            subscriber.send(packet)
            subscriber.recv(LIMIT)
        publisher.publish("news", 1)
        assert subscriber.recv(LIMIT) == packets.publish("news", b"1")


def test_a_request_ends_if_many_tiny_replies_are_unread(node, connect_client):
    responder = connect_client(node, ANN)
    responder.create("chatty")
    responder.subscribe("chatty", respond=True)
    with contextlib.closing(Wire(node, buffer=4_096, token=EVE)) as wire:
        wire.say("request", topicName="chatty", message=1, timeout=300_000, id="x" * 250)
        part = {"replyTo": responder.other()["replyTo"], "message": 1, "done": False}
        with pytest.raises(Refused, match="matches no pending request"):
            for _ in range(400):
                responder.ask("batch", messages=[{"method": "reply", "attributes": part}] * 100)
                responder.ask("reply", **part)


def test_a_client_can_visit_hundreds_of_pusher_apps(tmp_path):
    apps = "".join(f"  {number}: {{key: key-{number}, secret: secret}}\n" for number in range(300))
    with Cluster(1, *auth_flags(tmp_path, f"loops: 1\npusher:\n{apps}"), token=ROOT) as cluster:
        for number in range(300):
            with connect(f"{cluster[0].url}/app/key-{number}?protocol=7") as client:
                assert "connection_established" in client.recv(LIMIT)


def test_a_congested_pusher_client_keeps_a_subscription_that_it_has_renewed(node, connect_client):
    owner, topic = connect_client(node, ROOT), "pusher/2/news"
    owner.create(topic)
    permission = owner.ask("get-topic-permission", topicName=topic)["permission"]
    subscribe = {"event": "pusher:subscribe", "data": {"channel": "news"}}
    with contextlib.closing(Wire(node, "/app/shop?protocol=7", buffer=65_536)) as wire:
        events = (frame["event"] for frame in frames(wire))
        send_together(wire, [subscribe])
        assert SUCCEEDED in events
        publish_large(owner, topic, 12)
        for mask in (127 << 7, permission):
            owner.ask("set-topic-permission", topicName=topic, permission=mask)
        send_together(wire, [subscribe])
        eventually("the client has subscribed again", lambda: owner.ask("get-topic", topicName=topic)["subscribers"])
        rest = (event for event in events if event != "new-message")
        assert [next(rest), next(rest)] == ["pusher:subscription_error", SUCCEEDED]
        assert owner.ask("get-topic", topicName=topic)["subscribers"] == 1


# With the default limit, the client could switch to the log before any message has to wait in its queue.
@pytest.mark.parametrize("node", ["limits: {outbound-bytes: 4194304}"], indirect=True, ids=["large queue"])
def test_a_congested_client_gets_its_replies_before_it_is_moved(node, connect_client):
    publisher = connect_client(node, ANN)
    publisher.create("news")
    publisher.create("orders")
    publisher.subscribe("orders")
    subscribe = {"topicName": "news", "filters": {"EventType": "new-message"}}
    with contextlib.closing(Wire(node, buffer=65_536, token=EVE)) as wire:
        wire.say("subscribe", **subscribe, id="first")
        wire.answer("first")
        publish_large(publisher, "news", 24)
        wire.say("publish", topicName="orders", message=1, ack="accepted", id="kept")
        # The node must drop this reply along with the queued messages. Otherwise the cursor in the reply would make the
        # client skip those messages.
        wire.say("subscribe", **subscribe, id="dropped")
        wire.say("publish", topicName="orders", message=2)
        publisher.take(2)
        assert node.call("POST", "/api/v1/cluster/drain?force=true&seconds=0")[0] == 200
        publisher.expect_close()
        data, place, received = bytearray(), 0, []
        while not (frame := whole(data, place)) or frame[0] != 0x88:
            if frame:
                opcode, content, place = frame
                received += [json.loads(content)] if opcode == 0x81 else []
            else:
                data += wire.socket.recv(MEBIBYTE) or pytest.fail("the close frame is missing")
    offsets = [each["offset"] for each in received if each["type"] == "event"]
    assert offsets == list(range(1, len(offsets) + 1)) and len(offsets) < 24
    assert [each.get("id", each["type"]) for each in received[len(offsets) :]] == ["kept", "drain"]


class RawTLS:
    """A TLS client that can also write unencrypted bytes to its socket."""

    def __init__(self, secure):
        self.socket, self.incoming, self.outgoing = dial(secure.address), ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = secure.authority.context().wrap_bio(self.incoming, self.outgoing, server_hostname="127.0.0.1")
        self.complete(self.tls.do_handshake)

    def flush(self, followed_by=b""):
        self.socket.sendall(self.outgoing.read() + followed_by)

    def complete(self, operation):
        while True:
            try:
                return operation()
            except ssl.SSLWantReadError:
                self.flush()
                self.incoming.write(self.socket.recv(65_536) or pytest.fail("the node has closed the connection"))


@needs_openssl
def test_a_request_that_is_followed_by_a_tls_error_leaves_no_session(tmp_path):
    secure = Secure(tmp_path)
    upgrade = (
        b"GET /live HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
        b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    )
    with secure.cluster:
        for _ in range(20):
            client = RawTLS(secure)
            with client.socket, contextlib.suppress(ConnectionError):
                client.tls.write(upgrade)
                # The end of the handshake, the request and the invalid record arrive together.
                client.flush(followed_by=b"x" * 20)
                while client.socket.recv(65_536):
                    pass
        eventually("all sessions have ended", lambda: secure.node.metric("roost_connections") == 0)


@needs_openssl
def test_input_after_the_end_of_tls_closes_the_connection(tmp_path):
    secure = Secure(tmp_path)
    with secure.cluster:
        client = RawTLS(secure)
        client.tls.write(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n\1\r\n\r\n")
        while client.complete(client.tls.read):
            pass
        client.tls.unwrap()
        with client.socket, pytest.raises(ConnectionError):
            for _ in range(64):
                client.flush(followed_by=bytes(MEBIBYTE))


def test_a_burst_of_presence_events_arrives_completely_although_the_loop_pauses(node):
    rooms, members = [f"rooms/{number}" for number in range(1, 51)], 20
    create_rooms(node, len(rooms))
    with contextlib.ExitStack() as stack:
        first, *others = (stack.enter_context(contextlib.closing(Wire(node, token=EVE))) for _ in range(members))
        events = (frame for frame in frames(first) if frame["type"] == "presence")
        joined = (event["data"]["connection"] for event in events if event["topic"] == rooms[-1])
        first.say("subscribe", topicName=rooms, presence=True)
        own = next(joined)
        for wire in others:
            wire.say("subscribe", topicName=rooms, presence=True)
        assert len({own, *itertools.islice(joined, len(others))}) == members

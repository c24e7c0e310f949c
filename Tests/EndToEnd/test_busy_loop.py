"""Many connections send costly input at once, so the node must postpone most of it."""

import itertools
import json
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest

import centrifugo
import mqtt
from cluster import Cluster, eventually
from crowd import address, connection, parsed, raise_own_limit, upgrade
from live import LIMIT, live
from loop_probes import loop_cpu_seconds, probed_loops
from tokens import auth_flags, token
from wire import Wire, masked

SENDERS = 100
# The TCP state of a half-closed socket whose peer has received everything.
FIN_WAIT_2 = b"\x05"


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


def half_close(wire):
    """Ends the output, and waits until all of it has reached the node's socket. A busy kernel can delay that."""
    wire.shutdown(socket.SHUT_WR)
    eventually("all has arrived", lambda: wire.getsockopt(socket.SOL_TCP, socket.TCP_INFO, 1) == FIN_WAIT_2)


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


def test_the_loop_answers_while_it_counts_subscribers(node):
    def ask_all(wire, method, names):
        wire.write_all(json.dumps({"method": method, "id": 1, "attributes": {"topicName": name}}) for name in names)

    names = ["a/a/a/a/a/1", "a/a/a/a/a/2"]
    # All 64 filters match both topics.
    filters = ["/".join(levels) for levels in itertools.product(*["a+"] * 5, "+#")]
    with ExitStack() as stack:
        admin, *consumers = (stack.enter_context(closing(Wire(node))) for _ in range(201))
        for number, wire in enumerate(consumers):
            wire.say("open-consumer", id=1, consumer=f"c{number}", expiry=0)
            wire.answer(1)
            ask_all(wire, "consume", filters)
        ask_all(admin, "create-topic", names)

        def describe():
            with ThreadPoolExecutor(8) as threads:
                list(threads.map(lambda wire: ask_all(wire, "get-topic", names * 50), consumers[:8]))

        with probed_loops(node, 1) as delays:
            total = loop_cpu_seconds(node, describe)
        # The loop checks its sockets after 50 ms of counting.
        assert max(seconds for seconds, _ in delays) < 0.15 + total / 10
        admin.say("get-topic", id=2, topicName=names[0])
        assert admin.answer(2)["subscribers"] == len(consumers)


# A Centrifugo tag filter. Only the last condition matches, and the others are slow.
SLOW_TAGS = {"op": "or", "nodes": [{"key": "a", "cmp": "ct", "val": "1112"}] * 62 + [{"key": "a", "cmp": "ex"}]}


@contextmanager
def tagged_channels(folder, client_count):
    """Yields a node, an admin's connection and Centrifugo clients. `news` has 300 messages, and `gate` has one."""
    # This configuration has no pings to answer. A client that waits for its turn in the test would miss them.
    flags = [*auth_flags(folder, "loops: 1\n"), *centrifugo.flags(folder)]
    with Cluster(1, *flags, token=token("root", ["admin"])) as cluster, ExitStack() as stack:
        node = cluster[0]
        admin = stack.enter_context(live(node, node.token))
        for name, count in (("news", 300), ("gate", 1)):
            admin.create(name)
            for _ in range(count):
                admin.ask("publish", topicName=name, message=1, headers={"a": "1" * 1_024})
        clients = [centrifugo.Raw(node, compression=None) for _ in range(client_count)]
        for client in clients:
            stack.callback(client.socket.close)
        yield node, admin, clients


def test_slow_recoveries_of_one_user_do_not_hold_up_the_reads_of_another(tmp_path):
    command = json.dumps({"id": 2, "subscribe": {"channel": "news", "recover": True, "tf": SLOW_TAGS}})
    # The pages of 100 clients exceed the 16 MiB at which new reads pause.
    with tagged_channels(tmp_path, 100) as (node, admin, clients):
        for client in clients:
            client.ask("connect", token=centrifugo.signed("eve"))
        for client in clients:
            client.socket.send(command)

        def recover(some):
            for client in some:
                assert len(client.frame()["subscribe"]["publications"]) == 300

        recover(clients[:5])
        waited = loop_cpu_seconds(node, lambda: admin.ask("history", topicName="gate"))
        rest = loop_cpu_seconds(node, lambda: recover(clients[5:]))
        assert waited < 0.15 + rest / 4


def test_the_loop_answers_while_one_event_completes_many_centrifugo_connects(tmp_path):
    channels = {"news": {"recover": True, "tf": SLOW_TAGS}, "gate": {"recover": True, "offset": 999}}
    command = json.dumps({"id": 1, "connect": {"token": centrifugo.signed("eve"), "subs": channels}})
    with tagged_channels(tmp_path, 32) as (node, admin, clients):
        first, *others = clients

        def connect():
            for client in clients:
                client.socket.send(command)
            assert "connect" in first.frame()
            # The other clients are still waiting for this channel.
            admin.ask("set-topic-permission", topicName="gate", permission=127 << 7)
            for client in others:
                assert len(client.frame()["connect"]["subs"]["news"]["publications"]) == 300

        with probed_loops(node, 1) as delays:
            total = loop_cpu_seconds(node, connect)
        assert max(seconds for seconds, _ in delays) < 0.15 + total / 4


def test_the_loop_answers_while_many_timers_are_due(node):
    # A timer checks 10,000 names, so each list needs one. The filter fails only at the last level of a name.
    names = ["a/" * 30 + str(number) for number in range(10_000)]
    query = {"method": "list-topic", "id": 1, "attributes": {"filter": "+/" * 30 + "none"}}
    listing = masked(0x81, json.dumps(query).encode())
    with ExitStack() as stack:
        admin, *listers = (stack.enter_context(closing(Wire(node))) for _ in range(33))
        for start in range(0, len(names), 200):
            admin.write_all(
                json.dumps({"method": "create-topic", "id": 1, "attributes": {"topicName": name}})
                for name in names[start : start + 200]
            )
        one_list = loop_cpu_seconds(node, lambda: admin.write_all([json.dumps(query)] * 10)) / 10
        with probed_loops(node, 1) as delays:
            with stopped(node):
                for wire in listers:
                    wire.socket.sendall(listing * 100)
            for wire in listers:
                assert wire.answer(1)["topics"] == []
            first = len(delays)
            eventually("the loop has answered 9 more pings", lambda: len(delays) >= first + 9)
        median = sorted(seconds for seconds, _ in delays[first : first + 9])[4]
        # The loop checks its sockets after 5 ms of timers. Without that break, a ping would wait for all 32 lists.
        assert median < 0.015 + 5 * one_list


@pytest.fixture
def costly_topic(node):
    """Creates the topic `t`, whose 500 subscribers have different filters, and the topic `last`."""
    with ExitStack() as stack:
        admin = stack.enter_context(live(node))
        admin.create("t")
        admin.create("last")
        for number in range(500):
            wire = stack.enter_context(closing(Wire(node)))
            wire.say("subscribe", id=1, topicName="t", filters={"number": number})
            wire.answer(1)
        yield


def pong_comes_before_the_last_message(node, send_burst):
    """`send_burst` publishes many messages to `t`, and then one to `last`. Another client pings after that."""
    with closing(Wire(node)) as bystander:
        bystander.say("subscribe", id=1, topicName="last")
        bystander.answer(1)
        # The kernel reports the socket that was read last as the first ready one. That must not be the bystander's.
        Wire(node).close()
        with stopped(node):
            send_burst()
            bystander.say("ping", id="ping")
        frames = []
        while not (any("the end" in frame for frame in frames) and any('"pong"' in frame for frame in frames)):
            frames += bystander.receive()
        return '"pong"' in next(frame for frame in frames if "the end" in frame or '"pong"' in frame)


@pytest.mark.parametrize("method", ["ping", "subscribe", "create-topic"])
def test_a_request_overtakes_a_costly_burst_whatever_another_client_asks_for(node, costly_topic, method):
    many = {"method": "publish", "attributes": {"topicName": ",".join("t" * 100), "message": {"number": -1}}}
    last = {"method": "publish", "attributes": {"topicName": "last", "message": "the end"}}
    with closing(Wire(node)) as publisher, closing(Wire(node)) as other:

        def send_burst():
            publisher.say("batch", messages=[many] * 9 + [last])
            other.say(method, id=1, topicName="new" if method == "create-topic" else "t")

        assert pong_comes_before_the_last_message(node, send_burst)


@pytest.mark.parametrize("ending", [mqtt.packet(0xC0), mqtt.packet(0xF7)], ids=["PINGREQ", "invalid packet"])
def test_a_request_overtakes_a_costly_burst_however_an_mqtt_client_ends_it(node, costly_topic, ending):
    with closing(mqtt.Client(node)) as client:
        packets = [client.packets.publish("t", b'{"number":-1}')] * 900
        packets += [client.packets.publish("new", b"1"), client.packets.publish("last", b'"the end"'), ending]
        assert pong_comes_before_the_last_message(node, lambda: client.send(*packets))
        assert client.read()[0] == (0xD0 if ending == mqtt.packet(0xC0) else 0xE0)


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


def leave_with_postponed_input(node, wire, no_op, last):
    """Sends the bytes `last` and closes the socket. The node notices the close first, because many copies of `no_op`
    come before `last`. The node pauses after a few hundred messages that give the broker no work."""
    with stopped(node):
        wire.sendall(no_op * 1_100 + last)
        half_close(wire)


def test_a_client_that_has_left_takes_over_no_consumer(node):
    with closing(Wire(node)) as old, live(node) as new:
        new.create("order")
        new.subscribe("order")
        new.ask("open-consumer", consumer="worker")
        last = request("open-consumer", consumer="worker") + request("publish", topicName="order", message="last")
        leave_with_postponed_input(node, old.socket, masked(0x81, b'{"method":"ping"}'), last)
        assert new.event()["data"] == "last"
        assert new.ask("consume", topicName="order")["created"] and new.others.empty()


def test_an_mqtt_client_that_has_left_takes_over_no_session(node):
    with connection(node) as old, closing(mqtt.Client(node, "device")) as new:
        old.sendall(upgrade(node, "/mqtt", "Sec-WebSocket-Protocol: mqtt"))
        assert b" 101 " in old.recv(4_096)
        leave_with_postponed_input(node, old, masked(0x82, b""), masked(0x82, new.packets.connect("device")))
        eventually("the old connection ends", lambda: node.metric("roost_connections") == 1)
        assert new.subscribe("order", 1) == 1


def test_a_publish_far_behind_the_connect_of_an_mqtt_client_that_has_left_arrives(node):
    packets, no_op = mqtt.Packets(), masked(0x82, b"")
    with connection(node) as old, live(node) as subscriber:
        subscriber.create("order")
        subscriber.subscribe("order")
        old.sendall(upgrade(node, "/mqtt", "Sec-WebSocket-Protocol: mqtt"))
        assert b" 101 " in old.recv(4_096)
        # The node handles CONNECT before it decodes the frame with PUBLISH, so it opens no session.
        connect, publish = masked(0x82, packets.connect("device")), masked(0x82, packets.publish("order", b"1", 1))
        leave_with_postponed_input(node, old, no_op, connect + no_op * 1_100 + publish)
        assert subscriber.event()["data"] == 1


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


def test_a_cheap_request_overtakes_costly_upgrades(node):
    # The loop postpones input only after 20 ms. A fast machine handles 60 of these upgrades in that time.
    count = 5 * SENDERS
    costly = upgrade(node, "/live?" + "a&" * 7_900) + request("publish", topicName="order", message="costly")
    with ExitStack() as stack:
        senders = [stack.enter_context(connection(node)) for _ in range(count)]
        bystander = stack.enter_context(closing(Wire(node)))
        subscriber = stack.enter_context(live(node))
        subscriber.ask("create-topic", topicName="order")
        subscriber.ask("subscribe", topicName="order")
        with stopped(node):
            for wire in senders:
                wire.sendall(costly)
            bystander.say("publish", topicName="order", message="cheap")
        assert [event["data"] for event in subscriber.take(count + 1)].index("cheap") < count / 2


def answers_to_all_at_once(node, text, half_closes=False):
    """Sends `text` on many connections at once. Returns what each of them receives until the node closes it."""
    with ExitStack() as stack:
        senders = [stack.enter_context(connection(node)) for _ in range(SENDERS // 4)]
        with stopped(node):
            for wire in senders:
                wire.sendall(text)
                if half_closes:
                    wire.shutdown(socket.SHUT_WR)
        return [stack.enter_context(wire.makefile("rb")).read() for wire in senders]


@pytest.mark.parametrize("half_closes", [False, True])
def test_postponed_http_requests_are_answered(node, half_closes):
    node.call("POST", "/api/v1/topics", {"name": "order"})
    chunks = "".join(f"1\r\n{letter}\r\n" for letter in json.dumps({"message": "x" * 5_000}))
    fields = f"Host: {node.front}\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n"
    if not half_closes:
        fields += "Connection: close\r\n"
    text = f"POST /api/v1/topics/order/messages HTTP/1.1\r\n{fields}\r\n{chunks}0\r\n\r\n"
    assert {parsed(answer)[0] for answer in answers_to_all_at_once(node, text.encode(), half_closes)} == {201}


def test_pipelined_http_requests_are_answered_after_a_half_close(node):
    pair = "".join(f"GET {path} HTTP/1.1\r\nHost: {node.front}\r\n\r\n" for path in ("/healthz", "/none"))
    for answer in answers_to_all_at_once(node, pair.encode() * 50, half_closes=True):
        assert [int(part[:3]) for part in answer.split(b"HTTP/1.1 ")[1:]] == [200, 404] * 50


@pytest.mark.parametrize("count, answered", [(17, {17}), (20, range(1, 20))], ids=["below", "above"])
def test_a_half_close_drops_pipelined_http_requests_only_above_64_kib(count, answered):
    """16 of these requests may wait behind the running one. A few can finish before the node notices the half-close."""
    head = b"POST /api/v1/topics/order/messages HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
    head += b"Content-Length: 3970\r\n\r\n"
    # The sockets of a node with less memory are too small for all requests.
    with Cluster(1, "--limits-memory-bytes", str(4 << 30)) as cluster, live(cluster[0]) as reader:
        reader.create("order")
        with connection(cluster[0]) as wire, wire.makefile("rb") as stream:
            with stopped(cluster[0]):
                wire.sendall(b"".join(head + (b'{"message":%d}' % number).ljust(3_970) for number in range(count)))
                half_close(wire)
            statuses = [int(part[:3]) for part in stream.read().split(b"HTTP/1.1 ")[1:]]
        assert len(statuses) in answered and set(statuses) == {201}
        # The node has run only the requests that it has answered.
        reader.publish("order", "end", ack="stored")
        assert [message["data"] for message in reader.history("order")] == [*range(len(statuses)), "end"]


def test_a_single_http_request_overtakes_pipelined_ones(node):
    def post(number):
        head = b"POST /api/v1/topics/order/messages HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
        return head + b'Content-Length: 13\r\n\r\n{"message":%d}' % number

    count, depth = 2_000, 7  # less than 1 KiB on each connection
    raise_own_limit()
    with ExitStack() as stack:
        *senders, bystander = [stack.enter_context(connection(node)) for _ in range(count + 1)]
        subscriber = stack.enter_context(live(node))
        subscriber.create("order")
        subscriber.subscribe("order")
        with stopped(node):
            for wire in senders:
                wire.sendall(post(0) * depth)
            bystander.sendall(post(1))
        earlier = 0
        while subscriber.event()["data"] == 0:
            earlier += 1
        assert earlier < count


def test_postponed_upgrades_are_refused_in_order(node):
    health = f"GET /healthz HTTP/1.1\r\nHost: {node.front}\r\n".encode()
    refused = upgrade(node, "/live", "Sec-WebSocket-Version: 8")
    text = health + b"\r\n" + refused * 200 + health + b"Connection: close\r\n\r\n"
    for answer in answers_to_all_at_once(node, text):
        assert [int(part[:3]) for part in answer.split(b"HTTP/1.1 ")[1:]] == [200] + [426] * 200 + [200]


def test_a_cheap_request_overtakes_the_end_of_many_large_sessions(node):
    rooms = [f"rooms/{number}/+" for number in range(1_000)]

    def overtakes():
        with ExitStack() as stack:
            bystander = stack.enter_context(connection(node))
            leavers = [stack.enter_context(closing(Wire(node))) for _ in range(SENDERS)]
            for wire in leavers:
                wire.say("subscribe", topicName=rooms)
                wire.say("list-topic", id="done")
                wire.answer("done")
            eventually("all have subscribed", lambda: node.metric("roost_subscriptions") == SENDERS * len(rooms))
            with stopped(node):
                for wire in leavers:
                    wire.close()
                bystander.sendall(f"GET /metrics HTTP/1.1\r\nHost: {node.front}\r\nConnection: close\r\n\r\n".encode())
            metrics = stack.enter_context(bystander.makefile()).read()
            eventually("all sessions have ended", lambda: node.metric("roost_subscriptions") == 0)
            return int(re.search(r"^roost_subscriptions(?:{.*})? (\d+)", metrics, re.M)[1]) > 0

    # Another thread collects the metrics. On a busy machine, all sessions may end before that thread runs.
    assert any(overtakes() for _ in range(3))


def test_a_request_overtakes_a_presence_event_for_many_graphql_subscriptions(node):
    def twice(*fields):
        return " ".join(f"{alias}{number}: {field}" for alias in "ab" for number, field in enumerate(fields))

    member = "member { %s }" % twice("user", "node", "connection", "since", "state")
    query = 'subscription { presence(topic: "room") { count %s } }' % twice("topic", "event", member)
    ids = [str(number) for number in range(8)]

    def send(wire, *messages):
        wire.socket.sendall(b"".join(masked(0x81, json.dumps(message).encode()) for message in messages))

    def take(wire, count):
        frames = []
        while len(frames) < count:
            frames += map(json.loads, wire.receive())
        return frames

    def counts(frames):
        return sorted((each["id"], each["payload"]["data"]["presence"]["count"]) for each in frames if "id" in each)

    with ExitStack() as stack:
        stack.enter_context(live(node)).create("room")
        watchers = []
        for _ in range(250):
            wire = stack.enter_context(closing(Wire(node, "/graphql/ws", subprotocol="graphql-transport-ws")))
            subscriptions = [{"type": "subscribe", "id": each, "payload": {"query": query}} for each in ids]
            send(wire, {"type": "connection_init"}, *subscriptions)
            assert counts(take(wire, 1 + len(ids))) == [(each, 0) for each in ids]
            watchers.append(wire)
        first, *others, last = watchers

        def overtakes(members):
            stack.enter_context(closing(Wire(node))).say("subscribe", topicName="room", presence=True)
            early = take(first, len(ids))
            send(last, {"type": "ping"})
            late = take(last, 1 + len(ids))
            for frames in [early, late, *(take(wire, len(ids)) for wire in others)]:
                assert counts(frames) == [(each, members) for each in ids]
            return late[0]["type"] == "pong"

        # On a busy machine, the node may reach the last watcher before this test has sent the ping.
        assert any(overtakes(members) for members in range(1, 11))

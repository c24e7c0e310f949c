"""Requests that are small for the client, but would take much time or memory on the node."""

import base64
import contextlib
import itertools
import json
import string
import unicodedata

import pytest
from websockets.exceptions import ConnectionClosed

import mqtt
from bystanders import cpu_seconds, memory
from cluster import LIMIT, Cluster, eventually
from crowd import connection
from live import Gone, Refused, connect
from loop_probes import PONG, loop_cpu_seconds
from tokens import auth_flags, token
from wire import Wire, masked

# Two cases that should need the same CPU time may differ by this factor.
TOLERANCE = 8


@pytest.fixture
def one_loop(monkeypatch):
    """A new node whose clients share one event loop."""
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1) as cluster:
        yield cluster[0]


@pytest.fixture
def wire(one_loop):
    with contextlib.closing(Wire(one_loop)) as wire:
        yield wire


def ask_all(wire, method, requests):
    """Sends a request for each set of attributes, many at a time, and checks that all of them succeed."""
    for first in range(0, len(requests), 200):
        texts = [json.dumps({"id": 1, "method": method, "attributes": each}) for each in requests[first : first + 200]]
        wire.socket.sendall(b"".join(masked(0x81, text.encode()) for text in texts))
        await_responses(wire, len(texts))


def await_responses(wire, count):
    responses = []
    while len(responses) < count:
        responses += [text for text in wire.receive() if text.startswith('{"type":"response"')]
    assert [text for text in responses if '"ok":true' not in text] == []


def made_up_cursor(size):
    return {base64.urlsafe_b64encode(number.to_bytes(16, "big")).decode()[:22] + ".1": 1 for number in range(size)}


def test_a_large_cursor_is_not_copied_to_many_topics(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    for names in (f"{topic}/#", [topic, topic]):
        with pytest.raises(Refused, match="one cursor for each topic"):
            client.ask("subscribe", topicName=names, since=made_up_cursor(17))
    client.subscribe(topic, since=made_up_cursor(17))


def test_the_large_cursors_of_a_connection_share_a_limit(node, connect_client, topic):
    client = connect_client(node)
    cursor = made_up_cursor(16_000)
    rooms = [f"{topic}/{number}" for number in range(7)]
    for room in rooms:
        client.create(room)
    for room in [*rooms[:3], *rooms[:6]]:  # a subscription that is replaced no longer counts
        client.subscribe(room, since=cursor)
    for method in ("subscribe", "history"):
        with pytest.raises(Refused, match="the limit is 100000"):
            client.ask(method, topicName=rooms[6], since=cursor)
    client.ask("unsubscribe", topicName=rooms[0])
    for _ in range(2):
        client.ask("history", topicName=rooms[6], since=cursor)
    client.subscribe(rooms[6], since=cursor)


@pytest.mark.parametrize("keeper", ["replacement", "wildcard"])
def test_a_cursor_counts_for_as_long_as_the_node_keeps_it(node, connect_client, topic, keeper):
    client = connect_client(node)
    cursor = made_up_cursor(16_000)
    rooms = [f"{topic}/{number}" for number in range(7)]
    for room in rooms:
        client.create(room)
    if keeper == "wildcard":
        client.subscribe(f"{topic}/#")
    for room in rooms[:6]:
        client.subscribe(room, since=cursor)
        client.ask("unsubscribe" if keeper == "wildcard" else "subscribe", topicName=room)
    with pytest.raises(Refused, match="the limit is 100000"):
        client.subscribe(rooms[6], since=cursor)
    client.subscribe(rooms[0], since="beginning")
    client.subscribe(rooms[6], since=cursor)


def test_replies_that_repeat_a_large_cursor_wait_for_the_client(one_loop, wire):
    cursor = made_up_cursor(16_000)
    ask_all(wire, "create-topic", [{"topicName": "news"}])
    ask_all(wire, "subscribe", [{"topicName": "news", "since": cursor}])
    # With a message in the topic, each reply needs its own copy of the cursor.
    ask_all(wire, "publish", [{"topicName": "news", "message": 1}])
    before = memory(one_loop, "VmHWM")
    wire.say("subscribe", id="again", topicName=["news"] * 300)
    for _ in range(30):
        assert wire.answer("again")["cursor"].items() >= cursor.items()
    assert memory(one_loop, "VmHWM") - before < 100 << 20


def test_one_reply_cannot_repeat_more_entries_than_the_limit(one_loop, connect_client):
    client = connect_client(one_loop)
    rooms = [f"rooms/{number}" for number in range(1_000)]
    with contextlib.closing(Wire(one_loop)) as wire:
        ask_all(wire, "create-topic", [{"topicName": room} for room in rooms])
    for first in range(0, len(rooms), 100):
        names = rooms[first : first + 100]
        client.ask_for(100, "subscribe", topicName=names, since=dict.fromkeys(names, made_up_cursor(128)))
    with pytest.raises(Gone):
        client.subscribe("rooms/#")


def test_a_live_subscription_keeps_no_offsets_that_a_summary_entry_covers(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    cursor = made_up_cursor(1_000)
    summary = {list(cursor)[-1]: 2**53 - 1}
    assert client.subscribe(topic, since=cursor | summary)["cursor"] == cursor | summary
    assert client.subscribe(topic)["cursor"] == summary


@pytest.mark.parametrize(("generations", "kept"), [(128, 128), (129, 1)])
def test_a_cursor_for_a_future_topic_cannot_keep_many_generations(node, connect_client, topic, generations, kept):
    client = connect_client(node)
    (partition,) = made_up_cursor(1)
    entries = [(f"{partition[:-1]}{number + 1}", 2**53 - 1) for number in range(generations)]
    client.subscribe(f"{topic}/#", since={topic: dict(entries)})
    client.create(topic)
    assert client.subscribe(topic)["cursor"] == dict(entries[-kept:])


@pytest.mark.parametrize("kind", ["stream", "table"])
@pytest.mark.parametrize("summary_index", [0, -1], ids=["distinct", "redundant"])
def test_creating_a_topic_does_not_scan_the_cursors_that_wait_for_it(one_loop, wire, kind, summary_index):
    cursor = made_up_cursor(16_000)
    cursor[list(cursor)[summary_index]] = 2**53 - 1
    rooms = [f"room{number}" for number in range(6)]
    subscriptions = [{"topicName": f"{room}/#", "since": {room: cursor}} for room in rooms]
    topics = [{"topicName": room, "kind": kind} for room in rooms]
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(contextlib.closing(Wire(one_loop))) for _ in range(6)]
        parsing = loop_cpu_seconds(one_loop, lambda: [ask_all(each, "subscribe", subscriptions) for each in clients])
        creating = loop_cpu_seconds(one_loop, lambda: ask_all(wire, "create-topic", topics))
    # Creating takes about 1/700 as long as parsing. A single scan of the cursors would raise that to 1/40.
    assert creating < parsing / 70


def test_an_unsubscribe_that_removes_nothing_costs_the_same_however_many_wildcards_match(one_loop, wire):
    rooms = [f"a/a/a/a/a/a/{number}" for number in range(100)]

    def unsubscribe():
        for _ in range(50):
            wire.say("unsubscribe", id=1, topicName=rooms)
            await_responses(wire, len(rooms))

    ask_all(wire, "create-topic", [{"topicName": room} for room in rooms])
    few = loop_cpu_seconds(one_loop, unsubscribe)
    wildcards = ["/".join(levels) + "/#" for levels in itertools.product("a+", repeat=6)]
    fields = {f"field{number}": "x" * 100 for number in range(16)}
    ask_all(wire, "subscribe", [{"topicName": each, "filters": fields} for each in wildcards])
    many = loop_cpu_seconds(one_loop, unsubscribe)
    assert many < TOLERANCE * few


def test_the_deep_filters_of_a_users_consumers_share_a_limit_on_levels(one_loop, connect_client):
    first, second = connect_client(one_loop), connect_client(one_loop)
    first.ask("open-consumer", consumer="first")
    second.ask("open-consumer", consumer="second")
    # Each filter has 128 levels, and its wildcard in another place.
    filters = ["a" + "/" * place + "+" + "/" * (127 - place) for place in range(1, 10)]
    for each in filters[:8]:
        first.ask("consume", topicName=each)
    with pytest.raises(Refused, match="1024 levels in total"):
        second.ask("consume", topicName=filters[8])
    second.ask("consume", topicName=filters[1].replace("a", "b"))
    second.ask("consume", topicName="a/+/c/+/e/#")
    first.ask("stop-consuming", topicName=filters[0])
    second.ask("consume", topicName=filters[8])


def test_escaped_names_in_a_query_string_are_as_cheap_as_others(one_loop):
    def cost(name):
        request = f"GET /events?{(name + '&') * 3_000}topics=a HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()

        def ask():
            for _ in range(300):
                with connection(one_loop) as socket:
                    socket.sendall(request)
                    assert socket.recv(12) == b"HTTP/1.1 404"

        return cpu_seconds(one_loop, ask)

    assert cost("%41") < 2 * cost("A41") + 0.2


def test_only_a_few_wildcards_of_a_connection_can_match_the_same_topic(node, connect_client, topic):
    client = connect_client(node)
    filters = [f"{topic}/{'/'.join(levels)}" for levels in itertools.product("+a", repeat=7)]
    client.ask_for(64, "subscribe", topicName=filters[:64])
    with pytest.raises(Refused, match="64 different arrangements"):
        client.subscribe(filters[64])
    client.subscribe(filters[1].replace("/a", "/b"))
    client.ask("unsubscribe", topicName=filters[0])
    client.subscribe(filters[64])
    client.create(topic + "/a" * 7)
    client.publish(topic + "/a" * 7, "once")
    assert client.event()["data"] == "once"
    client.expect_nothing_more()


def test_one_large_unsubscribe_costs_as_much_as_many_small_ones(one_loop, wire):
    rooms = [f"rooms/{number}" for number in range(10_000)]
    ask_all(wire, "create-topic", [{"topicName": room} for room in rooms])

    def visit(count):
        for first in range(0, len(rooms), count):
            for method in ("subscribe", "unsubscribe"):
                wire.say(method, id=1, topicName=rooms[first : first + count])
                await_responses(wire, count)

    small, large = (cpu_seconds(one_loop, lambda: visit(count)) for count in (100, len(rooms)))
    assert large < TOLERANCE * small


def test_new_connections_get_no_messages_of_those_that_still_leave_their_topics(one_loop, wire, connect_client):
    rooms = [f"rooms/{number}" for number in range(10_000)]
    ask_all(wire, "create-topic", [{"topicName": room} for room in rooms])
    leaving = [Wire(one_loop) for _ in range(10)]
    for client in leaving:
        client.say("subscribe", id=1, topicName=rooms)
        await_responses(client, len(rooms))
    eventually("all have subscribed", lambda: one_loop.metric("roost_subscriptions") == len(leaving) * len(rooms))
    for client in leaving:
        client.close()
    newcomers = []
    for _ in range(20):
        newcomers.append(connect_client(one_loop))
        # A closed session leaves the newest topic last.
        ask_all(wire, "publish", [{"topicName": rooms[-1], "message": 1}])
    eventually("no subscription is left", lambda: one_loop.metric("roost_subscriptions") == 0)
    for client in newcomers:
        client.expect_nothing_more()


def test_typing_costs_the_same_however_many_other_rooms_have_members(one_loop, wire):
    def start_and_stop_typing():
        # Each connection stays below its rate limit for typing.
        for _ in range(20):
            with contextlib.closing(Wire(one_loop)) as typist:
                ask_all(typist, "typing", [{"topicName": "lobby", "typing": each} for each in (True, False)] * 40)

    rooms = [f"rooms/{number}" for number in range(10_000)]
    ask_all(wire, "create-topic", [{"topicName": room} for room in ["lobby", *rooms]])
    few = cpu_seconds(one_loop, start_and_stop_typing)
    with contextlib.ExitStack() as members:
        for first in range(0, len(rooms), 1_000):
            member = members.enter_context(contextlib.closing(Wire(one_loop)))
            requests = [{"topicName": room, "presence": True} for room in rooms[first : first + 1_000]]
            ask_all(member, "subscribe", requests)
        many = cpu_seconds(one_loop, start_and_stop_typing)
    assert many < TOLERANCE * few


def test_a_new_topic_costs_the_same_however_many_wildcards_do_not_match_it(one_loop, wire):
    def create(prefix):
        requests = [{"topicName": f"rooms/{prefix}{number}/text"} for number in range(1_000)]
        return cpu_seconds(one_loop, lambda: ask_all(wire, "create-topic", requests))

    few = create("early")
    ask_all(wire, "subscribe", [{"topicName": f"rooms/{number}/+"} for number in range(10_000)])
    many = create("late")
    assert many < TOLERANCE * few


@pytest.mark.parametrize("removed", [0, 1])
def test_a_write_costs_a_loop_the_same_however_many_readers_its_row_has(guarded, topic, removed):
    def update(key, count):
        write = {"topicName": topic, "key": key, "message": {"n": 1}}
        users = [f"user-{number:011}" for number in range(count)]
        ask_all(wire, "publish", [{**write, "readers": {"users": names}} for names in (users, users[removed:])])
        writes = [write] * 199 + [{**write, "ack": "stored"}]
        return loop_cpu_seconds(guarded, lambda: ask_all(wire, "publish", writes * 10))

    with contextlib.closing(Wire(guarded, token=guarded.token)) as wire:
        ask_all(wire, "create-topic", [{"topicName": topic, "kind": "table"}])
        few, many = update("few", 2), update("many", 256)
    assert many < TOLERANCE / 2 * few


@pytest.mark.parametrize("text", ["\u1f82" * 82 + "\u0301", "\u01d6" * 123 + "\u0301"], ids=["greek", "latin"])
def test_reading_a_row_does_not_normalize_its_readers_again(guarded, topic, text):
    def read(table, name):
        ask_all(wire, "create-topic", [{"topicName": table, "kind": "table"}])
        write = {"topicName": table, "message": {"n": 1}, "ack": "stored"}
        lists = [[f"{key}-{number}{name}" for number in range(16)] for key in range(50)]
        rows = [{**write, "key": str(key), "readers": {"users": users}} for key, users in enumerate(lists)]
        ask_all(wire, "publish", rows * 2)
        # Push the rows out of the node's cache of recent records.
        ask_all(wire, "publish", [{"topicName": topic, "message": "x" * 50_000, "ack": "stored"}] * 200)
        # The limits differ, so that the node cannot reuse a page.
        requests = [{"topicName": table, "limit": limit} for limit in range(100, 108)]
        return min(cpu_seconds(guarded, lambda: ask_all(wire, "history", [request])) for request in requests)

    with contextlib.closing(Wire(guarded, token=guarded.token)) as wire:
        ask_all(wire, "create-topic", [{"topicName": topic}])
        plain, marked = read(f"{topic}/plain", "x" * len(text.encode())), read(f"{topic}/marked", text)
    assert marked < TOLERANCE * plain


def test_a_resume_costs_the_same_however_many_messages_follow_its_cursor(one_loop, wire):
    def resume(topic, count):
        ask_all(wire, "create-topic", [{"topicName": topic, "retention": {"messages": count}}])
        for _ in range(count // 1_000):
            publish = json.dumps({"method": "publish", "attributes": {"topicName": topic, "message": 1}})
            wire.socket.sendall(masked(0x81, publish.encode()) * 999)
            ask_all(wire, "publish", [{"topicName": topic, "message": 1, "ack": "stored"}])
        requests = [{"topicName": topic, "since": "beginning", "limit": 1}] * 200
        # The cheapest round has the least background work in it.
        return min(cpu_seconds(one_loop, lambda: ask_all(wire, "history", requests)) for _ in range(5))

    short, long = resume("short", 1_000), resume("long", 100_000)
    assert long < TOLERANCE * short


@pytest.mark.parametrize("user", [None, "eve"])
@pytest.mark.parametrize("path, body, key", [("/api/v1/stream", "payload", "topics"), ("/ws", "data", "events")])
def test_a_list_of_different_names_costs_as_much_as_a_list_of_equal_ones(guarded, path, body, key, user):
    query = f"?token={token(user, ['user'])}" if user else ""

    def subscribe(names):
        with connect(f"{guarded.url}{path}{query}", compression=None) as socket, contextlib.suppress(ConnectionClosed):
            socket.send(json.dumps({"type": "subscribe", body: {key: names}}))
            while json.loads(socket.recv(LIMIT))["type"] not in ("error", "subscribed"):
                pass

    equal = cpu_seconds(guarded, lambda: subscribe(["n10000"] * 20_000))
    different = cpu_seconds(guarded, lambda: subscribe([f"n{10_000 + number}" for number in range(20_000)]))
    # A refusal is so cheap that the node's background work can exceed it.
    assert different < TOLERANCE * max(equal, 0.05)


@pytest.mark.parametrize("path", ["/live", "/ws", "/api/v1/stream"])
def test_a_large_message_before_authentication_closes_the_connection(guarded, path):
    with connect(guarded.url + path, compression=None) as socket, pytest.raises(ConnectionClosed) as closed:
        socket.send(json.dumps({"type": "auth", "method": "auth", "padding": "x" * (20 << 10)}))
        while True:
            socket.recv(LIMIT)
    assert closed.value.rcvd.code == 1009


def test_the_filters_of_subscriptions_are_limited_in_bytes(node, connect_client, topic):
    client = connect_client(node, compression=None)
    rooms = [f"{topic}/{number}" for number in range(100)]
    for room in rooms:
        client.create(room)
    with pytest.raises(Refused, match="INVALID_MESSAGE.*filters"):
        client.subscribe(topic + "/#", filters={"text": "x" * 800_000})
    accepted = 0
    with pytest.raises(Refused, match="INVALID_MESSAGE.*filters"):
        for room in rooms:
            client.subscribe(room, filters={"text": room + "x" * 60_000})
            accepted += 1
    assert accepted == (4 << 20) // 60_000


@pytest.mark.parametrize("method", ["cluster", "get-topic"])
def test_the_requests_of_closed_connections_do_not_pile_up(one_loop, wire, method):
    ask_all(wire, "create-topic", [{"topicName": "news"}])
    request = {"method": method, "attributes": {"topicName": "news"} if method == "get-topic" else {}}
    ask_all(wire, method, [request["attributes"]])
    flood = masked(0x81, json.dumps(request).encode()) * 10_000 + masked(0x88, b"")
    before = memory(one_loop)
    for _ in range(15):
        with contextlib.closing(Wire(one_loop)) as flooder, contextlib.suppress(ConnectionError):
            flooder.socket.sendall(flood)
            while flooder.socket.recv(1 << 20):
                pass
        # Without a limit, each connection leaves about 30 MiB behind.
        assert memory(one_loop) - before < 150 << 20
    ask_all(wire, method, [request["attributes"]] * 200)


def test_the_last_messages_of_closed_connections_are_not_matched_against_their_subscriptions(one_loop, wire):
    clients, messages = 800, 200

    def cost(topic, subscribed_topic):
        ask_all(wire, "create-topic", [{"topicName": topic}])
        publish = {"method": "publish", "attributes": {"topicName": topic, "message": {"to": -1}}}
        burst = masked(0x81, json.dumps(publish).encode()) * messages
        senders = [Wire(one_loop) for _ in range(clients)]
        for number, sender in enumerate(senders):
            ask_all(sender, "subscribe", [{"topicName": subscribed_topic, "filters": {"to": number}}])

        def send_and_leave():
            # The node must find all sockets closed when it reads the first message.
            one_loop.pause()
            for sender in senders:
                sender.socket.sendall(burst)
                sender.close()
            one_loop.resume()
            eventually("all sessions have ended", lambda: one_loop.metric("roost_connections") <= 2)

        published = one_loop.metric("roost_messages_published_total")
        seconds = cpu_seconds(one_loop, send_and_leave)
        assert one_loop.metric("roost_messages_published_total") - published == clients * messages
        return seconds

    ask_all(wire, "create-topic", [{"topicName": "quiet"}])
    # With the matching, the ratio is 6 to 7.
    assert cost("watched", "watched") < 3 * cost("unwatched", "quiet")


def test_a_result_of_tiny_rows_takes_little_memory(one_loop):
    def count_rows(limit):
        sql = f"WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {limit}) SELECT 1 FROM n"
        with connect(f"{one_loop.url}/api/v1/stream", max_size=None) as socket:
            socket.send(json.dumps({"type": "query", "payload": {"sql": sql}}))
            return len(json.loads(socket.recv(LIMIT))["payload"]["rows"])

    assert count_rows(5_000) == 5_000
    before = memory(one_loop, "VmHWM")
    assert count_rows(300_000) == 300_000  # 1.2 MB of JSON
    assert memory(one_loop, "VmHWM") - before < 24 << 20


def cost_of_replies(node, wire, messages):
    """Sends messages that get one reply each, and returns the CPU time that the node needs for them."""

    def exchange():
        wire.socket.sendall(b"".join(masked(0x81, json.dumps(each).encode()) for each in messages))
        count = 0
        while count < len(messages):
            count += len(wire.receive())

    return cpu_seconds(node, exchange)


def test_a_rustydb_unsubscribe_does_not_cost_more_if_the_subscriptions_are_large(one_loop):
    def cost(size):
        topics = [f"{'a' * 240}{number * 37 % 100}/#" for number in range(size)]
        with contextlib.closing(Wire(one_loop, "/api/v1/stream")) as wire:
            cost_of_replies(one_loop, wire, [{"type": "subscribe", "payload": {"topics": topics}}] * 50)
            return cost_of_replies(one_loop, wire, [{"type": "unsubscribe", "payload": {"topic": "a"}}] * 500)

    assert cost(100) < cost(1) * TOLERANCE + 0.2


def cost_of_subscribing(node, wire, names, **options):
    """Subscribes to all names with one request, and returns the CPU time that the node needs for it."""

    def exchange():
        wire.say("subscribe", id="1", topicName=names, **options)
        await_responses(wire, len(names))

    return cpu_seconds(node, exchange)


def check_that_marks_cost_little(cost, marks="\u0344" * 47 + "\u0316" * 40 + "\u0334" * 38):
    """Compares `cost(name)` for a name of plain letters and for one whose combining marks must be reordered."""
    plain = cost("\u00e6" * len(marks))
    assert cost(marks) < 3 * plain + 0.2


def test_a_sqlatte_subscribe_does_not_normalize_the_earlier_event_types_again(one_loop):
    def cost(name):
        first = {"type": "subscribe", "data": {"events": [f"{name}{number}" for number in range(99)]}}
        changes = [{"type": kind, "data": {"events": ["a"]}} for kind in ("subscribe", "unsubscribe")]
        with contextlib.closing(Wire(one_loop, "/ws")) as wire:
            cost_of_replies(one_loop, wire, [first])
            return cost_of_replies(one_loop, wire, changes * 25)

    check_that_marks_cost_little(cost)


def test_another_spelling_of_a_topic_is_normalized_only_once(one_loop, wire):
    def cost(name):
        ask_all(wire, "create-topic", [{"topicName": unicodedata.normalize("NFC", name)}])
        return cost_of_subscribing(one_loop, wire, [name] * 1_000, respond=True)

    check_that_marks_cost_little(cost, "\u0301" * 47 + "\u0316" * 40 + "\u0334" * 38)


def test_the_name_of_a_group_is_normalized_once_for_all_its_topics(one_loop, wire):
    ask_all(wire, "create-topic", [{"topicName": "t"}])
    marks = "\u0301" * 47 + "\u0316" * 40 + "\u0334" * 38
    check_that_marks_cost_little(lambda name: cost_of_subscribing(one_loop, wire, ["t"] * 5_000, group=name), marks)


@pytest.mark.parametrize("attribute", ["key", "event", "messageId"])
def test_a_batch_cannot_copy_a_costly_name_to_thousands_of_messages(node, connect_client, topic, attribute):
    def publish(name, requests):
        attributes = {"topicName": [topic] * 100, "message": 1, attribute: name}
        return client.ask("batch", messages=[{"method": "publish", "attributes": attributes}] * requests)

    client = connect_client(node)
    client.create(topic)
    publish("x" * 250, 20)
    publish("\u0301" * 125, 10)
    with pytest.raises(Refused, match="split the topics among several frames"):
        publish("\u0301" * 125, 20)


def test_graphql_aliases_cannot_repeat_a_large_list_of_cursors(node, connect_client, topic):
    def read(aliases):
        fields = " ".join(f'a{number}: history(topic: "{topic}", since: $s) {{ more }}' for number in range(aliases))
        cursors = {f"{'x' * 240}{number}": {} for number in range(3_000)}
        request = {"query": f"query($s: JSON) {{ {fields} }}", "variables": {"s": cursors}}
        return node.call("POST", "/graphql", request)[1]

    connect_client(node).create(topic)
    assert "errors" not in read(2)
    assert 'named "since" exceed 2 MiB' in read(3)["errors"][0]["message"]


def test_a_growing_table_does_not_normalize_its_keys_again(one_loop, wire):
    def cost(name):
        def write(numbers):
            rows = [{"topicName": table, "key": f"{number}{name}", "message": 1, "ack": "stored"} for number in numbers]
            ask_all(wire, "publish", rows)

        table = f"table{ord(name[0])}"
        ask_all(wire, "create-topic", [{"topicName": table, "kind": "table"}])
        # A Swift dictionary grows when it is three quarters full, for example at 6,144 entries.
        write(range(6_140))
        return cpu_seconds(one_loop, lambda: write(range(6_140, 6_150)))

    check_that_marks_cost_little(cost)


def test_an_overlong_group_name_is_refused_without_being_normalized(one_loop, wire):
    def cost(name):
        request = {"id": 1, "method": "subscribe", "attributes": {"topicName": "t", "group": name[:15] * 30_000}}
        frame = masked(0x81, json.dumps(request, ensure_ascii=False).encode())

        def exchange():
            for _ in range(10):
                wire.socket.sendall(frame)
                while not (refusals := [text for text in wire.receive() if '"error"' in text]):
                    pass
                assert "1 to 255 bytes" in refusals[0]

        return cpu_seconds(one_loop, exchange)

    ask_all(wire, "create-topic", [{"topicName": "t"}])
    check_that_marks_cost_little(cost, "\u0344" * 14 + "a")


def test_a_sqlatte_event_type_with_a_tibetan_vowel_matches_its_events(one_loop, wire):
    name = "\u0f67\u0f83\u0f75"
    ask_all(wire, "create-topic", [{"topicName": "t"}])
    with contextlib.closing(Wire(one_loop, "/ws")) as subscriber:
        cost_of_replies(one_loop, subscriber, [{"type": "subscribe", "data": {"events": [name, "last"]}}])
        ask_all(wire, "publish", [{"topicName": "t", "message": 1, "event": event} for event in (name, "last")])
        while not (events := subscriber.receive()):
            pass
        assert json.loads(events[0])["type"] == name


def test_a_batch_cannot_look_up_a_costly_key_thousands_of_times(node, connect_client, topic):
    request = {"method": "get-row", "attributes": {"topicName": [topic] * 100, "key": "\u0301" * 125}}
    with pytest.raises(Refused, match="split the topics among several frames"):
        connect_client(node).ask("batch", messages=[request] * 20)


def test_the_field_names_of_a_row_are_not_normalized(one_loop, wire):
    def cost(name):
        row = {"topicName": ["t"] * 100, "message": {"id": "k", "attributes": 1, name: 1}}

        def write():
            for _ in range(80):
                wire.say("publish", id="1", **row)
                await_responses(wire, 100)

        return cpu_seconds(one_loop, write)

    ask_all(wire, "create-topic", [{"topicName": "t", "kind": "table"}])
    check_that_marks_cost_little(cost)


def test_the_keys_of_a_newloom_event_are_not_normalized(one_loop, wire):
    ask_all(wire, "create-topic", [{"topicName": "streams/1"}])

    def cost(name):
        message = {f"{name}{number}": 0 for number in range(1_000)}
        request = {"method": "publish", "attributes": {"topicName": "streams/1", "event": "error", "message": message}}
        frame = masked(0x81, json.dumps(request, ensure_ascii=False).encode())

        def exchange():
            for _ in range(20):
                wire.socket.sendall(frame)
                while not any(text.startswith('{"type":"error"') for text in subscriber.receive()):
                    pass

        return cpu_seconds(one_loop, exchange)

    with contextlib.closing(Wire(one_loop, "/ws/streams/")) as subscriber:
        eventually("NewLoom has subscribed", lambda: one_loop.metric("roost_subscriptions") > 0)
        check_that_marks_cost_little(cost)


def test_the_names_of_unused_graphql_variables_are_not_normalized(one_loop):
    def cost(name):
        request = {"query": "{ __typename }", "variables": {f"{name}{number}": 0 for number in range(1_000)}}
        body = json.dumps(request, ensure_ascii=False).encode()

        def exchange():
            for _ in range(20):
                assert one_loop.call("POST", "/graphql", body) == (200, {"data": {"__typename": "Query"}})

        return cpu_seconds(one_loop, exchange)

    check_that_marks_cost_little(cost)


@pytest.mark.parametrize("packet_limit", [None, 1_000])
def test_mqtt_properties_are_not_encoded_for_each_subscriber(one_loop, packet_limit):
    """Subscribers with a packet limit do not get the large messages."""
    properties = (b"\x26" + mqtt.field("name") + mqtt.field("Ж" * 30_000)) * 8
    limits = b"\x27" + packet_limit.to_bytes(4) if packet_limit else b""
    publisher, subscribers = mqtt.Client(one_loop), []

    def deliver():
        assert publisher.publish("large", b"large", properties=properties) == 0
        assert publisher.publish("large", b"end") == 0
        for subscriber in subscribers:
            if not packet_limit:
                message = subscriber.message()
                assert (message.payload, message.properties) == (b"large", properties)
            assert subscriber.message().payload == b"end"

    def cost_with(count):
        while len(subscribers) < count:
            subscribers.append(mqtt.Client(one_loop, properties=limits))
            assert subscribers[-1].subscribe("large", 1) == 1
        return cpu_seconds(one_loop, deliver)

    try:
        few = cost_with(1)
        assert cost_with(60) < few * TOLERANCE
    finally:
        for client in [publisher, *subscribers]:
            client.close()


def test_an_escaped_name_is_not_decoded_for_each_mqtt_subscriber(one_loop):
    def cost_of(name):
        def deliver():
            for _ in range(5):
                assert publisher.publish(name, b"x") == 0
            for subscriber in subscribers:
                assert [subscriber.message().topic for _ in range(5)] == [name] * 5

        with contextlib.ExitStack() as stack:
            publisher, *subscribers = [
                stack.enter_context(contextlib.closing(mqtt.Client(one_loop))) for _ in range(300)
            ]
            for subscriber in subscribers:
                assert subscriber.subscribe(name, 1) == 1
            return min(cpu_seconds(one_loop, deliver) for _ in range(3))

    assert cost_of("a\u0301/" * 28) < 3 * cost_of("abc/" * 28)


def test_invented_origins_do_not_make_a_full_event_id_costly(one_loop, wire):
    """A topic with a long name displaces dozens of others from an event id."""
    names = ["".join(letters) for letters in itertools.product(string.ascii_lowercase, repeat=2)][:379]
    ask_all(wire, "create-topic", [{"topicName": name} for name in names])

    def cost_with(origins):
        # The id gives one topic an offset for each origin. That topic is too far back in the list to be displaced.
        cursor = b"".join(bytes([number, 1, 1]) for number in range(origins))
        head = bytes([1, 0, 0, origins]) + b"".join(bytes([number + 1]) * 16 for number in range(origins))
        since = base64.urlsafe_b64encode(head + b"\1\2" + names[-70].encode() + bytes([origins]) + cursor)
        long_name = "z" * 250

        def deliver():
            ask_all(wire, "create-topic", [{"topicName": long_name}])
            ask_all(wire, "publish", [{"topicName": long_name, "message": 1}])
            for stream in streams:
                received = b""
                while b'"type":"event"' not in received:
                    received += stream.recv(1 << 20) or pytest.fail("the stream has ended")

        with contextlib.ExitStack() as stack:
            streams = [stack.enter_context(connection(one_loop)) for _ in range(20)]
            target = "/events?topics=%2B&since=" + since.decode().rstrip("=")
            for stream in streams:
                stream.sendall(f"GET {target} HTTP/1.1\r\nHost: {one_loop.front}\r\n\r\n".encode())
                assert stream.recv(1 << 20).startswith(b"HTTP/1.1 200")
            cost = cpu_seconds(one_loop, deliver)
        ask_all(wire, "destroy-topic", [{"topicName": long_name}])
        return cost

    assert min(cost_with(80) for _ in range(3)) < TOLERANCE * cost_with(1)


def test_repeated_mqtt_filters_take_little_memory(one_loop):
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(contextlib.closing(mqtt.Client(one_loop))) for _ in range(60)]
        assert clients[0].publish("matching", b"1") == 0
        subscribe = mqtt.Packets().subscribe_all([("#", 0)] * 1_000)
        before = memory(one_loop, "VmHWM")
        for client in clients:
            client.send(subscribe)
        for client in clients:
            assert client.expect(0x90)[3:] == bytes(1_000)
        assert memory(one_loop, "VmHWM") - before < 20 << 20


@pytest.mark.parametrize("qos", [0, 1])
def test_the_properties_of_a_retained_message_cost_about_as_much_as_its_payload(one_loop, qos):
    # A content type and user properties. Korean text is slow to check.
    text = mqtt.field("한" * 20_000)
    large = b"\x03" + text + (b"\x26" + mqtt.field("name") + text) * 8

    def cost(topic, payload, properties):
        def subscribe_repeatedly():
            for _ in range(40):
                with contextlib.closing(mqtt.Client(one_loop)) as subscriber:
                    assert subscriber.subscribe(topic, qos) == qos
                    message = subscriber.message()
                    assert (message.payload, message.properties) == (payload, properties)

        with contextlib.closing(mqtt.Client(one_loop)) as publisher:
            assert publisher.publish(topic, payload, retain=True, properties=properties) == 0
        return cpu_seconds(one_loop, subscribe_repeatedly)

    assert cost("properties", b"x", large) < cost("payload", large, b"") * TOLERANCE


def test_a_duplicate_costs_no_more_than_a_new_message_while_many_replies_wait(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    names = [f"room/{number}" for number in range(100)]
    with Cluster(2) as cluster, contextlib.ExitStack() as stack:
        node, peer = cluster
        first, *others = (stack.enter_context(contextlib.closing(Wire(node))) for _ in range(6))
        first.write_all(
            json.dumps({"id": 1, "method": "create-topic", "attributes": {"topicName": name}}) for name in names
        )

        def publish(wire, count, **attributes):
            for _ in range(count):
                wire.say("publish", topicName=names, message=1, ack="replicated", **attributes)
            wire.say("ping")
            while PONG not in wire.receive():
                pass

        peer.pause()
        publish(first, 1, messageId="same")
        new = loop_cpu_seconds(node, lambda: [publish(wire, 90) for wire in others])
        duplicates = loop_cpu_seconds(node, lambda: publish(first, 90, messageId="same"))
        # There are fewer duplicates, but on a busy machine all other replies can time out meanwhile.
        assert duplicates < TOLERANCE * new


def cost_of_refusals(node, client, names):
    """The CPU time for subscribing to topics that the node refuses."""

    def subscribe():
        client.send({"id": "refused", "method": "subscribe", "attributes": {"topicName": names}})
        assert not any(client.other()["ok"] for _ in names)

    return cpu_seconds(node, subscribe)


def test_escaped_names_are_as_cheap_as_others_with_pusher_apps(tmp_path, connect_client):
    apps = "pusher:\n  1: {key: a, secret: b}\n  2: {key: c, secret: d}\n"
    with Cluster(1, *auth_flags(tmp_path, apps), token=token("root", roles=["admin"])) as cluster:
        client = connect_client(cluster[0], token("eve", roles=["user"]))
        plain, escaped = (
            cost_of_refusals(cluster[0], client, [f"pusher/1/{level * 28}{number}" for number in range(3_000)])
            for level in ("a-CC-81/", "a%CC%81/")
        )
        assert escaped < TOLERANCE * plain

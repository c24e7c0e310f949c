"""Tests the Pusher protocol and its HTTP API on three nodes, with Pusher's Python library and Pysher."""

import base64
import json
import queue
import subprocess
from contextlib import ExitStack, suppress
from functools import partial
from socket import create_server

import nacl.secret
import pysher
import pytest
import requests
from pusher.errors import PusherBadAuth, PusherBadRequest, PusherBadStatus
from pusher.http import Request
from websockets.exceptions import InvalidStatus

from certificates import Authority, needs_openssl
from cluster import BINARY, LIMIT, Cluster, eventually, free_port
from live import Refused, connect, live
from loop_probes import loop_cpu_seconds, probed_loops
from pusher_clients import IDS, SUCCEEDED, Receiver, Socket, closing_code, server
from tokens import auth_flags, token

ADMIN, USER = token("root", ["admin"]), token("ann", ["user"])
OWNER_AND_GROUP = 127 << 7 | 2 << 14
APPS = """
pusher:
  2: {key: shop-key, secret: shop-secret, client-events: true, limits: {client-events-per-second: 1000}}
  3: {key: blog-key, secret: blog-secret, subscription-count: true, limits: {presence-members: 1, channels: 2}}
  4: {key: shared-key, secret: shared-secret, prefix: "", private-prefix: ""}
  5: {key: own-key, secret: own-secret, prefix: "own/", private-prefix: "own/"}
topics:
  pusher/2/cache-memory: {durability: memory}
"""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with Cluster(3, *auth_flags(tmp_path_factory.mktemp("pusher"), APPS), token=ADMIN) as cluster:
        yield cluster


@pytest.fixture
def client():
    with ExitStack() as stack:
        yield partial(Socket, stack)


def await_count(nodes, channel, count, app="shop"):
    def counts():
        answers = [server(node, app).channel_info(channel, ["subscription_count"]) for node in nodes.running()]
        return {answer["subscription_count"] for answer in answers}

    eventually(f"all nodes count {count} subscriptions", lambda: counts() == {count})


def test_pysher_uses_every_kind_of_channel(nodes, client):
    host, port = nodes[0].front.split(":")
    listener = pysher.Pusher(
        "shop-key", secure=False, secret="shop-secret", custom_host=host, port=port, user_data={"user_id": 7}
    )
    heard, channels = queue.Queue(), ["pysher", "private-pysher", "presence-pysher"]

    def subscribe(_):
        for name in channels:
            channel = listener.subscribe(name)
            channel.bind(SUCCEEDED, heard.put)
            channel.bind("App\\Events\\Shipped", lambda data, name=name: heard.put((name, data)))

    listener.connection.bind("pusher:connection_established", subscribe)
    listener.connect()
    assert '{"presence":{"count":1,"ids":["7"],"hash":{"7":null}}}' in [heard.get(timeout=LIMIT) for _ in channels]
    assert server(nodes[1]).trigger(channels, "App\\Events\\Shipped", {"n": 1}) == {}
    assert {heard.get(timeout=LIMIT) for _ in channels} == {(name, '{"n": 1}') for name in channels}
    other = client(nodes[2])
    other.subscribe("private-pysher")
    listener.channel("private-pysher").trigger("client-wave", {"hand": "left"})
    eventually("the client event", lambda: other.frame()["event"] == "client-wave")
    listener.disconnect(0)


def test_data_arrives_unchanged_except_at_the_excluded_socket(nodes, client):
    sender, other = client(nodes[0]), client(nodes[1], origin="https://shop.example")
    name, texts = "a,b;c=d@e.f", ["plain é", ' {"a" : 1.0}\n', '"quoted"', ""]
    assert sender.subscribe(name) == other.subscribe(name) == other.subscribe(name) == {}
    server(nodes[2]).trigger_batch([{"channel": name, "name": "e", "data": t, "socket_id": sender.id} for t in texts])
    server(nodes[2]).trigger(name, "last", 1, socket_id="9" * 30 + ".1")
    assert [other.frame() for _ in texts] == [{"event": "e", "channel": name, "data": text} for text in texts]
    assert sender.expect("last") == other.expect("last") == 1


def test_a_signature_is_valid_for_one_app_socket_channel_and_user(nodes, client):
    thief, owner = client(nodes[0]), client(nodes[0])
    member = thief.server.authenticate("presence-a", thief.id, {"user_id": "thief"})
    for channel, auth in [
        ("private-a", {}),
        ("private-a", thief.server.authenticate("private-a", owner.id)),
        ("private-a", thief.server.authenticate("private-b", thief.id)),
        ("private-a", server(nodes[0], "blog").authenticate("private-a", thief.id)),
        ("presence-a", {**member, "channel_data": '{"user_id": "boss"}'}),
        ("presence-a", thief.server.authenticate("presence-a", thief.id)),
        ("#server-to-user-boss", {}),
    ]:
        thief.send("pusher:subscribe", {"channel": channel, **auth})
        assert thief.expect("pusher:subscription_error")["status"] == 401
    for channel in ["", "#", "+", "$audit", "$pusher/2/private-a", "users/boss", "x" * 201, "," * 200]:
        thief.ask_for(channel)
        assert thief.expect("pusher:subscription_error")["status"] == 400
    for text in ["{", "[]", "{}", '{"event":"pusher:subscribe"}']:
        thief.socket.send(text)
        assert thief.expect("pusher:error")["code"] is None
    thief.send("pusher:signin", {"auth": member["auth"], "user_data": '{"id":"boss"}'})
    assert closing_code(thief.socket) == 4009


@pytest.mark.parametrize(
    ("path", "code"),
    [("app-key?protocol=7", 4001), ("shop-key", 4008), ("shop-key?protocol=x", 4006), ("shop-key?protocol=8", 4007)],
)
def test_a_wrong_url_is_explained(nodes, path, code):
    with connect(f"{nodes[0].url}/behind/proxy/app/{path}") as socket:
        assert closing_code(socket) == code


def test_an_encrypted_event_is_passed_on(nodes, client):
    reader, channel = client(nodes[0]), "private-encrypted-x"
    encrypting = server(nodes[1], encryption_master_key_base64=base64.b64encode(bytes(range(32))).decode())
    auth = encrypting.authenticate(channel, reader.id)
    reader.send("pusher:subscribe", {"channel": channel, "auth": auth["auth"]})
    reader.expect(SUCCEEDED)
    encrypting.trigger(channel, "secret", "hello")
    data = {key: base64.b64decode(value) for key, value in reader.expect("secret").items()}
    box = nacl.secret.SecretBox(base64.b64decode(auth["shared_secret"]))
    assert box.decrypt(data["ciphertext"], data["nonce"]) == b"hello"


def test_members_are_users_and_not_connections(nodes, client):
    ann, phone, laptop = (client(node) for node in nodes)
    room, bob = "presence-room", {"user_id": "bob", "user_info": {"name": "Bob"}}
    ann.sign_in(id="ann", user_info=1)
    ann.subscribe(room)
    phone.subscribe(room, bob)
    assert ann.expect("pusher_internal:member_added") == bob
    await_count(nodes, room, 2)
    members = {"presence": {"count": 2, "ids": ["ann", "bob"], "hash": {"ann": 1, "bob": {"name": "Bob"}}}}
    assert laptop.subscribe(room, bob) == laptop.subscribe(room, bob) == members
    await_count(nodes, room, 3)
    assert phone.server.users_info(room) == {"users": [{"id": "ann"}, {"id": "bob"}]}
    assert phone.server.channels_info(room, ["user_count"]) == {"channels": {room: {"user_count": 2}}}
    phone.socket.close()
    await_count(nodes, room, 2)
    laptop.send("client-typing", {"on": True}, channel=room, user_id="ann")
    assert ann.frame() == {"event": "client-typing", "channel": room, "data": '{"on": true}', "user_id": "bob"}
    laptop.send("pusher:unsubscribe", {"channel": room})
    assert ann.expect("pusher_internal:member_removed") == {"user_id": "bob"}
    laptop.ping()


def test_a_large_presence_channel_still_lists_and_reports_its_users(nodes, client):
    sockets = [client(nodes[0], compression=None) for _ in range(203)]
    for each in sockets[:-1]:
        each.subscribe("presence-large", {"user_id": "many"})
    assert sockets[-1].subscribe("presence-large", {"user_id": "last"})["presence"]["ids"] == ["many", "last"]
    assert sockets[0].expect("pusher_internal:member_added")["user_id"] == "last"


def test_limits_refuse_a_subscription_and_keep_the_connection(nodes, client):
    first, second = client(nodes[0], "blog"), client(nodes[0], "blog")
    first.subscribe("presence-full", {"user_id": 1})
    second.ask_for("presence-full", {"user_id": 2})
    assert "at most 1 members" in second.expect("pusher:subscription_error")["error"]
    second.ask_for("presence-full", {"user_id": 1, "user_info": "x" * 2_000})
    assert "at most 1024" in second.expect("pusher:subscription_error")["error"]
    second.subscribe("presence-full", {"user_id": 1})
    first.subscribe("presence-other", {"user_id": 1})
    first.ask_for("third")
    assert "at most 2 channels" in first.expect("pusher:subscription_error")["error"]


def test_client_events_need_a_signed_subscription_and_the_setting(nodes, client):
    shop, shared = client(nodes[0]), client(nodes[0], "shared")
    for socket, channel in [(shop, "open"), (shop, "private-left"), (shop, "private-in"), (shared, "private-in")]:
        socket.subscribe(channel)
    shop.send("pusher:unsubscribe", {"channel": "private-left"})
    for socket, channel, data in [
        (shop, "open", 1), (shop, "private-left", 1), (shop, "private-in", "x" * 10_241), (shared, "private-in", 1),
    ]:  # fmt: skip
        socket.send("client-x", data, channel=channel)
        assert socket.expect("pusher:error")["code"] == 4301


@pytest.mark.parametrize("channel", ["private-cache-price", "presence-cache-price"])
def test_a_cache_channel_repeats_the_last_event_of_the_server(nodes, client, channel):
    first, second = client(nodes[0]), client(nodes[1])
    first.subscribe(channel, {"user_id": 1})
    assert first.frame() == {"event": "pusher:cache_miss", "channel": channel}
    assert first.server.channel_info(channel, ["cache"]) == {"occupied": True, "cache": None}
    for price in (1, 2):
        server(nodes[2]).trigger(channel, "price", price)
        assert first.expect("price") == price
    for _ in range(10):
        first.send("client-bid", 9, channel=channel)
    first.ping()
    eventually("12 messages", lambda: count_messages(nodes[1], f"$pusher/2/{channel}") == 12)
    second.subscribe(channel, {"user_id": 1})
    assert second.expect("price") == 2
    assert second.server.channel_info(channel, ["cache"])["cache"]["data"] == "2"
    server(nodes[2]).trigger(channel, "price", 3)
    assert second.expect("price") == 3


def count_messages(node, topic):
    with live(node, ADMIN) as reader:
        try:
            return len(reader.history(topic))
        except Refused:
            return 0


@pytest.mark.parametrize("channel", ["cache-disk", "cache-memory"])
def test_the_cached_event_and_later_events_arrive_once_and_in_order(nodes, client, channel):
    remote, sockets = client(nodes[1]), [client(nodes[0]) for _ in range(10)]
    remote.subscribe(channel)
    remote.expect("pusher:cache_miss")
    for number, socket in enumerate(sockets):
        socket.server.trigger(channel, "n", number)
        socket.ask_for(channel)
    assert [remote.expect("n") for _ in range(10)] == list(range(10))
    for number, socket in enumerate(sockets):
        socket.expect(SUCCEEDED)
        cached = socket.expect("n")
        assert cached >= number and [socket.expect("n") for _ in range(cached, 9)] == list(range(cached + 1, 10))


def test_subscriptions_are_counted_over_the_cluster(nodes, client):
    first, second = client(nodes[0], "blog"), client(nodes[1], "blog")
    for action, count in [(first.subscribe, 1), (second.subscribe, 2), (lambda _: second.socket.close(), 1)]:
        action("counted")
        assert first.expect("pusher_internal:subscription_count") == {"subscription_count": count}
    event = {"channel": "counted", "name": "e", "data": "1", "info": "subscription_count"}
    assert first.server.trigger_batch([event]) == {"batch": [{"subscription_count": 1}]}
    assert first.server.channels_info("counted") == {"channels": {"counted": {}}}
    assert server(nodes[0]).channels_info("counted") == {"channels": {}}


@pytest.mark.parametrize("app", ["shop", "shared", "own"])
def test_thousands_of_channels_are_listed_once_whatever_the_prefixes_of_their_app(nodes, client, app):
    channels = [f"{kind}many-{app}-{number}" for kind in ("", "private-") for number in range(1_000)]
    for start in range(0, len(channels), 500):
        client(nodes[0], app).subscribe_to_all(channels[start : start + 500])
    await_count(nodes, channels[-1], 1, app)

    def listed():
        request = server(nodes[0], app)._pusher_client.channels_info.make_request()
        pairs = requests.get(request.url, timeout=LIMIT).json(object_pairs_hook=list)[0][1]
        return sorted(name for name, _ in pairs if "many-" in name)

    eventually("all channels are listed", lambda: listed() == sorted(channels))


def test_users_get_their_events_and_are_watched(nodes, client):
    watcher, eve, max_ = (client(node) for node in nodes)
    eve.sign_in(id="eve")
    eve.subscribe("#server-to-user-eve")
    watcher.server.send_to_user("eve", "hello", 1)
    assert eve.frame() == {"event": "hello", "channel": "#server-to-user-eve", "data": "1"}
    watcher.sign_in(id="watcher", watchlist=["eve", "max/é#", *map(str, range(100))])
    assert watcher.expect("pusher:error")["code"] == 4302

    def change():
        (event,) = watcher.expect("pusher_internal:watchlist_events")["events"]
        return event["name"], event["user_ids"]

    assert change() == ("online", ["eve"])
    max_.sign_in(id="max/é#")
    assert change() == ("online", ["max/é#"])
    eve.ask_to_sign_in(id="boss")
    assert closing_code(eve.socket) == 4009
    assert change() == ("offline", ["eve"])


def test_terminating_closes_the_connections_of_one_user_of_one_app(nodes, client):
    sockets, namesake = [client(node) for node in nodes], client(nodes[0], "blog")
    for socket in [*sockets, namesake]:
        socket.sign_in(id="banned")
    assert server(nodes[0]).terminate_user_connections("banned") == {}
    assert [closing_code(socket.socket) for socket in sockets] == [4009] * 3
    namesake.ping()


@pytest.mark.parametrize("rest", ["/a" * 14, "?" + "&".join(map(str, range(17)))], ids=["segments", "parameters"])
def test_the_api_counts_the_parts_of_a_url_before_it_checks_the_signature(nodes, rest):
    answer = requests.get(f"http://{nodes[0].front}/apps/2/channels{rest}", timeout=LIMIT)
    assert answer.status_code == 400 and "at most 16" in answer.text


def test_the_api_refuses_forged_and_invalid_requests(nodes, monkeypatch):
    api = server(nodes[0])._pusher_client

    def call(method, path, **values):
        return api.http.send_request(Request(api, method, f"/apps/2/{path}", values))

    for wrong in [server(nodes[0], secret="guess"), server(nodes[0], "blog", app_id=IDS["shop"])]:
        with pytest.raises(PusherBadAuth):
            wrong.trigger("a", "e", 1)
    with pytest.raises(PusherBadStatus, match="404"):
        server(nodes[0], app_id="9").trigger("a", "e", 1)
    signed = api.trigger.make_request("a", "e", 1)
    assert requests.post(signed.url, signed.body.replace(b'"a"', b'"b"'), timeout=LIMIT).status_code == 401
    event = {"name": "e", "channel": "a", "data": "1"}
    with pytest.raises(PusherBadStatus, match="413"):
        call("POST", "events", **{**event, "data": "x" * 10_241})
    changes = [{"name": "pusher:error"}, {"data": {}}, {"socket_id": "1"}, {"channels": ["a"] * 101}, {"info": "x"}]
    for method, path, values in [
        *[("POST", "events", {**event, **change}) for change in changes],
        ("POST", "batch_events", {"batch": [event] * 11}),
        ("GET", "channels", {"info": "user_count"}),
        ("GET", "channels/a", {"info": "user_count"}),
        ("GET", "channels/a/users", {}),
    ]:
        with pytest.raises(PusherBadRequest):
            call(method, path, **values)
    with monkeypatch.context() as patch:
        patch.setattr("time.time", lambda: 1_000)
        old = api.trigger.make_request("a", "e", 1)
    with pytest.raises(PusherBadAuth, match="auth_timestamp"):
        api.http.send_request(old)


def test_apps_and_other_endpoints_are_isolated(nodes, client):
    socket = client(nodes[0])
    with live(nodes[0], USER) as user:
        user.create("orders")
        socket.subscribe("orders")
        socket.subscribe("private-orders")
        user.publish("orders", "internal")
        server(nodes[0], "blog").trigger(["orders", "private-orders"], "foreign", 1)
        with pytest.raises(Refused, match="PERMISSION_DENIED"):
            user.create("$pusher/2/private-orders")
        user.subscribe("+/2/#")
        socket.server.trigger(["private-orders", "orders"], "own", 2)
        assert socket.expect("own") == 2
        assert user.event()["topic"] == "pusher/2/orders"
        for attempt in (user.subscribe, user.history, partial(user.publish, message=1)):
            with pytest.raises(Refused, match="PERMISSION_DENIED"):
                attempt("$pusher/2/private-orders")


def test_a_user_who_creates_the_topic_of_a_channel_does_not_own_it(nodes, client):
    socket = client(nodes[0])
    with live(nodes[0], USER) as user:
        with pytest.raises(Refused, match="PERMISSION_DENIED"):
            user.create("pusher/2/unused", permission=127 << 7)
        user.create("pusher/2/unused")
        with pytest.raises(Refused, match="PERMISSION_DENIED"):
            user.ask("set-topic-permission", topicName="pusher/2/unused", permission=127 << 7)
    socket.subscribe("unused")
    socket.server.trigger("unused", "own", 1)
    assert socket.expect("own") == 1


def test_a_subscription_creates_no_topic_and_outlasts_it(nodes, client):
    socket = client(nodes[0], "shared")
    socket.subscribe("lobby")
    assert nodes[0].call("GET", "/api/v1/topics/lobby")[0] == 404
    with live(nodes[1], USER) as user:
        for number in range(2):
            user.create("lobby")
            user.publish("lobby", {"n": number}, event="pusher:error")
            assert socket.expect("new-message") == {"n": number}
            assert nodes[1].call("DELETE", "/api/v1/topics/lobby")[0] == 200
        user.create("lobby", permission=127 << 7)
        assert socket.expect("pusher:subscription_error")["status"] == 403
        socket.ask_for("lobby")
        assert socket.expect("pusher:subscription_error")["status"] == 403


def test_a_node_without_configuration_has_an_app_for_local_pages(node, client):
    socket = client(node, "app")
    socket.subscribe("private-first-steps")
    server(node, "app").trigger("private-first-steps", "hello", 1)
    assert socket.expect("hello") == 1
    with pytest.raises(InvalidStatus, match="403"):
        client(node, "app", origin="https://evil.example")


@pytest.mark.parametrize(
    ("apps", "message"),
    [
        ("a: {key: k}", "pusher.a.secret is missing"),
        ("a: {key: k, secret: s, client-event: true}", 'did you mean "client-events"'),
        ("a: {key: k, secret: s, prefix: private-}", "end with /"),
        ("a: {key: k, secret: s, webhook: {url: 'ftp://x'}}", "an http or https URL"),
        ("a: {key: k, secret: s}, b: {key: l, secret: s, prefix: pusher/a/}", 'different from that of the app "a"'),
    ],
)
def test_a_wrong_configuration_is_explained(tmp_path, apps, message):
    command = [BINARY, "token", "--sub", "a", *auth_flags(tmp_path, f"pusher: {{{apps}}}")]
    assert message in subprocess.run(command, capture_output=True, text=True, timeout=LIMIT).stderr


def webhook_flags(folder, **webhooks):
    apps = {
        IDS[app]: {"key": f"{app}-key", "secret": f"{app}-secret", "client-events": True, "webhook": webhook}
        for app, webhook in webhooks.items()
    }
    return auth_flags(folder, json.dumps({"pusher": apps}))


def test_webhooks_are_sent_once_and_survive_their_sender(tmp_path, client):
    with Receiver("shop") as hooks, Cluster(3, *webhook_flags(tmp_path, shop={"url": hooks.url}), token=ADMIN) as nodes:
        # The node that has run longest sends the webhooks. The nodes agree on that node once they have exchanged
        # records.
        nodes.await_equal_vectors()
        sockets = [client(node) for node in nodes]
        for socket in sockets:
            socket.ask_for("presence-a", {"user_id": "ann"})
        await_count(nodes, "presence-a", 3)
        for socket in sockets:
            socket.expect(SUCCEEDED)
            socket.send("pusher:unsubscribe", {"channel": "presence-a"})
        expected = ["channel_occupied", "member_added ann", "member_removed ann", "channel_vacated"]
        assert hooks.until("presence-a", "channel_vacated") == expected

        hooks.status = 500
        for node, socket in zip(nodes, sockets):
            socket.subscribe(node.name)
            await_count(nodes, node.name, 1)
        eventually("a retry", lambda: sum(status == 500 for status, _, _ in hooks.requests) >= 2)
        assert len({key for status, key, _ in hooks.requests if status == 500}) == 1
        (sender,) = [node for node in nodes if node.metric("roost_webhook_failures_total")]
        sender.kill()
        hooks.status = 200
        assert hooks.until(sender.name, "channel_vacated") == ["channel_occupied", "channel_vacated"]
        survivors = nodes.running()
        sender.start()
        for node in survivors:
            await_count(nodes, node.name, 1)
        client(sender).subscribe("last")
        hooks.until("last", "channel_occupied")
        assert [hooks.until(node.name, "channel_occupied") for node in survivors] == [["channel_occupied"]] * 2
        assert len(hooks.events("presence-a")) == 4


def test_the_webhooks_for_a_lost_node_do_not_block_a_loop(tmp_path, client, monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Receiver("shop") as hooks, Cluster(2, *webhook_flags(tmp_path, shop={"url": hooks.url}), token=ADMIN) as nodes:
        nodes.await_equal_vectors()
        channels = [f"{number:x>190}" + "," * 10 for number in range(8_000)]

        def await_all(name):
            def reported():
                events = (event for _, _, body in hooks.requests for event in body["events"])
                return {event["channel"] for event in events if event["name"] == name}

            eventually(name, lambda: reported() == set(channels))

        def lose_node():
            nodes[1].kill()
            await_all("channel_vacated")

        for start in range(0, len(channels), 500):
            client(nodes[1]).subscribe_to_all(channels[start : start + 500])
        await_all("channel_occupied")
        await_count(nodes, channels[-1], 1)
        with probed_loops(nodes[0], 1) as delays:
            total = loop_cpu_seconds(nodes[0], lose_node)
        assert max(delay for delay, _ in delays) < total / 4


@needs_openssl
def test_https_webhooks_need_a_trusted_certificate(tmp_path, client):
    authority = Authority(tmp_path, "authority")
    with Receiver("shop", authority.issue("receiver")) as hooks:
        trusting = {"url": hooks.url, "ca-file": str(authority.certificate), "events": ["cache_miss", "client_event"]}
        with Cluster(1, *webhook_flags(tmp_path, shop=trusting, blog={"url": hooks.url}), token=ADMIN) as (node,):
            client(node, "blog").subscribe("untrusted")
            eventually("a failure", lambda: node.metric("roost_webhook_failures_total"))
            assert hooks.requests == []
            socket, channel = client(node), "presence-cache-a"
            socket.subscribe(channel, {"user_id": "ann"})
            socket.expect("pusher:cache_miss")
            socket.send("client-x", [1], channel=channel)
            assert hooks.until(channel, "client_event") == ["cache_miss", "client_event ann"]
            assert hooks.events(channel)[1].items() >= {("event", "client-x"), ("data", "[1]"), ("socket_id", socket.id)}
            assert node.stop() == 0
            assert closing_code(socket.socket) == 4200


def test_an_endless_response_header_does_not_fill_the_memory(tmp_path, client):
    with create_server(("127.0.0.1", free_port())) as receiver:
        receiver.settimeout(LIMIT)
        url = f"http://127.0.0.1:{receiver.getsockname()[1]}/"
        with Cluster(1, *webhook_flags(tmp_path, shop={"url": url}), token=ADMIN) as (node,):
            client(node).subscribe("a")
            with receiver.accept()[0] as response, pytest.raises(ConnectionError):
                response.sendall(b"HTTP/1.1 200 OK\r\na:")
                # This is more than the sockets' buffers hold.
                for _ in range(64):
                    response.sendall(b" " * (1 << 20))
            eventually("a failure", lambda: node.metric("roost_webhook_failures_total"))


@pytest.mark.parametrize("channel", ["private-new", "presence-new", "private-taken", "private-prepared"])
def test_a_private_prefix_without_a_dollar_keeps_roost_users_out_of_private_channels(nodes, client, channel):
    node, topic = nodes[0], f"own/{channel}"
    with live(node, USER) as user:
        if channel.endswith("taken"):
            with pytest.raises(Refused, match="PERMISSION_DENIED"):
                user.create(topic)
        if channel.endswith("prepared"):
            assert node.call("POST", "/api/v1/topics", {"name": topic})[0] == 201
        member = client(node, "own")
        member.ask_for(channel, {"user_id": 1} if channel.startswith("presence") else None)
        member.expect(SUCCEEDED)
        server(node, "own").trigger([channel, "news"], "told", {"text": "secret"})
        assert member.expect("told") == {"text": "secret"}
        for method, attributes in [("history", {}), ("subscribe", {}), ("publish", {"message": 1})]:
            with pytest.raises(Refused, match="PERMISSION_DENIED"):
                user.ask(method, topicName=topic, **attributes)
            user.ask(method, topicName="own/news", **attributes)


@pytest.mark.parametrize("role, setting", [("admin", "permission: owner\n"), ("user", '  "own/#": {owner: ann}\n')])
def test_a_topic_created_for_a_group_is_closed_to_the_clients_of_its_public_channel(tmp_path, client, role, setting):
    with Cluster(1, *auth_flags(tmp_path, APPS + setting), token=ADMIN) as (node,):
        with live(node, token("ann", [role], groups=["staff"])) as ann:
            ann.create("own/plans", permission=OWNER_AND_GROUP)
            ann.create("own/news")
            stranger = client(node, "own")
            stranger.subscribe("news")
            stranger.ask_for("plans", None)
            stranger.expect("pusher:subscription_error")
        with live(node, token("bob", ["user"], groups=["staff"])) as bob:
            bob.history("own/plans")


def test_a_stranger_who_creates_a_topic_for_its_owner_cannot_open_it_to_the_clients_of_the_app(tmp_path, client):
    with Cluster(1, *auth_flags(tmp_path, APPS + '  "own/#": {owner: ann}\n'), token=ADMIN) as (node,):
        with live(node, token("eve", ["user"])) as eve:
            eve.create("own/plans")
        stranger = client(node, "own")
        stranger.subscribe("plans")
        with live(node, token("ann", ["user"], groups=["staff"])) as ann:
            ann.ask("set-topic-permission", topicName="own/plans", permission=OWNER_AND_GROUP)
            ann.publish("own/plans", "secret", ack="stored")
            stranger.expect("pusher:subscription_error")
            stranger.ask_for("plans")
            stranger.expect("pusher:subscription_error")
            # The clients of a private channel need a signature, so their group may read.
            ann.create("own/private-plans")
            ann.ask("set-topic-permission", topicName="own/private-plans", permission=OWNER_AND_GROUP)
            stranger.subscribe("private-plans")


def test_a_rule_that_lets_the_group_read_does_not_open_a_public_channel(tmp_path, client):
    settings = APPS + f'  "own/#": {{owner: ann, create-on-use: true, permission: {OWNER_AND_GROUP}}}\n'
    with Cluster(1, *auth_flags(tmp_path, settings), token=ADMIN) as (node,), live(node, USER) as ann:
        ann.publish("own/plans", "secret", ack="stored")
        stranger = client(node, "own")
        for channel in ("plans", "missing"):
            stranger.ask_for(channel)
            stranger.expect("pusher:subscription_error")


def test_a_merge_does_not_open_a_private_topic_to_the_clients_of_the_app(tmp_path, client):
    with Cluster(2, *auth_flags(tmp_path, APPS + '  "own/#": {owner: ann}\n'), token=ADMIN) as cluster:
        first, second = cluster
        second.stop()
        with live(first, token("eve", ["user"])) as eve:
            eve.create("own/plans")
        first.stop()
        with live(second.start(), token("ann", ["user"], groups=["staff"])) as ann:
            ann.create("own/plans", permission=OWNER_AND_GROUP)
            ann.ask("set-topic-permission", topicName="own/plans", permission=OWNER_AND_GROUP)
            ann.publish("own/plans", "secret", ack="stored")
        first.start()
        cluster.await_equal_vectors()
        with live(first, USER) as ann:
            assert ann.ask("get-topic-permission", topicName="own/plans")["permission"] == OWNER_AND_GROUP
        for node in (first, second):
            stranger = client(node, "own")
            stranger.ask_for("plans")
            stranger.expect("pusher:subscription_error")


@pytest.mark.parametrize("mask", ["owner", OWNER_AND_GROUP])
def test_a_private_default_mask_closes_the_topics_of_a_rule_with_an_owner(tmp_path, client, mask):
    settings = APPS + f'  "own/#": {{owner: ann, create-on-use: true}}\npermission: {mask}\n'
    with Cluster(1, *auth_flags(tmp_path, settings), token=ADMIN) as (node,):
        with live(node, USER) as ann:
            ann.create("own/created")
            ann.publish("own/used", "secret")
            ann.create("own/private-plans")
        stranger = client(node, "own")
        for channel in ("created", "used"):
            stranger.ask_for(channel)
            stranger.expect("pusher:subscription_error")
        stranger.subscribe("private-plans")


def test_a_private_default_mask_also_closes_a_topic_that_does_not_exist_yet(tmp_path, client):
    settings = APPS + '  "own/#": {owner: ann, create-on-use: true}\npermission: owner\n'
    with Cluster(1, *auth_flags(tmp_path, settings), token=ADMIN) as (node,), live(node, USER) as ann:
        stranger = client(node, "own")
        stranger.ask_for("plans")
        stranger.expect("pusher:subscription_error")
        # The backend signs its requests, so it can still send events to the owner.
        server(node, "own").trigger("plans", "told", {"text": "secret"})
        eventually("the event", lambda: ann.history("own/plans"))


def test_an_early_subscription_ends_when_the_first_message_creates_a_private_topic(tmp_path, client):
    settings = APPS + "  plans: {owner: ann, create-on-use: true}\npermission: owner\n"
    with Cluster(1, *auth_flags(tmp_path, settings), token=ADMIN) as (node,), live(node, USER) as ann:
        stranger = client(node, "shared")
        stranger.subscribe("plans")
        ann.publish("plans", "secret", ack="stored")
        stranger.expect("pusher:subscription_error")
        stranger.ping()


def test_a_topic_that_is_older_than_the_app_does_not_open_its_private_channel(tmp_path, client):
    topic = "own/private-early"
    with Cluster(1, *auth_flags(tmp_path, "loops: 1\n"), token=ADMIN) as (node,):
        with live(node, USER) as user:
            user.create(topic)
        node.stop()
        (tmp_path / "roost.yaml").write_text(APPS)
        member = client(node.start(), "own")
        member.ask_for("private-early", None)
        member.expect(SUCCEEDED)
        server(node, "own").trigger("private-early", "told", {"text": "secret"})
        assert member.expect("told") == {"text": "secret"}
        with live(node, USER) as user:
            for method in ("history", "subscribe", "presence", "destroy-topic"):
                with pytest.raises(Refused, match="PERMISSION_DENIED"):
                    user.ask(method, topicName=topic)


@pytest.mark.parametrize("old_prefix", ["", ', private-prefix: ""', ', private-prefix: "old/"'])
def test_a_user_cannot_prepare_a_topic_for_a_change_of_the_private_prefix(tmp_path, old_prefix):
    topic = "own/private-early"
    old_apps = "pusher:\n  5: {key: own-key, secret: own-secret, prefix: own/" + old_prefix + "}\n"
    with Cluster(1, *auth_flags(tmp_path, old_apps), token=ADMIN) as (node,):
        with live(node, USER) as user, suppress(Refused):
            user.create(topic)
        node.stop()
        (tmp_path / "roost.yaml").write_text(APPS)
        server(node.start(), "own").trigger("private-early", "told", {"text": "secret"})
        with live(node, USER) as user, pytest.raises(Refused, match="PERMISSION_DENIED"):
            user.history(topic)

"""Tests Centrifugo's client protocol and server API with centrifuge-python and cent."""

import asyncio
import copy
import functools
import json
import subprocess
import time
import urllib.parse
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor

import cent
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from centrifugo import API_KEY, CONFIGURATION, Raw, address, api, client, flags, publish, signed, subscribe
from cluster import BINARY, LIMIT, Cluster, eventually, living
from live import Refused, live
from tokens import auth_flags, es384_token, token
from wire import masked

ADMIN = token("root", ["admin"])
#: The owner may do everything. Guests may read, create and update rows.
OPEN_TABLE = 127 << 7 | 0b1110
both_formats = pytest.mark.parametrize("protobuf", [False, True], ids=["json", "protobuf"])


def in_event_loop(test):
    return functools.wraps(test)(lambda **fixtures: asyncio.run(test(**fixtures)))


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("centrifugo")
    settings = 'loops: 2\nroles:\n  centrifugo: {read: ["notes/#"], write: ["rpc/#", "notes/#"]}\n'
    settings += '  creator: {create: ["$centrifugo"]}\n'
    settings += 'topics:\n  diary: {permission: owner}\npusher:\n  2: {key: k, secret: s, private-prefix: "shop/"}\n'
    with Cluster(3, *flags(folder), *auth_flags(folder, settings), token=ADMIN) as cluster:
        await_links(cluster)
        yield cluster


def await_links(cluster):
    for node in cluster.nodes:
        eventually("all nodes answer", lambda: len(api(node).info(cent.InfoRequest()).nodes) == 3)


@pytest.fixture
def name():
    """A new name for a channel or a user."""
    return uuid.uuid4().hex


@pytest.fixture
def raw():
    """Opens a raw client. With a user, it also connects."""
    opened = []

    def raw(node, user=None, **options):
        opened.append(Raw(node, **options))
        if user is not None:
            opened[-1].id = opened[-1].ask("connect", token=signed(user))["client"]
        return opened[-1]

    yield raw
    for each in opened:
        each.socket.close()


def data_of(result):
    return [each["data"] for each in result["publications"]]


def call(node, method, **body):
    return node.call("POST", f"/api/{method}?api_key={API_KEY}", body)[1]


def publish_all(node, channel, values):
    replies = call(node, "batch", commands=[{"publish": {"channel": channel, "data": each}} for each in values])
    assert all("publish" in each for each in replies["replies"]), replies


# MARK: Channels


@both_formats
@in_event_loop
async def test_clients_on_two_nodes_share_a_channel(nodes, name, protobuf):
    data, info = (b"\x00\xff", b'"Bob"') if protobuf else ({"text": "hi"}, "Bob")
    async with (
        client(nodes[0], "ann", use_protobuf=protobuf) as ann,
        client(nodes[1], "bob", {"info": "Bob"}, use_protobuf=protobuf) as bob,
    ):
        room = await subscribe(ann, name, join_leave=True)
        assert (await room.seen.next("join")).info.client == ann.id
        other = await subscribe(bob, name, token=signed("bob", channel=name, info="Bob"))
        joined = (await room.seen.next("join")).info
        assert (joined.client, joined.user, joined.conn_info, joined.chan_info) == (bob.id, "bob", info, info)
        assert (await room.presence()).clients[bob.id] == joined
        stats = await room.presence_stats()
        assert (stats.num_clients, stats.num_users) == (2, 2)
        await other.publish(data)
        received = (await room.seen.next("publication")).pub
        assert (received.data, received.offset, received.info) == (data, 1, joined)
        assert (await room.history(limit=-1)).publications == [received]
        await other.unsubscribe()
        assert (await room.seen.next("leave")).info == joined


def test_a_channel_is_a_topic_of_the_other_protocols(nodes, raw, name):
    ann = raw(nodes[0], "ann")
    ann.ask("subscribe", channel=f"{name}#ann,bob")
    with live(nodes[0], ADMIN) as other:
        other.subscribe(f"{name}%23ann%2Cbob")
        ann.socket.send(json.dumps({"id": 7, "publish": {"channel": f"{name}#ann,bob", "data": [1]}}, indent=1))
        assert other.event()["data"] == [1]
        # Line breaks separate the messages of a frame, so the data must have none.
        assert "\n" not in ann.socket.recv(LIMIT) + ann.socket.recv(LIMIT)
        other.publish(f"{name}%23ann%2Cbob", "back")
    assert ann.push() == {"channel": f"{name}#ann,bob", "pub": {"data": "back", "offset": 2}}


def test_commands_in_one_frame_take_effect_in_order(nodes, raw, name):
    ann, channel = raw(nodes[0]), {"channel": name}
    commands = [{"connect": {"token": signed("ann")}}, *[{"subscribe": channel}, {"unsubscribe": channel}] * 5]
    commands += [{"subscribe": channel}, {"presence_stats": channel}]
    ann.socket.send("\n".join(json.dumps({"id": index + 1, **each}) for index, each in enumerate(commands)))
    replies = [ann.frame() for _ in commands]
    assert [list(each) for each in replies] == [["id", *each] for each in commands]
    assert replies[-1]["presence_stats"] == {"num_clients": 1, "num_users": 1}


def test_a_namespace_without_history_only_delivers(nodes, raw, name):
    ann, channel = raw(nodes[0], "ann"), f"plain:{name}"
    assert ann.ask("subscribe", channel=channel) == {}
    assert raw(nodes[0], "bob").ask("publish", channel=channel, data=1) == {}
    assert ann.push()["pub"].keys() == {"data", "info"}
    assert [ann.ask(each, channel=channel) for each in ("history", "presence", "subscribe")] == [108, 108, 105]


def test_a_tag_filter_finds_text_after_a_partial_match(nodes, raw, name):
    ann, values = raw(nodes[0], "ann"), ["a", "aaab", "abababc", "aabaaabaaac"]
    for value in values:
        publish(nodes[0], name, value, tags={"text": value})
    for part in ("", "b", "aab", "ababc", "aabaaac", "abb"):
        result = ann.recover(name, {"offset": 0, "epoch": ""}, tf={"key": "text", "cmp": "ct", "val": part})
        assert data_of(result) == [value for value in values if part in value], part
        ann.ask("unsubscribe", channel=name)


def test_tags_filter_recovered_and_new_publications(nodes, raw, name):
    leaves = [{"key": "price", "cmp": "gt", "val": "9"}, {"key": "sold", "cmp": "nex"}]
    samples = [{"price": "9"}, {"price": "10", "sold": "yes"}, {}, {"price": "10"}]
    for tags in samples:
        publish(nodes[0], name, tags, tags=tags)
    ann = raw(nodes[0], "ann")
    assert data_of(ann.recover(name, {"offset": 0, "epoch": ""}, tf={"op": "and", "nodes": leaves})) == samples[3:]
    for tags in samples:
        publish(nodes[0], name, 0, tags=tags)
    assert ann.push()["pub"] == {"data": 0, "offset": 8, "tags": samples[3]}


@both_formats
@in_event_loop
async def test_a_responder_on_another_node_answers_an_rpc(nodes, name, protobuf):
    with live(nodes[1], ADMIN) as responder:
        responder.create(f"rpc/{name}")
        responder.subscribe(f"rpc/{name}", respond=True)
        nodes.await_equal_vectors()
        async with client(nodes[0], "ann", use_protobuf=protobuf) as ann:
            pending = asyncio.create_task(ann.rpc(f"rpc/{name}", b"20" if protobuf else 20))
            request = await asyncio.to_thread(responder.other)
            responder.ask("reply", replyTo=request["replyTo"], message=request["data"] + 1)
            assert (await pending).data == (b"21" if protobuf else 21)
            assert request["user"] == "$centrifugo/ann"  # She must not pass for the Roost user `ann`.


# MARK: Permissions


@pytest.mark.parametrize(
    "claims, code",
    [({"secret": "other"}, 3500), ({"algorithm": "none"}, 3500), ({"aud": "other"}, 3500), ({"channel": "a"}, 3500),
     ({"sub": "$centrifugo"}, 3500), ({"nbf": 1e300}, 3500), ({"lifetime": -1}, 109), ({"expire_at": 1}, 109),
     ({"channels": ["a"], "info": "x" * 2_000}, 3004),
     ({"channels": ["nowhere:a"]}, 102), ({"channels": list("abcdefgh")}, 3505), (None, 3501)],
)  # fmt: skip
def test_a_wrong_connection_token_is_refused(nodes, raw, claims, code):
    assert raw(nodes[0]).ask("connect", token=signed("ann", **claims) if claims else "") == code


@pytest.mark.parametrize(
    "command, channel, claims, code",
    [("subscribe", "closed:a", None, 103), ("subscribe", "$a", None, 103), ("subscribe", "$\u0301a", None, 103),
     ("subscribe", "%24a", None, 107), ("subscribe", "a#bob,anna", None, 103), ("subscribe", "closed:#bob", None, 103),
     ("subscribe", "nowhere:a", None, 102), ("subscribe", "", None, 107), ("subscribe", "a" * 256, None, 107),
     ("subscribe", "$a", {"secret": "other"}, 103), ("subscribe", "$a", {"lifetime": -1}, 109),
     ("subscribe", "$a", {"sub": "bob"}, 3500), ("subscribe", "$a", {"channel": "$b"}, 3500),
     ("sub_refresh", "$a", {}, 103), ("publish", "a", None, 103), ("history", "a", None, 103),
     ("presence", "a", None, 103), ("publish", "closed:#ann", None, 103),
     ("refresh", "", {"sub": "bob"}, 3500), ("connect", "", {}, 3501), ("ping", "", None, 3501)],
)  # fmt: skip
def test_a_command_that_is_not_allowed_is_refused(nodes, raw, command, channel, claims, code):
    given = "" if claims is None else signed("ann", **{"channel": channel, **claims})
    assert raw(nodes[0], "ann").ask(command, channel=channel, token=given, data=1) == code


def test_a_subscription_token_for_another_spelling_of_the_user_is_refused(nodes, raw, name):
    kim, channel = raw(nodes[0], "Kim"), f"${name}"
    assert kim.ask("subscribe", channel=channel, token=signed("\N{KELVIN SIGN}im", channel=channel)) == 3500


def test_a_namespace_does_not_open_private_topics_tables_or_pusher_channels(nodes, raw):
    with live(nodes[0], token("ann", ["user"])) as owner:
        owner.create("diary")
    with live(nodes[0], ADMIN) as admin:
        admin.create("plain:accounts", kind="table", owner="ann")
    namesake = raw(nodes[0], "ann")
    for channel in ("diary", "plain:accounts", "pusher/2/news", "shop/private-orders"):
        assert namesake.ask("subscribe", channel=channel) == 103, channel
    assert namesake.ask("publish", channel="plain:accounts", data={"id": "a"}) == 103


def test_a_user_cannot_take_over_a_channel_of_a_namespace(nodes, name):
    with live(nodes[0], token("eve", ["user", "creator"])) as user:
        for topic in (f"plain:{name}", f"%24plain:{name}"):
            with pytest.raises(Refused, match="PERMISSION_DENIED"):
                user.create(topic, permission=127 << 7)
        user.create(f"unconfigured:{name}", permission=127 << 7)


def test_a_client_cannot_create_a_public_topic_if_topics_are_private_by_default(tmp_path, raw):
    configuration = copy.deepcopy(CONFIGURATION)
    configuration["channel"]["without_namespace"]["allow_publish_for_client"] = True
    settings = 'permission: owner\ntopics:\n  "open/#": {permission: everybody}\n'
    with Cluster(1, *flags(tmp_path, configuration), *auth_flags(tmp_path, settings), token=ADMIN) as (node,):
        eve = raw(node, "eve")
        assert eve.ask("subscribe", channel="user/ann/inbox") == 103
        assert eve.ask("publish", channel="user/ann/inbox", data=1) == 103
        with live(node, token("ann", ["user"])) as ann:
            ann.create("user/ann/inbox")
        assert eve.ask("subscribe", channel="user/ann/inbox") == 103
        publish(node, "news", 1)
        for channel in ("news", "open/news", "small:news", "dialog#ann,eve"):
            assert "epoch" in eve.ask("subscribe", channel=channel), channel
        assert "epoch" in eve.ask("subscribe", channel="signed", token=signed("eve", channel="signed"))


def test_a_client_cannot_open_the_topic_of_a_rule_with_an_owner_by_using_it_first(tmp_path, raw):
    settings = 'permission: owner\ntopics:\n  "small:ann/#": {owner: ann}\n'
    with Cluster(1, *flags(tmp_path), *auth_flags(tmp_path, settings), token=ADMIN) as (node,):
        eve = raw(node, "eve")
        assert eve.ask("subscribe", channel="small:ann/inbox") == 103
        with live(node, token("ann", ["user"])) as ann:
            ann.create("small:ann/inbox")
        assert eve.ask("subscribe", channel="small:ann/inbox") == 103


def test_a_subscription_token_does_not_get_the_default_role(guarded, raw):
    assert "client" in raw(guarded, additional_headers={"Authorization": f"Bearer {token('eve', None)}"}).ask("connect")
    headers = {"Authorization": f"Bearer {token('eve', None, channel='a')}"}
    assert raw(guarded, additional_headers=headers).ask("connect") == 3501


def test_an_image_on_another_site_cannot_create_topics_on_an_open_node(node, name):
    url = f"http://{node.front}/connection/uni_sse?cf_connect={urllib.parse.quote(json.dumps({'subs': {name: {}}}))}"
    with pytest.raises(urllib.error.HTTPError, match="403"):
        urllib.request.urlopen(urllib.request.Request(url, headers={"Sec-Fetch-Site": "cross-site"}), timeout=LIMIT)


def test_only_the_role_allows_an_rpc(nodes, raw, name):
    for topic in (name, f"rpc/{name}"):
        nodes[0].call("POST", "/api/v1/topics", {"name": topic})
    ann = raw(nodes[0], "ann")
    assert [ann.ask("rpc", method=each) for each in (name, f"rpc/{name}", "rpc/missing")] == [103, 104, 108]


@pytest.mark.parametrize("channel", ["$audit", "closed:" + "#" * 248])
def test_a_token_opens_a_channel_with_any_name(nodes, raw, channel):
    ann = raw(nodes[0], "ann")
    assert ann.ask("subscribe", channel=channel, token=signed("ann", channel=channel))["offset"] == 0
    publish(nodes[1], channel, 1)
    assert ann.push() == {"channel": channel, "pub": {"data": 1, "offset": 1}}


@pytest.mark.parametrize(
    "frame", ["", "{}", "[]", '{"id":1,"subscribe":{}}', '{"id":-1,"connect":{}}', b"\x05\x08", b"\x01\x0b", b"\xff" * 11]
)
def test_a_malformed_frame_closes_the_connection(nodes, raw, frame):
    stranger = raw(nodes[0], subprotocols=["centrifuge-json" if isinstance(frame, str) else "centrifuge-protobuf"])
    stranger.socket.send(frame)
    assert stranger.frame() == {"close": 3501}


@pytest.mark.parametrize(
    "malformed, code", [(masked(0x81, b"[]"), 3501), (masked(0x83, b""), 1002)], ids=["command", "websocket"]
)
def test_the_commands_before_a_malformed_frame_run(tmp_path, raw, malformed, code):
    key = ec.generate_private_key(ec.SECP384R1())
    configuration = copy.deepcopy(CONFIGURATION)
    public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    configuration["client"]["token"]["ecdsa_public_key"] = public.decode()
    # These tokens are slow to verify, so the node needs several turns. The publish waits behind them.
    commands = [{"id": 2, "refresh": {"token": es384_token(key, sub="bob", aud="app")}}] * 60
    commands.append({"id": 3, "publish": {"channel": "plain:a", "data": 1}})
    with Cluster(1, *flags(tmp_path, configuration), *auth_flags(tmp_path), token=ADMIN) as cluster:
        reader, writer = raw(cluster[0], "ann"), raw(cluster[0], "bob")
        assert reader.ask("subscribe", channel="plain:a") == {}
        writer.socket.socket.sendall(masked(0x81, "\n".join(map(json.dumps, commands)).encode()) + malformed)
        replies = []
        while "close" not in (frame := writer.frame()):
            replies.append(frame)
        assert frame == {"close": code}
        assert sum("refresh" in reply for reply in replies) == 60
        assert reader.push()["pub"]["data"] == 1


def test_tokens_expire_unless_they_are_refreshed(tmp_path, raw):
    configuration = copy.deepcopy(CONFIGURATION)
    delays = {"expired_close_delay": "1ms", "expired_sub_close_delay": "1ms"}
    configuration["client"].update(delays, ping_interval="6s", pong_timeout="5900ms")
    with Cluster(1, *flags(tmp_path, configuration)) as (node,):
        silent, lapsing, ann, end = raw(node, "bob"), raw(node), raw(node), int(time.time()) + 8
        for each in (lapsing, ann):
            assert each.ask("connect", token=signed("ann", exp=end))["expires"]
        assert ann.ask("refresh", token=signed("ann"))["ttl"] > 3_000
        for channel in ("$kept", "$lapsing"):
            assert ann.ask("subscribe", channel=channel, token=signed("ann", channel=channel, exp=end))["expires"]
        assert ann.ask("sub_refresh", channel="$kept", token=signed("ann", channel="$kept"))["ttl"] > 3_000
        assert ann.push() == {"channel": "$lapsing", "unsubscribe": {"code": 2501, "reason": "subscription expired"}}
        assert ann.ask("publish", channel="$kept", data=1) == {}
        assert silent.socket.recv(LIMIT) == "{}"  # a ping, which `frame` would answer
        assert (lapsing.frame(), silent.frame()) == ({"close": 3005}, {"close": 3012})


def test_an_open_node_needs_no_configuration(node, raw, name):
    ann = raw(node)
    assert name in ann.ask("connect", token=signed("ann", channels=[name]))["subs"]
    assert publish(node, name, 1).offset == 1 and ann.push()["pub"]["data"] == 1
    assert "client" in raw(node).ask("connect")
    with pytest.raises(Exception, match="403"):
        raw(node, origin="https://evil.example")


def test_without_a_configuration_the_roles_decide(guarded, raw, name):
    nobody, user = raw(guarded), raw(guarded)
    nobody.ask("connect", token=token("eve"))
    user.ask("connect", token=token("ann", ["user"]))
    assert user.ask("publish", channel=name, data=1) == {}
    assert [nobody.ask(each, channel=name) for each in ("subscribe", "history")] == [103, 103]
    assert data_of(nobody.recover(name, {"offset": 0, "epoch": ""}, token=token("eve", channel=name))) == [1]
    assert nobody.ask("publish", channel=name, data=2) == 103
    assert [user.ask("history", channel=each) for each in ("$a", "#eve")] == [103, 103]
    assert raw(guarded).ask("connect") == 3501
    assert api(guarded, ADMIN).info(cent.InfoRequest()).nodes
    with pytest.raises(cent.CentUnauthorizedError):
        api(guarded, token("ann", ["user"])).info(cent.InfoRequest())


@pytest.mark.parametrize(
    "configuration, complaint",
    [({"channel": {"without_namespace": {"subscribe_proxy_enabled": True}}}, "subscribe_proxy_enabled"),
     ({"channel": {"without_namespace": {"history_size": 5}}}, "needs both"), (CONFIGURATION, "at least 32 bytes"),
     ({"client": {"ping_interval": "5"}}, "a duration")],
)  # fmt: skip
def test_a_configuration_that_cannot_be_honoured_is_refused(tmp_path, configuration, complaint):
    command = [BINARY, "serve", "--listen", "0.0.0.0:0", *flags(tmp_path, configuration)]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=LIMIT)
    assert done.returncode != 0 and complaint in done.stderr


# MARK: The server API


def test_history_is_read_in_pages_from_any_node(nodes, name):
    results = [publish(nodes[0], name, number, idempotency_key=str(number)) for number in (1, 2, 3, 2, 4, 5)]
    assert [each.offset for each in results] == [1, 2, 3, 2, 4, 5]
    publish(nodes[0], name, 6, skip_history=True)
    nodes.await_equal_vectors()
    since = cent.StreamPosition(offset=3, epoch=results[0].epoch)
    for options, expected in [
        ({}, []), ({"limit": 2}, [1, 2]), ({"limit": -1, "reverse": True}, [5, 4, 3, 2, 1]),
        ({"limit": 1, "since": since}, [4]), ({"limit": 1, "since": since, "reverse": True}, [2]),
    ]:  # fmt: skip
        for node in nodes.nodes[:2]:
            found = api(node).history(cent.HistoryRequest(channel=name, **options)).publications
            assert [(each.data, each.offset) for each in found] == list(zip(expected, expected)), options
    assert call(nodes[0], "history", channel=name, since={"epoch": "other"})["error"]["code"] == 112


def test_an_older_version_is_not_published(nodes, name):
    assert [publish(nodes[0], name, 0, version=each).offset for each in (5, 4, 5, 6)] == [1, 1, 1, 2]


def test_an_older_version_is_not_broadcast_to_channels_with_large_messages(nodes, name):
    channels, server = [f"{name}-{number}" for number in range(20)], api(nodes[0])
    server.broadcast(cent.BroadcastRequest(channels=channels, data="x" * 1_000_000, version=5))
    result = server.broadcast(cent.BroadcastRequest(channels=channels, data=1, version=4))
    assert [response.result.offset for response in result.responses] == [1] * 20


def test_removing_history_makes_subscribers_start_again(nodes, raw, name):
    publish(nodes[0], name, 1)
    ann = raw(nodes[0], "ann")
    position = ann.ask("subscribe", channel=name)
    api(nodes[0]).history_remove(cent.HistoryRemoveRequest(channel=name))
    assert ann.push()["unsubscribe"]["code"] == 2500
    assert "recovered" not in ann.recover(name, position)
    assert data_of(ann.ask("history", channel=name, limit=-1)) == []


def test_removing_history_keeps_the_owner_and_the_groups(nodes, name):
    ann, bob = (token(user, ["user"], groups=["staff"]) for user in ("ann", "bob"))
    with live(nodes[0], ann) as owner, live(nodes[0], bob) as colleague, live(nodes[0], token("eve", ["user"])) as eve:
        owner.create(name, permission=127 << 7 | 3 << 14)
        for _ in range(10):
            owner.publish(name, "secret", ack="stored")
            assert len(colleague.history(name)) == 1
            for _ in range(20):
                eve.send({"method": "create-topic", "attributes": {"topicName": name}})
            api(nodes[0]).history_remove(cent.HistoryRemoveRequest(channel=name))
            assert colleague.history(name) == []
        with pytest.raises(Refused):
            eve.history(name)


def test_the_api_sees_the_whole_cluster(nodes, raw, name):
    members = [raw(node, "ann") for node in nodes.nodes]
    for member in members:
        member.ask("subscribe", channel=name)
    server = api(nodes[0])
    eventually("all have joined", lambda: len(server.presence(cent.PresenceRequest(channel=name)).presence) == 3)
    requests = [
        cent.BroadcastRequest(channels=["nowhere:a", name], data=1), cent.PresenceStatsRequest(channel=name),
        cent.ChannelsRequest(pattern=f"?*{name[5:20]}*"), cent.InfoRequest(),
    ]  # fmt: skip
    sent, stats, listed, info = server.batch(cent.BatchRequest(requests=requests)).replies
    assert (sent.responses[0].error.code, sent.responses[1].result.offset) == (102, 1)
    assert [member.push()["pub"]["data"] for member in members] == [1, 1, 1]
    assert (stats.num_clients, stats.num_users) == (3, 1)
    assert {key: each.num_clients for key, each in listed.channels.items()} == {name: 3}
    assert {each.name for each in info.nodes if each.num_clients and each.num_users} == {"node-1", "node-2", "node-3"}


def test_the_api_needs_its_key_and_can_report_errors_by_status(nodes):
    with pytest.raises(cent.CentUnauthorizedError):
        api(nodes[0], "wrong").info(cent.InfoRequest())
    headers = {"Authorization": f"apikey {API_KEY}", "X-Centrifugo-Error-Mode": "transport"}
    request = urllib.request.Request(f"http://{nodes[0].front}/api/presence", b'{"channel":"nowhere:a"}', headers)
    with pytest.raises(urllib.error.HTTPError) as error:
        urllib.request.urlopen(request, timeout=LIMIT)
    assert (error.value.code, json.load(error.value)["code"]) == (404, 102)


@both_formats
@in_event_loop
async def test_the_api_controls_a_user_on_other_nodes(nodes, raw, name, protobuf):
    server, channel, spared = api(nodes[0]), f"closed:{name}", raw(nodes[2], name)
    since = cent.StreamPosition(offset=0, epoch=publish(nodes[1], channel, 1).epoch)
    async with client(nodes[1], name, use_protobuf=protobuf) as user:
        assert (await user.seen.next("subscribed")).channel == f"closed:#{name}"
        server.subscribe(cent.SubscribeRequest(user=name, channel=channel, client=user.id, recover_since=since))
        subscribed = await user.seen.next("subscribed")
        assert (subscribed.channel, subscribed.stream_position.epoch) == (channel, since.epoch)
        assert (await user.seen.next("publication")).pub.offset == 1
        server.unsubscribe(cent.UnsubscribeRequest(user=name, channel=channel))
        assert (await user.seen.next("unsubscribed")).channel == channel
        server.disconnect(cent.DisconnectRequest(user=name, whitelist=[spared.id]))
        assert (await user.seen.next("disconnected")).code == 3503
    server.refresh(cent.RefreshRequest(user=name, expire_at=int(time.time()) + 90_000))
    assert spared.push()["refresh"]["ttl"] > 80_000
    server.refresh(cent.RefreshRequest(user=name, expired=True))
    assert spared.frame() == {"close": 3005}


def test_a_node_that_was_declared_dead_gets_the_revocations_that_it_missed(tmp_path, raw):
    with Cluster(3, *flags(tmp_path), *auth_flags(tmp_path), token=ADMIN) as cluster:
        await_links(cluster)
        first, _, paused = cluster
        eve, mallory, trudy = (raw(paused, user) for user in ("eve", "mallory", "trudy"))
        call(paused, "subscribe", user="eve", channel="closed:secrets")
        assert "subscribe" in eve.push()
        paused.pause()
        try:
            eventually("the node is declared dead", lambda: paused.name not in living(first))
            for method, body in (
                ("unsubscribe", {"user": "eve", "channel": "closed:secrets"}),
                ("disconnect", {"user": "mallory"}),
                ("refresh", {"user": "trudy", "expired": True}),
            ):
                eventually("the call succeeds", lambda: call(first, method, **body) == {"result": {}})
        finally:
            paused.resume()
        assert "unsubscribe" in eve.push()
        assert (mallory.frame(), trudy.frame()) == ({"close": 3503}, {"close": 3005})


@pytest.mark.parametrize("missed", [1, "x" * 5_000], ids=["small", "large"])
def test_an_event_stream_recovers_follows_and_ends(nodes, name, missed):
    def events(**request):
        url = f"http://{nodes[1].front}/connection/uni_sse?cf_connect={urllib.parse.quote(json.dumps(request))}"
        with urllib.request.urlopen(url, timeout=LIMIT) as lines:
            yield from (json.loads(line[6:]) for line in lines if line.startswith(b"data: "))

    publish(nodes[1], name, missed)
    stream = events(token=signed(name), subs={name: {"recover": True}, "closed:a": {}})
    results = next(stream)["connect"]["subs"]
    assert results.keys() == {name, f"closed:#{name}"} and data_of(results[name]) == [missed]
    for number in (2, 3):
        publish(nodes[0], name, number)
        assert next(stream) == {"channel": name, "pub": {"data": number, "offset": number}}
    call(nodes[0], "disconnect", user=name, disconnect={"code": 4000, "reason": "later"})
    assert list(stream) == [{"disconnect": {"code": 4000, "reason": "later", "reconnect": True}}]
    assert [each["disconnect"]["code"] for each in events(token="wrong")] == [3500]


# MARK: Recovery


def test_recovery_fails_if_history_is_missing(nodes, raw, name):
    channel = f"small:{name}"
    epoch = [publish(nodes[0], channel, number) for number in range(1, 6)][0].epoch
    nodes.await_equal_vectors()
    for node in nodes.nodes[:2]:
        assert data_of(raw(node, "ann").recover(channel, {"offset": 3, "epoch": epoch})) == [4, 5]
        for offset, given in [(2, epoch), (6, ""), (3, "other"), (3, "A" * 22 + ".1")]:
            ann, position = raw(node, "ann"), {"offset": offset, "epoch": given}
            assert ann.recover(channel, position, flag=2) == 112
            result = ann.recover(channel, position)
            assert (result.get("recovered"), result["was_recovering"], result["offset"]) == (None, True, 5)


def test_a_cache_channel_recovers_only_the_newest_publication(nodes, raw, name):
    publish_all(nodes[0], f"cache:{name}", [1, 2, 3])
    assert data_of(raw(nodes[0], "ann").recover(f"cache:{name}", {"offset": 0, "epoch": ""})) == [3]


def test_recovery_continues_with_pushes_after_300_publications(nodes, raw, name):
    call(nodes[0], "broadcast", channels=[name] * 700, data=0)
    ann = raw(nodes[0], "ann")
    found = ann.recover(name, {"offset": 0, "epoch": ""})["publications"] + [ann.push()["pub"] for _ in range(400)]
    assert [each["offset"] for each in found] == list(range(1, 701))


@pytest.mark.parametrize("secret", ["short", "long" * 2_000], ids=["short", "long"])
def test_a_long_recovery_leaves_out_publications_that_skip_history(nodes, raw, name, secret):
    call(nodes[0], "broadcast", channels=[name] * 310, data=0)
    publish(nodes[0], name, secret, skip_history=True)
    ann = raw(nodes[0], "ann")
    assert data_of(ann.recover(name, {"offset": 0, "epoch": ""})) == [0] * 300
    publish(nodes[0], name, f"new {secret}", skip_history=True)
    assert [ann.push()["pub"]["data"] for _ in range(11)] == [0] * 10 + [f"new {secret}"]


def test_a_subscriber_with_a_filter_gets_new_publications_that_skip_history(nodes, raw, name):
    ann = raw(nodes[0], "ann")
    ann.ask("subscribe", channel=name, tf={"key": "sold", "cmp": "nex"})
    publish(nodes[0], name, 1, skip_history=True)
    assert ann.push()["pub"]["data"] == 1


def test_a_single_node_recovers_its_clients_after_a_crash(tmp_path, raw):
    with Cluster(1, *flags(tmp_path)) as (node,):
        position = dict([publish(node, "a", number) for number in (1, 2)][0])
        node.kill()
        publish(node.start(), "a", 3)
        assert data_of(raw(node, "ann").recover("a", position)) == [2, 3]
        # Simulates a client that saw publications that were lost in the crash. Newer publications have reused their
        # offsets.
        ann = raw(node, "ann")
        assert data_of(ann.recover("a", {**position, "offset": 3})) == [3]
        node.process.terminate()
        assert ann.frame() == {"close": 3001}


def test_every_position_of_a_dead_node_recovers_exactly(nodes, raw, name):
    """All nodes publish at the same time, so each receives the publications in a different order."""
    ann = raw(nodes[0], "ann")
    epoch = ann.ask("subscribe", channel=name)["epoch"]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda index: publish_all(nodes[index], name, range(index, 60, 3)), range(3)))
    received = [ann.push()["pub"] for _ in range(60)]
    assert [each["offset"] for each in received] == list(range(1, 61))
    # The other nodes must learn in which order this node delivered the publications. Its event loop reports the order
    # within 5 ms. After two round trips, the loop has certainly run its timers. One more record is then replicated
    # behind the report, so a node that has this record also has the report.
    time.sleep(0.01)
    for _ in range(2):
        ann.ask("presence_stats", channel=name)
    publish(nodes[0], f"closed:{name}", 0)
    nodes.await_equal_vectors()
    nodes[0].kill()
    try:
        moved = raw(nodes[1], "ann")
        for offset in range(60):
            found = data_of(moved.recover(name, {"offset": offset, "epoch": epoch}))
            assert sorted(found) == sorted(each["data"] for each in received[offset:]), offset
            moved.ask("unsubscribe", channel=name)
    finally:
        nodes[0].start()
        await_links(nodes)


@both_formats
@in_event_loop
async def test_a_client_loses_nothing_when_its_node_is_killed_under_load(nodes, name, protobuf):
    confirmed, received = set(), []

    def keep_publishing(index):
        for number in range(index, 180, 3):
            try:
                publish(nodes[index], name, number)
            except cent.CentError:
                continue
            confirmed.add(number)

    async def receive_until(is_enough):
        while not is_enough():
            received.append(int((await room.seen.next("publication")).pub.data))

    async with client(nodes[0], "ann", use_protobuf=protobuf) as ann:
        room = await subscribe(ann, name)
        publishers = asyncio.gather(*(asyncio.to_thread(keep_publishing, index) for index in range(3)))
        await receive_until(lambda: len(received) == 60)
        ann._address = address(nodes[1])  # as a load balancer would
        nodes[0].kill()
        try:
            assert (await room.seen.next("subscribed")).recovered
            await publishers
            assert len(confirmed) >= 120
            await receive_until(lambda: confirmed <= set(received))
        finally:
            nodes[0].start()
            await_links(nodes)


def test_the_first_frame_may_have_64_kibibytes(nodes, raw, name):
    assert raw(nodes[0]).ask("connect", token=signed(name), data="x" * 65_000)["client"]
    assert raw(nodes[0]).ask("connect", token=signed(name), data="x" * 65_536) == 1009


def test_the_topics_claim_of_a_roost_token_restricts_the_namespaces(tmp_path, raw):
    without_keys = {"channel": {"without_namespace": {"allow_subscribe_for_client": True}}}
    with Cluster(1, *flags(tmp_path, without_keys), *auth_flags(tmp_path), token=ADMIN) as cluster:
        for topic in ("news", "payroll"):
            assert cluster[0].call("POST", "/api/v1/topics", {"name": topic})[0] == 201
        ann = raw(cluster[0])
        ann.ask("connect", token=token("ann", topics={"read": ["news"]}))
        assert isinstance(ann.ask("subscribe", channel="news"), dict)
        assert ann.ask("subscribe", channel="payroll") == 103


def test_the_topics_claim_of_a_roost_token_restricts_the_personal_channel(tmp_path, raw):
    without_keys = {"client": {"subscribe_to_user_personal_channel": {"enabled": True}}}
    narrow, wide = (token("ann", topics={"read": [each]}) for each in ("news", "%23ann"))
    with Cluster(1, *flags(tmp_path, without_keys), *auth_flags(tmp_path), token=ADMIN) as (node,):
        assert not raw(node).ask("connect", token=narrow).get("subs")
        ann = raw(node)
        assert "#ann" in ann.ask("connect", token=wide)["subs"]
        assert "client" in ann.ask("refresh", token=wide)
        assert ann.ask("refresh", token=narrow) == 3005


@pytest.mark.parametrize("separator", [",", "#"])
def test_a_personal_channel_is_closed_to_a_user_whose_name_is_a_part_of_the_owners(nodes, raw, name, separator):
    owner = f"Doe{separator}{name}"
    personal = raw(nodes[0], owner)
    assert raw(nodes[0], name).ask("subscribe", channel=f"closed:#{owner}") == 103
    publish(nodes[0], f"closed:#{owner}", "secret")
    assert personal.push()["pub"]["data"] == "secret"
    personal.ask("unsubscribe", channel=f"closed:#{owner}")
    assert "epoch" in personal.ask("subscribe", channel=f"closed:#{owner}")


def test_a_centrifugo_user_cannot_choose_the_readers_of_a_row_for_a_roost_user_with_the_same_name(nodes, raw, name):
    table = f"notes/{name}"
    with live(nodes[0], ADMIN) as owner, live(nodes[0], token("ann", ["user"])) as ann:
        owner.create(table, kind="table", permission=OPEN_TABLE)
        ann.publish(table, {"text": "secret"}, key="a", readers={"users": ["ann"]})
        owner.publish(table, None, key="a")
        namesake = raw(nodes[0], "ann")
        namesake.ask("subscribe", channel=table)
        assert namesake.ask("publish", channel=table, data={"id": "a"}) == {}
        assert namesake.push()["pub"]["info"]["user"] == "ann"
        with pytest.raises(Refused, match="readers"):
            ann.publish(table, {"text": "new secret"}, key="a")
        assert ann.history(table)[-1]["user"] == "$centrifugo/ann"


def test_a_backend_does_not_open_a_private_pusher_channel_by_publishing_first(nodes, name):
    topic = f"shop/private-{name}"
    call(nodes[0], "publish", channel=topic, data=1)
    with live(nodes[0], token("eve", ["user"])) as user, pytest.raises(Refused, match="PERMISSION_DENIED"):
        user.history(topic)

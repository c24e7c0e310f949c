"""Tests that a role for `#` does not open restricted Centrifugo channels to the clients of other protocols."""

import copy
import signal

import cent
import pytest

import mqtt
from centrifugo import CONFIGURATION, Raw, flags, publish
from cluster import Cluster, eventually
from live import Refused, live
from tokens import auth_flags, token

ADMIN, EVE = token("root", ["admin"]), token("eve", ["user"])
ROLES = """roles:
  archive: {read: ["$centrifugo"]}
  named: {read: ["closed:plans", "closed:a/{sub}"]}
  team: {read: ["$centrifugo/team"], write: ["$centrifugo/team"], create: ["$centrifugo/team"]}
  wide: {read: ["+", "+/#", "{sub}/#"]}
"""
RESTRICTED = [
    "$salaries", "$small:salaries", "closed:plans", "closed:a/b", "small:#ann", "dialog#ann,bob", "dialog#eve",
    ":dialog#ann", "," * 100 + "#ann", "Kö:a", "Kö:e\N{COMBINING ACUTE ACCENT}", "team:a#ann", "teams#ann",
]  # fmt: skip
OPEN = ["news", "small:news", "small:a#ann", "100%23", "team:a"]


def start(folder, **channel_options):
    configuration = copy.deepcopy(CONFIGURATION)
    configuration["client"]["subscribe_to_user_personal_channel"]["personal_channel_namespace"] = "small"
    team = {"name": "team", "allow_subscribe_for_client": True, "allow_user_limited_channels": True}
    configuration["channel"]["namespaces"] += [{"name": "Kö"}, team]
    configuration["channel"] |= channel_options
    return Cluster(1, *flags(folder, configuration), *auth_flags(folder, ROLES), token=ADMIN)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with start(tmp_path_factory.mktemp("restricted")) as (node,):
        yield node


@pytest.fixture(scope="module")
def topics(server):
    """Publishes each channel's name to the channel, and returns the topic of each channel."""
    with live(server, ADMIN) as admin:
        admin.subscribe("#")
        for channel in RESTRICTED + OPEN:
            publish(server, channel, channel)
        return {each["data"]: each["topic"] for each in admin.take(len(RESTRICTED + OPEN))}


def may_read(client, topic):
    try:
        client.history(topic)
        return True
    except Refused as refusal:
        assert refusal.code == "PERMISSION_DENIED"
        return False


@pytest.mark.parametrize(
    "user, role, expected",
    [("eve", "user", OPEN), ("closed:plans", "wide", OPEN), ("b", "named", ["closed:plans", "closed:a/b"]),
     ("eve", "team", ["team:a#ann"]), ("eve", "archive", RESTRICTED)],
)  # fmt: skip
def test_a_role_must_name_restricted_channels(server, topics, user, role, expected):
    with live(server, token(user, [role])) as client:
        assert {channel for channel, topic in topics.items() if may_read(client, topic)} == set(expected)


def test_a_wildcard_subscription_leaves_them_out(server, topics):
    with live(server, EVE) as eve:
        assert set(eve.subscribe("#")["cursor"]) == {topics[channel] for channel in OPEN}
        for channel in RESTRICTED + ["$new", "news"]:
            publish(server, channel, channel)
        assert eve.event()["data"] == "news"


@pytest.mark.parametrize("channel, status, codes", [("small:news", 200, (0, 0)), ("closed:plans", 403, (0x87, 0x80))])
def test_the_rule_applies_to_rest_and_mqtt(server, topics, channel, status, codes):
    assert server.call("GET", f"/api/v1/topics/{channel}/messages", token=EVE)[0] == status
    eve = mqtt.Client(server, user="eve", password=EVE)
    assert (eve.publish(channel, b"1"), eve.subscribe(channel)) == codes
    eve.disconnect()


def test_a_query_cannot_read_them(server, topics):
    def status(secret):
        return server.call("POST", "/api/v1/query", {"sql": 'SELECT * FROM "closed:plans"'}, secret)[0]

    assert (status(ADMIN), status(EVE)) == (200, 404)


@pytest.mark.parametrize("topic", ["small:%23ann", "small:%23nobody", "\N{KELVIN SIGN}ö:a"])
def test_a_user_cannot_use_them_or_tell_whether_they_exist(server, topics, topic):
    with live(server, EVE) as eve:
        for use in (eve.create, eve.subscribe, eve.history, lambda name: eve.publish(name, "forged")):
            with pytest.raises(Refused, match="PERMISSION_DENIED"):
                use(topic)


def test_a_service_can_create_and_write_the_channels_of_its_namespace(server, topics):
    with live(server, token("service", ["team"])) as service:
        service.create("team:b%23ann")
        service.publish("team:b%23ann", 1, ack="stored")
        assert may_read(service, "team:b%23ann")


@pytest.mark.parametrize("prefix, is_restricted", [("secret-", True), ("", False)])
def test_a_custom_private_prefix_applies_unless_it_would_include_all_topics(tmp_path, prefix, is_restricted):
    with start(tmp_path, private_prefix=prefix) as (node,), live(node, EVE) as eve:
        publish(node, "secret-plans", 1)
        assert may_read(eve, "secret-plans") != is_restricted


def test_a_reload_does_not_open_the_channels_that_the_node_still_serves(tmp_path):
    with start(tmp_path) as (node,), live(node, token("eve", ["late"])) as eve:
        for channel in ("news", "closed:plans"):
            publish(node, channel, 1)
        flags(tmp_path, {"http_api": CONFIGURATION["http_api"]})
        auth_flags(tmp_path, ROLES + '  late: {read: ["#"]}\n')
        node.process.send_signal(signal.SIGHUP)
        eventually("the new role applies", lambda: may_read(eve, "news"))
        assert not may_read(eve, "closed:plans")


def test_another_unicode_spelling_of_a_closed_namespace_is_refused(server):
    with pytest.raises(cent.CentApiResponseError) as refused:
        publish(server, "Ko\N{COMBINING DIAERESIS}:a", "secret")
    assert refused.value.code == 102  # unknown channel


def test_the_channels_of_a_removed_namespace_stay_restricted(tmp_path):
    with start(tmp_path) as (node,):
        publish(node, "closed:plans", "secret")
        node.stop()
        flags(tmp_path, {"http_api": CONFIGURATION["http_api"]})
        with live(node.start(), EVE) as eve, live(node, token("olga", ["archive"])) as archive:
            eve.create("eve:notes")
            assert set(eve.subscribe("#")["cursor"]) == {"eve:notes"}
            assert not may_read(eve, "closed:plans")
            assert may_read(archive, "closed:plans")


def test_an_mqtt_message_for_a_restricted_channel_does_not_go_to_an_open_topic(server):
    service = mqtt.Client(server, password=ADMIN)
    assert service.publish("team:c%23ann", b'"secret"') == 0x83


@pytest.mark.parametrize("name", ["jos%C3%A9", "ann%2Bwork", "Doe%2CJohn", "prive\u0301"])
def test_a_publication_for_a_private_topic_does_not_go_to_its_escaped_twin(tmp_path, name):
    twin = name.replace("%", "%25").replace("\u0301", "%CC%81")
    with start(tmp_path) as (node,), live(node, token("ann", ["user"])) as ann, live(node, EVE) as eve:
        eve.create(twin)
        ann.create(name.replace("e\u0301", "\u00e9"), permission=127 << 7)
        with pytest.raises(cent.CentApiResponseError):
            publish(node, name, "secret")
        assert eve.history(twin) == []


def test_presence_in_a_private_topic_does_not_go_to_its_escaped_twin(tmp_path):
    owner = token("ann", ["user"], info="secret")
    with Cluster(1, *auth_flags(tmp_path), token=ADMIN) as (node,), live(node, owner) as ann:
        member = Raw(node)
        with member.socket:
            member.ask("connect", token=owner)
            for name in ["jos%C3%A9", "prive\u0301"]:
                ann.create(name.replace("e\u0301", "\u00e9"), permission=127 << 7)
                assert member.ask("subscribe", channel=name) == 107  # bad request
            assert "epoch" in member.ask("subscribe", channel="open%C3%A9")


def test_a_twin_does_not_block_a_channel_in_a_namespace(tmp_path):
    with start(tmp_path) as (node,), live(node, ADMIN) as admin:
        admin.create("small:jos%C3%A9", permission=127 << 7)
        assert publish(node, "small:jos%C3%A9", "news").offset == 1

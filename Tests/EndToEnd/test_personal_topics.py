"""Tests that the options of a Centrifugo file do not open the topics that a role ties to a user with `{sub}`."""

import copy

import pytest

from centrifugo import CONFIGURATION, Raw, flags, signed
from cluster import Cluster
from live import live
from tokens import auth_flags, token

ADMIN = token("root", ["admin"])
ROLES = """roles:
  user: {read: ["user/{sub}/#", "Kiosk/{sub}", "small:user/{sub}"], write: ["status/{sub}"]}
  author: {read: ["doc/+/{sub}", "büro/{sub}/#"]}
  centrifugo: {read: ["inbox/{sub}"]}
"""
DENIED = 103
READING = {"subscribe", "history", "presence"}
EVERYTHING = READING | {"publish"}


def start(folder, roles):
    configuration = copy.deepcopy(CONFIGURATION)
    configuration["channel"]["without_namespace"] |= {f"allow_{each}_for_client": True for each in EVERYTHING}
    return Cluster(1, *flags(folder, configuration), *auth_flags(folder, roles), token=ADMIN)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with start(tmp_path_factory.mktemp("personal"), ROLES) as (node,):
        with live(node, ADMIN) as admin:
            for topic in ("user/ann/inbox", "Kiosk/ann", "status/ann", "inbox/ann", "inbox/eve"):
                admin.create(topic)
        yield node


def allowed_commands(node, channel, **subscription):
    """Returns the commands that the Centrifugo user Eve can use on a channel."""
    eve = Raw(node)
    with eve.socket:
        eve.ask("connect", token=signed("eve"))
        bodies = {"subscribe": subscription, "history": {"limit": 9}, "presence": {}, "publish": {"data": 1}}
        replies = {command: eve.ask(command, channel=channel, **body) for command, body in bodies.items()}
    assert all(reply == DENIED or isinstance(reply, dict) for reply in replies.values()), replies
    return {command for command, reply in replies.items() if reply != DENIED}


@pytest.mark.parametrize("channel", ["user/ann/inbox", "user/ann/missing", "user/eve/inbox", "Kiosk/ann", "inbox/ann"])
def test_a_client_cannot_use_a_personal_topic(server, channel):
    assert allowed_commands(server, channel) == set()


@pytest.mark.parametrize("channel", ["status/ann", "inbox/eve"])
def test_a_client_can_read_its_own_topics_and_those_that_restrict_only_writing(server, channel):
    assert allowed_commands(server, channel) == READING


@pytest.mark.parametrize("channel", [f"doc/{',' * 90}/ann", "büro/ann/,\N{COMBINING CEDILLA}", "user/ann/a,b"])
def test_a_topic_stays_personal_if_its_name_is_escaped_or_shortened(server, channel):
    assert allowed_commands(server, channel) == set()


@pytest.mark.parametrize("personal, closed, other", [("{sub}", "ann", "rooms/a"), ("{sub}/#", "ann/inbox", "lobby")])
def test_a_filter_can_start_with_the_name_of_the_user(tmp_path, personal, closed, other):
    with start(tmp_path, f'roles:\n  user: {{read: ["{personal}"]}}\n') as (node,):
        assert allowed_commands(node, closed) == set()
        assert allowed_commands(node, other) == EVERYTHING


def test_another_unicode_spelling_is_personal_too(server):
    assert allowed_commands(server, "\N{KELVIN SIGN}iosk/ann") == set()


def test_a_subscription_token_opens_a_personal_topic(server):
    channel = "user/ann/inbox"
    assert allowed_commands(server, channel, token=signed("eve", channel=channel)) == EVERYTHING


@pytest.mark.parametrize("channel", ["lobby", "user", "rooms/ann", "inbox/ann/old", "a,b", "rooms/" + "," * 90])
def test_other_channels_stay_open(server, channel):
    assert allowed_commands(server, channel) == EVERYTHING


def test_a_named_namespace_decides_for_itself(server):
    eve = Raw(server)
    with eve.socket:
        eve.ask("connect", token=signed("eve"))
        assert "epoch" in eve.ask("subscribe", channel="small:user/ann")

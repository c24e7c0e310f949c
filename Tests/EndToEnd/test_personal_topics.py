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
  centrifugo: {read: ["inbox/{sub}"]}
"""
DENIED = 103
READING = {"subscribe", "history", "presence"}
EVERYTHING = READING | {"publish"}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    folder = tmp_path_factory.mktemp("personal")
    configuration = copy.deepcopy(CONFIGURATION)
    configuration["channel"]["without_namespace"] |= {f"allow_{each}_for_client": True for each in EVERYTHING}
    with Cluster(1, *flags(folder, configuration), *auth_flags(folder, ROLES), token=ADMIN) as (node,):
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


def test_another_unicode_spelling_is_another_channel(server):
    with live(server, ADMIN) as admin:
        admin.publish("Kiosk/ann", "secret", ack="stored")
    eve = Raw(server)
    with eve.socket:
        eve.ask("connect", token=signed("eve"))
        assert not eve.ask("history", channel="\N{KELVIN SIGN}iosk/ann", limit=9).get("publications")


def test_a_subscription_token_opens_a_personal_topic(server):
    channel = "user/ann/inbox"
    assert allowed_commands(server, channel, token=signed("eve", channel=channel)) == EVERYTHING


@pytest.mark.parametrize("channel", ["lobby", "user", "rooms/ann", "inbox/ann/old"])
def test_other_channels_stay_open(server, channel):
    assert allowed_commands(server, channel) == EVERYTHING


def test_a_named_namespace_decides_for_itself(server):
    eve = Raw(server)
    with eve.socket:
        eve.ask("connect", token=signed("eve"))
        assert "epoch" in eve.ask("subscribe", channel="small:user/ann")

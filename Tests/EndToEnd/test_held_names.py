"""The name of a deleted private topic is held for its owner, so that late messages cannot reach other readers."""

import pytest

import mqtt
from cluster import Cluster, eventually
from live import Refused, live
from test_waiting_writes import ALL_RIGHTS, ANN, EVE, OWNER_ONLY, ROOT
from tokens import auth_flags, token

HELD = "INVALID_MESSAGE.*held for its owner"
RULES = f'topics:\n  "inbox/#": {{create-on-use: true, permission: {OWNER_ONLY}}}\n'


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with Cluster(2, *auth_flags(tmp_path_factory.mktemp("held"), RULES), token=ROOT) as cluster:
        yield cluster


def create_and_delete(cluster, name):
    with live(cluster[0], ANN) as ann:
        ann.create(name, permission=OWNER_ONLY)
        ann.ask("destroy-topic", topicName=name)
    cluster.await_equal_vectors()


@pytest.mark.parametrize("options", [{}, {"permission": OWNER_ONLY}])
def test_another_user_cannot_take_the_name_on_any_node(pair, topic, options):
    create_and_delete(pair, topic)
    for node in pair:
        with live(node, EVE) as eve, pytest.raises(Refused, match=HELD):
            eve.create(topic, **options)


@pytest.mark.parametrize("role", ["user", "admin"])
def test_a_token_that_may_not_read_a_topic_cannot_replace_it_with_a_public_one(pair, topic, role):
    with live(pair[0], token("ann", [role], topics={"manage": [topic]})) as device:
        device.create(topic, permission=OWNER_ONLY)
        device.ask("destroy-topic", topicName=topic)
        with pytest.raises(Refused, match=HELD):
            device.create(topic, permission=OWNER_ONLY | 2)
        device.create(topic, permission=OWNER_ONLY)


@pytest.mark.parametrize("user", [ANN, ROOT], ids=["owner", "admin"])
def test_the_topic_comes_back_with_more_readers_only_on_purpose(pair, topic, user):
    create_and_delete(pair, topic)
    device = mqtt.Client(pair[1], user="device", password=user)
    with device.socket:
        device.send(device.packets.publish(topic, b"secret", 1))
        assert int.from_bytes(device.expect(mqtt.PUBACK)[2:3]) >= 0x80
    with live(pair[1], user) as client, live(pair[1], EVE) as eve:
        with pytest.raises(Refused, match=HELD):
            client.create(topic)
        client.create(topic, permission=ALL_RIGHTS)
        client.ask("destroy-topic", topicName=topic)
        eve.create(topic)


def test_a_rule_can_create_the_private_topic_again_for_its_owner(pair, topic):
    name = f"inbox/{topic}"
    create_and_delete(pair, name)
    with live(pair[1], EVE) as eve, pytest.raises(Refused, match=HELD):
        eve.publish(name, "mine")
    with live(pair[1], ANN) as ann:
        ann.publish(name, "secret")


def test_the_name_becomes_free_after_the_configured_time(monkeypatch, tmp_path):
    monkeypatch.setenv("ROOST_NAME_HOLD_SECONDS", "1")
    with Cluster(1, *auth_flags(tmp_path), token=ROOT) as cluster:
        create_and_delete(cluster, "vault")
        eventually("Eve has it", lambda: cluster[0].call("POST", "/api/v1/topics", {"name": "vault"}, EVE)[0] == 201)


@pytest.mark.parametrize("endings", [["kill"], ["stop"], ["stop", "kill"], ["kill", "stop"]], ids="-".join)
def test_holds_survive_restarts(tmp_path, endings):
    with Cluster(1, *auth_flags(tmp_path, RULES), token=ROOT) as cluster:
        (node,) = cluster
        for name in ("vault", "inbox/ann", "freed"):
            create_and_delete(cluster, name)
        with live(node, ANN) as ann:
            ann.create("freed", permission=ALL_RIGHTS)
            ann.ask("destroy-topic", topicName="freed")
            ann.publish("inbox/other", "syncs the log", ack="stored")
        for ending in endings:
            getattr(node, ending)()
            node.start()
        with live(node, EVE) as eve, live(node, ANN) as ann:
            for client in (eve, ann):
                with pytest.raises(Refused, match=HELD):
                    client.create("vault")
            eve.create("freed")
            ann.publish("inbox/ann", "secret")


def test_a_node_that_was_down_holds_the_name_whichever_journal_it_gets_first(tmp_path):
    with Cluster(3, *auth_flags(tmp_path), token=ROOT) as cluster:
        late = cluster[2]
        with live(cluster[0], ANN) as left, live(cluster[1], ANN) as right:
            routes = {"there": (left, right), "back": (right, left)}
            for route in routes:
                left.create(f"closed/{route}")
            cluster.await_equal_vectors()
            late.stop()
            for route, (first, second) in routes.items():
                first.create(f"created/{route}", permission=OWNER_ONLY)
                first.ask("set-topic", topicName=f"closed/{route}", permission=OWNER_ONLY)
                second.ask("destroy-topic", topicName=f"created/{route}")
                second.ask("destroy-topic", topicName=f"closed/{route}")
        for _ in range(2):
            late.start()
            cluster.await_equal_vectors()
            for name in ("created/there", "created/back", "closed/there", "closed/back"):
                with live(late, EVE) as eve, pytest.raises(Refused, match=HELD):
                    eve.create(name)
            late.stop()


def test_turning_holds_off_restores_the_older_checkpoint_format(tmp_path):
    def checkpoint_version():
        (file,) = node.data.rglob("checkpoint-*.roost")
        return int.from_bytes(file.read_bytes()[8:12])

    with Cluster(1, *auth_flags(tmp_path), token=ROOT) as cluster:
        (node,) = cluster
        create_and_delete(cluster, "vault")
        node.stop()
        assert checkpoint_version() == 7
        node.environment["ROOST_NAME_HOLD_SECONDS"] = "0"
        node.start().stop()
        assert checkpoint_version() < 7
        with live(node.start(), EVE) as eve:
            eve.create("vault")

"""Tests that a user cannot fill the disk: once it is low on space, each user may write only a share of the rest."""

from contextlib import ExitStack, contextmanager, suppress
from urllib.parse import quote

import pytest

from bystanders import MEBIBYTE
from cluster import Cluster, eventually
from live import Refused, live
from mqtt import Client, Will
from test_disk_trouble import small_data_directory
from test_groups import Worker
from tokens import auth_flags, token

ROOT, ANN, EVE = token("root", ["admin"]), token("ann", ["user"]), token("eve", ["user"])
LARGE = "x" * 250_000
QUOTA_EXCEEDED = 0x97
USED_UP = "you have used your daily share"


@contextmanager
def small_disks(folder, count, mebibytes, *flags):
    cluster = Cluster(count, *auth_flags(folder), *flags, token=ROOT)
    with ExitStack() as stack:
        for node in cluster.nodes:
            stack.enter_context(small_data_directory(node, mebibytes))
        yield stack.enter_context(cluster)


@pytest.fixture
def low_node(tmp_path):
    """A node whose disk is always low on space, and gives each user the smallest share, 1 MiB."""
    with small_disks(tmp_path, 1, 16, "--limits-disk-headroom-percent", "100") as (node,):
        eventually("the disk is low on space", lambda: node.metric("roost_disk_low") == 1)
        yield node


def first_refusal(write, attempts):
    """Calls `write` with 0, 1, 2 and so on, and returns the text of the first refusal."""
    for number in range(attempts):
        try:
            write(number)
        except Refused as refusal:
            if refusal.code != "NOT_REPLICATED":  # happens on a busy machine
                return str(refusal)
    return "nothing was refused"


@pytest.mark.parametrize("kind", ["stream", "table"])
def test_a_flood_through_all_nodes_leaves_room_for_other_users(tmp_path, topic, kind):
    def row(key):
        return {"key": str(key)} if kind == "table" else {}

    with small_disks(tmp_path, 2, 128) as cluster, live(cluster[0], ANN) as ann:
        ann.create(topic, kind=kind, permission=(1 << 21) - 1)
        cluster.await_topic(topic)
        for node in cluster:
            with live(node, EVE) as eve:

                def flood(number):
                    eve.publish(topic, {"text": LARGE}, ack="replicated", **row(f"{node.name}/{number}"))

                assert USED_UP in first_refusal(flood, 1_000)
        # Ann owns the flooded topic, but only Eve is refused.
        ann.replicate(topic, {"text": LARGE}, **row("ann"))
        for node in cluster:
            assert node.call("GET", "/readyz")[0] == 200
            assert node.metric("roost_disk_free_bytes") > 24 * MEBIBYTE
            assert "the disk is low on space" in node.tail(1_000)


def test_deleting_the_flooded_topic_ends_the_shortage(tmp_path, topic):
    flags = ["--limits-memory-bytes", str(64 * MEBIBYTE)]  # for log files of 8 MiB
    with small_disks(tmp_path, 1, 128, *flags) as (node,), live(node, ANN) as ann, live(node, EVE) as eve:
        ann.create(f"{topic}/kept")
        eve.create(topic)
        assert node.metric("roost_disk_low") == 0

        def flood(number):
            if number % 2 == 0:  # so a third of each log file remains
                ann.publish(f"{topic}/kept", LARGE, ack="stored")
            eve.publish(topic, LARGE, ack="stored")

        assert USED_UP in first_refusal(flood, 1_000)
        eve.ask("destroy-topic", topicName=topic)
        eventually("the disk has room", lambda: node.metric("roost_disk_low") == 0)
        eve.publish(f"{topic}/kept", LARGE, ack="stored")


def test_an_admin_has_no_share_and_a_user_can_still_free_space(low_node, topic):
    with live(low_node, ROOT) as root, live(low_node, EVE) as eve:
        eve.create(topic)
        assert USED_UP in first_refusal(lambda _: eve.publish(topic, LARGE, ack="stored"), 20)
        for _ in range(10):
            root.publish(topic, LARGE, ack="stored")
        eve.ask("set-topic", topicName=topic, retention={"messages": 1})
        eve.ask("destroy-topic", topicName=topic)


def test_a_retained_message_is_stored_twice_or_not_at_all(low_node, topic):
    with live(low_node, EVE) as eve:
        eve.create(topic, durability="memory")
    client = Client(low_node, password=EVE)
    payloads = [f"{number}{LARGE}".encode() for number in range(5)]
    assert [client.publish(topic, each) for each in payloads] == [0] * 5, "a memory topic needs no disk"
    assert [client.publish(topic, each, retain=True) for each in payloads] == [0] * 3 + [QUOTA_EXCEEDED] * 2
    assert client.subscribe(topic) == 0 and client.message().payload == payloads[2]


def test_topics_and_schedules_use_a_share(low_node, topic):
    def add_schedule(secret):
        schedule = {"name": "large", "cron": "0 0 1 1 *", "publish": {"topic": topic, "message": "x" * 15_000}}
        return low_node.call("POST", "/api/v1/schedules", schedule, token=secret)[0]

    with live(low_node, EVE) as eve, live(low_node, ANN) as ann:
        eve.create(topic)
        assert 429 in (add_schedule(EVE) for _ in range(100))
        assert USED_UP in first_refusal(lambda number: eve.create(f"{topic}/{number}"), 50)
        assert add_schedule(ANN) == 201
        eve.ask("set-topic-permission", topicName=topic, permission=127 << 7)
        ann.create(f"{topic}/ann")


def test_changes_to_topics_use_a_share(low_node, topic):
    with live(low_node, token("eve", ["user"], groups=[f"{number:0200}" for number in range(30)])) as eve:
        eve.create(topic)
        assert USED_UP in first_refusal(lambda n: eve.ask("set-topic", topicName=topic, retention={"bytes": n + 1}), 500)


def test_a_will_uses_a_share_when_its_client_connects(low_node, topic):
    with live(low_node, ANN) as ann:
        ann.create(topic)
        ann.subscribe(topic)
        will, clients = Will(topic, b"x" * 15_000), []
        while (client := Client(low_node, password=EVE, will=will)).code == 0 and len(clients) < 100:
            clients.append(client)
        assert client.code == QUOTA_EXCEEDED
        assert Client(low_node, password=EVE).code == 0
        assert Client(low_node, password=ANN, will=will).code == 0
        for each in clients:
            each.close()
        assert len(ann.take(len(clients))) > 50, "the node publishes every will that it has accepted"


def test_dead_letters_use_the_share_of_the_user_who_created_the_group(low_node, topic):
    def letters():
        status, answer = low_node.call("GET", f"/api/v1/topics/{quote(f'$dead/{topic}', safe='')}")
        return answer["data"]["messages"] if status == 200 else 0

    with live(low_node, ANN) as ann, ExitStack() as stack:

        def fail_in_groups(secret, names):
            clients = {name: stack.enter_context(live(low_node, secret)) for name in names}
            return [Worker(each, topic, name, False, ack=True, ackTimeout=100) for name, each in clients.items()]

        ann.create(topic)
        workers = fail_in_groups(EVE, "abcdefgh")
        ann.publish(topic, LARGE)
        eventually("all attempts have failed", lambda: all(len(worker.got) >= 5 for worker in workers))
        eventually("Eve's share is used up", lambda: letters() >= 5)
        fail_in_groups(ANN, ["own"])
        ann.publish(topic, "small")
        eventually("Ann's group writes its dead letter", lambda: letters() >= 6)
        assert [each["data"]["group"] for each in ann.history(f"$dead/{topic}")][5:] == ["own"]


def test_an_mqtt_3_client_gets_no_ack_for_a_refused_message(low_node, topic):
    client, acknowledged = Client(low_node, version=4, user="eve", password=EVE), 0
    with suppress(ConnectionError):
        while acknowledged < 10:
            client.publish(topic, LARGE.encode())
            acknowledged += 1
    with live(low_node, EVE) as eve:
        assert 0 < acknowledged == len(eve.history(topic)) < 10


def test_deleting_a_row_does_not_count_its_value(low_node, topic):
    with live(low_node, ROOT) as root, live(low_node, EVE) as eve:
        eve.create(topic, kind="table")
        for key in "abcdefgh":
            root.publish(topic, {"text": LARGE}, key=key, ack="stored")
            eve.publish(topic, None, key=key, ack="stored")
        eve.publish(topic, {"text": LARGE}, key="own", ack="stored")

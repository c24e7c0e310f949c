"""Consumer groups do not block an event loop, however many members or overlapping filters they have."""

from contextlib import ExitStack, closing

import pytest

import mqtt
from cluster import Cluster
from loop_probes import loop_cpu_seconds
from tokens import auth_flags, token

# Two cases that should need the same CPU time may differ by this factor.
TOLERANCE = 8
# The owner may do everything except read. Others may do nothing.
UNREADABLE = 125 << 7


@pytest.fixture
def one_loop(monkeypatch, tmp_path):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1, *auth_flags(tmp_path), token=token("root", ["admin"])) as cluster:
        yield cluster[0]


def test_members_with_the_same_rights_are_checked_once(one_loop, connect_client):
    eve = token("eve", ["user"])
    client = connect_client(one_loop, eve)
    client.ask("open-consumer", consumer="last", expiry=0)

    def rejoin():
        for _ in range(10):
            client.ask("consume", topicName="t/#", group="g")
            client.ask("stop-consuming", topicName="t/#", group="g")

    with ExitStack() as stack:

        def add_member(number):
            member = stack.enter_context(closing(mqtt.Client(one_loop, f"c{number}", user="eve", password=eve)))
            assert member.subscribe("$share/g/t/#", 1) == 1

        add_member(0)
        for number in range(250):
            client.create(f"t/{number:0240}", permission=UNREADABLE)
            client.publish(f"t/{number:0240}", 1)
        few = loop_cpu_seconds(one_loop, rejoin)
        for number in range(1, 300):
            add_member(number)
        assert loop_cpu_seconds(one_loop, rejoin) < TOLERANCE * few


def test_a_refused_group_is_compared_with_each_other_group_only_once(one_loop):
    filters = [f"$share/e/a{'/' * 248}{number}" for number in range(70)]
    filters += [f"$share/g{number}/a/#" for number in range(17)]
    # Only the wildcard `+/x/#` is at the limit.
    filters += ["$share/w/+/x/#", "$share/w/b/#", "$share/e/a/x/1"]

    def subscribe(client, filters):
        client.send(client.packets.subscribe_all([(each, 1) for each in filters]))
        return set(client.expect(0x90)[-len(filters) :])

    def cost_of_refusals(client, filter):
        def exceed_limit():
            assert min(subscribe(client, [f"$share/n{number}/{filter}" for number in range(500)])) >= 0x80

        return loop_cpu_seconds(one_loop, exceed_limit)

    direct = indirect = 0
    # The node checks a user's wildcards in a random order, so add up several users.
    for user in ("ann", "bob", "eve"):
        with closing(mqtt.Client(one_loop, user=user, password=token(user, ["user"]))) as client:
            assert subscribe(client, filters) == {1}
            direct += cost_of_refusals(client, "+/#")
            indirect += cost_of_refusals(client, "a/x/1")
            # The limit follows changes of the user's groups.
            client.send(client.packets.unsubscribe("$share/w/b/#"))
            client.expect(0xB0)
            assert subscribe(client, ["$share/n0/a/x/1"]) == {1}
            assert min(subscribe(client, ["$share/w/b/#"])) >= 0x80
    assert indirect < TOLERANCE / 2 * direct

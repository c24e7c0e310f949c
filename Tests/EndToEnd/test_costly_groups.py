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

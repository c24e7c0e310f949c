"""Tests that a stored will cannot write to a topic that has since been closed to its user."""

import pytest

from cluster import Cluster
from live import live
from mqtt import LASTING, Client, Will
from tokens import auth_flags, token

OWNER_ONLY = 127 << 7
TOKENS = {user: token(user, ["user"], lifetime=86_400) for user in ("ann", "eve")}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(2, *auth_flags(tmp_path_factory.mktemp("wills")), token=token("root", ["admin"])) as nodes:
        yield nodes


@pytest.mark.parametrize("second_node", [0, 1])
def test_only_the_owners_will_reaches_a_topic_that_has_become_private(cluster, topic, second_node):
    with live(cluster[0], TOKENS["ann"]) as ann:
        ann.create(topic)
        for user, password in TOKENS.items():
            will = Will(topic, user.encode(), delay=3_600, retain=True)
            client = Client(cluster[0], topic, user=user, password=password, properties=LASTING, will=will)
            assert client.code == 0
            client.close()
        ann.ask("set-topic-permission", topicName=topic, permission=OWNER_ONLY)

        # A clean start ends the old session, so its will is due at once.
        for user, password in TOKENS.items():
            assert Client(cluster[second_node], topic, user=user, password=password).code == 0
        cluster.await_equal_vectors()
        assert [message["user"] for message in ann.history(topic)] == ["ann"]
    reader = Client(cluster[second_node], user="ann", password=TOKENS["ann"])
    reader.subscribe(topic, 0)
    assert reader.message().payload == b"ann"

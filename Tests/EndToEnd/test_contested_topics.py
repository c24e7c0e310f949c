"""Two users create and change the same topics on two nodes at the same moment."""

import time

from cluster import LIMIT, Cluster, eventually
from tokens import auth_flags, token

OWNER_ONLY, EVERYBODY = 127 << 7, (1 << 21) - 1
NAMES = [f"vault/{number}" for number in range(60)]
# Nodes do not wait longer than 2 s for each other, so a slower attempt proves nothing.
PROMPT_SECONDS = 1.5


def race(cluster, connect_client):
    """Ann creates private topics while Eve creates, opens and deletes topics with the same names.

    Returns the names that Ann was told she has created; None if the machine was too slow."""
    ann, eve = connect_client(cluster[0], token("ann", ["user"])), connect_client(cluster[1], token("eve", ["user"]))
    began = time.monotonic()
    for number, name in enumerate(NAMES):
        attacks = [("create-topic", {})]
        attacks += [[], [("set-topic-permission", {"permission": EVERYBODY})], [("destroy-topic", {})]][number % 3]
        ann.send({"id": name, "method": "create-topic", "attributes": {"topicName": name, "permission": OWNER_ONLY}})
        for method, attributes in attacks:
            eve.send({"id": name, "method": method, "attributes": {"topicName": name, **attributes}})
    ann.send({"id": "own", "method": "create-topic", "attributes": {"topicName": "own", "permission": OWNER_ONLY}})
    replies = [ann.others.get(timeout=LIMIT) for _ in range(len(NAMES) + 1)]
    if time.monotonic() - began > PROMPT_SECONDS:
        return None
    assert {reply["code"] for reply in replies if not reply["ok"]} <= {"TOPIC_EXISTS", "INTERNAL_ERROR"}
    eve.ask("list-topic")  # Her earlier requests are now done.
    return [reply["id"] for reply in replies if reply["ok"]]


def test_a_user_who_is_told_that_she_created_a_private_topic_has_it_on_every_node(tmp_path, connect_client):
    flags = auth_flags(tmp_path)

    def attempt():
        with Cluster(2, *flags, token=token("root", roles=["admin"])) as cluster:
            if (created := race(cluster, connect_client)) is None:
                return False
            assert "own" in created
            cluster.await_equal_vectors()
            for node in cluster:
                for name in created:
                    topic = node.get(f"/api/v1/topics/{name}")["data"]
                    assert (topic["owner"], topic["permission"]) == ("ann", OWNER_ONLY), name
            return True

    eventually("an attempt finishes in time", attempt)

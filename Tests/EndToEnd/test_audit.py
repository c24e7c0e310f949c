"""Administrative actions of users are recorded in the topic `$audit`, and users who may monitor can read them."""

import json
import signal
import subprocess

import pytest

from cluster import BINARY, Cluster, eventually
from live import Refused
from tokens import auth_flags, login_flags, token

AUDIT = "/api/v1/topics/$audit"


def recorded(asked, /, **wanted):
    """The recorded actions, oldest first. Returns only those whose fields match `wanted`."""
    status, answer = asked.call("GET", f"{AUDIT}/messages?limit=1000&since=beginning")[:2]
    records = [each["data"] for each in answer["data"]["messages"]] if status == 200 else []
    return [each for each in records if wanted.items() <= each.items()]


def test_actions_over_every_interface_are_recorded(guarded, connect_client, topic):
    ann = connect_client(guarded, token("ann", roles=["user"]))
    ann.create(topic)
    bob = connect_client(guarded, token("bob", roles=["user"]))
    assert guarded.call("PUT", f"/api/v1/topics/{topic}", {"retention": {"messages": 9}})[0] == 200
    (told,) = [each for each in guarded.get("/api/v1/connections?user=bob")["data"]["connections"]]
    assert guarded.call("DELETE", f"/api/v1/connections/{told['id']}")[0] == 200
    bob.close()
    command = [BINARY, "topics", "delete", topic, "--url", f"http://{guarded.front}", "--token", guarded.token]
    subprocess.run(command, check=True, capture_output=True)
    found = eventually("all actions are recorded", lambda: len(about := recorded(guarded, object=topic)) == 3 and about)
    assert [(each["user"], each["action"], each["outcome"]) for each in found] == [
        ("ann", "create-topic", "done"),
        ("root", "change-topic", "done"),
        ("root", "delete-topic", "done"),
    ]
    assert {each["address"] for each in found} == {"127.0.0.1"}
    assert found[1]["detail"] == "keeps 9 messages"
    assert recorded(guarded, action="disconnect", object=told["id"], detail="of bob")


def test_a_purge_is_recorded(guarded):
    assert guarded.call("POST", "/api/v1/cluster/purge", token=token("ann", roles=["user"]))[0] == 403
    assert guarded.call("POST", "/api/v1/cluster/purge")[0] == 200
    eventually("the refusal is recorded", lambda: recorded(guarded, action="purge-topics", outcome="PERMISSION_DENIED"))
    eventually("the purge is recorded", lambda: recorded(guarded, action="purge-topics", outcome="done", user="root"))


def test_publishing_is_not_recorded(guarded, connect_client, topic):
    client = connect_client(guarded, token("ann", roles=["user"]))
    client.create(topic)
    before = len(eventually("the creation is recorded", lambda: recorded(guarded, object=topic)))
    client.publish(topic, 1, ack="stored")
    client.subscribe(topic)
    assert len(recorded(guarded, object=topic)) == before


def test_only_users_who_may_monitor_can_read_the_audit_topic_and_nobody_can_write_it(tmp_path, connect_client):
    roles = 'roles: {watcher: {monitor: ["#"]}, curious: {read: ["#", "$audit"], write: ["#", "$audit"]}}'
    with Cluster(1, *auth_flags(tmp_path, roles), token=token("root", roles=["admin"])) as cluster:
        node = cluster[0]
        connect_client(node, node.token).create("seen")
        eventually("the creation is recorded", lambda: recorded(node, object="seen"))
        for role, status in [("admin", 200), ("watcher", 200), ("curious", 403), ("user", 403)]:
            assert node.call("GET", f"{AUDIT}/messages", token=token("ann", roles=[role]))[0] == status, role
            forged = {"message": {"user": "bob", "action": "delete-topic"}}
            assert node.call("POST", f"{AUDIT}/messages", forged, token=token("ann", roles=[role]))[0] == 403, role
        eve = connect_client(node, token("eve", roles=["watcher"]))
        with pytest.raises(Refused):
            eve.ask("destroy-topic", topicName="seen")
        assert eventually("the attempt is recorded", lambda: recorded(node, user="eve", outcome="PERMISSION_DENIED"))


def test_every_node_has_the_audit_topic(three, connect_client):
    connect_client(three[1]).create("audited/everywhere")
    for node in three:
        eventually("it is recorded here", lambda node=node: recorded(node, object="audited/everywhere", node="node-2"))


def test_changed_users_are_recorded_on_reload(tmp_path):
    with Cluster(1, *login_flags(tmp_path, "ann"), token=token("root", roles=["admin"])) as cluster:
        login_flags(tmp_path, "bob")
        cluster[0].process.send_signal(signal.SIGHUP)
        eventually("the new user is recorded", lambda: recorded(cluster[0], action="change-user", object="bob"))
        assert not recorded(cluster[0], action="change-user", object="ann")


def test_roost_sub_shows_the_audit_topic(node, connect_client, topic):
    connect_client(node).create(topic)
    eventually("the creation is recorded", lambda: recorded(node, object=topic))
    command = [BINARY, "sub", "$audit", "--since", "beginning", "--json", "--url", f"http://{node.front}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert any(json.loads(line)["data"]["object"] == topic for line in process.stdout)
        finally:
            process.kill()

"""Tests removing members from the cluster, and processes that use the id of another node."""

import shutil
import subprocess

import pytest

from cluster import BINARY, LIMIT, STOP_LIMIT, Cluster, Node, alive, eventually
from live import Refused
from tokens import auth_flags, token

MEMBERS = "/api/v1/cluster/members"


def status(node):
    return node.get("/api/v1/cluster")


def members(node):
    return {each["name"]: each for each in status(node)["members"] if each["state"] != "left"}


def await_members(node, names):
    """Waits until the node has exactly these members, whatever their state."""
    eventually(f"{node.name} has the members {names}", lambda: sorted(members(node)) == sorted(names))


def await_state(node, name, state):
    eventually(f"{node.name} considers {name} {state}", lambda: members(node)[name]["state"] == state)


def await_another_id(node, former):
    """Waits until a removed node has restarted with a new id. Until then it may not respond, or report that it is
    starting."""

    def changed():
        try:
            code, answer = node.call("GET", "/api/v1/cluster")
            return code == 200 and answer["node"]["id"] != former
        except OSError:
            return False

    try:
        eventually(f"{node.name} has another id", changed)
    except AssertionError as error:
        raise AssertionError(f"{error}; its log ends with:\n{node.tail(60)}") from None


def set_aside(node):
    return list(node.data.glob("set-aside-*"))


def test_a_forgotten_member_no_longer_counts_for_the_majority(fresh_three, connect_client, topic):
    cluster = fresh_three
    a, b, c = cluster
    client = connect_client(a)
    client.create(topic)
    client.replicate(topic, "before")
    cluster.await_equal_vectors()
    former = status(c)["node"]["id"]
    c.kill()
    await_state(a, "node-3", "dead")
    answer = a.call("DELETE", f"{MEMBERS}/node-3")
    assert answer == (200, {"success": True, "data": {"id": former, "name": "node-3", "members": 2}})
    assert a.call("DELETE", f"{MEMBERS}/{former}")[0] == 200, "forgetting a member twice is no error"
    for node in (a, b):
        await_members(node, ["node-1", "node-2"])
    client.replicate(topic, "two are left")
    b.kill()
    with pytest.raises(Refused, match="NOT_REPLICATED"):  # two members need both nodes for a majority
        client.publish(topic, "one alone", ack="replicated")
    b.start()
    # The forgotten node comes back. The others refuse it, so it gets a new id and copies all data.
    c.start()
    await_another_id(c, former)
    for node in cluster:
        await_members(node, ["node-1", "node-2", "node-3"])
    cluster.await_members(3)
    cluster.await_equal_vectors()
    assert [each["data"] for each in connect_client(c).history(topic)] == ["before", "two are left", "one alone"]
    (folder,) = set_aside(c)
    assert former in folder.name and list(folder.glob("log-*.roost")), "its old data is kept"
    assert former in c.log.read_text() and "set aside" in c.log.read_text()


def test_a_removal_reaches_absent_members_and_survives_restarts(fresh_three):
    a, b, c = fresh_three
    former = status(c)["node"]["id"]
    b.kill()
    c.kill()
    await_state(a, "node-2", "dead")
    await_state(a, "node-3", "dead")
    code, answer = a.call("DELETE", f"{MEMBERS}/node-3")
    assert code == 409 and answer["error"]["code"] == "MEMBER_NEEDED" and "partition" in answer["error"]["message"]
    assert a.call("DELETE", f"{MEMBERS}/node-3?force=true")[0] == 200
    b.start()
    await_members(b, ["node-1", "node-2"])
    a.kill()
    b.kill()
    a.start()
    b.start()
    for node in (a, b):
        await_members(node, ["node-1", "node-2"])
    # The removed node only knows the address of the node that was down during the removal.
    c.flags = [flag for flag in c.flags if flag != a.gossip]
    c.flags = [f for i, f in enumerate(c.flags) if not (f == "--join" and c.flags[i + 1 : i + 2] in ([], ["--join"]))]
    c.start()
    await_another_id(c, former)
    await_members(a, ["node-1", "node-2", "node-3"])


def test_a_member_that_never_came_back_is_absent_and_can_be_forgotten(fresh_three):
    a, b, c = fresh_three
    fresh_three.await_equal_vectors()
    for node in (a, b, c):
        node.stop()
    a.start()
    b.start()
    fresh_three.await_members(2)
    await_state(a, "node-3", "absent")
    assert a.call("DELETE", f"{MEMBERS}/node-3")[0] == 200
    await_members(b, ["node-1", "node-2"])


def test_forgetting_a_member_is_refused_when_it_is_alive_or_the_user_is_not_allowed(tmp_path):
    with Cluster(3, *auth_flags(tmp_path), token=token("op", roles=["admin"])) as cluster:
        a, b, c = cluster
        alive_one = a.call("DELETE", f"{MEMBERS}/node-3")
        assert alive_one[0] == 409 and "alive" in alive_one[1]["error"]["message"]
        itself = a.call("DELETE", f"{MEMBERS}/node-1")
        assert itself[0] == 409 and "leave" in itself[1]["error"]["message"]
        unknown = a.call("DELETE", f"{MEMBERS}/node-9")
        assert unknown[0] == 404 and unknown[1]["error"]["code"] == "MEMBER_NOT_FOUND"
        assert "node-1" in unknown[1]["error"]["message"], "the error lists the members"
        user = token("ann", roles=["user"])
        for method, path in (("DELETE", f"{MEMBERS}/node-3"), ("POST", "/api/v1/cluster/leave")):
            code, answer = a.call(method, path, token=user)
            assert code == 403 and answer["error"]["code"] == "PERMISSION_DENIED"
            assert a.call(method, path, token="no.good.token")[0] == 401
        assert a.call("DELETE", f"{MEMBERS}/node-3?force=perhaps")[0] == 400
        assert a.call("GET", f"{MEMBERS}/node-3")[0] == 405
        cluster.await_members(3)


def test_the_last_member_cannot_leave(node):
    code, answer = node.call("POST", "/api/v1/cluster/leave")
    assert code == 409 and "only member" in answer["error"]["message"]
    assert node.get("/readyz") == "ready\n"


def test_a_node_leaves_after_the_others_have_its_data(fresh_three, connect_client, topic):
    cluster = fresh_three
    a, b, c = cluster
    client = connect_client(c)
    client.create(topic)
    for number in range(200):
        client.publish(topic, number, ack="stored")
    former = status(c)["node"]["id"]
    command = [str(BINARY), "cluster", "leave", "--url", f"http://{c.front}"]
    left = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)
    assert left.returncode == 0, left.stderr
    assert left.stdout == f"node-3 ({former}) has left the cluster; members: 2\n"
    assert client.expect_close() == 1012
    assert c.process.wait(STOP_LIMIT) == 0
    for node in (a, b):
        await_members(node, ["node-1", "node-2"])
        assert [each["data"] for each in connect_client(node).history(topic)] == list(range(200))
    connect_client(a).replicate(topic, "by two")
    c.start()
    await_members(a, ["node-1", "node-2", "node-3"])
    assert status(c)["node"]["id"] != former and len(set_aside(c)) == 1


def test_roost_cluster_forget_removes_a_dead_member(fresh_three):
    a, b, c = fresh_three

    def run(*arguments):
        command = [str(BINARY), "cluster", *arguments, "--url", f"http://{a.front}"]
        return subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)

    refused = run("forget", "node-3")
    assert refused.returncode == 1 and "MEMBER_NEEDED" in refused.stderr
    former = status(c)["node"]["id"]
    c.kill()
    await_state(a, "node-3", "dead")
    done = run("forget", former)
    assert done.returncode == 0 and done.stdout == f"node-3 ({former}) is forgotten; members: 2\n", done.stderr
    assert "node-3" not in [line.split()[0] for line in run().stdout.splitlines() if " left " not in line]


def test_members_that_lost_their_data_have_separate_metrics_and_are_forgotten_at_once(fresh_three):
    a, b, c = fresh_three

    def states():
        return sorted(each["state"] for each in status(a)["members"] if each["state"] != "left")

    for dead in (1, 2):
        fresh_three.await_equal_vectors()
        c.kill()
        shutil.rmtree(c.data)
        c.start()
        eventually("the former member is dead", lambda: states() == ["alive"] * 3 + ["dead"] * dead)
    series = [line.rsplit(" ", 1)[0] for line in a.get("/metrics").splitlines() if line.startswith("roost_")]
    assert len(series) == len(set(series)) and sum('peer="node-3"' in each for each in series) >= 2
    command = [str(BINARY), "cluster", "forget", "--dead", "--url", f"http://{a.front}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)
    assert done.returncode == 0 and done.stdout.count("is forgotten") == 2, done.stderr
    eventually("only the living members remain", lambda: states() == ["alive"] * 3)


def clone(node, folder, *flags):
    """Copies a node's data directory, and creates a node that uses the copy at other addresses."""
    copy = Node(node.name + "-copy", folder, *flags)
    shutil.copytree(node.data, copy.data, ignore=shutil.ignore_patterns("lock"))
    return copy


def test_a_copy_of_a_running_node_is_refused_and_the_node_keeps_running(fresh_three, connect_client, topic):
    cluster = fresh_three
    original = cluster[2]
    client = connect_client(original)
    client.create(topic)
    client.replicate(topic, "kept")
    before = status(original)["node"]
    copy = clone(original, cluster.folder, "--cluster-key-file", str(cluster.key))
    copy.flags += [each for node in cluster.nodes[:2] for each in ("--join", node.gossip)]
    copy.launch()
    assert copy.process.wait(STOP_LIMIT) == 70, copy.tail()
    assert "another running process has this node's id" in copy.tail() and before["id"] in copy.tail()
    assert original.process.poll() is None and status(original)["node"] == before
    client.replicate(topic, "goes on")
    cluster.await_members(3)


def test_a_copy_of_the_only_node_is_refused_by_the_node_itself(tmp_path):
    with Cluster(1) as cluster:
        original = cluster[0]
        copy = clone(original, cluster.folder, "--join", original.gossip)
        copy.launch()
        assert copy.process.wait(STOP_LIMIT) == 70, copy.tail()
        assert "another running process has this node's id" in copy.tail()
        assert original.process.poll() is None and original.get("/readyz") == "ready\n"


def test_a_node_keeps_its_id_when_its_data_directory_is_moved(fresh_three, connect_client, topic):
    cluster = fresh_three
    original = cluster[2]
    client = connect_client(original)
    client.create(topic)
    client.replicate(topic, "kept")
    before = status(original)["node"]["id"]
    original.kill()
    moved = clone(original, cluster.folder, *original.flags)
    try:
        moved.start()
        eventually("the others accept the moved node", lambda: "node-3-copy" in alive(cluster[0]))
        assert status(moved)["node"]["id"] == before and not set_aside(moved)
    finally:
        moved.end()

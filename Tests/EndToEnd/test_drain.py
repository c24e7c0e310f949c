"""An operator drains a node: its clients move away, it remains a member, and the drain can be undone."""

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from websockets.exceptions import InvalidStatus

from cluster import BINARY, LIMIT, Cluster, eventually, post_when_a_peer_is_alive
from crowd import close_code, raw
from events import Events
from live import Gone, Refused, connect
from test_audit import recorded
from tokens import auth_flags, token

DRAIN = "/api/v1/cluster/drain"
CONSOLE = "/live?console=true"


@pytest.fixture
def two():
    with Cluster(2) as cluster:
        yield cluster


def roost(node, *arguments):
    command = [BINARY, *arguments, "--url", f"http://{node.front}"]
    return subprocess.run(command, capture_output=True, text=True, timeout=LIMIT).stdout


def roost_drain(node):
    """Returns the output of the command. Runs it again if the node refuses because it suspects its peer."""
    return eventually("the node accepts the drain", lambda: roost(node, "cluster", "drain"))


def assert_drained(node):
    assert node.call("GET", "/readyz") == (503, "this node is drained\n")
    assert node.metric("roost_drained") == 1
    with pytest.raises(InvalidStatus, match="503"), connect(f"{node.url}/live"):
        pass
    assert Events(node.front, "?topic=any").status == 503


def test_roost_ready_tells_ready_drained_and_stopped_nodes_apart(two):
    def check():
        command = [BINARY, "ready", "--url", f"http://{two[0].front}"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)
        return done.returncode, done.stdout + done.stderr

    assert check() == (0, "ready\n")
    roost_drain(two[0])
    assert check() == (1, "roost: NOT_READY: this node is drained\n")
    two[0].stop()
    assert check()[0] == 69


def test_a_drained_node_moves_its_clients_and_remains_a_replica(two, connect_client, topic):
    a, b = two.nodes
    client = connect_client(a)
    assert roost_drain(a) == "node-1 is drained; its clients move within 1 s\n"
    assert client.other()["data"]["nodes"] == [b.front]
    assert client.expect_close() == 1012
    assert_drained(a)
    assert "node-1 is drained" in roost(b, "doctor")
    moved = connect_client(b)
    moved.create(topic)
    moved.replicate(topic, 1)
    assert len(a.get(f"/api/v1/topics/{topic}/messages")["data"]["messages"]) == 1
    subprocess.run([BINARY, "cluster", "await", "--url", f"http://{b.front}"], check=True, timeout=LIMIT)
    assert roost(a, "cluster", "undrain") == "node-1 accepts clients\n"
    assert a.get("/readyz") == "ready\n"
    connect_client(a).subscribe(topic)

    def counts():
        return sorted(line.split() for line in roost(a, "topics", "subscribers", topic).splitlines()[1:])

    eventually("the subscriber is counted", lambda: counts() == [["node-1", "1"], ["node-2", "0"]])
    for action in ("drain-node", "undrain-node"):
        eventually(f"{action} is recorded", lambda: recorded(b, action=action, object=a.name, outcome="done"))


def test_clients_that_have_not_moved_stay_after_an_undo(two, connect_client, topic):
    a = two[0]
    clients = []

    def count_connected():
        count = 0
        for client in clients:
            try:
                client.ask("list-topic")
                count += 1
            except Gone:
                pass
        return count

    def drain_and_undo():
        clients[:] = [connect_client(a) for _ in range(40)]
        for _ in range(2):
            assert post_when_a_peer_is_alive(a, f"{DRAIN}?seconds=3")[0] == 200
        for _ in range(2):
            assert a.call("DELETE", f"{DRAIN}?seconds=3")[0] == 200
        return count_connected()

    remaining = eventually("the undo comes within the window", drain_and_undo)
    # Waits until the 3 s of the drain have passed on the node's own clock: nobody answers this request, so it times out
    # after 3 s.
    caller = connect_client(a)
    caller.create(topic)
    connect_client(a).subscribe(topic, respond=True)
    with pytest.raises(Refused, match="TIMEOUT"):
        caller.ask("request", topicName=topic, message=1, timeout=3_000)
    assert count_connected() == remaining > 0


def test_a_second_drain_shortens_the_window_and_consoles_stay(two, connect_client):
    a = two[0]
    client = connect_client(a)
    with connect(a.url + CONSOLE) as console:
        console.recv(LIMIT)
        for seconds in (3_600, 0):
            assert post_when_a_peer_is_alive(a, f"{DRAIN}?seconds={seconds}")[1]["data"]["seconds"] == seconds
        assert client.expect_close() == 1012
        console.send('{"id":"1","method":"list-topic"}')
        assert '"ok":true' in console.recv(LIMIT)


def test_wrong_requests_are_refused_and_change_nothing(tmp_path):
    roles = 'roles: {watcher: {monitor: ["#"]}}'
    with Cluster(1, *auth_flags(tmp_path, roles), token=token("root", roles=["admin"])) as cluster:
        node = cluster[0]
        for method, action in (("POST", "drain-node"), ("DELETE", "undrain-node")):
            assert node.call(method, f"{DRAIN}?force=true", token="wrong")[0] == 401
            assert node.call(method, f"{DRAIN}?force=true", token=token("eve", roles=["watcher", "user"]))[0] == 403
            assert node.call(method, f"{DRAIN}?force=true&node=other")[0] == 421
            eventually("it is recorded", lambda: recorded(node, action=action, user="eve", outcome="PERMISSION_DENIED"))
        for query in ("seconds=-1", "seconds=3601", "seconds=soon", "force=yes"):
            assert node.call("POST", f"{DRAIN}?{query}")[0] == 400
        assert node.call("POST", "/api/v1/cluster/leave?node=other")[0] == 421
        assert node.call("GET", DRAIN)[0] == 405
        assert node.call("POST", DRAIN)[0] == 409, "no other node can take the clients"
        assert node.get("/readyz") == "ready\n"
        assert node.call("POST", f"{DRAIN}?force=true&node={node.name}")[0] == 200
        assert node.call("POST", "/api/v1/cluster/leave")[0] == 409
        assert_drained(node)


def test_sigterm_does_not_wait_for_a_long_drain_and_cannot_be_undone(two, connect_client):
    a = two[0]
    client = connect_client(a)
    assert post_when_a_peer_is_alive(a, f"{DRAIN}?seconds=3600")[0] == 200
    wire, stream = raw(a, CONSOLE)
    with wire, stream:  # it does not answer the close frame, so the node waits for it
        a.process.terminate()
        assert close_code(stream) == 1012
        assert a.call("DELETE", DRAIN)[0] == 503
    assert client.expect_close() == 1012
    assert a.process.wait(LIMIT) == 0
    assert a.start().get("/readyz") == "ready\n"


def test_a_drained_node_can_leave(two):
    assert post_when_a_peer_is_alive(two[0], DRAIN)[0] == 200
    eventually("the node leaves", lambda: two[0].call("POST", "/api/v1/cluster/leave")[0] == 200)
    assert two[0].process.wait(LIMIT) == 0


def test_a_node_remains_drained_after_a_failed_leave(two, connect_client, topic):
    """Waits a minute for the timeout of the hand-over."""
    a, b = two.nodes
    client = connect_client(a)
    client.create(topic)
    client.replicate(topic, 1)
    assert post_when_a_peer_is_alive(a, DRAIN)[0] == 200
    wire, stream = raw(a, CONSOLE)
    with wire, stream, ThreadPoolExecutor() as pool:
        leaving = pool.submit(post_when_a_peer_is_alive, a, "/api/v1/cluster/leave")
        assert close_code(stream) == 1012
        b.kill()
        assert a.call("DELETE", DRAIN)[0] == 503
        assert leaving.result()[0] == 503
    assert_drained(a)
    assert a.call("DELETE", DRAIN)[0] == 200
    connect_client(a).publish(topic, 2, ack="stored")

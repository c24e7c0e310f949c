"""Lists, filters and disconnects the clients of a node, over REST and with the `roost` command."""

import subprocess
import urllib.request

import pytest

from cluster import BINARY, LIMIT, Cluster, eventually, living
from live import Gone
from tokens import token

PATH = "/api/v1/connections"


def listed(node, query=""):
    """All connections that match the query. Reads them page by page."""
    found, place = [], ""
    while True:
        data = node.get(f"{PATH}?{query}{place}")["data"]
        found += data["connections"]
        if data["next"] is None:
            return found
        place = f"&from={data['next']}"


def test_a_connection_is_listed_with_its_subscriptions(node, connect_client):
    client = connect_client(node)
    topics = [f"connections/{number:02}" for number in range(12)]
    for topic in topics:
        client.create(topic)
        client.subscribe(topic)
    (connection,) = [each for each in listed(node) if each["session"] == client.session["data"]["sessionId"]]
    assert connection["subscriptions"] == 12
    assert len(connection["topics"]) == 10 and set(connection["topics"]) < set(topics)
    expected = {"user": "", "address": "127.0.0.1", "protocol": "Live", "queuedBytes": 0, "behind": False}
    assert expected.items() <= connection.items()


def test_an_event_stream_is_listed_as_a_connection(node, connect_client, topic):
    connect_client(node).create(topic)
    with urllib.request.urlopen(f"http://{node.front}/events?topics={topic}", timeout=LIMIT):
        (connection,) = [each for each in listed(node) if each["topics"] == [topic]]
        assert (connection["protocol"], connection["address"]) == ("EventStream", "127.0.0.1")
        assert node.call("DELETE", f"{PATH}/{connection['id']}")[0] == 200
        eventually("the stream has ended", lambda: connection["id"] not in [each["id"] for each in listed(node)])


def test_connections_are_paged_and_filtered(guarded, connect_client):
    clients = [connect_client(guarded, token(f"user-{number % 2}", roles=["user"])) for number in range(8)]
    sessions = {client.session["data"]["sessionId"] for client in clients}
    for limit in (1, 3, 1_000):
        found = listed(guarded, f"limit={limit}")
        assert sessions <= {each["session"] for each in found}
        assert len({each["id"] for each in found}) == len(found)
    assert len(listed(guarded, "user=user-1")) == 4
    assert len(listed(guarded, "address=127.0.0.1&user=user-0")) == 4
    assert listed(guarded, "address=192.0.2.1") == []
    for query in ("limit=0", "limit=1001", "address=here", "from=there"):
        assert guarded.call("GET", f"{PATH}?{query}")[0] == 400


def test_disconnecting_one_client_does_not_affect_others(guarded, connect_client):
    client, other = (connect_client(guarded, token(name, roles=["user"])) for name in ("ended", "stays"))
    (connection,) = listed(guarded, "user=ended")
    assert guarded.call("DELETE", f"{PATH}/{connection['id']}")[0] == 200
    with pytest.raises(Gone) as gone:
        client.event()
    assert gone.value.code == 1008
    eventually("it is no longer listed", lambda: not listed(guarded, "user=ended"))
    assert other.ask("list-topic")
    # The node may store the next client in place of the old one, but must give it a different id.
    connect_client(guarded, token("next", roles=["user"]))
    for number in (connection["id"], "0-4294967295-1", "9-0-0", "x"):
        status, answer = guarded.call("DELETE", f"{PATH}/{number}")
        assert (status, answer["error"]["code"]) == (404, "CONNECTION_NOT_FOUND")
    assert len(listed(guarded, "user=next")) == 1


def test_connections_are_sorted_by_load(guarded, connect_client):
    clients = [connect_client(guarded, token(f"sorted-{number}", roles=["user"])) for number in range(4)]
    clients[0].create("connections/sorted")
    for number, client in enumerate(clients):
        for topic in range(number):
            client.subscribe("connections/sorted" if topic == 0 else f"connections/sorted/{topic}/+")
    for _ in range(50):
        clients[1].ask("list-topic", limit=1)

    def first(order, limit=2):
        answer = guarded.get(f"{PATH}?sort={order}&limit={limit}")["data"]
        assert answer["next"] is None
        return answer["connections"]

    assert [each["subscriptions"] for each in first("subscriptions")] == [3, 2]
    assert (first("rate")[0]["user"], first("rate")[0]["rate"] > 0) == ("sorted-1", True)
    assert len(first("queue", 1_000)) == len(listed(guarded))
    for query in ("sort=name", "sort=rate&from=0-0-0"):
        assert guarded.call("GET", f"{PATH}?{query}")[0] == 400


def test_all_connections_of_a_user_are_closed(guarded, connect_client):
    clients = [connect_client(guarded, token("many", roles=["user"])) for _ in range(3)]
    other = connect_client(guarded, token("single", roles=["user"]))
    assert guarded.call("DELETE", PATH)[0] == 400
    assert guarded.call("DELETE", f"{PATH}?user=many", token=token("ann", roles=["user"]))[0] == 403
    assert guarded.call("DELETE", f"{PATH}?user=many")[1]["data"] == {"user": "many", "disconnected": 3}
    for client in clients:
        with pytest.raises(Gone):
            client.event()
    assert other.ask("list-topic")


def test_disconnecting_a_user_warns_about_a_dead_node():
    with Cluster(2) as cluster:
        first, dead = cluster
        dead.kill()
        eventually("the node is declared dead", lambda: dead.name not in living(first))
        command = [BINARY, "disconnect", "--user", "eve", "--url", f"http://{first.front}"]
        result = subprocess.run(command, check=True, capture_output=True, text=True, timeout=LIMIT)
        assert f"{dead.name} is down or cut off" in result.stderr


def test_the_command_line_reaches_every_node(three, connect_client):
    for node in three:
        connect_client(node).create(f"connections/at/{node.name}")

    def roost(*arguments):
        command = [BINARY, *arguments, "--url", f"http://{three[0].front}"]
        return subprocess.run(command, check=True, capture_output=True, text=True, timeout=LIMIT).stdout

    title, *lines = roost("connections", "--all", "--sort", "subscriptions").splitlines()
    assert title.split()[:2] == ["NODE", "ID"]
    assert {line.split()[0] for line in lines} == {"node-1", "node-2", "node-3"}
    assert roost("disconnect", "--user", "nobody").splitlines() == [f"node-{n}: 0 disconnected" for n in (1, 2, 3)]
    assert "PUBLISHED/S" in roost("top", "--hour")


def test_only_users_who_may_monitor_see_connections(guarded):
    user = token("ann", roles=["user"])
    assert guarded.call("GET", PATH, token=user)[0] == 403
    assert guarded.call("DELETE", f"{PATH}/0-0-1", token=user)[0] == 403


def test_the_command_line_lists_and_disconnects(guarded, connect_client):
    def roost(*arguments):
        flags = ["--url", f"http://{guarded.front}", "--token", guarded.token]
        return subprocess.run([BINARY, *arguments, *flags], check=False, capture_output=True, text=True, timeout=LIMIT)

    client = connect_client(guarded, token("worker", roles=["user"]))
    title, line = roost("connections", "--user", "worker").stdout.splitlines()
    assert title.split()[:4] == ["ID", "USER", "ADDRESS", "PROTOCOL"]
    assert line.split()[1:4] == ["worker", "127.0.0.1", "Live"]
    assert roost("disconnect", line.split()[0]).returncode == 0
    with pytest.raises(Gone):
        client.event()
    assert roost("disconnect", line.split()[0]).returncode == 1

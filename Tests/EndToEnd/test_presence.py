"""Tests presence: all nodes list the same members, even after many joins and leaves. The members that were connected to
a dead node disappear."""

import json
import random
import time
from collections import Counter
from contextlib import ExitStack, closing

from websockets.sync.client import connect

from cluster import eventually
from live import LIMIT
from test_costly_requests import ask_all
from wire import Wire

ROOM = "room"


def members(client, topic=ROOM):
    """The members that the client's node lists, as connection ids."""
    return {member["connection"] for member in client.ask("presence", topicName=topic)["members"]}


def session(client):
    return client.session["data"]["sessionId"]


def next_presence(client):
    """Returns the next presence event as (event, connection)."""
    while (frame := client.other(LIMIT))["type"] != "presence":
        pass
    return frame["event"], frame["data"]["connection"]


def test_members_see_each_other_across_nodes(three, connect_client, topic):
    one, two, three_ = (connect_client(node) for node in three.nodes)
    one.create(topic)
    three.await_equal_vectors()
    one.subscribe(topic, presence=True)
    assert next_presence(one) == ("join", session(one))
    eventually("the second node lists the member", lambda: members(two, topic) == {session(one)})
    two.subscribe(topic, presence=True)
    assert next_presence(one) == next_presence(two) == ("join", session(two))
    two.ask("set-presence", topicName=topic, state={"mood": "busy"})
    assert next_presence(one) == next_presence(two) == ("update", session(two))
    expected = [("node-1", session(one), None), ("node-2", session(two), {"mood": "busy"})]

    def listed():
        members = three_.ask("presence", topicName=topic)["members"]
        return [(each["node"], each["connection"], each.get("state")) for each in members]

    eventually("the third node lists both with their current state", lambda: listed() == expected)
    two.ask("typing", topicName=topic)
    frame = one.other()
    assert (frame["type"], frame["event"], frame["data"]["connection"]) == ("typing", "start", session(two))
    two.ask("unsubscribe", topicName=topic)
    assert next_presence(one) == ("leave", session(two))
    one.close()
    eventually("no member is left", lambda: not members(three_, topic))


def test_members_of_a_dead_node_are_removed(fresh_three, connect_client):
    clients = [connect_client(node) for node in fresh_three.nodes]
    clients[0].create(ROOM)
    fresh_three.await_equal_vectors()
    for client in clients:
        client.subscribe(ROOM, presence=True)
    everybody = {session(each) for each in clients}
    for client in clients:
        eventually("all are listed", lambda: members(client) == everybody)
    fresh_three[2].kill()
    for client in clients[:2]:
        while next_presence(client) != ("leave", session(clients[2])):
            pass
        assert members(client) == everybody - {session(clients[2])}
    fresh_three[2].start()
    again = connect_client(fresh_three[2])
    again.subscribe(ROOM, presence=True)
    for client in (*clients[:2], again):
        eventually("all are listed", lambda: members(client) == {session(each) for each in (*clients[:2], again)})


def test_the_list_is_correct_after_ten_thousand_joins_and_leaves_and_a_killed_node(fresh_three, connect_client):
    draw = random.Random(7)
    cluster = fresh_three
    crowd = {node: [connect_client(node, compression=None) for _ in range(8)] for node in cluster.nodes}
    observer = crowd[cluster[0]][0]
    observer.create(ROOM)
    cluster.await_equal_vectors()
    observer.subscribe(ROOM, presence=True)
    present, changes = {observer}, 0
    bursts, resumes_at = Counter(), {}

    def pace(client):
        """A client may make 100 changes per second. So it rests for a second after 8 bursts of up to 11 changes."""
        bursts[client] += 1
        if bursts[client] % 8 == 0:
            client.ask("list-topic")  # waits until earlier requests are processed
            resumes_at[client] = time.monotonic() + 1.1

    def churn(count):
        nonlocal changes
        clients = [each for node in cluster.running() for each in crowd[node] if each is not observer]
        for _ in range(count // 10):
            time.sleep(max(0, min(resumes_at.get(each, 0) for each in clients) - time.monotonic()))
            client = draw.choice([each for each in clients if resumes_at.get(each, 0) <= time.monotonic()])
            for _ in range(10):
                going = client in present
                attributes = {"topicName": ROOM} if going else {"topicName": ROOM, "presence": True}
                client.send({"method": "unsubscribe" if going else "subscribe", "attributes": attributes})
                (present.discard if going else present.add)(client)
                changes += 1
            if draw.random() < 0.5:  # end in the opposite state half of the time
                going = client in present
                attributes = {"topicName": ROOM} if going else {"topicName": ROOM, "presence": True}
                client.ask("unsubscribe" if going else "subscribe", **attributes)
                (present.discard if going else present.add)(client)
                changes += 1
            pace(client)

    churn(5_000)
    victim = cluster[2]
    victim.kill()
    present.difference_update(crowd[victim])
    churn(2_500)
    victim.start()
    crowd[victim] = [connect_client(victim, compression=None) for _ in range(8)]
    churn(2_500)
    assert changes >= 10_000
    for node in cluster.nodes:
        for client in crowd[node]:
            client.ask("list-topic")  # waits until earlier requests are processed
    expected = {session(each) for each in present}
    for node in cluster.nodes:
        asker = crowd[node][0]
        eventually(f"{node.name} lists the members", lambda: members(asker) == expected)
    # The members according to the events that the observer received.
    account = set()
    while account != expected or not observer.others.empty():
        frame = observer.other()
        if frame.get("type") == "presence":
            who = frame["data"]["connection"]
            if frame["event"] == "join":
                assert who not in account, f"{who} joined twice"
                account.add(who)
            elif frame["event"] == "leave":
                assert who in account, f"{who} left without being there"
                account.discard(who)


def test_a_member_list_is_never_older_than_the_events_before_it(node, connect_client, topic):
    """The race needs clients on several event loops. `ControlDriverTests` forces it."""

    def send(name, method, **attributes):
        sockets[name].send(json.dumps({"id": 1, "method": method, "attributes": {"topicName": name, **attributes}}))

    with ExitStack() as stack:
        sockets = {f"{topic}/{number}": stack.enter_context(connect(f"{node.url}/live")) for number in range(8)}
        for name, socket in sockets.items():
            connect_client(node).create(name)
            send(name, "subscribe", presence=True)
            while json.loads(socket.recv(LIMIT))["type"] != "presence":
                pass
        for state in range(400):
            for name in sockets:
                send(name, "presence")
                send(name, "set-presence", state=state)
            for socket in sockets.values():
                frames = [json.loads(socket.recv(LIMIT)) for _ in range(3)]
                first, last = (each for each in frames if each.get("method") != "set-presence")
                assert first["type"] == "response" or last["data"]["members"][0].get("state") == state
            time.sleep(0.011)  # a client may change its state 100 times per second


def test_a_long_list_reaches_a_restarted_node_and_is_removed_with_its_own_node(fresh_three):
    owner, restarted, _ = fresh_three.nodes
    rooms = [f"rooms/{number}" for number in range(1_000)]

    def await_entries(count):
        for node in fresh_three.running():
            if node is not owner:
                eventually(f"{node.name} has {count}", lambda: node.metric("roost_presences", at="peers") == count)

    with ExitStack() as stack:
        wires = [stack.enter_context(closing(Wire(owner))) for _ in range(9)]
        ask_all(wires[0], "create-topic", [{"topicName": room} for room in rooms])
        for wire in wires:
            ask_all(wire, "subscribe", [{"topicName": room, "presence": True} for room in rooms])
        restarted.stop()
        restarted.start()
        await_entries(len(wires) * len(rooms))
        owner.kill()
        await_entries(0)

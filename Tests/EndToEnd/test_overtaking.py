"""While an event loop works off a burst, later messages must not overtake a join or a revocation."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import cent
import pytest

from centrifugo import Raw, api, flags, signed
from cluster import LIMIT, Cluster
from live import live
from tokens import auth_flags, token
from wire import Wire

ADMIN = token("root", ["admin"])
COSTLY, SECRETS, MARKS = "plain:costly", "closed:secrets", "plain:marks"


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def start(stack, folder, loops):
    settings = auth_flags(folder, f"loops: {loops}\n")
    return stack.enter_context(Cluster(1, *flags(folder), *settings, token=ADMIN))[0]


def loop_of(session):
    return session.split(".")[0]


def client_of_each_loop(stack, node):
    clients = {}
    while len(clients) < 2:
        client = stack.enter_context(live(node, token=ADMIN))
        clients[loop_of(client.session["data"]["sessionId"])] = client
    return sorted(clients.items())


def add_costly_subscribers(stack, node, loop=None):
    """Each subscriber has its own filter, so the loop must check every message for each of them."""
    count = 0
    while count < 250:
        wire = stack.enter_context(closing(Wire(node, token=ADMIN)))
        wire.say("ping", id=1)
        frames = []
        while len(frames) < 2:
            frames += wire.receive()
        if loop in (None, loop_of(json.loads(frames[0])["data"]["sessionId"])):
            wire.say("subscribe", id=2, topicName=COSTLY, filters={"number": count})
            wire.answer(2)
            count += 1


def burst_and_change_a_topic(client):
    for _ in range(40):
        client.ask_for(100, "publish", topicName=[COSTLY] * 100, message={"number": -1})
    client.create("new")


def listener(stack, node, user):
    client = Raw(node, max_queue=None)
    stack.callback(client.socket.close)
    client.ask("connect", token=signed(user))
    client.ask("subscribe", channel=MARKS)
    client.ask("subscribe", channel=SECRETS, token=signed(user, channel=SECRETS))
    # This command waits until the subscription is live. Its result does not matter.
    client.ask("presence", channel=SECRETS)
    return client


def revoke_and_publish(server, user):
    server.unsubscribe(cent.UnsubscribeRequest(user=user, channel=SECRETS))
    server.publish(cent.PublishRequest(channel=SECRETS, data=f"secret from {user}"))
    server.publish(cent.PublishRequest(channel=MARKS, data=f"mark for {user}"))


def assert_no_secret(client, user):
    while f"mark for {user}" not in (frame := json.dumps(client.frame())):
        assert f"secret from {user}" not in frame and '"close"' not in frame


def test_a_new_group_gets_the_messages_after_its_first_join(stack, tmp_path):
    node = start(stack, tmp_path, loops=2)
    (busy, bystander), (_, worker) = client_of_each_loop(stack, node)
    for topic in (COSTLY, "jobs"):
        worker.create(topic)
    add_costly_subscribers(stack, node, busy)
    # The name of a group decides which loop runs it. A connection can join only one group of a topic.
    members = [client_of_each_loop(stack, node)[1][1] for _ in range(8)]
    burst_and_change_a_topic(worker)
    for number, member in enumerate(members):
        member.ask("subscribe", topicName="jobs", group=f"group{number}", ack=False)
    worker.publish("jobs", "first")
    bystander.subscribe("jobs")
    worker.publish("jobs", "second")
    for member in members:
        while (frame := member.events.get(timeout=LIMIT))["type"] != "event":
            pass
        assert frame["data"] == "first"


@pytest.mark.parametrize("busy", [0, 1])
def test_a_busy_loop_does_not_delay_a_revocation(stack, tmp_path, busy):
    node = start(stack, tmp_path, loops=2)
    loops = client_of_each_loop(stack, node)
    publisher = loops[1 - busy][1]
    publisher.create(COSTLY)
    add_costly_subscribers(stack, node, loops[busy][0])
    users = ["eve", "mallory"]
    clients = [listener(stack, node, user) for user in users]
    # Consecutive connections go to different loops, so one of the backends is on the idle loop.
    servers = [stack.enter_context(api(node)) for _ in users]
    for server in servers:
        server.publish(cent.PublishRequest(channel=MARKS, data="hello"))
    burst_and_change_a_topic(publisher)
    with ThreadPoolExecutor() as pool:
        list(pool.map(revoke_and_publish, servers, users))
    for client, user in zip(clients, users):
        assert_no_secret(client, user)


@pytest.mark.parametrize("last", ["send", "unsubscribe", "connect"])
def test_postponed_requests_do_not_delay_a_revocation(stack, tmp_path, last):
    node = start(stack, tmp_path, loops=1)
    client = listener(stack, node, "eve")
    client.ask("publish", channel=COSTLY, data=0)
    add_costly_subscribers(stack, node)
    # Each `send` makes the rest of the frame wait until the messages before it are delivered.
    publish = {"id": 2, "publish": {"channel": COSTLY, "data": {"number": -1}}}
    commands = ([publish] * 30 + [{"send": {}}]) * 30
    # After `unsubscribe` or a second `connect`, the node counts the subscription as ended or the connection as closed.
    commands.append({"id": 3, last: {"channel": SECRETS}})
    with api(node) as server:
        server.publish(cent.PublishRequest(channel=MARKS, data="hello"))
        client.socket.send("\n".join(json.dumps(each, separators=(",", ":")) for each in commands))
        while (frame := client.frame()).get("id") != 2:
            assert "close" not in frame
        revoke_and_publish(server, "eve")
    while "mark for eve" not in (frame := json.dumps(client.frame())) and '"close"' not in frame:
        assert "secret from eve" not in frame

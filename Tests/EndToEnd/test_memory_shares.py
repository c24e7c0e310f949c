"""A small node refuses new topics, table rows and messages before they fill its memory."""

import base64
import json
import os
import resource
import time
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest

from bystanders import MEBIBYTE, memory
from cluster import Cluster, eventually
from crowd import evicted
from live import Refused, live
from mqtt import DISCONNECT, Client
from test_costly_requests import ask_all
from test_floods import frames, send_together
from test_sql_workers import live_query, one_node, worker_of
from tokens import PASSWORD, auth_flags, login_flags, token
from wire import Wire, masked

EVE, ADA, ROOT = token("eve", ["user"]), token("ada", ["user"]), token("root", ["admin"])
MEMORY = 128 * MEBIBYTE
BATCH = 500


@pytest.fixture
def node(request, tmp_path, monkeypatch):
    limit = getattr(request, "param", MEMORY)
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1, *auth_flags(tmp_path, f"limits: {{memory-bytes: {limit}}}\n"), token=ROOT) as cluster:
        yield cluster[0]


def fill(node, user, method, attributes):
    """Repeats a request with a new number for `%d`, until the node says that it has no room. Returns that error."""
    request = json.dumps({"id": 1, "method": method, "attributes": attributes})
    reply_count = BATCH * len(attributes["topicName"].split(","))
    with closing(Wire(node, token=user)) as wire:
        for first in range(0, MEMORY // 1_000, BATCH):
            numbers = range(first, first + BATCH)
            wire.socket.sendall(b"".join(masked(0x81, (request % number).encode()) for number in numbers))
            replies = []
            while len(replies) < reply_count:
                replies += [reply for reply in wire.receive() if '"ok":' in reply]
            for reply in replies:
                if "limits.memory-bytes" in reply:
                    return reply
    pytest.fail("the node has accepted everything")


def test_topics_cannot_fill_the_memory(node):
    assert "delete unused topics" in fill(node, EVE, "create-topic", {"topicName": "eve-%d"})
    with live(node, EVE) as eve, live(node, ADA) as ada:
        eve.publish("eve-0", "existing topics work")
        ada.create("others-have-room")
    assert "delete unused topics" in fill(node, ROOT, "create-topic", {"topicName": "root-%d"})


@pytest.mark.parametrize("node", [8 * MEMORY], indirect=True)
def test_changing_a_topic_takes_little_memory(node):
    count = 80_000  # enough to fill the caches of recent records before the measurement

    def ask_for_each_topic(method, **attributes):
        request = json.dumps({"id": 1, "method": method, "attributes": {"topicName": "eve-%d", **attributes}})
        with closing(Wire(node, token=EVE)) as wire:
            for first in range(0, count, BATCH):
                wire.write_all(request % number for number in range(first, first + BATCH))

    ask_for_each_topic("create-topic")
    before = memory(node)
    ask_for_each_topic("set-topic", permission=16_256)
    eventually("a change takes less than 450 bytes", lambda: memory(node) - before < 450 * count)


def test_rows_cannot_fill_the_memory(node):
    with live(node, EVE) as eve, live(node, ADA) as ada:
        eve.create("eve", kind="table")
        assert "delete unused tables" in fill(node, EVE, "publish", {"topicName": "eve", "key": "%d", "message": 1})
        with pytest.raises(Refused, match="table rows"):
            eve.publish("eve", 1, key="new")
        eve.publish("eve", "existing rows work", key="0")
        ada.create("ada", kind="table")
        ada.publish("ada", "others have room", key="0")


@pytest.mark.parametrize("node", [48 * MEBIBYTE], indirect=True)
def test_old_versions_of_rows_cannot_fill_the_memory(node):
    tables = [f"table-{number}" for number in range(BATCH)]
    request = json.dumps({"id": 1, "method": "publish", "attributes": {"topicName": "%s", "key": "k", "message": 1}})
    writes = b"".join(masked(0x81, (request % name).encode()) for name in tables)
    with closing(Wire(node, token=EVE)) as wire:
        for name in tables:
            wire.say("create-topic", id="create", topicName=name, kind="table")
            wire.answer("create")
        for _ in range(800):
            wire.socket.sendall(writes)
            reply_count = 0
            while reply_count < BATCH:
                reply_count += len(wire.receive())
            assert memory(node) < 64 * MEBIBYTE, "a container would kill the node"


@pytest.mark.parametrize("node", [8 * MEMORY], indirect=True)
@pytest.mark.parametrize("kind", ["stream", "table"])
def test_a_page_of_history_counts_the_memory_of_headers_and_readers(node, kind):
    """Each message takes over 10 KB of memory, although its payload is tiny."""
    names = [f"{number:x}" for number in range(250)]
    extra = {"headers": dict.fromkeys(names, "a")} if kind == "stream" else {"readers": {"users": ["eve", *names]}}
    with live(node, EVE) as eve:
        eve.create("eve", kind=kind)
        for number in range(200):
            eve.publish("eve", number, key=str(number), ack="stored", **extra)
        assert 0 < len(eve.ask("history", topicName="eve", limit=1_000)["messages"]) < 100
        assert [message["offset"] for message in eve.history("eve")] == list(range(1, 201))


def fragment_heap(wires, size):
    """Subscribes with filters of about `size` bytes, and keeps only every eighth subscription."""
    names = [f"{size}/{number}/+" for number in range(2_000_000 // size)]
    for wire in wires:
        for number, name in enumerate(names):
            wire.say("subscribe", topicName=name, filters={"a": str(number).rjust(size - 80)})
        wire.say("list-topic", id="subscribed")
        wire.answer("subscribed")
    for wire in wires:
        wire.say("unsubscribe", topicName=[name for number, name in enumerate(names) if number % 8])
        wire.say("list-topic", id="unsubscribed")
        wire.answer("unsubscribed")


@pytest.mark.parametrize("node", [48 * MEBIBYTE], indirect=True)
def test_a_fragmented_heap_counts_as_used_memory(node):
    with ExitStack() as stack:
        wires = [stack.enter_context(closing(Wire(node, token=EVE))) for _ in range(6)]
        with suppress(OSError, AssertionError):  # the node may close the connections before the end
            for size in 3_584, 2_560, 1_792, 1_280, 896:
                fragment_heap(wires, size)
        eventually("the node has closed a connection", lambda: evicted(node) > 0)


def accepts(client, topic):
    try:
        client.publish(topic, 1)
    except Refused:
        return False
    return True


@pytest.mark.parametrize("node", [48 * MEBIBYTE], indirect=True)
def test_stored_messages_cannot_fill_the_memory(node):
    def has_room():
        """Only the latest report counts: the index can cross its limit several times while it fills."""
        log = node.log.read_text()
        return log.rfind("has room again") > log.rfind("has used up its share")

    topics = [f"eve-{number}" for number in range(10)]
    with live(node, EVE) as eve, live(node, ADA) as ada:
        for topic in topics:
            eve.create(topic)
        ada.create("ada")
        attributes = {"topicName": ",".join(topics), "messageId": "%d", "message": 1}
        assert "shorten the retention" in fill(node, EVE, "publish", attributes)
        ada.publish("ada", "others have room")
        for topic in topics[1:]:
            eve.ask("destroy-topic", topicName=topic)
        eventually("the index has room again", has_room)
        for number in range(100):
            eve.publish(topics[0], number)


@pytest.mark.parametrize("node", [48 * MEBIBYTE], indirect=True)
def test_flooding_the_topics_of_another_user_does_not_block_that_user(node):
    topics = [f"ada-{number}" for number in range(10)]
    with live(node, ADA) as ada, live(node, token("bob", ["user"])) as bob:
        for topic in [*topics, "private"]:
            ada.create(topic)
        attributes = {"topicName": ",".join(topics), "messageId": "%d", "message": 1}
        refusal = fill(node, EVE, "publish", attributes)
        for number in range(100):
            ada.publish("private", number)
            bob.publish(topics[0], number)
        assert "your daily share" in refusal


@pytest.mark.parametrize("node", [96 * MEBIBYTE], indirect=True)
def test_a_refused_message_does_not_replace_the_retained_one(node):
    topics = [f"eve-{number}" for number in range(10)]
    with live(node, EVE) as eve:
        for topic in topics:
            eve.create(topic)
    with closing(Client(node, password=EVE)) as client:
        assert client.publish(topics[0], b"first", retain=True) == 0
    fill(node, EVE, "publish", {"topicName": ",".join(topics), "messageId": "%d", "message": 1})
    accepted = b"first"
    with closing(Client(node, password=EVE)) as client:
        # The share returns slowly, so a few messages can still be accepted.
        for payload in (b"%d" % number for number in range(100)):
            client.send(client.packets.publish(topics[0], payload, 1, retain=True))
            if client.read()[0] == DISCONNECT:
                break
            accepted = payload
        else:
            pytest.fail("the node has accepted everything")
    with closing(Client(node, password=EVE)) as client:
        assert client.subscribe(topics[0]) == 0 and client.message().payload == accepted


@pytest.mark.parametrize("node", [96 * MEBIBYTE], indirect=True)
def test_one_user_cannot_fill_the_index_for_everybody(node):
    def request(method, **attributes):
        return json.dumps({"id": 1, "method": method, "attributes": attributes})

    topics = [f"shared-{number}" for number in range(20)]
    with live(node, ROOT) as root, live(node, ADA) as ada, closing(Wire(node, token=EVE)) as eve:
        for topic in topics:
            root.create(topic)
        ada.create("ada")
        attributes = {"topicName": ",".join(topics), "messageId": "%d", "message": 1}
        assert "shorten the retention" in fill(node, EVE, "publish", attributes)
        for first in range(0, 9_000, BATCH):
            tables = [f"table-{number}" for number in range(first, first + BATCH)]
            eve.write_all(request("create-topic", topicName=name, kind="table") for name in tables)
            eve.write_all(request("publish", topicName=name, key="k", message=1, ack="stored") for name in 2 * tables)
        ada.publish("ada", "others have room")


def end_shortage(peer, full_node):
    """Kills the node that is short of memory, and waits until its peer has ended the limits."""

    def has_ended():
        log = peer.log.read_text()
        return log.rfind("no other node reports a shortage") > log.rfind("another node is above")

    full_node.kill()
    eventually("the shortage ends with the node", has_ended)


def test_a_full_node_makes_its_peers_limit_their_clients(tmp_path):
    """The second node has less memory than the first. A fragmented heap has the same effect."""
    cluster = Cluster(2, *auth_flags(tmp_path, "loops: 1\n"), token=ROOT)
    large, small = cluster.nodes
    large.flags += ["--limits-memory-bytes", str(1_024 * MEBIBYTE)]
    small.flags += ["--limits-memory-bytes", str(48 * MEBIBYTE)]
    with cluster, live(large, EVE) as eve, live(large, ADA) as ada:
        topics = [f"stream-{number}" for number in range(10)]
        for topic in topics:
            eve.create(topic)
        eve.create("table", kind="table")
        assert "a node is short of memory" in fill(large, EVE, "create-topic", {"topicName": "%0220d"})
        assert f"names={small.name}" in large.log.read_text()
        with pytest.raises(Refused, match="a node is short of memory"):
            eve.publish("table", 1, key="new")
        with pytest.raises(Refused, match="a node is short of memory"):
            eve.ask("open-consumer", consumer="new", expiry=60_000)
        assert "another node is short of memory" in fill(large, EVE, "subscribe", {"topicName": "wild/%d/+"})
        attributes = {"topicName": ",".join(topics), "messageId": "%d", "message": 1}
        assert "shorten the retention" in fill(large, EVE, "publish", attributes)

        ada.create("ada")
        ada.subscribe("ada/+")
        ada.publish("ada", "others have room")
        end_shortage(large, small)
        eventually("the index has room again", lambda: accepts(eve, topics[0]))
        eve.publish("table", 1, key="new")


def test_a_node_far_above_its_limit_has_the_busiest_user_suspended(tmp_path):
    """The first node has so much memory that its allowances cannot protect the second."""
    cluster = Cluster(2, *auth_flags(tmp_path, "loops: 1\n"), token=ROOT)
    large, small = cluster.nodes
    large.flags += ["--limits-memory-bytes", str(16_384 * MEBIBYTE)]
    small.flags += ["--limits-memory-bytes", str(48 * MEBIBYTE)]
    with cluster, live(large, EVE) as eve, live(large, ADA) as ada:
        for client, table in ((eve, "eve"), (ada, "ada")):
            client.create(table, kind="table")
            client.publish(table, 1, key="old")
        assert "the busiest users" in fill(large, EVE, "create-topic", {"topicName": "%0220d"})
        eventually("the node names the user", lambda: "user=eve" in large.log.read_text())
        with pytest.raises(Refused, match="the busiest users"):
            eve.publish("eve", 2, key="new")
        eve.publish("eve", "an update is not a change", key="old")
        eve.ask("destroy-topic", topicName="%0220d" % 0)
        ada.publish("ada", "others can make changes", key="new")

        end_shortage(large, small)
        eve.publish("eve", 2, key="new")


@pytest.mark.parametrize("node", [3 * MEMORY], indirect=True)
def test_a_full_cache_of_message_ids_does_not_grow(node):
    """With this much memory, the cache holds exactly as many ids as fit into its hash table."""
    count = 3 * 2**16
    attributes = {"topicName": "eve", "message": 1, "messageId": "%d"}
    request = json.dumps({"id": 1, "method": "publish", "attributes": attributes})
    with live(node, EVE) as eve, closing(Wire(node, token=EVE)) as wire:
        eve.create("eve")
        for first in range(0, count, 512):
            wire.write_all(request % number for number in range(first, first + 512))
        before = memory(node, "RssAnon")
        eve.publish("eve", 1, messageId="one more")
        eventually("the node has hardly grown", lambda: memory(node, "RssAnon") < before + 12 * MEBIBYTE)


def test_the_size_of_log_files_depends_on_the_memory(node):
    """A compaction builds a whole file in memory."""
    with live(node, EVE) as eve:
        eve.create("eve")
        for _ in range(20):
            eve.publish("eve", "x" * 1_000_000, ack="stored")
    assert max(file.stat().st_size for file in node.data.glob("log-*.roost")) <= MEMORY // 8


def test_the_size_of_collected_responses_depends_on_the_memory(node):
    with live(node, EVE) as eve:
        eve.create("eve")
        for _ in range(10):
            eve.publish("eve", "x" * 1_000_000, ack="stored")
        reads = [{"id": 1, "method": "history", "attributes": {"topicName": "eve", "limit": 1}}] * 10
        assert sum(response["ok"] for response in eve.ask("batch", messages=reads)) == 8
    fields = " ".join(f'a{number}: history(topic: "eve", last: 1) {{ messages {{ data }} }}' for number in range(5))
    _, answer = node.call("POST", "/graphql", {"query": f"{{ {fields} }}"}, token=EVE)
    assert f"larger than {4 * MEBIBYTE} bytes" in answer["errors"][0]["message"]
    with closing(Wire(node, "/api/v1/stream", token=EVE)) as wire:
        send_together(wire, [{"type": "query", "id": "1", "payload": {"sql": "SELECT _value FROM eve"}}])
        assert "larger than 8 MiB" in json.dumps(next(frame for frame in frames(wire) if frame.get("id") == "1"))[:999]


@pytest.mark.parametrize("node", [96 * MEBIBYTE], indirect=True)
def test_a_confirmation_that_does_not_fit_in_memory_is_not_built(node):
    """RustyDB joins the replies to all wildcards. Each of them would fit."""
    with closing(Wire(node, token=EVE)) as wire:
        names = [f"{number % 100}/{number}".ljust(255, '"') for number in range(17_000)]
        ask_all(wire, "create-topic", [{"topicName": name} for name in names])
    now = (int(time.time() * 1_000) << 16).to_bytes(8, "big")
    since = {f"{base64.urlsafe_b64encode(os.urandom(8) + now).decode()[:22]}.1": 2**53 - 2 for _ in range(16)}
    wildcards = [f"{number}/#" for number in range(100)]
    with closing(Wire(node, "/api/v1/stream", token=EVE)) as wire:
        send_together(wire, [{"type": "subscribe", "id": 1, "payload": {"topics": wildcards[:5], "since": since}}])
        assert len(next(frames(wire))["payload"]["cursor"]) == 850
        assert evicted(node) == 0
        sent = node.metric("roost_bytes_sent_total")
        send_together(wire, [{"type": "subscribe", "id": 2, "payload": {"topics": wildcards, "since": since}}])
        eventually("the connection is closed", lambda: evicted(node) == 1)
    assert node.metric("roost_bytes_sent_total") - sent < MEBIBYTE


def test_the_number_of_pusher_channels_depends_on_the_memory(tmp_path):
    settings = f"loops: 1\nlimits: {{memory-bytes: {MEMORY}}}\npusher:\n  2: {{key: shop, secret: secret}}\n"
    with Cluster(1, *auth_flags(tmp_path, settings), token=ROOT) as (node,), ExitStack() as stack:
        replies = []
        for first in range(0, 17_000, BATCH):
            wire = stack.enter_context(closing(Wire(node, "/app/shop?protocol=7")))
            names = [f"channel-{number}" for number in range(first, first + BATCH)]
            send_together(wire, [{"event": "pusher:subscribe", "data": {"channel": name}} for name in names])
            while len(replies) < first + BATCH:
                replies += [reply for reply in wire.receive() if "subscription_" in reply]
        assert sum("subscription_succeeded" in reply for reply in replies) == MEMORY // 8_192


@pytest.mark.parametrize("node", [2 * MEMORY], indirect=True)
def test_queue_groups_on_memory_topics_cannot_fill_the_memory(node):
    """The member does not read, so 324 MB of messages wait for it."""
    topics = [f"jobs-{number}" for number in range(180)]
    with closing(Wire(node, token=EVE)) as publisher, closing(Wire(node, token=EVE, buffer=4_096)) as member:
        for topic in topics:
            publisher.say("create-topic", id="create", topicName=topic, durability="memory")
            publisher.answer("create")
            member.say("subscribe", id="join", topicName=topic, group="g")
            member.answer("join")
        for topic in 2 * topics:
            publisher.say("publish", id="publish", topicName=topic, message="x" * 900_000)
            publisher.answer("publish")
            assert memory(node) < 2 * MEMORY


@pytest.mark.parametrize("node", [48 * MEBIBYTE], indirect=True)
def test_the_number_of_queue_groups_depends_on_the_memory(node):
    topics = [f"jobs-{number}" for number in range(256)]
    with ExitStack() as stack:
        eve, *members = [stack.enter_context(live(node, EVE)) for _ in range(5)]
        for topic in topics:
            eve.create(topic)
            for number, member in enumerate(members):
                member.subscribe(topic, group=f"g{number}")
        with pytest.raises(Refused, match="at most 1024 groups"):
            eve.subscribe(topics[0], group="new")


def test_the_memory_of_queries_depends_on_the_memory_of_the_node(node):
    def sort(megabytes):
        numbers = f"WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {100 * megabytes})"
        return node.call("POST", "/api/v1/query", {"sql": f"{numbers} SELECT i FROM n ORDER BY randomblob(10000)"})

    assert sort(2)[0] == 200
    assert "16 MiB for one query" in str(sort(20)[1])


def inflate(pid, size):
    """Adds `size` bytes to the memory of a process without its knowledge. Rewrites its read-only pages with the same
    content, so that the process gets private copies of them. Does the same with the unused parts of threads' stacks."""
    guard_end = None
    with open(f"/proc/{pid}/mem", "r+b", buffering=0) as file:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            addresses, rights, *_, name = line.split()
            start, end = (int(address, 16) for address in addresses.split("-"))
            if rights == "---p":
                guard_end = end
            # A stack grows down towards its guard page.
            is_stack = rights == "rw-p" and start == guard_end and end - start == 8 * MEBIBYTE
            if is_stack:
                end -= MEBIBYTE
            if is_stack or (rights in ("r--p", "r-xp") and name.startswith("/")):
                size -= os.pwrite(file.fileno(), os.pread(file.fileno(), min(size, end - start), start), start)
    if size and resource.getrlimit(resource.RLIMIT_STACK)[0] != 8 * MEBIBYTE:
        pytest.skip("the process has too few spare pages; this test needs `ulimit -s 8192`")
    assert size == 0


def test_a_query_is_killed_if_it_and_the_node_together_fill_the_memory():
    with one_node("--limits-memory-bytes", str(48 * MEBIBYTE)) as node, live_query(node) as receive:
        inflate(worker_of(node), 25 * MEBIBYTE)
        inflate(node.process.pid, 35 * MEBIBYTE)
        assert "too much memory" in receive()["data"]


@pytest.mark.parametrize("limit, used", [(40, 48), (128, 133)])
def test_a_full_node_checks_no_passwords(tmp_path, monkeypatch, limit, used):
    monkeypatch.setenv("ROOST_LOOPS", "8")  # `inflate` needs their stacks.
    flags = [*login_flags(tmp_path, "ada"), "--limits-memory-bytes", str(limit * MEBIBYTE)]
    login = "POST", "/api/v1/auth/login", {"username": "ada", "password": PASSWORD}
    with Cluster(1, *flags, token=ROOT) as cluster:
        inflate(cluster[0].process.pid, used * MEBIBYTE - memory(cluster[0]))
        status, answer = cluster[0].call(*login)
        assert status == 429 and "short of memory" in str(answer)


@pytest.mark.parametrize("method", ["subscribe", "consume"])
def test_one_user_cannot_send_the_peers_wildcards_at_any_rate(tmp_path, method):
    """With these settings, the burst is 1,024 wildcards, and 128 more are allowed every second."""
    flags = auth_flags(tmp_path, f"loops: 8\nlimits: {{memory-bytes: {128 * MEBIBYTE}}}\n")
    with Cluster(3, *flags, token=ROOT) as cluster, closing(Wire(cluster[0], token=EVE)) as eve:
        eve.say("open-consumer", id="open", consumer="eve", expiry=0)
        eve.answer("open")
        replies, start = [], time.monotonic()
        for end in range(100, 3_001, 100):
            for number in range(end - 100, end):
                eve.say(method, id=1, topicName=f"{number}/#")
            while len(replies) < end:
                replies += [reply for reply in eve.receive() if '"ok":' in reply]
        refusals = [json.loads(reply)["code"] for reply in replies if '"ok":false' in reply]
        assert 1_024 <= len(replies) - len(refusals) <= 1_026 + 128 * (time.monotonic() - start)
        assert set(refusals) <= {"RATE_LIMIT_EXCEEDED" if method == "subscribe" else "INTERNAL_ERROR"}
        # The node gives new connections to its loops in turn.
        for number in range(8):
            with live(cluster[0], ADA) as ada:
                ada.subscribe(f"ada/{number}/#")

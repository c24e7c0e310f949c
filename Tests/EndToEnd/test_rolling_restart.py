"""Restarts nodes one after another under load. Some tests also upgrade the wire version, which is the version of the
protocol between nodes."""

import os
import subprocess
import threading
import urllib.error
import urllib.request
from contextlib import contextmanager

import pytest

from cluster import BINARY, SETTINGS, Cluster, eventually, post_when_a_peer_is_alive
from live import LIMIT, Gone, Live, Refused, live
from test_failover import WHOLE_LIMIT, Publisher, Subscriber, connected, rotated

OLD = {"ROOST_TEST_WIRE_VERSION": "2"}
# The newest wire version of this build.
NEWEST = 22
# The pause between a publisher's messages, in seconds. Without it, the load takes all CPU time while the test waits.
PAUSE = 0.03


def await_caught_up(node):
    command = [str(BINARY), "cluster", "await", "--url", f"http://{node.front}"]
    command += ["--token", node.token] if node.token else []
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)
    assert done.returncode == 0, done.stderr


class Load:
    """Publishers and subscribers at all nodes. `finish` checks that no message was lost, repeated or reordered.

    To connect through proxies, pass them as `fronts`, with a function `connect`."""

    def __init__(self, cluster, topic, fronts=None, connect=connected):
        self.cluster, self.topic, self.stop = cluster, topic, threading.Event()
        fronts = fronts or cluster
        self.publishers = [Endless(f"p{i}", rotated(fronts, i), topic, self.stop, connect) for i in range(3)]
        self.subscribers = [Subscriber(rotated(fronts, i), topic, 1 << 60, connect) for i in range(3)]
        with live(cluster[0], cluster[0].token) as client:
            client.create(topic)
        cluster.await_topic(topic)
        for each in self.subscribers:
            each.start()
            assert each.subscribed.wait(LIMIT)
        for each in self.publishers:
            each.start()

    @contextmanager
    def _without_pauses(self):
        for each in self.publishers:
            each.pause = 0
        try:
            yield
        finally:
            for each in self.publishers:
                each.pause = PAUSE

    def stop_node(self, node):
        """Stops a node cleanly while messages are in flight."""
        with self._without_pauses():
            assert node.stop() == 0, node.tail()

    def await_more(self, count=100):
        """Waits until every publisher has `count` more acknowledged messages."""
        goals = [(each, len(each.acked) + count) for each in self.publishers]

        def is_reached():
            assert not any(each.trouble for each in self.publishers), [each.trouble for each in self.publishers]
            return all(len(each.acked) >= goal for each, goal in goals)

        with self._without_pauses():
            eventually("the publishers continue", is_reached, WHOLE_LIMIT)

    def finish(self):
        self.stop.set()
        for each in self.publishers:
            each.finish()
        wanted = {pair for each in self.publishers for pair in each.acked}
        for subscriber in self.subscribers:
            eventually("every message arrives", lambda s=subscriber: s.trouble or set(s.seen) >= wanted)
            assert not subscriber.trouble, subscriber.trouble
            subscriber.abandon()
            seen = list(subscriber.seen)
            assert len(seen) == len(set(seen)), "a message arrived twice"
            assert set(seen) == wanted, "a message arrived that nobody published"
            for each in self.publishers:
                own = [n for by, n in seen if by == each.label]
                assert own == sorted(own), f"{each.label} is out of order"
        self.cluster.await_equal_vectors()
        for node in self.cluster:
            with live(node, node.token) as client:
                stored = [(each["data"]["by"], each["data"]["n"]) for each in client.history(self.topic)]
                assert len(stored) == len(wanted) and set(stored) == wanted, node.name
        return len(wanted)


class Endless(Publisher):
    """Publishes one message after another with `replicated` acks until it is stopped."""

    def __init__(self, name, nodes, topic, stop, connect):
        super().__init__(name, nodes, topic, count=1 << 60, ack="replicated", connect=connect)
        self.stopping, self.pause = stop, PAUSE

    def is_done(self):
        return self.stopping.wait(self.pause)


def test_a_rolling_restart_under_load_neither_loses_nor_repeats_messages(fresh_three, topic):
    load = Load(fresh_three, topic)
    load.await_more()
    for node in fresh_three:
        await_caught_up(fresh_three[0])
        load.stop_node(node)
        load.await_more()
        node.start()
        load.await_more()
    print(f"{load.finish()} messages, {sum(each.moves for each in load.subscribers)} moves of subscribers")


def test_nodes_with_two_wire_versions_work_together_during_an_upgrade(topic):
    cluster = Cluster(3)
    for node in cluster:
        node.environment = dict(OLD)
    with cluster:
        load = Load(cluster, topic)
        load.await_more()
        for index, node in enumerate(cluster):
            await_caught_up(cluster[0])
            load.stop_node(node)
            node.environment = {}
            node.start()
            cluster.await_members(3)
            load.await_more()
            spoken = {each["name"]: each["wire"] for each in node.get("/api/v1/cluster")["members"]}
            del spoken[node.name]
            assert spoken == {
                each.name: NEWEST if number <= index else 2 for number, each in enumerate(cluster) if each is not node
            }
            if index == 0:  # members cannot be removed until all nodes are upgraded
                code, answer = node.call("DELETE", "/api/v1/cluster/members/node-9")
                assert code == 404
                code, answer = post_when_a_peer_is_alive(node, "/api/v1/cluster/leave")
                assert code == 409 and "upgrade" in answer["error"]["message"]
                code, answer = node.call("POST", "/api/v1/cluster/purge")
                assert code == 409 and "node-2 speaks version 2" in answer["error"]["message"]
        load.finish()
        cluster[2].kill()
        eventually(
            "node-3 can be forgotten after the upgrade",
            lambda: cluster[0].call("DELETE", "/api/v1/cluster/members/node-3")[0] == 200,
        )


@pytest.mark.skipif(not os.environ.get("PREVIOUS_BINARY"), reason="PREVIOUS_BINARY is not set")
def test_the_previous_version_is_upgraded_under_load(topic, monkeypatch):
    monkeypatch.delitem(SETTINGS, "ROOST_LIMITS_DELIVERY_SECONDS")  # an older program refuses this setting
    monkeypatch.setattr("cluster.BINARY", os.environ["PREVIOUS_BINARY"])
    with Cluster(3) as cluster:
        load = Load(cluster, topic)
        load.await_more()
        for node in cluster:
            load.stop_node(node)
            monkeypatch.setattr("cluster.BINARY", BINARY)
            node.start()
            cluster.await_members(3)
            load.await_more()
            monkeypatch.setattr("cluster.BINARY", os.environ["PREVIOUS_BINARY"])
        load.finish()


def test_a_stopping_node_answers_publishes_that_wait_for_acks(fresh_three, connect_client, topic):
    a, b, c = fresh_three
    client = connect_client(a)
    client.create(topic)
    client.replicate(topic, "before")
    b.kill()
    c.kill()
    # No other node is running, so these publishes wait until their timeout. Meanwhile, the node stops.
    answers = []

    def publish(number):
        try:
            answers.append(client.publish(topic, number, ack="replicated"))
        except Exception as error:
            answers.append(error)

    writers = [threading.Thread(target=publish, args=(n,), daemon=True) for n in range(3)]
    for writer in writers:
        writer.start()
    eventually("the messages are in the log", lambda: len(client.history(topic)) == 4)
    a.process.terminate()
    for writer in writers:
        writer.join(LIMIT)
    assert [getattr(answer, "code", answer) for answer in answers] == ["NOT_REPLICATED"] * 3
    assert client.expect_close() == 1012
    assert a.process.wait(LIMIT) == 0


def test_a_stopping_node_refuses_new_clients_and_disconnects_the_others_gradually(topic):
    cluster = Cluster(2)
    a = cluster[0]
    a.environment = {"ROOST_DRAIN_SECONDS": "12"}
    with cluster:
        clients = [Live(a) for _ in range(20)]
        a.process.terminate()
        eventually("the node is stopping", lambda: a.call("GET", "/readyz") == (503, "this node is stopping\n"))
        request = urllib.request.Request(f"http://{a.front}/api/v1/topics")
        with pytest.raises(urllib.error.HTTPError) as refused:
            urllib.request.urlopen(request, timeout=LIMIT)
        assert refused.value.code == 503 and int(refused.value.headers["Retry-After"]) >= 1
        with pytest.raises(Exception, match="503"):
            Live(a)
        connected = sum(client._closed is None for client in clients)
        assert connected > 0, "clients are disconnected gradually, not all at once"
        hints = []
        for client in clients:
            while True:
                try:
                    frame = client.other()
                except Gone as gone:
                    assert gone.code == 1012
                    break
                if frame["type"] == "drain":
                    hints.append(frame["data"]["retryAfterMs"])
                    assert frame["data"]["nodes"] == [cluster[1].front]
        assert len(hints) == 20 and len(set(hints)) > 5, "the clients get different retry times"
        assert a.process.wait(LIMIT) == 0
        for client in clients:
            client.close()


def test_a_message_that_an_old_node_cannot_read_is_refused(topic):
    cluster = Cluster(2)
    cluster[1].environment = {"ROOST_TEST_WIRE_VERSION": "8"}
    with cluster, live(cluster[0]) as client:
        client.create(topic)
        with pytest.raises(Refused, match="upgrade all nodes"):
            client.publish(topic, "hello", encoding="text")
        client.replicate(topic, "replication goes on")
        assert cluster[1].stop() == 0
        cluster[1].environment = {}
        cluster[1].start()
        cluster.await_members(2)
        client.replicate(topic, "hello", encoding="text")

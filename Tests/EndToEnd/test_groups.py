"""Tests queue groups: each message goes to one member on any node. An unacknowledged message goes to another member,
and finally becomes a dead letter. If a node dies, another node takes over its messages."""

import subprocess
import threading
from collections import Counter

import pytest

from cluster import BINARY, Cluster, eventually, living
from live import LIMIT, Gone, Refused
from test_cluster import subscribe_when_known
from tokens import auth_flags, token

JOBS = "jobs"


class Worker:
    """A member of a queue group. It collects messages, and acknowledges them while `acknowledging` is true."""

    def __init__(self, client, topic, group="g", acknowledging=True, **attributes):
        self.client, self.got, self.acknowledging = client, [], acknowledging
        self._held = []
        client.ask("subscribe", topicName=topic, group=group, **attributes)
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self):
        try:
            while True:
                frame = self.client.events.get()
                if isinstance(frame, Gone):
                    return
                if frame["type"] != "event":
                    continue
                self.got.append(frame)
                if "ackId" not in frame:
                    continue
                if self.acknowledging:
                    self.acknowledge(frame)
                else:
                    self._held.append(frame)
        except Gone:
            pass

    def acknowledge(self, frame):
        # Sent without an id. A late ack only causes an error frame, which the test ignores.
        self.client.send({"method": "ack", "attributes": {"ackId": frame["ackId"]}})

    def acknowledge_all(self):
        self.acknowledging = True
        for frame in self._held:
            self.acknowledge(frame)

    @property
    def data(self):
        return [frame["data"] for frame in list(self.got)]


def deliveries(workers):
    return Counter(data for worker in workers for data in worker.data)


def test_each_message_goes_to_one_member_of_each_group_on_any_node(three, connect_client, topic):
    publishers = [connect_client(node) for node in three.nodes]
    publishers[0].create(topic)
    three.await_equal_vectors()
    first = [Worker(connect_client(node), topic, "first") for node in three.nodes for _ in range(2)]
    second = [Worker(connect_client(three[1]), topic, "second")]
    everything = connect_client(three[2])
    everything.subscribe(topic)
    expected = Counter()
    for number in range(50):
        for node, publisher in enumerate(publishers):
            publisher.publish(topic, [node, number])
            expected[str([node, number])] += 1
    assert Counter(str(event["data"]) for event in everything.take(150)) == expected
    for group in (first, second):
        eventually("all messages were delivered", lambda: sum(len(worker.got) for worker in group) >= 150)
        assert Counter(str(data) for worker in group for data in worker.data) == expected
    # A group prefers members on the publisher's node, so no message was sent to another node.
    for node in range(3):
        near = [data for worker in first[2 * node : 2 * node + 2] for data in worker.data]
        assert {data[0] for data in near} == {node} and len(near) == 50
    assert {frame["group"] for frame in second[0].got} == {"second"} and "ackId" not in second[0].got[0]


def test_unacknowledged_messages_of_a_disconnected_member_go_to_another(three, connect_client, topic):
    publisher = connect_client(three[0])
    publisher.create(topic)
    three.await_equal_vectors()
    lazy = Worker(connect_client(three[0]), topic, acknowledging=False, ack=True)
    for number in range(10):
        publisher.publish(topic, number)
    eventually("the first member has all messages", lambda: len(lazy.got) == 10)
    assert {frame["attempt"] for frame in lazy.got} == {1}
    heir = Worker(connect_client(three[1]), topic, ack=True)
    lazy.client.close()
    eventually("the second member has all messages", lambda: sorted(heir.data) == list(range(10)))
    assert {frame["attempt"] for frame in heir.got} == {2}
    publisher.publish(topic, "next")
    eventually("the new message arrives", lambda: heir.data[-1:] == ["next"])
    assert len(heir.got) == 11


def test_a_message_becomes_a_dead_letter_after_five_attempts(three, connect_client, topic):
    publisher = connect_client(three[0])
    publisher.create(topic)
    three.await_equal_vectors()
    workers = [Worker(connect_client(node), topic, acknowledging=False, ack=True, ackTimeout=300) for node in three.nodes[:2]]
    publisher.publish(topic, {"poison": True}, key="k")

    reader = connect_client(three[2])

    def letters():
        try:
            return reader.history(f"$dead/{topic}")
        except Refused as refused:
            assert refused.code == "TOPIC_NOT_FOUND"

    letter = eventually("the message is a dead letter", letters)[0]

    def attempts():
        return sorted(frame["attempt"] for worker in workers for frame in worker.got)

    eventually("the members have read all attempts", lambda: len(attempts()) >= 5)
    assert attempts() == [1, 2, 3, 4, 5]
    assert letter["event"] == "dead-letter" and letter["key"] == "k"
    assert "not acknowledged in time" in letter["data"].pop("reason")
    assert letter["data"].pop("partition") == workers[0].got[0]["partition"]
    assert letter["data"] == {
        "attempts": 5, "group": "g", "topic": topic, "offset": 1, "event": "new-message", "data": {"poison": True},
    }  # fmt: skip


def test_dead_letters_have_the_current_permission_of_their_topic(tmp_path, connect_client, topic):
    """Everybody could read the topic when the dead letters were written. Later changes of the topic's permission also
    apply to them."""
    ann, bob = (token(name, roles=["user"]) for name in ("ann", "bob"))
    letters = f"$dead/{topic}"
    path = f"/api/v1/topics/{topic.replace('/', '%2F')}"

    def numbers(client):
        try:
            return [letter["data"]["data"] for letter in client.history(letters)]
        except Refused as refused:
            return refused.code

    with Cluster(3, *auth_flags(tmp_path), token=token("root", ["admin"])) as cluster:
        owner, reader, near = connect_client(cluster[0], ann), connect_client(cluster[2], bob), connect_client(cluster[2], ann)
        owner.create(topic)
        permission = owner.ask("get-topic-permission", topicName=topic)["permission"]
        cluster.await_equal_vectors()
        Worker(connect_client(cluster[1], ann), topic, acknowledging=False, ack=True, ackTimeout=100)
        owner.publish(topic, 1)
        eventually("the first message is a dead letter", lambda: numbers(reader) == [1])
        subscribe_when_known(reader, letters, since="beginning")
        assert reader.event()["data"]["data"] == 1
        # From now on, only the owner can read the original topic. The topic that holds the dead letters is not changed.
        assert cluster[1].call("PUT", path, {"permission": 127 << 7}, ann)[0] == 200
        ended = reader.other()
        assert (ended["type"], ended["topic"], ended["code"]) == ("unsubscribed", letters, "PERMISSION_DENIED")
        assert owner.ask("get-topic-permission", topicName=letters)["permission"] == 0
        owner.publish(topic, 2)
        eventually("the second message is a dead letter", lambda: numbers(near) == [1, 2])
        assert numbers(reader) == "PERMISSION_DENIED"
        with pytest.raises(Refused, match="PERMISSION_DENIED"):
            reader.subscribe(letters)
        code, answer = cluster[2].call("POST", "/api/v1/query", {"sql": f'SELECT * FROM "{letters}"'}, token=bob)
        assert (code, answer["error"]["code"]) == (404, "TABLE_NOT_FOUND")
        reader.expect_nothing_more()
        assert cluster[1].call("PUT", path, {"permission": permission}, ann)[0] == 200
        eventually("everybody may read again", lambda: numbers(reader) == [1, 2])


def test_another_node_delivers_the_messages_of_a_dead_node(fresh_three, connect_client):
    cluster = fresh_three
    publisher = connect_client(cluster[2])
    publisher.create(JOBS)
    cluster.await_equal_vectors()
    workers = [Worker(connect_client(node), JOBS, acknowledging=False, ack=True) for node in cluster.nodes[:2]]
    # This is more than the members may have in flight, so some messages are not delivered yet.
    expected = set(range(200))
    for number in sorted(expected):
        publisher.replicate(JOBS, number)
    eventually("the members have unacknowledged messages", lambda: sum(len(worker.got) for worker in workers) >= 100)
    assert set(deliveries(workers)) < expected
    cluster[2].kill()
    for worker in workers:
        worker.acknowledge_all()
    eventually("all messages were delivered", lambda: set(deliveries(workers)) == expected)
    # The remaining nodes continue the group.
    heir = connect_client(cluster[0])
    heir.replicate(JOBS, "after")
    eventually("the group continues", lambda: deliveries(workers)["after"] == 1)
    # The dead node comes back. It must not deliver acknowledged messages again.
    cluster[2].start()
    cluster.await_equal_vectors()
    late = Worker(connect_client(cluster[2]), JOBS, ack=True)
    again = connect_client(cluster[2])
    again.replicate(JOBS, "last")
    eventually("the last message is delivered", lambda: deliveries([*workers, late])["last"] == 1)


def test_every_replicated_message_is_delivered_while_nodes_are_killed_in_turn(fresh_three, connect_client):
    cluster = fresh_three
    connect_client(cluster[0]).create(JOBS)
    cluster.await_equal_vectors()
    workers = [Worker(connect_client(node), JOBS, ack=True) for node in cluster.nodes]
    confirmed = set()
    for round_, victim in enumerate([2, 1]):
        publishers = [connect_client(node) for node in cluster.running()]
        for number in range(60):
            node = number % len(publishers)
            data = f"{round_}-{node}-{number}"
            publishers[node].replicate(JOBS, data)
            confirmed.add(data)
        cluster[victim].kill()
        eventually("nothing is lost", lambda: set(deliveries(workers)) >= confirmed)
        cluster[victim].start()
        cluster.await_equal_vectors()
        workers.append(Worker(connect_client(cluster[victim]), JOBS, ack=True))
    # Most messages are delivered once. Only those in flight during a kill may be repeated.
    assert sum(count - 1 for count in deliveries(workers).values()) < 240


@pytest.mark.parametrize("size", [1, 3])
def test_a_clean_stop_repeats_no_acknowledged_message(size, connect_client):
    """A single node continues the group after its restart. In a cluster, another node takes the group over."""
    with Cluster(size) as cluster:
        publisher, member = connect_client(cluster[0]), connect_client(cluster[0])
        publisher.create(JOBS)
        cluster.await_equal_vectors()
        member.subscribe(JOBS, group="g", ack=True, ackTimeout=600_000)
        for number in range(20):
            publisher.replicate(JOBS, number)
        # The first and the last message stay unacknowledged.
        for event in member.take(20)[1:-1]:
            member.ask("ack", ackId=event["ackId"])
        for client in (member, publisher):
            client.close()
        assert cluster[0].stop() == 0
        if size == 1:
            cluster[0].start()
        heir = Worker(connect_client(cluster[-1]), JOBS, ack=True)
        eventually("the last message is delivered again", lambda: 19 in heir.data)
        assert set(heir.data) == {0, 19}


@pytest.mark.parametrize("publishing", [0, 1])
def test_a_stopping_node_lets_its_members_finish_their_jobs(publishing, connect_client, monkeypatch):
    monkeypatch.setenv("ROOST_DRAIN_SECONDS", "0")
    with Cluster(2) as cluster:
        publisher = connect_client(cluster[publishing])
        member, bystander = connect_client(cluster[0]), connect_client(cluster[0])
        publisher.create(JOBS)
        cluster.await_equal_vectors()
        member.subscribe(JOBS, group="g", ack=True, ackTimeout=600_000)
        publisher.replicate(JOBS, "in flight")
        job = member.event()
        cluster[0].process.terminate()
        assert bystander.expect_close() == 1012
        connect_client(cluster[1]).publish(JOBS, "later")
        member.ask("ack", ackId=job["ackId"])
        assert member.expect_close() == 1012
        assert cluster[0].process.wait(LIMIT) == 0
        heir = Worker(connect_client(cluster[1]), JOBS, ack=True)
        eventually("the later job goes to another member", lambda: "later" in heir.data)
        assert heir.data == ["later"]
        with pytest.raises(Gone):
            member.event()


def is_undeliverable(answer):
    """Whether a request was refused because the connection to the responder's node is full or was closed."""
    is_full = answer["code"] == "RATE_LIMIT_EXCEEDED" and "every responder" in answer["error"]
    return is_full or answer["code"] == "NO_RESPONDER"


def fill_lane(client, topic):
    """Fills the connection between two nodes with requests to a responder behind the relay, until even the shortest
    request is refused. On a slow machine, the node may close the connection before it is full."""
    for size in (900_000, 100_000, 10_000, 1_000, 1):
        # Together, the requests are larger than the remaining space. Those that fit stay unanswered.
        for number in range(30 if size == 900_000 else 12):
            attributes = {"topicName": topic, "message": "x" * size, "timeout": 300_000}
            client.send({"id": f"{size}/{number}", "method": "request", "attributes": attributes})
        while (answer := client.other())["id"].split("/")[0] != str(size):
            pass
        assert is_undeliverable(answer), answer


def test_acks_are_resent_if_they_cannot_reach_the_delivering_node(held_up, connect_client):
    cluster, relay = held_up
    publisher = connect_client(cluster[0])
    for name in (JOBS, "work"):
        publisher.create(name)
    cluster.await_equal_vectors()
    worker = Worker(connect_client(cluster[1]), JOBS, acknowledging=False, ack=True, ackTimeout=600_000)
    connect_client(cluster[0]).subscribe("work", respond=True)
    asker = connect_client(cluster[1], compression=None)
    for number in range(20):
        publisher.publish(JOBS, number)
    eventually("the member has all messages", lambda: len(worker.got) == 20)
    relay.hold()
    fill_lane(asker, "work")
    worker.acknowledge_all()
    worker.client.ask("list-topic")  # the node has processed the acks before this
    asker.send({"id": "last", "method": "request", "attributes": {"topicName": "work", "message": 1, "timeout": 300_000}})
    while (answer := asker.other())["id"] != "last":
        pass
    assert is_undeliverable(answer), "there was no space for the acks either"
    assert sorted(living(cluster[1])) == sorted(node.name for node in cluster.nodes)
    relay.resume()

    def left():
        """The messages after the group's stored position at the delivering node."""
        records = [each["data"]["done"] for each in publisher.history("$groups") if each["data"]["done"]]
        return publisher.ask("history", topicName=JOBS, since=records[-1])["messages"] if records else [...]

    eventually("the delivering node has all acks", lambda: left() == [])
    worker.client.close()
    heir = Worker(connect_client(cluster[0]), JOBS, ack=True)
    publisher.publish(JOBS, "next")
    eventually("the next message is delivered", lambda: heir.data[-1:] == ["next"])
    assert heir.data == ["next"] and len(worker.got) == 20


def test_roost_sub_joins_a_group_and_acknowledges(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    command = subprocess.Popen(
        [str(BINARY), "sub", topic, "--group", "g", "--ack", "--count", "3", "--url", f"http://{node.front}"],
        stdout=subprocess.PIPE, text=True,
    )  # fmt: skip
    try:
        eventually("the command has subscribed", lambda: client.ask("get-topic", topicName=topic)["subscribers"] == 1)
        for number in range(3):
            client.publish(topic, number)
        assert command.communicate(timeout=LIMIT)[0].split() == ["0", "1", "2"]
        assert command.returncode == 0
    finally:
        command.kill()
    late = Worker(connect_client(node), topic, ack=True)
    client.publish(topic, "new")
    eventually("only the new message is delivered", lambda: late.data[-1:] == ["new"])
    assert late.data == ["new"]


def test_invalid_group_subscriptions_are_refused(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic, durability="memory")
    with pytest.raises(Refused, match="NOT_SUPPORTED"):
        client.ask("subscribe", topicName=topic, group="g", ack=True)
    for attributes in ({"ack": True}, {"group": "g", "since": "beginning"}, {"group": "g", "ackTimeout": 1_000}):
        with pytest.raises(Refused, match="INVALID_MESSAGE"):
            client.ask("subscribe", topicName=topic, **attributes)
    Worker(client, topic)
    client.publish(topic, 1)
    with pytest.raises(Refused, match="INVALID_MESSAGE"):
        client.ask("ack", ackId="zz")

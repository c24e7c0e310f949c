"""Tests durable consumers at `/live`. A consumer keeps its position and its unacknowledged messages when it moves to
another node, even if its old node was killed."""

import json
import uuid

import pytest

from cluster import Cluster, alive, eventually
from live import LIMIT, Live, Refused, connect
from tokens import token


class Consumer(Live):
    """A connection that holds a consumer. `opened` is the response to `open-consumer`."""

    def __init__(self, node, name, token=None, **options):
        super().__init__(node, token)
        self.opened = eventually("the consumer opens", lambda: self._try_to_open(name, options))

    def _try_to_open(self, name, options):
        try:
            return self.ask("open-consumer", consumer=name, **{"ackTimeout": 600_000, **options})
        except Refused as refusal:
            if refusal.code != "INTERNAL_ERROR":
                raise

    def consume(self, topic, **attributes):
        return self.ask("consume", topicName=topic, **attributes)

    def event(self, within=LIMIT):
        return self._take(self.events, within, "a delivery")

    def process(self, count):
        """Acknowledges the next `count` messages, and returns their data."""
        data = []
        for _ in range(count):
            event = self.event()
            self.ask("ack", delivery=event["delivery"])
            data.append(event["data"])
        return data


@pytest.fixture
def consumer():
    """Opens consumers, and disconnects them after the test. They have the same name unless the test gives another."""
    opened, default = [], str(uuid.uuid4())

    def consumer(node, name=default, **options):
        opened.append(Consumer(node, name, **options))
        return opened[-1]

    yield consumer
    for each in opened:
        each.close()


def create(cluster, client, topic, **attributes):
    client.create(topic, **attributes)
    cluster.await_equal_vectors()


def publish_all(client, topic, numbers):
    for number in numbers[:-1]:
        client.send({"method": "publish", "attributes": {"topicName": topic, "message": number}})
    client.replicate(topic, numbers[-1])


def stored(client, **fields):
    """The statuses of the rows of `$consumers` that have these fields."""
    rows = client.ask("list-rows", topicName="$consumers", limit=1_000)["messages"]
    return [row["status"] for row in (each["data"]["attributes"] for each in rows) if fields.items() <= row.items()]


def test_the_row_of_a_consumer_is_not_much_larger_than_its_name(connect_client):
    """The storage limits count the name once, but JSON needs six bytes for a control character."""
    with Cluster(1) as (node,):
        client = connect_client(node)
        client.ask("open-consumer", consumer="\x01" * 1_024, expiry=60_000)
        (row,) = client.ask("list-rows", topicName="$consumers")["messages"]
        assert len(json.dumps(row["data"]["attributes"])) < 2_500


def test_a_consumer_gets_what_it_missed_on_another_node(three, connect_client, consumer, topic):
    publisher = connect_client(three[0])
    publisher.create(f"{topic}/old")
    publisher.publish(f"{topic}/old", "before the subscription")
    first = consumer(three[0])
    assert first.opened == {"resumed": False, "subscriptions": []}
    first.consume(f"{topic}/#")
    first.ask("close-consumer")
    publisher.create(f"{topic}/new")
    publish_all(publisher, f"{topic}/old", range(600))
    publish_all(publisher, f"{topic}/new", range(600, 610))

    second = consumer(three[1], window=5)
    assert second.opened == {"resumed": True, "subscriptions": [{"topic": f"{topic}/#", "guarantee": "at-least-once"}]}
    assert sorted(second.process(610), key=lambda number: number >= 600) == list(range(610))
    publisher.publish(f"{topic}/old", "live")
    assert second.process(1) == ["live"]


@pytest.mark.parametrize("successor", [0, 2])
def test_a_takeover_redelivers_in_order_with_the_same_numbers(three, connect_client, consumer, topic, successor):
    first = consumer(three[0], window=3)
    first.consume(topic)
    publisher = connect_client(three[0])
    publisher.create(topic)
    publish_all(publisher, topic, range(6))
    sent = first.take(3)
    first.expect_nothing_more()
    first.ask("ack", delivery=sent.pop(1)["delivery"])
    sent.append(first.event())

    again = consumer(three[successor]).take(5)
    assert first.other() == {"type": "taken-over"}
    assert again[:3] == [event | {"redelivered": True} for event in sent]
    assert [(event["data"], event["redelivered"]) for event in again[3:]] == [(4, False), (5, False)]


def test_of_many_concurrent_openers_one_remains(three, connect_client, topic):
    clients = [connect_client(three[index % 3]) for index in range(9)]
    for client in clients:
        client.send({"method": "open-consumer", "attributes": {"consumer": topic, "expiry": 0}})
    assert any([client.other()["ok"] for client in clients])

    def holds(client):
        try:
            return client.ask("consume", topicName=topic)["created"]
        except Refused:
            return False

    assert sum(map(holds, clients)) == 1
    assert stored(clients[0], consumer=topic) == []


def test_a_consumer_ends_when_it_is_reset_or_expires(three, connect_client, consumer, topic):
    consumer(three[0], topic).consume(topic)
    fresh = consumer(three[1], topic, reset=True, expiry=100)
    assert fresh.opened == {"resumed": False, "subscriptions": []}
    fresh.close()
    admin = connect_client(three[1])
    eventually("it expires, and the first node frees its row", lambda: set(stored(admin, consumer=topic)) <= {"ended"})
    assert not consumer(three[2], topic).opened["resumed"]


def test_an_unacknowledged_message_of_a_memory_topic_comes_again(three, connect_client, consumer, topic):
    publisher = connect_client(three[0])
    create(three, publisher, topic, durability="memory")
    client = consumer(three[1], expiry=0, ackTimeout=100)
    client.consume(topic)
    publisher.publish(topic, 1)
    first, second = client.take(2)
    assert not first["redelivered"] and second == first | {"redelivered": True}


@pytest.mark.parametrize("suffix", ["", "/#"])
def test_a_resumed_consumer_is_told_what_it_missed_in_a_memory_topic(three, connect_client, consumer, topic, suffix):
    publisher = connect_client(three[0])
    create(three, publisher, topic, durability="memory")
    first = consumer(three[1], expiry=600_000)
    first.consume(topic + suffix)
    first.ask("close-consumer")
    # The third node has no subscriber, so it gets none of these messages.
    for number in range(5):
        publisher.publish(topic, number)
    resumed = consumer(three[2], expiry=600_000)
    assert resumed.opened["resumed"]
    missing = set(range(1, 6))
    while missing:
        frame = resumed.event()
        missing -= set(range(frame["from"], frame["to"] + 1)) if frame["type"] == "gap" else {frame["offset"]}


def test_a_new_consumer_gets_no_gap_for_earlier_messages_of_a_memory_topic(three, connect_client, consumer, topic):
    publisher = connect_client(three[0])
    create(three, publisher, topic, durability="memory")
    publisher.publish(topic, "early")
    client = consumer(three[1], expiry=600_000)
    client.consume(topic)
    publisher.publish(topic, "late")
    assert client.event().get("data") in ("early", "late")


def test_a_will_is_published_unless_the_consumer_closes_or_returns(three, connect_client, consumer, topic):
    watcher = connect_client(three[0])
    create(three, watcher, topic)
    watcher.subscribe(topic)

    def will(message, delay=0):
        return {"topicName": topic, "message": message, "delay": delay}

    consumer(three[1], will=will("closed")).ask("close-consumer")
    consumer(three[1], will=will("returned", 600_000)).close()
    consumer(three[2], will=will("reset", 600_000)).close()
    consumer(three[1], will=will("expired", 600_000), reset=True, expiry=0).close()
    consumer(three[1], will=will("delayed", 200)).close()
    assert [event["data"] for event in watcher.take(3)] == ["reset", "expired", "delayed"]


def test_users_cannot_reach_each_other_s_consumers_or_topics(guarded, consumer, topic):
    node = guarded
    ann, bob = consumer(node, token=token("ann", ["user"])), consumer(node, token=token("bob", ["user"]))
    assert not bob.opened["resumed"]
    private, public = f"{topic}/private", f"{topic}/public"
    ann.create(private, permission=0b1111111 << 7)
    ann.create(public)
    for attempt in (
        lambda: bob.consume(private),
        lambda: bob.consume("$consumers"),
        lambda: consumer(node, "other", token=token("bob", ["user"]), will={"topicName": private, "message": 1}),
    ):
        with pytest.raises(Refused, match="PERMISSION_DENIED"):
            attempt()
    bob.consume(f"{topic}/#")
    bob.consume(f"{topic}/+", group="g")
    ann.publish(private, "secret")
    ann.publish(public, "hello")
    assert bob.process(2) == ["hello", "hello"]
    # The group has kept the private message for a member that is allowed to read it.
    ann.consume(f"{topic}/+", group="g")
    assert ann.process(1) == ["secret"]
    bob.expect_nothing_more()


def test_a_group_shares_topics_that_do_not_exist_yet(three, connect_client, consumer, topic):
    members = [consumer(three[index], f"{topic}-{index}", expiry=0, window=10) for index in range(3)]
    for member in members:
        member.consume(f"{topic}/+", group="g")
    publisher = connect_client(three[1])
    for number in range(30):
        publisher.create(f"{topic}/{number}")
        publisher.publish(f"{topic}/{number}", number)
    shares = [member.take(10) for member in members]
    assert sorted(event["data"] for share in shares for event in share) == list(range(30))

    members[2].close()
    for event in shares[1]:
        members[1].ask("ack", delivery=event["delivery"])
    assert sorted(members[1].process(10)) == sorted(event["data"] for event in shares[2])
    for member in members:
        member.close()
    eventually("the group ends", lambda: set(stored(publisher, topic=f"{topic}/+")) <= {"ended"})


def test_a_group_keeps_messages_for_a_member_that_is_away(three, connect_client, consumer, topic):
    member = consumer(three[0])
    member.consume(topic, group="g")
    member.close()
    publisher = connect_client(three[0])
    eventually("the group is idle", lambda: stored(publisher, topic=topic) == ["released"])
    publisher.create(topic)
    publish_all(publisher, topic, range(5))
    three.await_equal_vectors()
    assert consumer(three[2]).process(5) == list(range(5))


class ExactlyOnceReceiver:
    """Detects duplicates only by their delivery numbers, as the protocol prescribes."""

    def __init__(self):
        self.data, self.unreleased = [], set()

    def receive(self, node, until, then=lambda: None):
        """Resumes the consumer, receives until it has `until` messages, and calls `then` while still connected."""
        with connect(f"{node.url}/live", max_queue=None) as socket:

            def send(method, **attributes):
                socket.send(json.dumps({"method": method, "attributes": attributes}))

            while len(self.data) < until:
                frame = json.loads(socket.recv(LIMIT))
                if frame["type"] == "session" or frame.get("code") == "INTERNAL_ERROR":
                    send("open-consumer", consumer="once", window=200, ackTimeout=600_000)
                elif frame["type"] == "event":
                    if frame["delivery"] not in self.unreleased:
                        self.data.append(frame["data"])
                    self.unreleased.add(frame["delivery"])
                    send("confirm", delivery=frame["delivery"])
                elif frame["type"] == "released":
                    self.unreleased.discard(frame["delivery"])
                    send("ack", delivery=frame["delivery"])
                else:
                    assert frame.get("ok") and frame["data"]["resumed"], frame
            then()


def test_exactly_once_holds_while_each_node_is_killed(fresh_three, connect_client, consumer):
    consumer(fresh_three[0], "once").consume("orders", guarantee="exactly-once")
    create(fresh_three, connect_client(fresh_three[0]), "orders")
    receiver = ExactlyOnceReceiver()
    for index, node in enumerate(fresh_three.nodes):
        publish_all(connect_client(node), "orders", range(index * 1_000, (index + 1) * 1_000))
        receiver.receive(node, index * 1_000 + 500, then=node.kill)
        receiver.receive(fresh_three[index - 1], index * 1_000 + 700)
        # The restarted node has an outdated copy of the consumer's state, and must not resume from that copy.
        receiver.receive(node.start(), index * 1_000 + 900)
        fresh_three.await_members(3)
    receiver.receive(fresh_three[0], 3_000)
    assert sorted(receiver.data) == list(range(3_000))


def test_the_others_publish_the_will_and_continue_the_group_of_a_killed_node(fresh_three, connect_client, consumer):
    doomed, survivor, third = fresh_three.nodes
    watcher = connect_client(third)
    for topic in ("wills", "jobs/a"):
        create(fresh_three, watcher, topic)
    watcher.subscribe("wills")
    first = consumer(doomed, "first", expiry=0, will={"topicName": "wills", "message": "first"})
    first.consume("jobs/#", group="g")
    publish_all(watcher, "jobs/a", range(20))
    first.take(20)
    second = consumer(survivor, "second", will={"topicName": "wills", "message": "second"})
    second.consume("jobs/#", group="g")

    doomed.kill()
    assert sorted(second.process(20)) == list(range(20))
    assert watcher.event()["data"] == "first"
    doomed.start()
    eventually("the restarted node clears its row", lambda: "held" not in stored(watcher, consumer="first"))
    assert [event["data"] for event in watcher.history("wills")] == ["first"]


def test_a_single_node_keeps_consumers_and_wills_over_a_crash(connect_client, consumer):
    with Cluster(1) as cluster:
        node = cluster[0]
        publisher = connect_client(node)
        publisher.create("news")
        consumer(node, "device", expiry=0, will={"topicName": "news", "message": "gone"})
        consumer(node).consume("news")
        publish_all(publisher, "news", range(3))
        node.kill()
        assert consumer(node.start()).process(4) == [0, 1, 2, "gone"]


def test_a_node_that_was_frozen_gives_up_a_consumer_that_has_moved(three, connect_client, consumer, topic):
    publisher = connect_client(three[1])
    create(three, publisher, topic)
    first = consumer(three[0])
    first.consume(topic)
    three[0].pause()
    try:
        eventually("the others miss the node", lambda: len(alive(three[1])) == 2)
        second = consumer(three[1])
        publisher.replicate(topic, 1)
        assert second.process(1) == [1]
    finally:
        three[0].resume()
    assert first.other() == {"type": "taken-over"}
    three.await_members(3)
    third = consumer(three[0])
    publisher.replicate(topic, 2)
    assert third.process(1) == [2]


@pytest.mark.parametrize("dispatcher", ["on the frozen node", "on another node", "moves away"])
def test_a_group_keeps_messages_for_a_member_on_a_frozen_node(fresh_three, connect_client, consumer, dispatcher):
    healthy, _, frozen = fresh_three.nodes
    publisher = connect_client(healthy)
    for topic in ("wills", "jobs"):
        create(fresh_three, publisher, topic)
    publisher.subscribe("wills")
    visitor, member = consumer(healthy, "visitor", expiry=0), consumer(frozen, "member", expiry=0)
    if dispatcher == "on another node":
        visitor.consume("jobs", group="g")
    member.consume("jobs", group="g")
    consumer(frozen, "witness", expiry=0, will={"topicName": "wills", "message": "gone"})
    fresh_three.await_equal_vectors()

    frozen.pause()
    assert publisher.event()["data"] == "gone", "the others clean up after the node"
    if dispatcher == "moves away":
        visitor.consume("jobs", group="g")
    visitor.consume("jobs", group="unrelated")
    visitor.close()
    eventually("a group without such a member ends", lambda: set(stored(publisher, group="unrelated")) <= {"ended"})
    publish_all(publisher, "jobs", range(100))
    assert "ended" not in stored(publisher, group="g")
    frozen.resume()

    missing = set(range(100))
    while missing:
        missing.difference_update(member.process(1))
    member.close()
    eventually("the group ends", lambda: set(stored(publisher, group="g")) <= {"ended"})


def test_a_group_ends_when_the_node_of_its_only_member_has_restarted(fresh_three, connect_client, consumer):
    watcher = connect_client(fresh_three[0])
    consumer(fresh_three[2], expiry=0).consume("jobs", group="g")
    fresh_three.await_equal_vectors()
    fresh_three[2].kill()
    fresh_three[2].start()
    eventually("the group ends", lambda: set(stored(watcher, group="g")) <= {"ended"})


@pytest.mark.parametrize("joins_late", [False, True])
def test_a_group_keeps_its_backlog_in_a_memory_topic_when_it_moves(three, connect_client, consumer, topic, joins_late):
    publisher = connect_client(three[2])
    create(three, publisher, topic, durability="memory")
    oldest, successor = (consumer(three[index], f"{topic}-{index}", window=1) for index in (0, 1))
    for member in [oldest] if joins_late else [oldest, successor]:
        member.consume(topic, group="g")

    def is_forwarded():
        publisher.publish(topic, "probe")
        return successor.history(topic)

    eventually("the successor's node receives the topic", is_forwarded)
    for number in range(20):
        publisher.publish(topic, number)
    successor.consume(topic, group="g")
    oldest.close()
    missing = set(range(20))
    while missing:
        missing -= set(successor.process(1))


@pytest.mark.parametrize("method", ["destroy-topic", "stop-consuming"])
def test_a_consumer_goes_on_if_it_loses_the_topic_that_it_is_reading(node, connect_client, consumer, topic, method):
    writer, first = connect_client(node), consumer(node, expiry=600_000)
    lost, kept = [f"{topic}/a/{number:03}" for number in range(150)], f"{topic}/z"
    for name in [*lost, kept]:
        writer.create(name)
    first.consume(f"{topic}/a/#")
    first.consume(kept)
    first.close()
    # Expired messages cause reads but no deliveries, so no acknowledgement wakes the consumer.
    for name in lost:
        writer.publish(name, 0, ttl=1)
    resumed = consumer(node, expiry=600_000)
    for name in reversed(lost) if method == "destroy-topic" else [f"{topic}/a/#"]:
        resumed.send({"method": method, "attributes": {"topicName": name}})
    writer.replicate(kept, "next")
    while resumed.event().get("data") != "next":
        pass


@pytest.mark.parametrize("is_restart", [False, True])
def test_a_consumer_of_many_topics_keeps_its_last_acknowledgement(connect_client, consumer, is_restart):
    """The node needs several steps for the final save. Neither a takeover nor a stop of the node may skip them."""
    with Cluster(1 if is_restart else 2) as cluster:
        topics = [f"many/{number}" for number in range(1_500)]
        writer = connect_client(cluster[0])
        for name in topics:
            writer.send({"method": "create-topic", "attributes": {"topicName": name}})
            writer.send({"method": "publish", "attributes": {"topicName": name, "message": "old"}})
        writer.replicate(topics[-1], "old")
        first = consumer(cluster[0])
        first.consume("many/#")
        publish_all(writer, topics[7], ["acknowledged", "pending"])
        assert first.process(1) == ["acknowledged"]
        if is_restart:
            assert cluster[0].stop() == 0
            cluster[0].start()
        assert consumer(cluster.nodes[-1]).process(1) == ["pending"]


def test_a_member_that_has_left_its_group_gets_no_redelivery_that_was_queued_for_it(node, topic, consumer):
    busy, other, own = consumer(node, window=1), consumer(node, str(uuid.uuid4())), f"{topic}-own"
    for name in (topic, own):
        busy.create(name)
    busy.consume(own)
    busy.publish(own, "fills the window")
    other.consume(topic, group="g")
    other.publish(topic, "job")
    assert other.event()["data"] == "job"
    busy.consume(topic, group="g")
    for member in (other, busy):
        member.ask("stop-consuming", topicName=topic, group="g")
    busy.publish(own, "end")
    assert busy.process(2) == ["fills the window", "end"]

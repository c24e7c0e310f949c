"""A node's control plane can be busy for seconds, for example with a snapshot of many topics. Meanwhile, the node
answers gossip, and limits the data that waits for the control plane."""

import contextlib
import json
import re

from bystanders import memory
from cluster import LIMIT, Cluster, eventually, living
from live import Refused, live
from loop_probes import PONG
from mqtt import Client
from node_threads import control_thread, frozen
from wire import Wire

MEGABYTE = "x" * 1_000_000


def test_a_node_stays_alive_while_its_control_plane_is_busy():
    with Cluster(2) as cluster:
        busy, peer = cluster.nodes
        with frozen(control_thread(busy)):
            # The peer logs this only if the node is still alive after 5 s without a frame.
            eventually("the peer finds the node alive but silent", lambda: "a member is alive, but" in peer.tail())
            assert busy.name in living(peer)
        cluster.await_members(2)
        with live(peer) as client:
            client.create("after")
        cluster.await_topic("after")


def refusal(client, method, **attributes):
    """Sends a request. Returns the error as text, or an empty text if the request succeeds."""
    try:
        client.ask(method, **attributes)
    except Refused as refused:
        return str(refused)
    return ""


def test_a_stalled_node_refuses_writes_until_it_has_caught_up():
    with Cluster(2) as cluster, live(cluster[0]) as client, live(cluster[1]) as owner:
        owner.create("t")
        cluster.await_topic("t")

        def publish():
            return refusal(client, "publish", topicName="t", message=1, ack="accepted")

        with frozen(control_thread(cluster[0])):
            # The request fails after 10 s, which is longer than the stalled node's lease.
            assert "slow node" in refusal(owner, "create-topic", topicName="vault", permission=127 << 7)
            assert "has stalled" in publish()
            assert "has stalled" in refusal(client, "create-topic", topicName="vault")
            assert "has stalled" in refusal(client, "set-topic-permission", topicName="t", permission=127 << 7)
            assert "has stalled" in refusal(client, "destroy-topic", topicName="t")
            assert "has stalled" in refusal(client, "request", topicName="t", message=1)
            assert "has stalled" in refusal(client, "typing", topicName="t")
            assert "is busy" in refusal(client, "subscribe", topicName="t", presence=True)
        eventually("the node accepts publishes again", lambda: not publish())
        assert "TOPIC_EXISTS" in refusal(client, "create-topic", topicName="vault")


def test_a_stalled_node_does_not_retain_a_message_that_it_refuses():
    with Cluster(2) as cluster, live(cluster[0]) as client, contextlib.closing(Client(cluster[0])) as writer:
        assert writer.publish("t", b"accepted", retain=True) == 0

        def publish():
            return refusal(client, "publish", topicName="t", message=1, ack="accepted")

        with frozen(control_thread(cluster[0])):
            eventually("the node refuses publishes", lambda: "has stalled" in publish())
            writer.send(writer.packets.publish("t", b"refused", 1, retain=True))
            with contextlib.suppress(ConnectionError):
                writer.read()
        eventually("the node accepts publishes again", lambda: not publish())
        with contextlib.closing(Client(cluster[0])) as reader:
            reader.subscribe("t", 0)
            while not (message := reader.message()).retain:
                pass
            assert message.payload == b"accepted"


def test_publishes_are_refused_while_too_many_wait_for_the_control_plane():
    with Cluster(1) as cluster, live(cluster[0], compression=None) as client:
        client.create("t", durability="memory")

        def publish():
            return refusal(client, "publish", topicName="t", message=MEGABYTE, ack="accepted")

        with frozen(control_thread(cluster[0])):
            assert any("wait to be replicated" in publish() for _ in range(100))
        eventually("the node accepts publishes again", lambda: not publish())


def test_requests_are_refused_while_too_many_wait_for_the_control_plane():
    with Cluster(2) as cluster, live(cluster[0], compression=None) as client, live(cluster[1]) as responder:
        client.create("t")
        cluster.await_topic("t")
        responder.subscribe("t", respond=True)

        def request():
            # A request that has timed out no longer counts towards the limits on pending requests.
            return refusal(client, "request", topicName="t", message=MEGABYTE, timeout=20)

        eventually("a request is sent", lambda: "REQUEST_TIMEOUT" in request())
        with frozen(control_thread(cluster[0])):
            # On a slow machine, the node fences itself before the queue is full.
            assert any(re.search("RATE_LIMIT_EXCEEDED|has stalled", request()) for _ in range(100))
        eventually("requests are sent again", lambda: "REQUEST_TIMEOUT" in request())


def give_request(client, responder, topic):
    """Makes `responder` the only responder of a new topic, and waits until it has a request from `client`."""
    responder.create(topic)
    responder.subscribe(topic, respond=True)

    def has_arrived():
        client.send({"id": "r", "method": "request", "attributes": dict(topicName=topic, message=1, timeout=300_000)})
        eventually("the request arrives or fails", lambda: responder.others.qsize() or client.others.qsize())
        # The request fails if the client's node has not heard of the responder yet.
        return responder.others.qsize() or client.other()["ok"]

    eventually("the responder has a request", has_arrived)


def test_replies_are_refused_while_too_many_wait_for_the_control_plane():
    with Cluster(2) as cluster, live(cluster[1], compression=None) as client, contextlib.ExitStack() as stack:
        # The node stops reading from a responder after a large reply, so each reply needs its own connection.
        responders = [stack.enter_context(live(cluster[0], compression=None)) for _ in range(80)]
        for number, responder in enumerate(responders):
            give_request(client, responder, f"t{number}")
        with frozen(control_thread(cluster[0])):
            for responder in responders:
                reply_to = responder.other()["replyTo"]
                if error := refusal(responder, "reply", replyTo=reply_to, message=MEGABYTE, done=False):
                    break
            assert "too many replies wait" in error
            # A later part would leave a hole in the answer.
            assert "matches no pending request" in refusal(responder, "reply", replyTo=reply_to, message=1)


def test_announcements_are_refused_while_too_many_wait_for_the_control_plane():
    with Cluster(1) as cluster, live(cluster[0]) as client:
        client.create("t")
        client.ask("open-consumer", consumer="c", expiry=0)

        def churn(number):
            names = [f"{number}-{index}{'x' * 230}/+" for index in range(2_000)]
            with live(cluster[0], compression=None) as other:
                other.send({"method": "subscribe", "attributes": {"topicName": names}})
                return refusal(other, "typing", topicName="t")

        with frozen(control_thread(cluster[0])):
            assert any("is busy" in churn(number) for number in range(80))
            assert "is busy" in refusal(client, "subscribe", topicName="new/+")
            assert "is busy" in refusal(client, "consume", topicName="new/+")
            assert "is busy" in refusal(client, "subscribe", topicName="t", presence=True)
            client.subscribe("t")
        eventually("the node accepts wildcards again", lambda: not refusal(client, "subscribe", topicName="new/+"))


def test_a_message_for_many_groups_on_another_node_is_not_copied_for_all_at_once(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(2) as cluster, live(cluster[0], compression=None) as client, contextlib.ExitStack() as stack:
        client.create("t")
        cluster.await_topic("t")
        members = [stack.enter_context(live(cluster[1], compression=None)) for _ in range(120)]
        for number, member in enumerate(members):
            member.subscribe("t", group=f"g{number}")
        before = memory(cluster[0], "VmHWM")
        with frozen(control_thread(cluster[0])):
            client.publish("t", MEGABYTE, ack="accepted")
            # A request for a topic's messages waits until the event loop has dispatched the message.
            client.history("t")
            assert memory(cluster[0], "VmHWM") - before < 80 << 20
        for member in members:
            # A member that waits for several seconds gets a cursor notice first.
            while (frame := member.events.get(timeout=LIMIT))["type"] == "cursor":
                pass
            assert frame["data"] == MEGABYTE


def test_responders_that_wait_for_the_control_plane_share_replication_frames():
    topics = [f"jobs/{number}" for number in range(1_000)]
    with Cluster(2) as (node, peer), live(node) as client, contextlib.closing(Wire(node)) as wire:
        creations = [{"id": 1, "method": "create-topic", "attributes": {"topicName": each}} for each in topics]
        wire.write_all(map(json.dumps, creations))
        before = node.metric("roost_lane_frames_sent_total")
        with frozen(control_thread(node)):
            client.ask_for(len(topics), "subscribe", topicName=topics, respond=True)
        eventually("the peer knows them", lambda: peer.metric("roost_presences") >= len(topics))
        assert node.metric("roost_lane_frames_sent_total") - before < len(topics) / 2


def test_a_flood_of_status_requests_is_limited_but_leaves_room_for_other_connections(monkeypatch):
    def refusals_before_pong(wire, count):
        for _ in range(count):
            wire.say("cluster", id="status")
        wire.say("ping")
        frames = []
        while PONG not in frames:
            frames += wire.receive()
        return sum("RATE_LIMIT_EXCEEDED" in frame for frame in frames)

    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1) as (node,), contextlib.ExitStack() as stack:
        first, second, bystander = (stack.enter_context(contextlib.closing(Wire(node))) for _ in range(3))
        with frozen(control_thread(node)):
            assert refusals_before_pong(first, 8_300) == 0
            assert refusals_before_pong(second, 8_300) > 0
            assert refusals_before_pong(bystander, 1) == 0
        assert bystander.answer("status")["members"]

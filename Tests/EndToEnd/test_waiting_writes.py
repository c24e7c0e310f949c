"""A write that has to wait must not become visible to the wrong readers."""

import http.client
import itertools
import json
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest

import mqtt
from cluster import Cluster, eventually
from live import LIMIT, live
from node_threads import control_thread, frozen, named_threads
from test_floods import frames, send_together
from tokens import auth_flags, token
from wire import Wire

ANN, EVE, ROOT = token("ann", ["user"]), token("eve", ["user"]), token("root", ["admin"])
OWNER_ONLY, GUESTS_READ, ALL_RIGHTS = 127 << 7, 2, (1 << 21) - 1


@pytest.fixture
def node(monkeypatch, tmp_path):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    # Waiting writes must be safe even if no node holds the name of their topic.
    monkeypatch.setenv("ROOST_NAME_HOLD_SECONDS", "0")
    with Cluster(1, *auth_flags(tmp_path), token=ROOT) as cluster:
        yield cluster[0]


def request(method, **attributes):
    return {"id": 1, "method": method, "attributes": {"topicName": "vault", **attributes}}


def refusals(wire, count):
    """Reads `count` responses, and returns those that report an error."""
    responses = (frame for frame in frames(wire) if frame["type"] == "response")
    return [response for response in itertools.islice(responses, count) if not response["ok"]]


@contextmanager
def delaying(node, owner, start_sending):
    """Applies backpressure to a client that sends many large messages to the topic `bulk`."""
    owner.create("bulk", permission=OWNER_ONLY)
    owner.subscribe("bulk")
    with frozen(control_thread(node)):
        sending = start_sending()
        # From the fourth message on, the node takes only two of them a second.
        owner.take(8)
        yield
    sending.result(LIMIT)


def test_opening_a_table_does_not_overtake_the_deletion_of_a_row(node):
    with live(node, ANN) as ann, live(node, EVE) as eve, closing(Wire(node, token=ANN)) as wire:
        ann.create("vault", kind="table", permission=OWNER_ONLY)
        ann.publish("vault", {"pin": "secret"}, key="old", ack="stored")
        eve.subscribe("#")
        opening = request("set-topic", permission=OWNER_ONLY | GUESTS_READ)
        send_together(wire, [request("publish", key="old", message=None), opening])
        assert refusals(wire, 2) == []
        ann.publish("vault", {"pin": "public"}, key="new")
        assert eve.event()["key"] == "new"


def test_a_deletion_and_an_opening_stay_in_order_if_their_connection_ends(node):
    with live(node, ANN) as ann, live(node, EVE) as eve, closing(Wire(node, token=ANN)) as wire:
        ann.create("vault", kind="table", permission=OWNER_ONLY)
        ann.publish("vault", {"pin": "secret"}, key="old", ack="stored")
        eve.subscribe("#")
        deletion, write = request("publish", key="old", message=None), request("publish", key="new", message={"pin": 1})
        with frozen(named_threads(node, "roost-log")[0], is_loop=False):
            send_together(wire, [deletion, request("set-topic", permission=OWNER_ONLY | GUESTS_READ), write])
            wire.socket.shutdown(socket.SHUT_WR)
            ann.ask("get-topic-permission", topicName="vault")
        assert eve.event()["key"] == "new"
        eventually("the session has ended", lambda: node.metric("roost_connections") == 2)


def test_a_flood_of_deletions_does_not_make_the_writes_of_other_users_fail(node):
    with live(node, ANN) as ann, ExitStack() as stack:
        ann.create("vault", kind="table", permission=ALL_RIGHTS)
        flooders = [stack.enter_context(closing(Wire(node, token=EVE))) for _ in range(2)]
        writer = stack.enter_context(closing(Wire(node, token=ANN)))
        deletions = [request("publish", key="missing", message=None)] * 512
        write = request("publish", key="pin", message={"pin": 1}, readers={"users": ["ann"]})
        # Without the log's thread, no deletion can read its row. A probe shows how far the node has read.
        probe = {**request("get-topic-permission"), "id": "probe"}
        with frozen(named_threads(node, "roost-log")[0], is_loop=False):
            for flooder in flooders:
                send_together(flooder, [*deletions, probe])
                flooder.answer("probe")
            send_together(writer, [write])
            ann.ask("get-topic-permission", topicName="vault")
        assert refusals(writer, 1) == []


def test_a_deletion_without_the_right_takes_no_place_in_the_queue(node):
    with live(node, ANN) as ann, closing(Wire(node, token=EVE)) as eve:
        ann.create("vault", kind="table")
        with frozen(named_threads(node, "roost-log")[0], is_loop=False):
            send_together(eve, [request("publish", key="pin", message=None), request("get-topic-permission")])
            assert [each["code"] for each in refusals(eve, 1)] == ["PERMISSION_DENIED"]


@pytest.mark.parametrize("squatter_readers", [None, {"users": ["eve"]}], ids=["public row", "hidden row"])
def test_an_update_is_not_public_if_somebody_made_the_private_write_before_it_fail(node, squatter_readers):
    with live(node, EVE) as eve, closing(Wire(node, token=ANN)) as ann:
        eve.create("vault", kind="table")
        eve.publish("vault", 0, key="pin", readers=squatter_readers)
        update = request("publish", key="pin", message="secret")
        send_together(ann, [request("publish", key="pin", message=1, readers={"users": ["ann"]}), update])
        assert len(refusals(ann, 2)) == 2
        eve.publish("vault", None, key="pin")
        send_together(ann, [update])
        assert [each["code"] for each in refusals(ann, 1)] == ["INVALID_MESSAGE"]
        send_together(ann, [request("publish", key="pin", message=1, readers={"users": ["ann"]}), update])
        assert refusals(ann, 2) == []


def test_waiting_content_does_not_go_to_the_successor_of_a_table_with_private_rows(node):
    will = {"topicName": "vault", "message": "secret"}
    later = [
        request("publish", key="pin", message={"pin": "secret"}),
        request("subscribe", presence=True),
        request("set-presence", state="secret"),
        request("request", message="secret"),
        {"id": 1, "method": "open-consumer", "attributes": {"consumer": "phone", "will": will}},
    ]
    bulk = [request("publish", topicName="bulk", message="x" * 1_000_000, ack="accepted")] * 50
    with live(node, ANN) as ann, live(node, EVE) as eve, ThreadPoolExecutor(1) as pool:
        ann.create("vault", kind="table")
        ann.publish("vault", {"pin": 1}, key="pin", readers={"users": ["ann"]})
        with closing(Wire(node, token=ANN, answers_pings=False)) as writer:
            with delaying(node, ann, lambda: pool.submit(send_together, writer, bulk + later)):
                ann.ask("destroy-topic", topicName="vault")
                eve.create("vault")
            refused = refusals(writer, len(bulk + later))
    methods = [each["method"] for each in refused if "was deleted" in each["error"]]
    assert methods == ["publish", "set-presence", "request", "open-consumer"]


@pytest.mark.parametrize("is_name_taken", [False, True], ids=["created on first use", "created by another user"])
def test_waiting_messages_do_not_go_to_the_successor_of_a_private_topic(node, is_name_taken):
    device = mqtt.Client(node, user="ann", password=ANN)
    with live(node, ANN) as ann, live(node, EVE) as eve, ThreadPoolExecutor(1) as pool, device.socket:
        ann.create("vault", permission=OWNER_ONLY)
        packets = [device.packets.publish("bulk", b"x" * 1_000_000)] * 50
        packets.append(device.packets.publish("vault", b"secret", 1))
        with delaying(node, ann, lambda: pool.submit(device.send, *packets)):
            ann.ask("destroy-topic", topicName="vault")
            if is_name_taken:
                eve.create("vault")
        assert int.from_bytes(device.expect(mqtt.PUBACK)[2:3]) >= 0x80
        if not is_name_taken:
            eve.create("vault")
        assert eve.history("vault") == []


def test_a_message_that_waits_for_its_session_does_not_create_a_deleted_private_topic(node):
    device = mqtt.Client(node, "phone", user="ann", password=ANN, clean=False, properties=mqtt.LASTING)
    with live(node, ANN) as ann, live(node, EVE) as eve, device.socket:
        ann.create("vault", permission=OWNER_ONLY)
        # Without the log's thread, the session cannot be saved.
        with frozen(named_threads(node, "roost-log")[0], is_loop=False):
            device.send(device.packets.publish("vault", b"secret", 2), mqtt.packet(mqtt.PINGREQ))
            device.expect(mqtt.PINGRESP)
            with closing(Wire(node, token=ANN)) as owner:
                send_together(owner, [request("destroy-topic"), {**request("get-topic-permission"), "id": "probe"}])
                assert not next(frame for frame in frames(owner) if frame.get("id") == "probe")["ok"]
        assert int.from_bytes(device.expect(mqtt.PUBREC)[2:3]) >= 0x80
        eve.create("vault")


def test_an_http_request_behind_waiting_ones_does_not_go_to_the_successor_of_a_private_topic(node):
    def post_all():
        headers = {"Authorization": f"Bearer {ANN}", "Content-Type": "application/json"}
        with closing(http.client.HTTPConnection(node.front, timeout=LIMIT)) as connection:
            for name, message in [("bulk", "x" * 1_000_000)] * 50 + [("vault", "secret")]:
                body = json.dumps({"message": message, "ack": "accepted"})
                connection.request("POST", f"/api/v1/topics/{name}/messages", body, headers)
                response = connection.getresponse().read()
        assert b"was deleted" in response

    with live(node, ANN) as ann, live(node, EVE) as eve, ThreadPoolExecutor(1) as pool:
        ann.create("vault", permission=OWNER_ONLY)
        with delaying(node, ann, lambda: pool.submit(post_all)):
            ann.ask("destroy-topic", topicName="vault")
            eve.create("vault")
        assert eve.history("vault") == []

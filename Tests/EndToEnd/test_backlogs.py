"""An event loop that is far behind with its deliveries must keep serving its sockets."""

import contextlib
import json

import centrifugo
from cluster import Cluster, eventually
from crowd import connection, raise_own_limit, reset
from tokens import auth_flags, token
from wire import Wire, masked

EVE, ROOT = token("eve", ["user"]), token("root", ["admin"])


def send(wire, frame, count=1):
    wire.socket.sendall(masked(0x81, json.dumps(frame).encode()) * count)


def ask(wire, method, count=1, **attributes):
    """Sends a request `count` times, and returns the responses."""
    send(wire, {"method": method, "attributes": attributes, "id": 1}, count)
    responses = []
    while len(responses) < count:
        responses += [frame for frame in map(json.loads, wire.receive()) if frame.get("id") == 1]
    return responses


def read_until(wire, word):
    text = ""
    while word not in text:
        text += "".join(wire.receive())
    return text


def test_a_flood_of_requests_does_not_block_a_loop_that_is_behind(tmp_path):
    # The subscribers answer no pings, so the node must not send any.
    channels = {"without_namespace": {**centrifugo.OPEN, "allow_tags_filter": True}}
    flags = centrifugo.flags(tmp_path, {"client": {"ping_interval": "1h"}, "channel": channels})
    flags += auth_flags(tmp_path, "loops: 2\nlimits: {ping-seconds: 600, pong-seconds: 1200}\n")
    with Cluster(1, *flags, token=ROOT) as cluster, contextlib.ExitStack() as stack:

        def connect_to_both_loops(path="/live", token=None):
            """The node gives new connections to its loops in turn."""
            return [stack.enter_context(contextlib.closing(Wire(cluster[0], path, token=token))) for _ in range(2)]

        watcher, publisher = connect_to_both_loops(token=EVE)
        for name in ("burst", "end", "help"):
            assert ask(publisher, "create-topic", topicName=name)[0]["ok"]
        assert ask(watcher, "subscribe", topicName="end")[0]["ok"]
        # Each user's filter is just cheap enough that the node does not switch the user to storage.
        tags = {"op": "or", "nodes": [{"key": "tag", "cmp": "ct", "val": "aab"}] * 3}
        for number in range(250):
            subscriber, unused = connect_to_both_loops("/connection/websocket")
            unused.close()
            send(subscriber, {"id": 1, "connect": {"token": token(f"user{number}", ["user"])}})
            send(subscriber, {"id": 2, "subscribe": {"channel": "burst", "tf": tags}})
            read_until(subscriber, '"subscribe"')
        responders, requesters = zip(*(connect_to_both_loops(token=EVE) for _ in range(10)), strict=True)
        for responder in responders:
            assert ask(responder, "subscribe", topicName="help", respond=True)[0]["ok"]

        # The watcher's loop needs about a minute for this burst. The test does not wait for its end.
        for _ in range(15):
            responses = ask(publisher, "publish", 1_000, topicName="burst", message=1, headers={"tag": "a" * 1_024})
            assert all(response["ok"] for response in responses)
        assert ask(publisher, "publish", topicName="end", message="the burst is over")[0]["ok"]
        # Requests to responders must wait for this change, and thus for the burst.
        assert ask(publisher, "create-topic", topicName="change")[0]["ok"]

        # Each request times out, and is followed by a cancellation. Together they exceed the limit of 65,536.
        for _ in range(36):
            for requester in requesters:
                responses = ask(requester, "request", 100, topicName="help", message=1, timeout=1)
                assert all("REQUEST_TIMEOUT" in str(response) for response in responses)
        # The first ping could overtake the last requests.
        for _ in range(3):
            watcher.say("ping")
            assert "the burst is over" not in read_until(watcher, "pong")


def test_the_backlogs_of_many_subscribers_share_one_memory_limit(monkeypatch):
    """The node's size cannot show this. It also grows if other processes have used up the kernel's socket memory."""
    monkeypatch.setenv("ROOST_LOOPS", "1")
    raise_own_limit()
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        node = cluster[0]
        publisher = stack.enter_context(contextlib.closing(Wire(node)))
        assert ask(publisher, "create-topic", topicName="burst")[0]["ok"]
        for _ in range(2_000):
            wire = connection(node)
            stack.callback(reset, wire)
            wire.sendall(b"GET /events?topics=burst HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert b" 200 " in wire.recv(4_096)
        # The large message starts the backlogs. The small ones come in the same batch, so they join these backlogs.
        messages = ["x" * 60_000] + [1] * 800
        requests = [{"method": "publish", "attributes": {"topicName": "burst", "message": each}} for each in messages]
        publisher.say("batch", messages=requests)
        # The burst is too small to make a single subscriber slow. But a backlog's share is about 500 messages.
        eventually("subscribers exceed their share", lambda: node.metric("roost_slow_consumers_total") >= 100)

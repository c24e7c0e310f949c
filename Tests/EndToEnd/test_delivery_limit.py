"""A user must not delay an event loop for long with messages to that user's own connections."""

import time
from contextlib import ExitStack, closing

from cluster import Cluster, eventually
from live import live
from test_floods import frames, send_together
from tokens import auth_flags, token
from wire import Wire

EVE, ADA = token("eve", ["user"]), token("ada", ["user"])
FIELDS = {f"k{number}": 1 for number in range(63)}


def test_a_user_whose_burst_delays_the_loop_is_disconnected(tmp_path):
    flags = [*auth_flags(tmp_path, "loops: 1\n"), "--limits-delivery-seconds", "1"]
    with Cluster(1, *flags, token=token("root", ["admin"])) as (node,), ExitStack() as stack:
        publisher = stack.enter_context(closing(Wire(node, token=EVE)))
        ada = stack.enter_context(live(node, ADA))
        ada.create("room")
        ada.subscribe("room", filters={"for": "ada"})
        for number in range(200):
            wire = stack.enter_context(closing(Wire(node, token=EVE)))
            wire.say("subscribe", topicName="room", filters={**FIELDS, "z": number}, id="subscribe")
            wire.answer("subscribe")
        message = {"method": "publish", "attributes": {"topicName": "room", "message": FIELDS}}

        def delay_a_burst():
            """Pauses the node during a burst. So the burst takes longer than the limit even on a fast machine."""
            send_together(publisher, [{**message, "id": 1}] + [message] * 200)
            next(frame for frame in frames(publisher) if frame["type"] == "response")
            node.pause()
            time.sleep(1.1)
            node.resume()
            publisher.say("subscribe", topicName="none/+", id="after the burst")
            publisher.answer("after the burst")
            return node.metric("roost_delaying_connections_total")

        assert eventually("the node closes connections", delay_a_burst) == 200
        eventually("only Ada and the publisher are left", lambda: node.metric("roost_connections") <= 3)
        ada.publish("room", {"for": "ada"})
        assert ada.take(1)[0]["data"] == {"for": "ada"}

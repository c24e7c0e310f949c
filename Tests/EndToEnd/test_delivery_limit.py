"""A user must not delay an event loop for long with messages to that user's own connections."""

import time
from contextlib import ExitStack, closing

from cluster import Cluster, eventually
from live import live
from test_floods import send_together
from test_fragmentation import request
from tokens import auth_flags, token
from wire import Wire

EVE, ADA = token("eve", ["user"]), token("ada", ["user"])
# With more fields, the node would soon switch the subscribers to the log.
FIELDS = {f"k{number}": 1 for number in range(10)}


def test_a_user_whose_burst_delays_the_loop_is_disconnected(tmp_path):
    flags = [*auth_flags(tmp_path, "loops: 1\n"), "--limits-delivery-seconds", "1"]
    with Cluster(2, *flags, token=token("root", ["admin"])) as (node, peer), ExitStack() as stack:
        ada = stack.enter_context(live(node, ADA))
        ada.create("room")
        ada.subscribe("room", filters={"for": "ada"})
        eventually("the peer has the topic", lambda: peer.call("GET", "/api/v1/topics/room")[0] == 200)
        for number in range(200):
            wire = stack.enter_context(closing(Wire(node, token=EVE)))
            wire.say("subscribe", topicName="room", filters={**FIELDS, "z": number}, id="subscribe")
            wire.answer("subscribe")
        costly, for_ada = (request("publish", "room", message=message) for message in (FIELDS, {"for": "ada"}))

        def delay_a_burst():
            """Pauses the node during a burst. So the burst takes longer than the limit even on a fast machine."""
            # A burst from another node arrives faster than the loop can deliver it.
            publisher = stack.enter_context(closing(Wire(peer, token=EVE)))
            send_together(publisher, [costly] * 400 + [for_ada] + [costly] * 1_600 + [for_ada])
            ada.event()
            node.pause()
            time.sleep(1.1)
            node.resume()
            ada.event()
            return node.metric("roost_delaying_connections_total")

        assert eventually("the node closes connections", delay_a_burst) == 200
        eventually("only Ada and this request are left", lambda: node.metric("roost_connections") <= 2)

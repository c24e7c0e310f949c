"""Tests that the order of replies does not reveal the names of private topics."""

import json

from cluster import Cluster
from tokens import auth_flags, token
from wire import Wire, masked

OWNER_ONLY = 127 << 7


def request(ident, method, **attributes):
    return json.dumps({"id": ident, "method": method, "attributes": attributes})


def reply_order(node, guess):
    """Lists 9,999 of Eve's names, one fewer than a turn allows, and the hidden names after the guess. Then sends a
    cheap request, which overtakes the last list if that has to pause."""
    starts = ["~"] * 8 + ["~000", guess]
    requests = [request(ident, "list-topic", filter="none", after=start) for ident, start in enumerate(starts, 1)]
    requests.append(request(len(starts) + 1, "get-topic-permission", name="~000"))
    eve = Wire(node, token=token("eve", ["user"]))
    eve.socket.sendall(b"".join(masked(0x81, text.encode()) for text in requests))
    replies = []
    while len(replies) < len(requests):
        replies += [json.loads(text) for text in eve.receive() if '"ok":' in text]
    eve.close()
    assert all(reply["ok"] for reply in replies), replies
    return [reply["id"] for reply in replies]


def test_reply_order_does_not_tell_whether_a_hidden_name_follows_a_guess(tmp_path):
    with Cluster(1, *auth_flags(tmp_path), token=token("root", ["admin"])) as cluster:
        node = cluster[0]
        assert node.call("POST", "/api/v1/topics", {"name": "merger", "permission": OWNER_ONLY})[0] == 201
        eve = Wire(node, token=token("eve", ["user"]))
        for first in range(0, 1_000, 100):
            eve.write_all([request(n + 1, "create-topic", topicName=f"~{n:03}") for n in range(first, first + 100)])
        eve.close()
        assert reply_order(node, "m") == reply_order(node, "n")

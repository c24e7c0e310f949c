"""Tests that a small GraphQL request cannot stop a node, or take much of its time or memory."""

import json

import pytest

from live import LIMIT, connect


@pytest.fixture
def socket(node):
    with connect(f"{node.url}/graphql/ws", subprotocols=["graphql-transport-ws"], max_size=None) as socket:
        socket.send('{"type":"connection_init"}')
        socket.recv(LIMIT)
        yield socket


def error(socket, query, operation_id="1", **variables):
    """Starts an operation. Returns the first error of its first answer, or an empty string."""
    payload = {"query": query, "variables": variables}
    socket.send(json.dumps({"type": "subscribe", "id": operation_id, "payload": payload}))
    answer = json.loads(socket.recv(LIMIT))
    errors = answer["payload"] if answer["type"] == "error" else answer["payload"].get("errors")
    return errors[0]["message"] if errors else ""


def test_a_subscription_to_typename_is_refused(socket):
    for selection in ["__typename", "messages: __typename", "... { __typename }"]:
        assert "cannot subscribe" in error(socket, "subscription { %s }" % selection)

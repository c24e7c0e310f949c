"""Tests input that is cheap to send and could be expensive or ambiguous for a node."""

import json
import socket
import zlib

import pytest
from websockets.exceptions import ConnectionClosed

from events import Events
from live import LIMIT, Refused, connect, live
from test_sql import ask, conversation, publish
from wire import masked


def test_long_runs_of_combining_marks_are_split_in_names_and_kept_in_messages(node, topic):
    marks = "\u0301\u0316" * 64
    with live(node) as client:
        client.create(topic)
        client.subscribe(topic)
        message = {"a" + marks + marks[:2]: "b" + marks * 3}
        client.publish(topic, message, ack="stored")
        assert client.event()["data"] == message
    assert ask(node, f'SELECT * FROM "{topic}"') == ([f"a{marks}\u034f{marks[:2]}"], [["b" + marks * 3]])


def test_a_header_full_of_combining_marks_is_refused(node):
    with socket.create_connection(tuple(node.front.split(":")), LIMIT) as client:
        marks = "\u0301\u0316" * 300
        client.sendall(f"GET /readyz HTTP/1.1\r\nHost: {node.front}\r\nCookie: {marks}\r\n\r\n".encode())
        assert client.recv(100).startswith(b"HTTP/1.1 400")

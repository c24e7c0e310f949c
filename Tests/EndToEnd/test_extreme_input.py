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
        message = {"a" + marks * 3: 1, "b": "b" + marks * 3}
        client.publish(topic, message, ack="stored")
        assert client.event()["data"] == message
    answer = ask(node, f'SELECT b AS "a{marks}{marks[:2]}" FROM "{topic}"')
    assert answer == ([f"a{marks}\u034f{marks[:2]}"], [["b" + marks * 3]])


def test_the_lenses_endpoint_compares_field_names_as_bytes(node, topic):
    # Comparing them as text blocked the event loop for names full of combining marks. As text, these two are equal.
    message = {"a\u0301\u0316": 1, "a\u0316\u0301": 2}
    publish(node, topic, [message])
    heard = conversation(node, {"sql": f'SELECT *, 3 AS b FROM "{topic}"'})
    assert [each["data"]["value"] for each in heard if each["type"] == "RECORD"] == [{**message, "b": 3}]


def test_the_lenses_endpoint_refuses_an_overlong_statement_before_parsing_it(node):
    heard = conversation(node, {"sql": "SHOW a" + "\u0301" * 40_000})
    assert "it may have at most 65536" in heard[0]["data"]


def test_a_header_full_of_combining_marks_is_refused(node):
    with socket.create_connection(tuple(node.front.split(":")), LIMIT) as client:
        marks = "\u0301\u0316" * 300
        client.sendall(f"GET /readyz HTTP/1.1\r\nHost: {node.front}\r\nCookie: {marks}\r\n\r\n".encode())
        assert client.recv(100).startswith(b"HTTP/1.1 400")


@pytest.mark.parametrize("earlier", ["", "GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n"], ids=["first", "second"])
def test_a_url_full_of_encoded_combining_marks_is_refused(node, earlier):
    with socket.create_connection(tuple(node.front.split(":")), LIMIT) as client:
        client.sendall(f"{earlier}GET /{'%CC%81' * 200} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
        answer = client.makefile("rb").read()
        assert b"HTTP/1.1 400" in answer and b"256 non-ASCII bytes" in answer


def deflated(message):
    compressor = zlib.compressobj(wbits=-9)
    return masked(0xC1, (compressor.compress(json.dumps(message).encode()) + compressor.flush(zlib.Z_SYNC_FLUSH))[:-4])


def test_a_client_without_a_token_cannot_send_without_end(guarded):
    with connect(f"{guarded.url}/live", compression="deflate") as client:
        client.socket.sendall(deflated({"method": "ping", "padding": "x" * 20_000}) * 20)
        with pytest.raises(ConnectionClosed, match="all messages together"):
            while True:
                client.recv(LIMIT)


def test_a_client_without_a_token_cannot_send_empty_messages_without_end(guarded):
    with connect(f"{guarded.url}/live", max_queue=None) as client:
        client.socket.sendall(masked(0x81, b"") * 4_097)
        with pytest.raises(ConnectionClosed, match="all messages together"):
            while True:
                client.recv(LIMIT)


def test_messages_that_inflate_over_several_turns_keep_their_order(node, topic):
    with live(node) as reader, connect(f"{node.url}/live", compression="deflate") as writer:
        reader.create(topic)
        reader.subscribe(topic)
        request = {"method": "publish", "padding": "x" * 100_000}
        frames = [deflated(request | {"attributes": {"topicName": topic, "message": n}}) for n in range(50)]
        for _ in range(2):
            writer.socket.sendall(b"".join(frames))
            assert [reader.event()["data"] for _ in frames] == list(range(50))


def test_a_group_can_be_joined_under_a_longer_spelling_of_its_topic(node, connect_client):
    client = connect_client(node)
    client.create("K" * 84)
    client.ask("subscribe", topicName="\N{KELVIN SIGN}" * 84, group="workers", ack=True)
    client.publish("K" * 84, 1)
    assert client.event()["data"] == 1


def test_all_spellings_of_a_name_are_one_topic(node):
    with live(node) as client:
        for name in ("\u212aitchen/1", "\uac00\u11a8", "w\u1dcd\u0897"):
            with pytest.raises(Refused, match="normal form C"):
                client.create(name)
        client.create("Kitchen/1")
        client.subscribe("\u212aitchen/#")
        for name in ("Kitchen/1", "\u212aitchen/1"):
            client.publish(name, 1)
            assert client.event()["topic"] == "Kitchen/1"


def test_a_field_with_a_very_long_path_is_selected_only_by_name(node, topic):
    key = "k" * 200
    publish(node, topic, [{"a": 1, key: {key: 2}}])
    assert ask(node, f'SELECT * FROM "{topic}"') == (["a"], [[1]])
    assert ask(node, f'SELECT {key}.{key} AS b FROM "{topic}"') == (["b"], [[2]])


def test_an_event_stream_resumes_with_an_id_that_leaves_topics_out(node, topic):
    names = [f"{topic}/{'x' * 150}{number}" for number in range(40)]
    with live(node) as client:
        for name in names:
            client.create(name)
        stream = Events(node.front, f"?topics={topic}/%23").await_start()
        for name in names:
            client.publish(name, "old")
            stream.message()
        stream.close()
        client.publish(names[-1], "new")
    resumed = Events(node.front, f"?topics={topic}/%23", {"Last-Event-ID": stream.last_id})
    assert next(event for event in iter(resumed.next, None) if event.get("topic") == names[-1])["data"] == "new"
    resumed.close()


def test_all_rows_arrive_if_a_column_name_fills_a_chunk(node):
    name = "a" * 60_000
    sql = f"WITH RECURSIVE c(x) AS (SELECT 0 UNION ALL SELECT x + 1 FROM c LIMIT 9) SELECT x AS {name} FROM c"
    records = [each for each in conversation(node, {"sql": sql}) if each["type"] == "RECORD"]
    assert [each["data"]["value"][name] for each in records] == list(range(9))


def test_messages_with_one_id_that_differ_only_at_the_end_are_both_kept(node, topic):
    with live(node) as client:
        client.create(topic)
        assert [client.publish(topic, "x" * 70_000 + end, messageId="1")["offset"] for end in "aba"] == [1, 2, 1]
        assert len(client.history(topic)) == 2

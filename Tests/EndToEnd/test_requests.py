"""Tests requests: one responder on any node receives each request, only this responder can reply, and every request
ends with a reply or an error."""

import json
import threading

import pytest

from cluster import eventually
from live import LIMIT, Gone, Refused
from test_command_line import output_of, roost

WORK = "work"


def next_request(responder):
    """Returns the next request that the responder receives."""
    while (frame := responder.other(LIMIT))["type"] != "request":
        pass
    return frame


def parts(client, count):
    return [client._take(client.events, LIMIT, "a reply") for _ in range(count)]


def ask(client, topic, message, **attributes):
    """Sends a request in a thread. Returns a function that waits for the result."""
    outcome = {}

    def run():
        try:
            outcome["data"] = client.ask("request", topicName=topic, message=message, **attributes)
        except Refused as refused:
            outcome["code"] = refused.code
        except Gone as gone:
            outcome["code"] = str(gone)

    thread = threading.Thread(target=run)
    thread.start()

    def wait():
        thread.join(LIMIT)
        assert not thread.is_alive(), "the request did not end"
        return outcome.get("data") or outcome["code"]

    return wait


def serve(responder, answer):
    """Answers all requests to the responder until its connection is closed."""

    def run():
        try:
            while True:
                request = next_request(responder)
                responder.ask("reply", replyTo=request["replyTo"], message=answer(request["data"]))
        except Exception:  # the test has closed the connection
            pass

    threading.Thread(target=run, daemon=True).start()


def test_a_responder_on_another_node_can_send_several_replies(three, connect_client, topic):
    requester, responder = connect_client(three[0]), connect_client(three[2])
    requester.create(topic)
    three.await_equal_vectors()
    responder.subscribe(topic, respond=True)
    waiting = ask(requester, topic, {"question": 1})
    request = next_request(responder)
    assert (request["topic"], request["data"]) == (topic, {"question": 1})
    responder.ask("reply", replyTo=request["replyTo"], message="one", done=False)
    responder.ask("reply", replyTo=request["replyTo"], message=[2], done=False)
    responder.ask("reply", replyTo=request["replyTo"], message=None, done=True)
    assert waiting() == {"topicName": topic, "replies": 3}
    replies = parts(requester, 3)
    assert [each["data"] for each in replies] == ["one", [2], None]
    assert {(each["type"], each["event"], each["source"]) for each in replies} == {
        ("event", "reply", responder.session["data"]["sessionId"])
    }
    with pytest.raises(Refused, match="INVALID_MESSAGE"):
        responder.ask("reply", replyTo=request["replyTo"], message="late")


def test_requests_are_distributed_over_the_responders_of_the_same_node(three, connect_client, topic):
    requester = connect_client(three[0])
    requester.create(topic)
    three.await_equal_vectors()
    asked = {"near": 0, "other": 0, "far": 0}

    def count(name):
        def answer(_):
            asked[name] += 1
            return name

        return answer

    for name, node in (("near", 0), ("other", 0), ("far", 1)):
        responder = connect_client(three[node])
        responder.subscribe(topic, respond=True)
        serve(responder, count(name))
    for number in range(20):
        requester.ask("request", topicName=topic, message=number)
    assert asked["far"] == 0 and asked["near"] and asked["other"] and asked["near"] + asked["other"] == 20
    elsewhere = connect_client(three[2])
    for number in range(10):
        elsewhere.ask("request", topicName=topic, message=number)
    assert sum(asked.values()) == 30


def test_only_the_responder_can_reply(three, connect_client, topic):
    requester, responder, thief = connect_client(three[0]), connect_client(three[1]), connect_client(three[1])
    requester.create(topic)
    three.await_equal_vectors()
    responder.subscribe(topic, respond=True)
    waiting = ask(requester, topic, 1)
    request = next_request(responder)
    thief.subscribe(topic, respond=True)
    for client in (thief, requester):
        with pytest.raises(Refused, match="INVALID_MESSAGE"):
            client.ask("reply", replyTo=request["replyTo"], message="forged")
    responder.ask("reply", replyTo=request["replyTo"], message="true")
    assert waiting()["replies"] == 1 and parts(requester, 1)[0]["data"] == "true"


def test_missing_silent_and_disconnected_responders_cause_different_errors(three, connect_client, topic):
    requester, responder = connect_client(three[0]), connect_client(three[1])
    requester.create(topic)
    three.await_equal_vectors()
    assert ask(requester, topic, 1)() == "NO_RESPONDER"
    responder.subscribe(topic, respond=True)
    assert ask(requester, topic, 1, timeout=200)() == "REQUEST_TIMEOUT"
    waiting = ask(requester, topic, 1, timeout=300_000)
    next_request(responder), next_request(responder)
    responder.close()
    assert waiting() == "NO_RESPONDER"
    assert ask(requester, topic, 1)() == "NO_RESPONDER"
    with pytest.raises(Refused, match="TOPIC_NOT_FOUND"):
        requester.ask("request", topicName=f"{topic}/none", message=1)


def test_a_responder_can_end_a_request_with_an_error(three, connect_client, topic):
    requester, responder = connect_client(three[0]), connect_client(three[1])
    requester.create(topic)
    three.await_equal_vectors()
    responder.subscribe(topic, respond=True)
    for near in (requester, connect_client(three[1])):
        waiting = ask(near, topic, 1, timeout=300_000)
        request = next_request(responder)
        for wrong in ({"message": 1, "error": "x"}, {"error": "x" * 4_097}, {"error": "x", "done": False}):
            with pytest.raises(Refused, match="INVALID_MESSAGE"):
                responder.ask("reply", replyTo=request["replyTo"], **wrong)
        responder.ask("reply", replyTo=request["replyTo"], message="half", done=False)
        responder.ask("reply", replyTo=request["replyTo"], error="no tea left")
        assert waiting() == "RESPONDER_FAILED"
        assert parts(near, 1)[0]["data"] == "half"
        with pytest.raises(Refused, match="INVALID_MESSAGE"):
            responder.ask("reply", replyTo=request["replyTo"], message="late")


def test_a_request_fails_when_the_responders_node_dies_and_the_next_one_succeeds(fresh_three, connect_client):
    requester, doomed = connect_client(fresh_three[0]), connect_client(fresh_three[2])
    requester.create(WORK)
    fresh_three.await_equal_vectors()
    doomed.subscribe(WORK, respond=True)
    waiting = ask(requester, WORK, 1, timeout=300_000)
    next_request(doomed)
    fresh_three[2].kill()
    assert waiting() == "NO_RESPONDER"
    heir = connect_client(fresh_three[1])
    heir.subscribe(WORK, respond=True)
    serve(heir, lambda data: data + 1)
    assert ask(requester, WORK, 41)()["replies"] == 1
    assert parts(requester, 1)[0]["data"] == 42


def test_a_responder_that_was_paused_for_a_burst_of_replies_continues(three, connect_client, topic):
    requester, responder = connect_client(three[0]), connect_client(three[2])
    requester.create(topic)
    three.await_equal_vectors()
    responder.subscribe(topic, respond=True)
    waiting = ask(requester, topic, 1)
    reply_to = next_request(responder)["replyTo"]
    messages = [f"{number:100000}" for number in range(30)]  # the node pauses after each MiB
    for message in messages:
        responder.send({"method": "reply", "attributes": {"replyTo": reply_to, "message": message, "done": False}})
    responder.ask("reply", replyTo=reply_to, done=True)
    assert waiting()["replies"] == 30
    assert [each["data"] for each in parts(requester, 30)] == messages


def test_a_request_fails_if_its_reply_is_lost_with_the_responders_node(fresh_three, connect_client):
    """The responder's node accepts the reply, but dies before it can forward it. The requester must get an error."""
    connect_client(fresh_three[0]).create(WORK)
    fresh_three.await_equal_vectors()
    silent = fresh_three[0]
    for _ in range(10):
        clients = requester, other, responder = [connect_client(fresh_three[number]) for number in (0, 0, 2)]
        responder.subscribe(WORK, respond=True)
        waiting = [ask(client, WORK, name, timeout=300_000) for name, client in (("a", other), ("b", other), ("c", requester))]
        places = {request["data"]: request["replyTo"] for request in (next_request(responder) for _ in waiting)}
        # These replies fill the connection to the node that does not read. The reply that follows them therefore stays
        # on the responder's node.
        flood = [
            json.dumps({"method": "reply", "attributes": {"replyTo": places[name], "message": "x" * 500_000, "done": False}})
            for name in ("a", "b") for _ in range(7)
        ]  # fmt: skip
        silent.pause()
        try:
            for frame in flood:
                responder.send(frame)
            taken = responder.ask("reply", replyTo=places["c"], message="lost")
            fresh_three[2].kill()
            break
        except Refused as refused:
            # On a busy machine, the stopped node may be considered dead before all replies are sent. Then the test
            # tries again.
            assert refused.code == "INVALID_MESSAGE", refused
        finally:
            silent.resume()
        for client in clients:
            client.close()
        fresh_three.await_members(3)
    assert taken["replyTo"] == places["c"]
    assert [wait() for wait in waiting] == ["NO_RESPONDER"] * 3
    assert requester.events.empty(), "the reply has arrived"


def test_roost_request_prints_the_error_of_a_responder(node, connect_client, topic):
    responder = connect_client(node)
    responder.create(topic)
    responder.subscribe(topic, respond=True)

    def fail():
        responder.ask("reply", replyTo=next_request(responder)["replyTo"], error="no tea left")

    failing = threading.Thread(target=fail)
    failing.start()
    result = roost(node, "request", topic, "1")
    failing.join(LIMIT)
    assert result.returncode == 1 and "no tea left" in result.stderr and "RESPONDER_FAILED" in result.stderr, result


def test_roost_request_prints_the_replies(node, connect_client, topic):
    responder = connect_client(node)
    responder.create(topic)
    result = roost(node, "request", topic, "1")
    assert result.returncode == 1 and "NO_RESPONDER" in result.stderr
    responder.subscribe(topic, respond=True)
    serve(responder, lambda data: {"doubled": data * 2})
    assert output_of(roost(node, "request", topic, "21")) == '{"doubled": 42}\n'
    answer = eventually("text is sent as a string", lambda: output_of(roost(node, "request", topic, "ab")))
    assert answer == '{"doubled": "abab"}\n'

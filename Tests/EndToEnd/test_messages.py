"""Tests a single node: topics, publishing, subscribing and history."""

import pytest

from live import LIMIT, Refused


def test_the_first_frame_is_the_session(node, connect_client):
    session = connect_client(node).session
    assert session["status"] == "open"
    assert session["data"]["sessionId"]
    assert session["data"]["node"] == node.name
    assert {"user", "groups", "cluster"} <= session["data"].keys()


def test_a_ping_is_answered_with_a_pong(node, connect_client):
    client = connect_client(node)
    client.send({"method": "ping", "attributes": {}})
    assert client.other()["type"] == "pong"


def test_a_message_reaches_its_subscribers_unchanged(node, connect_client, topic):
    publisher, reader = connect_client(node), connect_client(node)
    assert publisher.create(topic) == {"topicName": topic, "created": True}
    reader.subscribe(topic)
    message = {"text": "Grüße ✓", "deep": [1, 2.50, None, {"a": True}], "long": "x" * 5_000}
    answer = publisher.publish(topic, message)
    event = reader.event()
    assert event["data"] == message
    assert event["event"] == "new-message"
    assert event["source"] == publisher.session["data"]["sessionId"]
    assert {key: event[key] for key in ("id", "partition", "offset", "timestamp")} == {
        key: answer[key] for key in ("id", "partition", "offset", "timestamp")
    }
    assert event["timestamp"].endswith("Z") and "." in event["timestamp"]


@pytest.mark.parametrize("message", ["text", 7, -0.5, True, None, [], {}, {"a": {"b": []}}])
def test_any_json_value_is_a_message(node, connect_client, topic, message):
    client = connect_client(node)
    client.create(topic)
    client.subscribe(topic)
    client.publish(topic, message)
    assert client.event()["data"] == message


@pytest.mark.parametrize("level", ["accepted", "stored"])
def test_the_response_contains_the_requested_ack_level(node, connect_client, topic, level):
    client = connect_client(node)
    client.create(topic)
    assert client.publish(topic, "x", ack=level)["ack"] == level


def test_a_publish_without_an_id_gets_no_response(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    client.subscribe(topic)
    client.send({"method": "new-message", "attributes": {"topicName": topic, "message": "quiet"}})
    client.send({"method": "ping", "attributes": {}})
    assert client.event()["data"] == "quiet"
    assert client.other()["type"] == "pong"


def test_publishing_the_same_message_id_twice_stores_one_message(node, connect_client, topic):
    first, second = connect_client(node), connect_client(node)
    first.create(topic)
    first.subscribe(topic)
    one = first.publish(topic, "once", messageId="m-1", ack="stored")
    two = second.publish(topic, "once", messageId="m-1", ack="stored")
    assert (one["id"], one["partition"], one["offset"]) == (two["id"], two["partition"], two["offset"])
    second.publish(topic, "after", messageId="m-2")
    assert [event["data"] for event in first.take(2)] == ["once", "after"]
    assert [each["data"] for each in first.history(topic)] == ["once", "after"]


@pytest.mark.parametrize("level", ["stored", "replicated"])
def test_a_retry_can_ask_for_a_higher_ack_level(node, connect_client, topic, level):
    client = connect_client(node)
    client.create(topic)
    for number in range(20):
        once = client.publish(topic, number, messageId=f"m-{number}", ack="accepted")
        again = client.publish(topic, number, messageId=f"m-{number}", ack=level)
        assert (again["id"], again["ack"]) == (once["id"], level)


def test_topics_are_created_listed_described_and_deleted(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    with pytest.raises(Refused, match="TOPIC_EXISTS"):
        client.create(topic)
    assert topic in [each["name"] for each in client.ask("list-topic", filter="test/+", limit=1000)["topics"]]
    client.publish(topic, "x", ack="stored")
    described = client.ask("get-topic", topicName=topic)
    assert described["name"] == topic and described["kind"] == "stream" and described["messages"] == 1
    client.ask("destroy-topic", topicName=topic)
    assert topic not in [each["name"] for each in client.ask("list-topic", filter="test/+", limit=1000)["topics"]]
    for method in ("get-topic", "destroy-topic", "subscribe", "publish", "history"):
        with pytest.raises(Refused, match="TOPIC_NOT_FOUND"):
            client.ask(method, topicName=topic, message="x")


def test_a_recreated_topic_is_empty(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    client.publish(topic, "old", ack="stored")
    client.ask("destroy-topic", topicName=topic)
    client.create(topic)
    client.subscribe(topic, since="beginning")
    client.publish(topic, "new")
    assert client.event()["data"] == "new"


@pytest.mark.parametrize("name", ["", "a,b", "a/+/b", "a/#", "x" * 256, "a\u0000b"])
def test_invalid_topic_names_are_refused(node, connect_client, name):
    with pytest.raises(Refused, match="INVALID_MESSAGE"):
        connect_client(node).ask("create-topic", topicName=name)


def test_all_spellings_of_methods_and_attributes_are_accepted(node, connect_client, topic):
    client = connect_client(node)
    client.ask("create-topicName", name=topic)
    client.subscribe(topic)
    client.ask("new-message", topic=topic, message=1)
    client.ask("publish", topicName=topic, message=2)
    assert [event["data"] for event in client.take(2)] == [1, 2]
    client.ask("list-topicName")
    client.ask("destroy-topicName", name=topic)


@pytest.mark.parametrize("shape", [",".join, list])
def test_subscribing_to_several_topics_gives_one_response_each(node, connect_client, topic, shape):
    client = connect_client(node)
    names = [f"{topic}/{shape.__name__}/{letter}" for letter in "abc"]
    for name in names:
        client.create(name)
    answers = client.ask_for(3, "subscribe", topicName=shape(names))
    assert [answer["topic"] for answer in answers] == names
    for name in names:
        client.publish(name, name)
    assert [event["topic"] for event in client.take(3)] == names


def test_a_subscription_starts_at_the_requested_position(node, connect_client, topic):
    writer = connect_client(node)
    writer.create(topic)
    answers = [writer.publish(topic, number, ack="stored") for number in range(1, 11)]

    def read(since, count):
        reader = connect_client(node)
        reader.subscribe(topic, since=since)
        return [event["data"] for event in reader.take(count)]

    partition = answers[0]["partition"]
    assert read("beginning", 10) == list(range(1, 11))
    assert read({"last": 3}, 3) == [8, 9, 10]
    assert read({partition: 7}, 3) == [8, 9, 10]
    assert read({}, 10) == list(range(1, 11))
    assert read({"time": answers[4]["timestamp"]}, 1)[0] <= 5


def test_a_subscription_without_since_gets_only_new_messages(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    client.publish(topic, "before", ack="stored")
    client.subscribe(topic)
    client.publish(topic, "after")
    assert client.event()["data"] == "after"


def test_history_is_paged_and_its_cursor_works_for_a_subscription(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    for number in range(25):
        client.publish(topic, number, ack="stored")
    seen, since, more = [], "beginning", True
    while more:
        page = client.ask("history", topicName=topic, since=since, limit=10)
        seen += [message["data"] for message in page["messages"]]
        since, more = page["cursor"], page["more"]
    assert seen == list(range(25))
    client.subscribe(topic, since=since)
    client.publish(topic, "next")
    assert client.event()["data"] == "next"


def test_no_message_arrives_after_unsubscribing(node, connect_client, topic):
    client, other = connect_client(node), connect_client(node)
    client.create(topic)
    client.subscribe(topic)
    assert client.ask("unsubscribe", topicName=topic) == {"topic": topic}
    other.publish(topic, "unseen", ack="stored")
    client.expect_nothing_more()


def test_a_wildcard_matches_topics_that_are_created_later(node, connect_client, topic):
    client = connect_client(node)
    client.create(f"{topic}/a/x")
    client.subscribe(f"{topic}/+/x")
    client.create(f"{topic}/b/x")
    client.create(f"{topic}/b/y")
    for name in ("a/x", "b/y", "b/x"):
        client.publish(f"{topic}/{name}", name)
    assert [event["topic"] for event in client.take(2)] == [f"{topic}/a/x", f"{topic}/b/x"]


def test_a_hash_matches_all_remaining_levels(node, connect_client, topic):
    client = connect_client(node)
    client.create(f"{topic}/deep/er")
    client.subscribe(f"{topic}/#")
    client.publish(f"{topic}/deep/er", 1)
    assert client.event()["topic"] == f"{topic}/deep/er"


def test_filters_select_messages_and_the_cursor_skips_the_others(node, connect_client, topic):
    client, reader = connect_client(node), connect_client(node)
    client.create(topic)
    reader.subscribe(topic, filters={"EventType": "update", "colour": "red"})
    for event, colour in [("create", "red"), ("update", "blue"), ("update", "red"), ("update", "green")]:
        client.publish(topic, {"colour": colour}, event=event, ack="stored")
    seen = reader.event()  # `event` checks that a cursor skipped the first two messages
    assert (seen["event"], seen["data"]["colour"], seen["offset"]) == ("update", "red", 3)
    # The fourth message does not match the filter. Within 10 s, the node sends a cursor that skips it.
    frame = reader._take(reader.events, LIMIT, "a cursor")
    assert frame["type"] == "cursor" and list(frame["cursor"].values()) == [4]


def test_a_batch_is_answered_in_order(node, connect_client, topic):
    client = connect_client(node)
    messages = [
        {"id": "b1", "method": "create-topic", "attributes": {"topicName": topic}},
        {"id": "b2", "method": "publish", "attributes": {"topicName": topic, "message": 1}},
        {"id": "b3", "method": "publish", "attributes": {"topicName": f"{topic}/none", "message": 1}},
    ]
    client.send({"id": "b0", "method": "batch", "attributes": {"messages": messages}})
    answers = client.other()["data"]
    assert [(answer["id"], answer["ok"]) for answer in answers] == [("b1", True), ("b2", True), ("b3", False)]
    assert answers[2]["code"] == "TOPIC_NOT_FOUND"


def test_a_numeric_id_is_returned_as_a_number(node, connect_client):
    client = connect_client(node)
    client.send({"id": 42, "method": "list-topic", "attributes": {}})
    answer = client.other()
    assert answer["id"] == 42 and answer["ok"] is True


def test_a_repeated_message_is_stored_once_however_its_topic_is_spelled(node, connect_client, topic):
    """Swift's hash of a string tells these spellings apart."""
    client = connect_client(node)
    names = [topic + end for end in ("\u0f71\u0f72\u0f72", "\u0f72\u0f73", "\u0f73\u0f72")]
    client.create(names[0])
    assert [client.publish(name, 1, messageId="same")["offset"] for name in names] == [1, 1, 1]


def test_anonymous_publishers_that_use_the_same_message_ids_lose_nothing(node, connect_client, topic):
    publishers = {name: connect_client(node) for name in ("first", "second")}
    publishers["first"].create(topic)
    messages = [[name, number] for number in "123" for name in publishers]
    for name, number in messages:
        publishers[name].publish(topic, [name, number], messageId=number)
    assert [each["data"] for each in publishers["first"].history(topic)] == messages

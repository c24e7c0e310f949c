"""Tests tables on three nodes: all nodes have the same rows, wherever they are written and whichever node was down."""

import json
import unicodedata
from contextlib import closing
from urllib.parse import quote

import pytest

from cluster import Cluster, eventually
from live import LIMIT, Refused, connect, live
from tokens import auth_flags, token
from wire import Wire


def rows_of(node, table, token=None):
    """All rows at one node. Reads them page by page."""
    rows, since, more = {}, "beginning", True
    while more:
        path = f"/api/v1/tables/{quote(table, safe='')}?limit=2&since={quote(since, safe='')}"
        status, answer = node.call("GET", path, token=token)
        assert status == 200, answer
        page = answer["data"]
        for row in page["rows"]:
            rows[row["key"]] = row["data"]
        since, more = json.dumps(page["cursor"]), page["more"]
    return rows


def row(node, table, key, token=None):
    return node.call("GET", f"/api/v1/tables/{quote(table, safe='')}/{quote(key, safe='')}", token=token)


def changes(client, count):
    events = client.take(count)
    return [(event["event"], event["data"]["id"], event["data"]["attributes"]) for event in events]


def test_rows_can_be_listed_backwards(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic, kind="table")
    for key in "abcd":
        client.replicate(topic, {}, key=key)

    def listed(**attributes):
        events = client.ask("list-rows", topicName=topic, **attributes)["messages"]
        return {event["key"]: event["id"] for event in events}

    last = listed()["d"]
    assert list(listed(limit=2)) == ["a", "b"]
    assert list(listed(limit=2, before=last)) == ["b", "c"]
    status, answer = node.call("GET", f"/api/v1/tables/{quote(topic, safe='')}?limit=2&before={last}")
    assert status == 200, answer
    assert [each["key"] for each in answer["data"]["rows"]] == ["b", "c"]


def test_a_table_can_be_created_written_and_subscribed_to_on_any_node(three, connect_client, topic):
    writer, reader = connect_client(three[0]), connect_client(three[1])
    writer.create(topic, kind="table")
    eventually("the table exists", lambda: three[1].call("GET", f"/api/v1/tables/{quote(topic, safe='')}")[0] == 200)
    for key, value in [("a", {"n": 1}), ("b", {"n": 2}), ("a", {"n": 3}), ("c", {"n": 4})]:
        writer.replicate(topic, value, key=key)
    writer.replicate(topic, None, key="c")
    eventually("the other node has the rows", lambda: rows_of(three[1], topic) == {"b": {"n": 2}, "a": {"n": 3}})
    reader.subscribe(topic, snapshot=True)
    first = reader.take(2)
    assert [(event["data"], event["snapshot"]) for event in first] == [
        ({"type": topic, "id": "b", "attributes": {"n": 2}}, True),
        ({"type": topic, "id": "a", "attributes": {"n": 3}}, True),
    ]
    assert [event["revision"] for event in first] == [1, 2]
    writer.publish(topic, {"type": topic, "id": "d", "attributes": {"n": 5}})
    writer.publish(topic, {"n": 6}, key="b")
    writer.publish(topic, None, key="a")
    events = reader.take(3)
    assert [(event["event"], event["key"], event["data"]["attributes"]) for event in events] == [
        ("create", "d", {"n": 5}), ("update", "b", {"n": 6}), ("delete", "a", {"n": 3}),
    ]  # fmt: skip
    assert all("snapshot" not in event for event in events)
    assert reader.ask("get-row", topicName=topic, key="d")["data"]["attributes"] == {"n": 5}
    with pytest.raises(Refused) as refused:
        reader.ask("get-row", topicName=topic, key="a")
    assert refused.value.code == "ROW_NOT_FOUND"


def test_resuming_with_a_cursor_returns_the_newest_version_of_changed_rows(three, connect_client, topic):
    writer = connect_client(three[0])
    writer.create(topic, kind="table")
    for key in ("a", "b"):
        writer.replicate(topic, 1, key=key)
    reader = connect_client(three[0])
    reader.subscribe(topic, snapshot=True)
    reader.take(2)
    reader.close()
    for number in range(2, 30):
        writer.publish(topic, number, key="b", ack="stored")
    writer.replicate(topic, None, key="a")
    resumed = connect_client(three[0])
    resumed.subscribe(topic, since=reader.cursor[topic])
    updated, (event, key, _) = changes(resumed, 2)
    assert updated == ("update", "b", 29) and (event, key) == ("delete", "a")
    resumed.expect_nothing_more()


@pytest.mark.parametrize("first", [{}, {"readers": None}, {"readers": {"users": ["ann", "eve"]}}])
def test_a_change_of_readers_is_not_confirmed_as_a_duplicate(node, connect_client, topic, first):
    client = connect_client(node)
    client.create(topic, kind="table")
    original = client.publish(topic, 1, key="a", messageId="m", **first)
    with pytest.raises(Refused, match="INVALID_MESSAGE.*messageId"):
        client.publish(topic, 1, key="a", messageId="m", readers={"users": ["ann"]})
    # A real retry is a duplicate, before and after the readers change.
    assert client.publish(topic, 1, key="a", messageId="m", **first) == original
    assert client.publish(topic, 1, key="a", messageId="n", readers={"users": ["ann"]}) != original
    assert client.publish(topic, 1, key="a", messageId="m", **first) == original


def test_the_revision_of_a_new_row_does_not_reveal_the_readers_of_a_deleted_one(guarded, connect_client, topic):
    ann, eve = (connect_client(guarded, token(user, ["user"])) for user in ("ann", "eve"))
    ann.create(topic, kind="table")

    def revision(guess):
        ann.publish(topic, 1, key=guess, readers={"users": ["ann", "doctor"]})
        ann.publish(topic, None, key=guess)
        eve.publish(topic, 2, key=guess, readers={"users": ["ann", "eve", guess]})
        return eve.ask("get-row", topicName=topic, key=guess)["revision"]

    assert revision("doctor") == revision("lawyer")


def test_misspelled_or_misplaced_readers_do_not_make_a_public_row(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic, kind="table")
    message, ann = {"id": "a"}, {"users": ["ann"]}
    for name in (topic, [topic]):
        with pytest.raises(Refused, match='INVALID_MESSAGE.*"reader"'):
            client.publish(name, message, reader=ann)
    path = f"/api/v1/topics/{quote(topic, safe='')}/messages"
    assert node.call("POST", path, {"message": message, "Readers": ann})[0] == 400
    misplaced = {"attributes": {"topicName": topic, "message": message}, "readers": ann}
    assert node.call("POST", "/action/world/publish_to_topic", misplaced)[0] == 400
    for url in (path + "?readers=ann", path + "?reader=ann", "/action/world/publish_to_topic?readers=ann"):
        assert node.call("POST", url, misplaced["attributes"])[0] == 400
    with pytest.raises(Refused, match='INVALID_MESSAGE.*"readers"'):
        client.ask("request", topicName=topic, message=message, readers=ann)
    client.send({"id": 1, "method": "publish", **misplaced})
    assert client.others.get(timeout=LIMIT)["code"] == "INVALID_MESSAGE"
    assert row(node, topic, "a")[0] == 404
    # Streams ignore unknown attributes.
    client.create(topic + "/stream")
    client.publish(topic + "/stream", message, color="red")


def test_invalid_requests_for_tables_are_refused(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic, kind="table")
    for attributes, code in [
        ({"message": {"n": 1}}, "INVALID_MESSAGE"), ({"message": 1, "key": ""}, "INVALID_MESSAGE"),
        ({"message": 1, "key": "a", "event": "update"}, "INVALID_MESSAGE"),
        ({"message": 1, "key": "a", "ttl": 5}, "INVALID_MESSAGE"),
        ({"message": 1, "key": "a", "readers": ["ann"]}, "INVALID_MESSAGE"),
        ({"message": None, "key": "a"}, "ROW_NOT_FOUND"),
    ]:  # fmt: skip
        with pytest.raises(Refused) as refused:
            client.ask("publish", topicName=topic, **attributes)
        assert refused.value.code == code, attributes
    for attributes in ({"retention": {"messages": 5}}, {"durability": "memory"}):
        with pytest.raises(Refused) as refused:
            client.create(topic + "/other", kind="table", **attributes)
        assert refused.value.code == "NOT_SUPPORTED"
    status, answer = row(node, topic, "none")
    assert (status, answer["error"]["code"]) == (404, "ROW_NOT_FOUND")
    client.create(topic + "/stream")
    status, answer = row(node, topic + "/stream", "a")
    assert (status, answer["error"]["code"]) == (501, "NOT_SUPPORTED")
    assert row(node, topic + "/nowhere", "a")[0] == 404


def test_conflicting_writes_converge_and_a_later_write_wins(fresh_three, connect_client, topic):
    """Two groups of nodes write the same rows while they cannot communicate."""
    with live(fresh_three[0]) as writer:
        writer.create(topic, kind="table")
        writer.replicate(topic, "first", key="shared")
        writer.replicate(topic, "first", key="ended")
    fresh_three.await_equal_vectors()
    for node in (fresh_three[1], fresh_three[2]):
        node.kill()
    with live(fresh_three[0]) as writer:
        for number in range(20):
            writer.publish(topic, number, key="shared", ack="stored")
        writer.publish(topic, None, key="ended", ack="stored")
        writer.publish(topic, "a", key="of-a", ack="stored")
    fresh_three[0].kill()
    for node in (fresh_three[1], fresh_three[2]):
        node.start()
    with live(fresh_three[1]) as writer:
        # The first node has written more revisions of the row "shared". The highest revision wins, so this write loses
        # although it is later.
        writer.replicate(topic, "late", key="shared")
        writer.replicate(topic, "late", key="ended")
        writer.replicate(topic, "b", key="of-b")
    reader = connect_client(fresh_three[1])
    reader.subscribe(topic, snapshot=True)
    assert sorted(key for _, key, _ in changes(reader, 3)) == ["ended", "of-b", "shared"]
    fresh_three[0].start()
    fresh_three.await_members(3)
    fresh_three.await_equal_vectors()
    expected = {"shared": 19, "ended": "late", "of-a": "a", "of-b": "b"}
    for node in fresh_three:
        assert rows_of(node, topic) == expected
    # The subscriber does not see the revisions that lose: the deletion of "ended", and the value 0 of "shared".
    received = changes(reader, 20)
    assert [value for _, key, value in received if key == "shared"] == list(range(1, 20))
    assert [change for change in received if change[1] != "shared"] == [("create", "of-a", "a")]
    reader.expect_nothing_more()
    with live(fresh_three[2]) as writer:
        writer.replicate(topic, "last", key="shared")
    assert changes(reader, 1) == [("update", "shared", "last")]
    for node in fresh_three.nodes:
        node.kill()
    for node in fresh_three.nodes:
        node.launch()
    for node in fresh_three.nodes:
        node.await_ready()
    for node in fresh_three.nodes:
        eventually("the node has all rows", lambda node=node: rows_of(node, topic) == {**expected, "shared": "last"})


def test_rows_with_readers_are_visible_only_to_them_and_admins_at_every_endpoint(guarded, connect_client, topic):
    def who(name, *groups, roles=("user",)):
        return token(name, roles=roles, groups=list(groups))

    ann, bob, carl, root = who("ann"), who("bob"), who("carl", "staff"), who("root", roles=["admin"])
    writer = connect_client(guarded, ann)
    writer.create(topic, kind="table")
    writer.publish(topic, {"n": 1}, key="open")
    writer.publish(topic, {"n": 2}, key="bobs", readers={"users": ["ann", "bob"]})
    writer.publish(topic, {"n": 3}, key="staffs", readers={"groups": ["staff"], "users": ["ann"]})
    expected = {
        bob: {"open": {"n": 1}, "bobs": {"n": 2}}, carl: {"open": {"n": 1}, "staffs": {"n": 3}},
        root: {"open": {"n": 1}, "bobs": {"n": 2}, "staffs": {"n": 3}},
    }  # fmt: skip
    followers = {}
    for user, rows in expected.items():
        assert rows_of(guarded, topic, user) == rows
        for key in ("open", "bobs", "staffs"):
            assert row(guarded, topic, key, user)[0] == (200 if key in rows else 404)
        status, answer = guarded.call("POST", "/api/v1/query", {"sql": f'SELECT _key, n FROM "{topic}"'}, token=user)
        assert status == 200, answer
        assert dict(answer["data"]["rows"]) == {key: value["n"] for key, value in rows.items()}
        history = guarded.call("GET", f"/api/v1/topics/{quote(topic, safe='')}/messages?since=beginning", token=user)[1]
        assert [each["key"] for each in history["data"]["messages"]] == list(rows)
        followers[user] = connect_client(guarded, user)
        followers[user].subscribe(topic, snapshot=True)
        assert {key: value for _, key, value in changes(followers[user], len(rows))} == rows
    # Bob cannot write a row that he cannot read. Only the owner can delete rows, unless the topic's permission allows
    # it.
    with live(guarded, bob) as client:
        for attributes in ({"key": "staffs", "message": 1}, {"key": "open", "message": None}):
            with pytest.raises(Refused) as refused:
                client.ask("publish", topicName=topic, **attributes)
            assert refused.value.code == "PERMISSION_DENIED"
    writer.publish(topic, {"n": 4}, key="bobs", readers={"users": ["ann"]})
    writer.publish(topic, {"n": 5}, key="open")
    assert changes(followers[bob], 2) == [("delete", "bobs", {}), ("update", "open", {"n": 5})]
    assert changes(followers[carl], 1) == [("update", "open", {"n": 5})]
    assert changes(followers[root], 2) == [("update", "bobs", {"n": 4}), ("update", "open", {"n": 5})]


def test_no_user_can_lock_the_owner_out_of_a_row(guarded, connect_client, topic):
    ann = token("ann", roles=["user"])
    owner, bob = connect_client(guarded, ann), connect_client(guarded, token("bob", roles=["user"]))
    owner.create(topic, kind="table")
    owner.publish(topic, 1, key="shared")
    with pytest.raises(Refused) as refused:
        bob.ask("publish", topicName=topic, key="shared", message=2, readers={"users": ["bob"]})
    assert refused.value.code == "PERMISSION_DENIED"
    bob.publish(topic, 3, key="taken", readers={"users": ["bob"]})
    assert row(guarded, topic, "taken", ann)[0] == 404
    owner.publish(topic, None, key="taken")
    owner.publish(topic, 4, key="taken", ack="stored")
    assert rows_of(guarded, topic, ann) == {"shared": 1, "taken": 4}


@pytest.mark.parametrize("recreations", [[], [None], [{"users": ["ann", "eve"]}], [{"users": []}, None]])
def test_a_write_needs_readers_after_somebody_else_deleted_the_private_row(guarded, connect_client, topic, recreations):
    ann, eve = (connect_client(guarded, token(name, roles=["user"])) for name in ("ann", "eve"))
    eve.create(topic, kind="table")
    ann.publish(topic, 1, key="a", readers={"users": ["ann"]})
    eve.publish(topic, None, key="a")
    for number, readers in enumerate(recreations):
        if number > 0:
            eve.publish(topic, None, key="a")
        eve.publish(topic, 2, key="a", readers=readers)
    with pytest.raises(Refused, match="INVALID_MESSAGE.*readers"):
        ann.publish(topic, "secret", key="a")
    ann.publish(topic, 3, key="a", readers=None)
    ann.publish(topic, 4, key="a")


def test_statistics_do_not_count_hidden_rows(guarded, connect_client, topic):
    def counts(user):
        described = guarded.call("GET", f"/api/v1/topics/{quote(topic, safe='')}", token=user)[1]["data"]
        url = f"{guarded.url}/environment/demo/proxy/api/ws/v2/sql/execute"
        with connect(url, additional_headers={"Authorization": f"Bearer {user}"}) as socket:
            socket.send(json.dumps({"sql": f'SELECT * FROM "{topic}"', "stats": 60_000}))
            while (message := json.loads(socket.recv(LIMIT)))["type"] != "STATS":
                assert message["type"] != "ERROR", message
        (source,) = message["data"]["sourcesStats"].values()
        return described["messages"], described["bytes"], source["0"]["end"]

    bob, root = token("bob", roles=["user"]), token("root", roles=["admin"])
    writer = connect_client(guarded, root)
    writer.create(topic, kind="table")
    writer.publish(topic, 1, key="open", ack="stored")
    assert counts(bob) == (1, 1, 1)
    writer.publish(topic, 5000, key="secret", readers={"users": ["ann"]}, ack="stored")
    assert (counts(bob), counts(root)) == ((0, 0, 0), (2, 5, 2))


def test_sql_returns_the_current_rows_of_a_table(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic, kind="table")
    for key, colour, price in [("a", "red", 1), ("b", "blue", 2), ("a", "red", 5), ("c", "red", 7), ("b", "blue", 3)]:
        client.publish(topic, {"colour": colour, "price": price}, key=key, ack="stored")
    client.publish(topic, None, key="c", ack="stored")
    status, answer = node.call(
        "POST", "/api/v1/query",
        {"sql": f'SELECT colour, count(*), sum(price), max(_event) FROM "{topic}" GROUP BY colour ORDER BY colour'},
    )  # fmt: skip
    assert status == 200, answer
    assert answer["data"]["rows"] == [["blue", 1, 3, "update"], ["red", 1, 5, "update"]]


def test_all_spellings_of_a_key_are_one_row_also_after_a_restart():
    spellings = ["\u1ec7", "e\u0323\u0302", "e\u0302\u0323"]
    with Cluster(1) as cluster:
        for number, key in enumerate(spellings):
            with live(cluster[0]) as client:
                if number == 0:
                    client.create("t", kind="table")
                client.publish("t", {"n": number}, key=key, ack="stored")
            cluster[0].stop()
            cluster[0].start()
            with live(cluster[0]) as client:
                assert len(client.ask("list-rows", topicName="t")["messages"]) == 1
                for other in spellings:
                    assert client.ask("get-row", topicName="t", key=other)["data"]["attributes"] == {"n": number}


@pytest.mark.parametrize("vowel", "\u0f73\u0f75\u0f81")
def test_a_private_row_stays_private_when_its_key_is_spelled_with_a_tibetan_vowel(tmp_path, vowel):
    # Swift alone does not bring these vowels into the normal form.
    spelling = "\u0f67\u0f83" + vowel
    with Cluster(1, *auth_flags(tmp_path), token=token("root", ["admin"])) as cluster:
        with live(cluster[0], cluster[0].token) as admin:
            admin.create("t", kind="table")
            admin.publish("t", {"n": 0}, key=unicodedata.normalize("NFC", spelling), readers={"users": ["ann"]})
        for number in range(1, 4):
            with live(cluster[0], cluster[0].token) as admin:
                admin.publish("t", {"n": number}, key=spelling, ack="stored")
            for user, count in {"eve": 0, "ann": 1}.items():
                with live(cluster[0], token(user, ["user"])) as client:
                    assert len(client.ask("list-rows", topicName="t")["messages"]) == count
            cluster[0].stop()
            cluster[0].start()


def test_only_live_subscribers_get_the_last_value_of_a_deleted_row(three, connect_client, topic):
    writer, watcher = connect_client(three[0]), connect_client(three[0])
    writer.create(topic, kind="table")
    writer.replicate(topic, {"salary": 1}, key="a")
    watcher.subscribe(topic, snapshot=False)
    writer.replicate(topic, None, key="a")
    assert changes(watcher, 1) == [("delete", "a", {"salary": 1})]
    three.await_equal_vectors()
    # These readers stand for users who were given access after the deletion.
    for node in three.nodes:
        reader = connect_client(node)
        deletions = [each["data"]["attributes"] for each in reader.history(topic) if each["event"] == "delete"]
        assert deletions == [{}]


def test_a_slow_subscriber_does_not_keep_old_versions_of_rows_for_new_readers(monkeypatch):
    monkeypatch.setenv("ROOST_LOOPS", "1")
    with Cluster(1) as (node,), live(node) as writer, closing(Wire(node, buffer=4_096)) as slow:
        writer.create("t", kind="table")
        slow.say("subscribe", id=1, topicName="t")
        slow.answer(1)
        while not node.metric("roost_slow_consumers_total"):
            writer.publish("t", "x" * 200_000, key="filler")
        # A page of the log ends with these rows, so the later ones could come from the slow subscriber's buffer.
        for key in "ab":
            writer.publish("t", "x" * 200_000, key=key)
        for key, value in [("deleted", "secret"), ("deleted", None), ("changed", "secret"), ("changed", "last")]:
            writer.publish("t", value, key=key, ack="stored")
        # This reader stands for a user who was given access after the changes.
        with live(node) as reader:
            reader.subscribe("t", since="beginning")
            while '"last"' not in (text := json.dumps(reader.event())):
                assert "secret" not in text


def test_a_stalled_consumer_gets_no_row_that_was_deleted_while_it_was_locked_out(guarded, connect_client, topic):
    def acknowledge_next():
        # `eve.event()` expects consecutive offsets, but a table skips those of replaced rows.
        while (event := eve.events.get(timeout=LIMIT))["type"] != "event":
            pass
        eve.send({"method": "ack", "attributes": {"delivery": event["delivery"]}})
        return json.dumps(event)

    public, private = 2**21 - 1, 127 << 7
    ann, eve = (connect_client(guarded, token=token(user, ["user"])) for user in ("ann", "eve"))
    ann.create(topic, kind="table", permission=public)
    eve.ask("open-consumer", consumer=topic, window=1, ackTimeout=600_000)
    eve.ask("consume", topicName=topic)
    # Eve falls behind, and then acknowledges just enough to start reading from the log.
    for number in range(457):
        ann.publish(topic, number, key=str(number), ack="stored")
    for _ in range(135):
        acknowledge_next()
    ann.ask("set-topic-permission", topicName=topic, permission=private)
    for value in "secret", None:
        ann.publish(topic, value, key="private", ack="stored")
    ann.ask("set-topic-permission", topicName=topic, permission=public)
    ann.publish(topic, "last", key="last")
    while '"last"' not in (text := acknowledge_next()):
        assert "secret" not in text

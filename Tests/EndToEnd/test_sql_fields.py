"""Tests the fields of messages in SQL: values are returned as they were sent, and an unknown field is an error, not
NULL."""

import json

import pytest

from cluster import Cluster
from live import LIMIT, live
from test_sql import ask, conversation, lenses, publish

# The example message of Lenses' document.
VESSEL = {"MMSI": 219005662, "Speed": 0.1, "Accuracy": False, "RAIM": True, "location": "55.850402,12.570543", "Status": 3}
ORDERS = [
    {"id": 1, "item": "ship", "paid": True, "tags": ["new", "big"], "parts": [{"x": 1}, {"x": 2}], "size": {"width": 3}},
    {"id": 2, "item": "anchor", "paid": False, "tags": [], "parts": [], "size": None, "rebate": 5},
]
OWNERS = [{"id": 1, "name": "Ann", "since": {"year": 1999}}, {"id": 2, "name": "Bob", "since": {"year": 2001}}]


@pytest.fixture(scope="module")
def node():
    with Cluster(1) as cluster:
        node = cluster[0]
        publish(node, "orders", ORDERS, key="id")
        publish(node, "owners", OWNERS)
        publish(node, "empty", [])
        publish(node, "words", ["hello", 7, True, None, [1, 2]])
        publish(node, "twins", [{"id": 1, "ID": 2}])
        node.call("POST", "/api/v1/topics", {"name": "ships"})
        body = {"message": VESSEL, "key": json.dumps({"MMSI": 219005662})}
        assert node.call("POST", "/api/v1/topics/ships/messages", body)[0] == 201
        # Only the oldest message has this field, and more than 1,000 messages follow it.
        publish(node, "long", [{"n": 0, "old": "yes", "Former": 1}])
        with live(node) as client:
            for number in range(1, 1_101):
                client.publish("long", {"n": number})
        yield node


def values(node, sql, **more):
    """The values of the records from Lenses' endpoint."""
    heard = conversation(node, {"sql": sql, **more})
    assert heard[-1]["type"] == "END" and not [each for each in heard if each["type"] == "ERROR"], heard
    return [each["data"].get("value") for each in heard if each["type"] == "RECORD"]


def error(node, sql):
    """The error message of a query. It must be the same at both endpoints."""
    answer = ask(node, sql)
    assert answer[1] == "QUERY_ERROR", answer
    heard = conversation(node, {"sql": sql})
    assert [each["type"] for each in heard] == ["ERROR", "END"] and heard[0]["data"] == f"QUERY_ERROR: {answer[2]}"
    return answer[2]


def test_a_star_over_a_join_returns_the_fields_of_all_topics(node):
    joined = values(node, "SELECT * FROM owners o JOIN orders r ON r.id = o.id ORDER BY o.id")
    assert joined == [owner | {"id_1" if key == "id" else key: value for key, value in order.items()} for owner, order in zip(OWNERS, ORDERS)]
    some = values(node, "SELECT o.*, r.item FROM owners o JOIN orders r ON r.id = o.id ORDER BY o.id")
    assert some == [owner | {"item": order["item"]} for owner, order in zip(OWNERS, ORDERS)]


@pytest.mark.parametrize(
    "expression, expected",
    [
        ("tags[0]", ["new", None]),
        ("tags[1]", ["big", None]),
        ("parts[1].x", [2, None]),
        ("r.parts[0].x", [1, None]),
        ("_value.tags[1]", ["big", None]),
        ("upper(tags[1])", ["BIG", None]),
        ("tags", [["new", "big"], []]),
        ("size.width", [3, None]),
    ],
)
def test_an_index_selects_one_element_starting_at_zero(node, expression, expected):
    assert ask(node, f"SELECT {expression} FROM orders r")[1] == [[each] for each in expected]
    assert [list(each.values()) for each in values(node, f"SELECT {expression} FROM orders r")] == [[each] for each in expected]


def test_an_index_works_in_a_condition_and_must_be_a_number(node):
    assert ask(node, "SELECT id FROM orders WHERE tags[1] LIKE '%bi%'")[1] == [[1]]
    assert "tags[id]" in error(node, "SELECT tags[id] FROM orders")


def test_metadata_fields_have_the_names_of_lenses(node):
    sql = "SELECT _meta.offset, _meta.partition, _meta.timestamp, _meta.__keysize, _meta.__valuesize FROM ships"
    heard = conversation(node, {"sql": sql})
    (record,) = (each["data"] for each in heard if each["type"] == "RECORD")
    shown = {"offset", "partition", "timestamp", "__keysize", "__valuesize"}
    assert record["value"] == {key: record["metadata"][key] for key in shown}
    assert ask(node, "SELECT id FROM orders WHERE _meta.offset = 2")[1] == [[2]]
    assert ask(node, "SELECT id FROM orders WHERE _META.Offset >= 1 AND _meta.timestamp > '2000-01-01'")[1] == [[1], [2]]


@pytest.mark.parametrize(
    "sql, expected",
    [
        ("SELECT paid FROM orders", [True, False]),
        ("SELECT paid FROM orders ORDER BY id DESC", [False, True]),
        ("SELECT paid FROM orders GROUP BY paid ORDER BY paid", [False, True]),
        ("SELECT DISTINCT paid FROM orders ORDER BY paid", [False, True]),
        ("SELECT p FROM (SELECT paid AS p, id FROM orders ORDER BY id DESC LIMIT 5) ORDER BY id", [True, False]),
        ("WITH c AS MATERIALIZED (SELECT paid, id FROM orders) SELECT c.paid FROM c", [True, False]),
        ("SELECT id FROM orders WHERE paid", [1]),
        ("SELECT id FROM orders WHERE paid = false", [2]),
        ("SELECT sum(paid) FROM orders", [1]),
        ("SELECT tags FROM orders ORDER BY id DESC", [[], ["new", "big"]]),
        ("SELECT size FROM orders ORDER BY item", [None, {"width": 3}]),
        ("SELECT _value FROM orders", ORDERS),
        ("SELECT _value FROM orders ORDER BY id DESC", ORDERS[::-1]),
        ("SELECT _value FROM words", ["hello", 7, True, None, [1, 2]]),
        ("SELECT _value FROM words WHERE _value = 'hello'", ["hello"]),
        ("SELECT _key FROM ships", [{"MMSI": 219005662}]),
        ("SELECT json_extract(_value, '$.item') FROM orders", ["ship", "anchor"]),
        ("SELECT id FROM orders WHERE _key = 2", [2]),
    ],
)
def test_every_value_is_returned_as_it_was_sent(node, sql, expected):
    # Compares JSON text, because in Python 1 equals True.
    assert json.dumps([row[0] for row in ask(node, sql)[1]]) == json.dumps(expected)
    assert json.dumps([list(each.values())[0] for each in values(node, sql)]) == json.dumps(expected)


def test_a_star_returns_complete_messages(node):
    assert values(node, "SELECT * FROM words") == ["hello", 7, True, None, [1, 2]]
    assert values(node, "SELECT * FROM ships WHERE NOT Accuracy") == [VESSEL]
    assert values(node, "SELECT * FROM orders ORDER BY id DESC") == ORDERS[::-1]
    assert ask(node, "SELECT * FROM twins") == (["id", "ID"], [[1, 2]])


def test_the_error_for_an_unknown_field_suggests_a_similar_name(node):
    assert 'did you mean "item"' in error(node, "SELECT itme FROM orders")
    assert 'did you mean "paid"' in error(node, "SELECT count(*) FROM orders WHERE piad = 1")
    assert 'did you mean "size.width"' in error(node, "SELECT r.size.widht FROM orders r")
    assert 'did you mean "size.width"' in error(node, "SELECT width FROM orders")
    assert 'did you mean "_key.MMSI"' in error(node, "SELECT _key.MMS FROM ships")
    assert "_meta.offset" in error(node, "SELECT _meta.ofset FROM ships")
    words = error(node, "SELECT colour FROM owners")
    assert '"colour"' in words and '"name"' in words and '"owners"' in words
    assert "currency" in error(node, "SELECT 1 FROM orders JOIN owners USING (currency)")


def test_field_names_are_case_insensitive_unless_two_differ_only_in_case(node):
    assert ask(node, "SELECT ITEM, Size.WIDTH FROM orders WHERE Id = 1") == (["item", "size.width"], [["ship", 3]])
    assert values(node, "SELECT mmsi FROM ships WHERE SPEED < 1") == [{"MMSI": 219005662}]
    assert ask(node, "SELECT id FROM twins")[1] == [[1]] and ask(node, "SELECT ID FROM twins")[1] == [[2]]
    assert '"id"' in error(node, "SELECT Id FROM twins") and '"ID"' in error(node, "SELECT Id FROM twins")
    assert "json_extract" in error(node, "SELECT id, ID FROM twins")
    assert ask(node, "SELECT * FROM twins WHERE ID = 2")[1] == [[1, 2]]


def test_rare_fields_and_aliases_are_not_refused(node):
    assert ask(node, "SELECT anything, merchant.name FROM empty") == (["anything", "merchant.name"], [])
    # Few messages have these fields, or only a very old one.
    assert ask(node, "SELECT rebate FROM orders")[1] == [[None], [5]]
    assert ask(node, "SELECT n FROM long WHERE old = 'yes'")[1] == [[0]]
    assert ask(node, "SELECT former FROM long WHERE former IS NOT NULL")[1] == [[1]]
    # These names are defined in the statement.
    assert ask(node, "SELECT id * 10 AS total FROM orders WHERE total > 10")[1] == [[20]]
    assert ask(node, "SELECT x, item FROM orders, (SELECT 7 AS x) s WHERE id = 1")[1] == [[7, "ship"]]
    assert ask(node, "SELECT item, value FROM orders, json_each(tags) ORDER BY value")[1] == [["ship", "big"], ["ship", "new"]]


def test_numbers_are_compared_as_numbers_and_text_as_text(node):
    publish(node, "codes", [{"code": "007", "n": 7, "ref": "1"}, {"code": "7", "n": 12, "ref": "2"}], key="n")
    for star in ("*", "n"):
        assert len(ask(node, f"SELECT {star} FROM codes WHERE code = '7'")[1]) == 1
        assert len(ask(node, f"SELECT {star} FROM codes WHERE code = 7")[1]) == 1
        assert len(ask(node, f"SELECT {star} FROM codes WHERE n = '12'")[1]) == 1
        assert len(ask(node, f"SELECT {star} FROM codes WHERE n > '8'")[1]) == 1
    assert ask(node, "SELECT o.name FROM codes c JOIN owners o ON o.id = c.ref ORDER BY o.id")[1] == [["Ann"], ["Bob"]]


def test_a_live_query_can_start_before_the_first_message(node):
    publish(node, "later", [])
    connection, text = lenses(node, {"sql": "SELECT n, Kind FROM later", "live": True, "stats": 100})
    with connection:
        connection.send(text)
        assert json.loads(connection.recv(timeout=LIMIT))["type"] == "METADATA"
        publish(node, "later", [{"n": 1, "kind": "a", "ok": True}])
        while (message := json.loads(connection.recv(timeout=LIMIT)))["type"] != "RECORD":
            pass
        assert list(message["data"]["value"].values()) == [1, "a"]
    heard = conversation(node, {"sql": "SELECT itme FROM orders", "live": True})
    assert 'did you mean "item"' in heard[0]["data"]


def test_show_and_describe_have_the_format_of_the_jdbc_driver(node):
    shown = values(node, "SHOW TABLES")
    assert {"name": "orders", "type": "USER", "partitions": None, "replicas": None} in shown
    rows = [tuple(each.values()) for each in values(node, "DESCRIBE TABLE ships;")]
    assert rows[:2] == [("Key", "STRING"), ("Value", "JSON")]
    assert rows[2] == ("_key.MMSI", "int") and set(rows[3:]) == {
        ("_value.MMSI", "int"), ("_value.Speed", "double"), ("_value.Accuracy", "boolean"), ("_value.RAIM", "boolean"),
        ("_value.location", "string"), ("_value.Status", "int"),
    }  # fmt: skip
    assert ("_value.tags", "array") in [tuple(each.values()) for each in values(node, "DESCRIBE TABLE orders")]
    heard = conversation(node, {"sql": "DESCRIBE TABLE nowhere"})
    assert [each["type"] for each in heard] == ["ERROR", "END"] and "TABLE_NOT_FOUND" in heard[0]["data"]


def test_a_live_query_with_groups_returns_one_result_if_live_aggs_is_off(node):
    heard = conversation(node, {"sql": "SET live.aggs = false; SELECT count(*) FROM orders", "live": True})
    assert [each["type"] for each in heard] == ["METADATA", "RECORD", "END"]

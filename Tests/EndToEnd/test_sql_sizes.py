"""Tests small SQL requests that ask for much larger answers, or for much more memory."""

import json

import pytest

from live import LIMIT, connect
from test_sql import ask


def repeated(value, count):
    """An SQL expression that repeats a value an even number of times."""
    return f"replace(hex(zeroblob({count // 2})), '0', {value})"


def test_an_error_quotes_only_the_start_of_a_long_value(node):
    _, code, message = ask(node, f"SELECT json_extract('[]', {repeated('char(1)', 10_000)})")
    assert (code, len(message)) == ("QUERY_ERROR", 1_024)


def test_a_query_has_at_most_1000_parameter_values(node):
    assert ask(node, "SELECT ?1000", [7] * 1_000)[1] == [[7]]
    for values in ([[]] * 1_001, {f"p{number}": 0 for number in range(1_001)}):
        assert "at most 1000" in ask(node, "SELECT :p0", values)[-1]


@pytest.mark.parametrize(
    "columns",
    [repeated("char(1)", 2_000), repeated("char(34)", 6_000), ",".join(["x'00'"] * 500)],
    ids=["control characters", "quotes", "short blobs"],
)
def test_a_part_of_a_result_is_limited_by_its_json_and_its_memory(node, columns):
    sql = f"WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 120) SELECT {columns} FROM n"
    parts = []
    with connect(f"{node.url}/api/v1/stream", max_size=None) as socket:
        socket.send(json.dumps({"type": "query", "payload": {"sql": sql, "streaming": True}}))
        while not parts or parts[-1]["has_more"]:
            parts.append(json.loads(socket.recv(LIMIT))["payload"])
    counts = [len(part["rows"]) for part in parts]
    assert sum(counts) == 120 and max(counts) < 100


def test_the_answers_to_a_batch_of_subscriptions_are_limited(node):
    def subscribe(*events):
        return {"type": "subscribe", "data": {"events": events}}

    with connect(f"{node.url}/ws") as socket:
        socket.send(json.dumps(subscribe("a", *(str(number).ljust(250, "x") for number in range(99)))))
        assert json.loads(socket.recv(LIMIT))["type"] == "subscribed"
        socket.send(json.dumps({"type": "batch", "data": {"messages": [subscribe("a")] * 90}}))
        types = [json.loads(socket.recv(LIMIT))["type"] for _ in range(90)]
    assert (types[0], types[-1]) == ("subscribed", "error")


def test_the_limit_on_a_row_applies_after_invalid_text_is_repaired(node):
    invalid = repeated(repeated("x'ff'", 1_000), 1_500)
    answer = ask(node, f"SELECT {invalid} a, {invalid} b")
    assert answer[0] == 400
    assert "a row of the result" in answer[2]

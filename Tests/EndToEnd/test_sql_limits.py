"""Tests queries that would overload a node. They are stopped at their limits, and the queries of other users still
work."""

import json
import random
import sqlite3
import threading
import urllib.error
from contextlib import ExitStack

import pytest

from bystanders import MEBIBYTE, cpu_seconds, memory
from cluster import LIMIT, Cluster, eventually
from test_sql import PAYMENTS, ask, conversation, lenses, publish
from tokens import auth_flags, token

ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) "
ZEROS = "hex(zeroblob(900000))"
# Queries that keep SQLite busy in one function, in sorting, in preparing a statement, or forever.
HOSTILE = [
    "SELECT instr(zeroblob(2000000), zeroblob(1000000) || x'01')",
    f"SELECT replace({ZEROS}, substr({ZEROS}, 1, 900000) || '1', 'x')",
    f"SELECT {ZEROS} LIKE '%' || substr({ZEROS}, 1, 900) || '1%'",
    f"SELECT {ZEROS} GLOB '*[' || replace(substr({ZEROS}, 1, 900), '0', 'a') || '0][1]*'",
    ENDLESS + "SELECT max(i) FROM n",
    ENDLESS + "SELECT i FROM n ORDER BY random()",
    ENDLESS + "SELECT count(*) FROM n GROUP BY random()",
    "WITH a0 AS (SELECT 1)" + "".join(f", a{n} AS (SELECT 1 FROM a{n - 1}, a{n - 1})" for n in range(1, 30)) + " SELECT 1 FROM a29",
]


@pytest.fixture
def guarded(tmp_path):
    """A node that requires tokens, with payments that all users may read."""
    with Cluster(1, *auth_flags(tmp_path), token=token("root", roles=["admin"])) as cluster:
        publish(cluster[0], "payments", PAYMENTS[:20])
        yield cluster[0]


def count(node, user):
    """Counts the payments as this user. Returns the status and the response."""
    return node.call("POST", "/api/v1/query", {"sql": "SELECT count(*) FROM payments"}, token=token(user, roles=["user"]))


def test_endless_queries_block_neither_other_users_nor_a_stop_of_the_node(guarded):
    def attack(sql):
        try:
            while guarded.process.poll() is None:
                guarded.call("POST", "/api/v1/query", {"sql": sql}, token=token("mallory", roles=["user"]))
        except (OSError, urllib.error.URLError, ValueError):
            pass  # The node did not respond in time, or has stopped.

    attackers = [threading.Thread(target=attack, args=(sql,), daemon=True) for sql in HOSTILE * 2]
    for attacker in attackers:
        attacker.start()
    eventually("several queries are running", lambda: guarded.metric("roost_queries") >= 5)
    for _ in range(20):
        status, answer = count(guarded, "alice")
        assert status == 200 and answer["data"]["rows"] == [[20]], answer
    assert guarded.stop() == 0


def test_the_number_of_concurrent_queries_of_a_user_is_limited(guarded):
    request = {"sql": "SELECT id FROM payments", "live": True}
    connections = []
    for _ in range(16):
        connection, text = lenses(guarded, request)
        connections.append(connection)
        connection.send(text)
        assert json.loads(connection.recv(timeout=LIMIT))["type"] == "METADATA"
    heard = conversation(guarded, request)
    assert [each["type"] for each in heard] == ["ERROR", "END"]
    assert "RATE_LIMIT_EXCEEDED" in heard[0]["data"] and "16 queries" in heard[0]["data"]
    assert count(guarded, "alice")[0] == 200
    connections.pop().close()
    eventually("another query is accepted", lambda: count(guarded, "root")[0] == 200)


def test_the_live_queries_of_one_user_leave_room_for_other_users(guarded):
    with ExitStack() as connections:
        for _ in range(64):
            connection, text = lenses(guarded, {"sql": "SELECT id FROM payments", "live": True}, max_queue=None)
            connections.enter_context(connection).send(text)
            connection.recv(LIMIT)
        status, answer = count(guarded, "alice")
        assert status == 200, answer


def test_the_unread_joins_of_one_user_share_a_memory_limit(tmp_path):
    request = {"sql": "SELECT b.text FROM payments a JOIN wide b ON b.id = a.id"}
    # A busy machine could reach the default time limit first.
    flags = [*auth_flags(tmp_path), "--limits-query-seconds", str(LIMIT)]
    with Cluster(1, *flags, token=token("root", roles=["admin"])) as (node,), ExitStack() as connections:
        publish(node, "payments", PAYMENTS[:20])
        publish(node, "wide", [{"id": 1, "text": "x" * 500_000}] * 80)

        def start_join():
            """Reads only the first row or the error."""
            connection, text = lenses(node, request, compression=None, max_queue=1, close_timeout=0)
            connections.enter_context(connection).send(text)
            while (frame := json.loads(connection.recv(LIMIT)))["type"] not in ("RECORD", "ERROR"):
                assert frame["type"] not in ("SENTINEL", "END"), frame
            return frame["data"] if frame["type"] == "ERROR" else "running"

        # Each join keeps 40 MB, and a user may have 128 MiB.
        outcomes = [start_join() for _ in range(4)]
        assert outcomes[0] == "running" and "more memory than allowed" in outcomes[-1], outcomes


def test_a_statement_with_many_tables_costs_as_much_as_one_with_a_single_table(guarded):
    def cost(tables):
        sql = f"SELECT {', '.join(f'{table}.a' for table in tables)} FROM {', '.join(dict.fromkeys(tables))}"
        return cpu_seconds(guarded, lambda: ask(guarded, sql))

    single, many = cost(["t1000"] * 4_000), cost([f"t{number}" for number in range(1_000, 5_000)])
    # A refusal is so cheap that the node's background work can exceed it.
    assert many < 8 * max(single, 0.05)


def test_a_long_name_with_many_levels_costs_as_much_as_separate_names(guarded):
    name = "\u0390" * 15_000

    def cost(separator):
        columns = separator.join([name, *"a" * 97, "_meta.*"])

        def send():
            assert ask(guarded, f"SELECT {columns} FROM nowhere {name}{'a' * 300}")[1] == "TABLE_NOT_FOUND"

        # The node's background work can only add to a measurement, so take the smallest.
        return min(cpu_seconds(guarded, send) for _ in range(3))

    assert cost(".") < 8 * max(cost(","), 0.05)


def test_the_size_of_a_schedule_is_checked_before_its_sql_is_parsed(guarded):
    def refusal(sql):
        schedule = {"name": "a", "interval": 60_000, "query": {"sql": sql}}
        status, answer = guarded.call("POST", "/api/v1/schedules", schedule)
        assert status == 400, answer
        return answer["error"]["message"]

    assert "is never closed" in refusal("SELECT 'a")
    assert "the limit is 16384 bytes" in refusal("SELECT '" + "a" * 20_000)


@pytest.mark.parametrize(
    "sql, words",
    [
        (ENDLESS + "SELECT i FROM n", "10000 different rows"),
        ("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT 1 FROM n) SELECT randomblob(100000) FROM n", "more memory than allowed"),
        (ENDLESS + "SELECT randomblob(1000000) FROM n ORDER BY 1", "more memory than allowed"),
    ],
)
def test_a_live_query_has_limits_for_rows_and_memory(guarded, sql, words):
    # Compressing these rows would take so long that a busy machine reaches the time limit of the query first.
    heard = conversation(guarded, {"sql": sql, "live": True}, compression=None)
    assert [each["type"] for each in heard[-2:]] == ["ERROR", "END"] and words in heard[-2]["data"], heard[-2:]
    assert guarded.process.poll() is None


def test_a_large_row_counts_towards_the_memory_of_a_query_with_its_size_as_json(guarded):
    def select(character):
        """Selects one row with 7.8 MB of this character."""
        steps = "".join(f", t{n + 1}(x) AS MATERIALIZED (SELECT x || x || x || x || x FROM t{n})" for n in range(9))
        sql = f"WITH t0(x) AS MATERIALIZED (SELECT char({character})){steps} SELECT x a, x b, x c, x d FROM t9"
        return guarded.call("POST", "/api/v1/query", {"sql": sql})

    assert select(ord("a"))[0] == 200
    status, answer = select(1)
    assert status == 400 and "more memory than allowed" in str(answer)


def test_the_field_names_of_many_topics_count_towards_the_memory_of_a_query(guarded):
    def message(topic):
        return {"id": 1} | {f"{topic}_{number}_".ljust(40, "k"): 0 for number in range(3_900)}

    def last_frames(topics, condition):
        sql = f"SELECT * FROM {' CROSS JOIN '.join(topics)} WHERE {condition}"
        return conversation(guarded, {"sql": sql})[-2:]

    topics = [f"t{number}" for number in range(60)]
    for topic in topics:
        publish(guarded, topic, [message(topic)])

    record, _ = last_frames(topics[:3], "1")
    assert record["data"]["value"] == message("t0") | message("t1") | message("t2") | {"id_1": 1, "id_2": 1}
    # With 26 topics, the names fit into the limit only if the node's copy of them is not counted.
    for count in (26, 60):
        error, _ = last_frames(topics[:count], "0")
        assert error["type"] == "ERROR" and "more memory than allowed" in error["data"], (count, error)
    # A query without * also collects the field names of its topics.
    sql = " UNION ALL ".join(f"SELECT {topic}.id FROM {topic}" for topic in topics)
    assert "more memory than allowed" in ask(guarded, sql)[-1]


def live_frames(node, sql):
    """Yields the frames of a live query as they arrive, so that a test can fail although the query never ends."""
    connection, text = lenses(node, {"sql": sql, "live": True}, compression=None, close_timeout=0)
    with connection:
        connection.send(text)
        while (frame := json.loads(connection.recv(LIMIT)))["type"] != "END":
            yield frame


def test_an_endless_live_query_is_stopped_before_it_fills_the_memory():
    # A busy machine could reach the default time limit first.
    with Cluster(1, "--limits-query-seconds", str(LIMIT)) as cluster:
        node = cluster[0]
        before = memory(node)
        # Each row has 1 MB and is unique. A live query keeps such rows to compare them with those of its next run.
        for frame in live_frames(node, ENDLESS + "SELECT hex(zeroblob(500000)) || i FROM n"):
            growth = (memory(node) - before) // MEBIBYTE
            # A query may use 64 MiB.
            assert growth < 192, f"the node has grown by {growth} MiB, and the query still runs"
        assert frame["type"] == "ERROR" and "more memory than allowed" in frame["data"], frame
        assert ask(node, "SELECT 1")[1] == [[1]]


def test_the_row_limit_of_the_node_applies_to_a_live_query():
    with Cluster(1, "--limits-query-rows", "100") as cluster:
        rows = 0
        for frame in live_frames(cluster[0], ENDLESS + "SELECT i FROM n"):
            rows += frame["type"] == "RECORD"
            assert rows <= 100, "the query has exceeded the row limit of the node"
        assert (rows, frame["type"]) == (100, "SENTINEL"), frame


def test_open_cursors_count_towards_the_memory_of_a_query(guarded):
    def query(*widths):
        """Each level of subqueries multiplies the number of cursors that SQLite keeps open."""
        sql = "WITH c0 AS NOT MATERIALIZED (SELECT _offset x FROM large)"
        for level, width in enumerate(widths):
            total = " + ".join([f"(SELECT x FROM c{level})"] * width)
            sql += f", c{level + 1} AS NOT MATERIALIZED (SELECT {total} x)"
        return ask(guarded, f"{sql} SELECT x FROM c{len(widths)}")

    publish(guarded, "large", ["x" * 1_000_000])
    assert "more memory than allowed" in query(8, 8, 2)[-1]
    for _ in range(5):
        assert query(4, 4)[1] == [[16]]


@pytest.mark.parametrize(
    "sql, words",
    [
        ("SELECT json_patch('{}', '{}')", "the function json_patch()"),
        # Before nodes refused this statement, it overflowed SQLite's stack and crashed the node.
        ("SELECT json_set('{}', '$' || replace(hex(zeroblob(400000)), '0', '.a'), 1)", "the function json_set()"),
        # Before nodes refused this statement, it ran far beyond the time limit and could not be interrupted.
        ("SELECT printf('%.900000000c', 'x')", "printf() cannot repeat a character"),
        ("SELECT fts3_tokenizer('simple')", "the function fts3_tokenizer()"),
        ("SELECT 1 WHERE 1 IN sqlite_master", 'the table "sqlite_master"'),
        ("SELECT " + ", ".join(f"t{n}.a" for n in range(2_000)) + " FROM " + ", ".join(f"t{n}" for n in range(2_000)), "more than 64 tables"),
        ("SELECT '" + "a" * 900_000 + "'", "at most 65536"),
        ("SELECT " + ", ".join(["zeroblob(1000000)"] * 10), "a row of the result"),
        ("SELECT instr(zeroblob(8000000), zeroblob(4000000) || x'01')", "larger than the limit of 2097152 bytes"),
    ],
)
def test_the_error_names_the_forbidden_part_of_a_query(guarded, sql, words):
    assert words in ask(guarded, sql)[2]
    assert guarded.process.poll() is None


def test_the_total_size_of_the_column_names_is_limited(guarded):
    def repeat(name, count):
        return ask(guarded, f'SELECT {", ".join("*" * count)} FROM (SELECT 1 AS "{name}") WHERE 0')

    assert repeat("a" * 50_000, 20) == (["a" * 50_000] * 20, [])
    for answer in (repeat("a" * 50_000, 21), repeat("\x01" * 50_000, 4)):
        assert answer[0] == 400 and "the names of the columns" in answer[2]


def test_a_text_that_looks_like_json_cannot_change_the_structure_of_a_result(guarded):
    # SQLite reports the topic as the origin of this column, although the first row does not come from the topic.
    sql = "WITH c(v) AS (VALUES ('{]],\"x\":[['), ((SELECT _value FROM payments))) SELECT v FROM c ORDER BY 1"
    assert ['{]],"x":[['] in ask(guarded, sql)[1]


def test_deep_recursion_in_sqlite_does_not_crash_the_node(guarded):
    # If a row of VALUES has a window function, SQLite processes the rows recursively, and none of its limits applies.
    for rows in (["(1)"] * 16_000 + ["(sum(1) OVER ())"], ["(sum(1) OVER ())"] + ["(1)"] * 16_000):
        sql = f"SELECT 1 IN (VALUES {','.join(rows)})"
        status, answer = guarded.call("POST", "/api/v1/query", {"sql": sql}, token=token("mallory", roles=["user"]))
        assert status in (200, 400), answer
    assert count(guarded, "alice")[0] == 200


def test_long_runs_of_combining_marks_and_flags_do_not_hang_a_query(guarded):
    # Each query took minutes when nodes compared characters instead of bytes, and no time limit could stop it.
    marks = "a" + "\u0301\u0316" * 60_000
    publish(guarded, "marks", [{"a": []}, {"a": marks}])
    assert ask(guarded, "SELECT " + ", ".join(["a"] * 10) + " FROM marks")[1] == [[[]] * 10, [marks] * 10]
    topics = [f"empty{n}" for n in range(10)]
    for topic in topics:
        publish(guarded, topic, [])
    flags = "\U0001f1e6" * 16_000
    assert ask(guarded, f'SELECT "{flags}]" FROM {", ".join(topics)}')[1] == []


def test_replaced_functions_return_the_same_results_as_those_of_sqlite(guarded):
    plain = sqlite3.connect(":memory:")
    chance = random.Random(7)
    pieces = ["a", "A", "b", "%", "_", "*", "?", "[", "]", "^", "-", "é", "É", "€", "𝄞", "\\", "ab", "[a-c]", "[^a]", "1", " ", None, 1, 1.5]

    def value():
        drawn = [chance.choice(pieces) for _ in range(chance.randrange(7))]
        return drawn[0] if len(drawn) == 1 else "".join(each for each in drawn if isinstance(each, str))

    for expression in [
        "instr(?, ?)", "replace(?, ?, ?)", "trim(?, ?)", "ltrim(?, ?)", "rtrim(?, ?)", "? LIKE ?", "? LIKE ? ESCAPE '\\'", "? GLOB ?",
        "? LIKE ? ESCAPE '_'",
    ]:  # fmt: skip
        columns = [expression] * 125  # few large queries, because each one starts a process
        for _ in range(4):
            values = [value() for _ in range(len(columns) * expression.count("?"))]
            sql = "SELECT " + ", ".join(columns)
            assert ask(guarded, sql, values)[1] == [list(plain.execute(sql, values).fetchone())], (sql, values)


def test_trim_removes_at_most_1000_different_characters(guarded):
    characters = "".join(map(chr, range(0x4E00, 0x4E00 + 1_000)))
    assert ask(guarded, f"SELECT trim('{characters}a', '{characters * 2}')")[1] == [["a"]]
    status, answer = guarded.call("POST", "/api/v1/query", {"sql": f"SELECT trim('a', '{characters}b')"})
    assert status == 400 and "at most 1000 different characters" in json.dumps(answer)


def test_json_functions_can_be_used_as_tables(guarded):
    sql = "SELECT e.value FROM payments p, json_each('[1,2]') e WHERE p.id = 1"
    assert ask(guarded, sql)[1] == [[1], [2]]

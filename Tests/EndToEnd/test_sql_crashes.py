"""Tests that a node refuses the statements that are known to crash SQLite."""

import pytest


def terms(count):
    return ",".join(["'x'"] * count)


COLUMNS = ",".join(["1"] * 90)
TOO_MANY_TERMS = {
    "order": f"SELECT DISTINCT {COLUMNS} ORDER BY {terms(64)}",
    "group": f"SELECT DISTINCT {COLUMNS} GROUP BY {terms(64)}",
    "window": f"SELECT sum(1) OVER (PARTITION BY {terms(64)})",
    "with": f"WITH c AS (SELECT DISTINCT {COLUMNS} ORDER BY {terms(64)}) SELECT * FROM c",
    "subquery as a term": f"SELECT DISTINCT {COLUMNS} ORDER BY {terms(40)}, (SELECT 1 LIMIT 1), {terms(40)}",
    "keyword after a number": f"SELECT DISTINCT {COLUMNS}, 0x1ORDER BY {terms(64)}",
    "name like a keyword": f"SELECT DISTINCT {COLUMNS}, 1 AS lımıt ORDER BY {terms(40)}, lımıt, {terms(40)}",
}


@pytest.mark.parametrize("name", TOO_MANY_TERMS)
def test_a_clause_with_more_than_63_terms_is_refused(node, name):
    status, answer = node.call("POST", "/api/v1/query", {"sql": TOO_MANY_TERMS[name]})
    assert status >= 400 and "at most 63 terms" in str(answer), answer


def test_a_clause_with_63_terms_is_accepted(node):
    sql = f"SELECT DISTINCT {COLUMNS} GROUP BY {terms(63)} ORDER BY {terms(62)}, max(1, 2) LIMIT 0, 1"
    assert node.call("POST", "/api/v1/query", {"sql": sql})[0] == 200

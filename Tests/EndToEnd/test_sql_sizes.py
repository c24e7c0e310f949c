"""Tests small SQL requests that ask for much larger answers, or for much more memory."""

from test_rustydb import Client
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

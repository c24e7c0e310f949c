"""A node counts the header lines of a connection's first request before it parses them."""

import pytest

from cluster import Cluster
from crowd import response

START = b"POST /nowhere HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 2000\r\n"
LINE = b"a:\r\n"


@pytest.fixture(scope="module")
def node():
    with Cluster(1) as cluster:
        yield cluster[0]


def test_too_many_lines_are_refused_before_the_head_ends(node):
    assert response(node, START + LINE * 1_000)[0] == 431


@pytest.mark.parametrize("count, status", [(100, 404), (101, 431)])
def test_the_lines_of_the_body_do_not_count(node, count, status):
    assert response(node, START + LINE * (count - 3) + b"\r\n" + LINE * 500)[0] == status

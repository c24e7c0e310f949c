"""A token can expire at any time: in the year 9999, or while the node is answering a request."""

import http.client
import time
from contextlib import closing

import pytest

from cluster import LIMIT, Cluster
from live import live
from test_allocations import counting_node, needs_compiler
from test_sql import publish
from tokens import auth_flags, token


@pytest.fixture
def node(tmp_path):
    """A new node for each test, because these faults stop the node."""
    with Cluster(1, *auth_flags(tmp_path), token=token("root", ["admin"])) as cluster:
        yield cluster[0]


def test_a_token_that_expires_in_the_year_9999_works(node, topic):
    with live(node, token("ann", ["user"], exp=253_402_300_799)) as client:
        client.create(topic)
        client.subscribe(topic)
        client.publish(topic, "hello")
        assert client.event()["data"] == "hello"


def test_graphql_fields_get_only_their_own_answers_if_the_token_expires_meanwhile(node):
    names = [f"room{number}" for number in range(7)]
    for name in names:
        publish(node, name, [name])
    fields, expected = [], {}
    for number in range(850):
        name = names[number % len(names)]
        # The node answers `topic` at once, and `history` after it has read the log.
        if number % 50:
            fields.append(f'a{number}: topic(name: "{name}") {{ name }}')
            expected[f"a{number}"] = {"name": name}
        else:
            fields.append(f'a{number}: history(topic: "{name}", last: 1) {{ messages {{ data }} }}')
            expected[f"a{number}"] = {"messages": [{"data": name}]}
    request = {"query": "{ %s }" % " ".join(fields)}

    # Each token lasts longer than the one before, so they expire in all phases of the request, on any machine.
    lifetime, answers = 0.002, None
    while answers != expected:
        assert lifetime < 3_600, answers
        status, answer = node.call("POST", "/graphql", request, token("ann", ["user"], exp=time.time() + lifetime))
        assert status in (200, 401), answer
        answers = answer.get("data") or {}
        assert {alias: value for alias, value in answers.items() if value not in (None, expected[alias])} == {}
        lifetime *= 1.25


@needs_compiler
def test_requests_with_an_expiring_token_leave_nothing_in_memory(tmp_path):
    requests = 3_000
    headers = {"Authorization": "Bearer " + token("ann", ["user"], lifetime=12 * 3_600)}
    with counting_node(tmp_path, *auth_flags(tmp_path), token=token("root", ["admin"])) as (node, counts):
        publish(node, "news", [])
        with closing(http.client.HTTPConnection(node.front, timeout=LIMIT)) as client:

            def bytes_in_use():
                client.request("GET", "/api/v1/topics/news", headers=headers)
                answer = client.getresponse()
                assert answer.status == 200, answer.read()
                answer.read()
                return counts().bytes_in_use

            samples = [bytes_in_use() for _ in range(requests + 500)]
    assert samples[0] > 0, "the library counts bytes"
    # The smallest of many samples excludes the memory that the node needs only for a moment. The first requests fill
    # its caches.
    each = (min(samples[-250:]) - min(samples[250:500])) / requests
    print(f"{each:.1f} bytes for each request")
    assert each < 32, f"each request left {each:.0f} bytes in memory"

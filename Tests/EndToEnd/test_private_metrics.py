"""On a node with authentication, only users who may monitor can read the metrics."""

import http.client
import signal
from contextlib import closing

import pytest

from cluster import LIMIT, Cluster, eventually
from test_drain import roost
from tokens import auth_flags, token

CONFIGURATION = """
roles: {watcher: {monitor: ["#"]}}
limits: {requests-per-second: 1, request-burst: 20}
"""
ROOT = token("root", ["admin"])
USER = token("ann", ["user"])
WATCHER = token("olga", ["watcher"])


@pytest.fixture(scope="module")
def private(tmp_path_factory):
    with Cluster(1, *auth_flags(tmp_path_factory.mktemp("auth"), CONFIGURATION), token=WATCHER) as cluster:
        yield cluster[0]


def statuses(node, path, tokens, method="GET"):
    """Yields the status of one request for each token. All requests use the same connection."""
    with closing(http.client.HTTPConnection(node.front, timeout=LIMIT)) as connection:
        for each in tokens:
            connection.request(method, path, headers={"Authorization": f"Bearer {each}"} if each else {})
            response = connection.getresponse()
            response.read()
            yield response.status


@pytest.mark.parametrize("path", ["/metrics", "//metrics", "/metrics/"])
def test_every_spelling_of_the_path_needs_the_right_to_monitor(private, path):
    for method in ("GET", "HEAD"):
        assert list(statuses(private, path, [None, "wrong", USER, WATCHER], method)) == [401, 401, 403, 200]


def test_an_operator_can_make_the_metrics_public(tmp_path):
    with Cluster(1, *auth_flags(tmp_path, "public-metrics: true\n"), token=ROOT) as (node,):
        assert list(statuses(node, "/metrics", [None, USER])) == [200, 200]


def test_a_reload_that_turns_on_authentication_makes_the_metrics_private(tmp_path):
    _, secret, *config_flags = auth_flags(tmp_path, "loops: 1\n")
    with Cluster(1, *config_flags, token=ROOT) as (node,):
        assert list(statuses(node, "/metrics", [None])) == [200]
        auth_flags(tmp_path, f"loops: 1\nauth-secret-file: {secret}\n")
        node.process.send_signal(signal.SIGHUP)
        eventually("tokens are required", lambda: 401 in statuses(node, "/api/v1/topics", [None]))
        assert list(statuses(node, "/metrics", [None, USER, ROOT])) == [401, 403, 200]


def test_health_checks_stay_public(private):
    for path in ("/healthz", "/readyz"):
        assert list(statuses(private, path, [None])) == [200]


def test_requests_for_the_metrics_count_toward_the_rate_limit(private):
    assert 429 in statuses(private, "/metrics", ["wrong"] * 1_000)


def test_doctor_does_not_pass_checks_that_it_cannot_run(private):
    refused = roost(private, "doctor", "--token", USER)
    assert "refuses to show its metrics" in refused and "all run" not in refused
    assert "all run" in roost(private, "doctor", "--token", WATCHER)


def test_top_says_why_it_shows_no_metrics(private):
    assert "metrics and connections are not shown" in roost(private, "top", "--once", "--token", USER)
    assert "not shown" not in roost(private, "top", "--once", "--token", WATCHER)

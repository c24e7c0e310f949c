"""Fixtures for all tests: nodes that live as long as a module, unique topic names, and clients that are closed after
the test."""

import itertools
import os

import pytest

import clock_jumps
import debian
from cluster import BINARY, Cluster
from javascript import Browser, Chromium
from live import Live
from relay import Relay
from tokens import auth_flags, login_flags, token

_numbers = itertools.count(1)


def pytest_configure(config):
    config.addinivalue_line("markers", "alone: needs the whole machine; Tools/test runs it after all other tests")
    config.pluginmanager.register(clock_jumps.Repeater())


# The slowest test files, slowest first. They start before all others, so that the run does not end with a long wait for
# a single file.
LONGEST = [
    "test_chaos", "test_console", "test_package", "test_client_library", "test_sql_limits", "test_slow_consumers",
    "test_client_machine", "test_busy_loop", "test_conformance", "test_balancers", "test_memory_shares",
    "test_costly_subscriptions", "test_repair", "test_schedules", "test_hostile_minute", "test_disk_trouble",
    "test_hostile", "test_rolling_restart", "test_drain", "test_bench_loads", "test_monitoring", "test_up",
    "test_eviction_of_requests", "test_client_scenarios", "test_python_client", "test_busy_control_plane",
    "test_topic_memory", "test_floods", "test_costly_requests", "test_chat_page", "test_membership",
    "test_graphql_limits", "test_containers", "test_eviction", "test_overtaking", "test_groups", "test_client_package",
    "test_tutorial", "test_guides", "test_centrifugo", "test_token_expiry", "test_limits", "test_failover",
    "test_stale_permissions", "test_consumers", "test_sql_workers", "test_command_line", "test_pusher", "test_logins",
    "test_documentation", "test_malformed_http", "test_presence", "test_discovery", "test_blocked_loop",
    "test_compression",
]  # fmt: skip


def pytest_collection_modifyitems(items):
    places = {name: place for place, name in enumerate(LONGEST)}
    items.sort(key=lambda item: places.get(item.path.stem, len(places)))


def pytest_sessionstart(session):
    if not BINARY.exists():
        pytest.exit(f"{BINARY} does not exist. Build it with Tools/test, or set TESTED_BINARY.", returncode=2)


@pytest.fixture(scope="module")
def node():
    """A single node without configuration: it accepts anonymous clients on loopback."""
    with Cluster(1) as cluster:
        yield cluster[0]


@pytest.fixture(scope="module")
def three():
    """Three nodes that the tests of a module share. Tests must leave them as they found them."""
    with Cluster(3) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    """A node that requires tokens. Its HTTP requests use an admin's token."""
    with Cluster(1, *auth_flags(tmp_path_factory.mktemp("guarded")), token=token("root", roles=["admin"])) as cluster:
        yield cluster[0]


@pytest.fixture(scope="module")
def login_node(tmp_path_factory):
    """A node where the user ann can log in with a password."""
    flags = login_flags(tmp_path_factory.mktemp("logins"), "ann")
    with Cluster(1, *flags, token=token("root", roles=["admin"])) as cluster:
        yield cluster[0]


@pytest.fixture
def fresh_three():
    """Three nodes for one test, which may stop and change them."""
    with Cluster(3) as cluster:
        yield cluster


@pytest.fixture
def make_held_up_cluster():
    """Override this fixture to give `held_up` other flags."""
    return lambda: Cluster(3)


@pytest.fixture
def held_up(make_held_up_cluster):
    """Three nodes, with a TCP relay in front of the first node's bus port (the port for data between nodes).

    While the relay is on hold, the first node receives no data from its peers, but it can still send. Gossip continues,
    so no node is considered dead."""
    cluster = make_held_up_cluster()
    host, port = cluster[0].bus.split(":")
    cluster[0].bus = f"127.0.0.2:{port}"
    cluster[0].flags += ["--advertise", host]
    with Relay((host, int(port)), ("127.0.0.2", int(port))) as relay, cluster:
        yield cluster, relay


@pytest.fixture(scope="session")
def debian_package(tmp_path_factory):
    """The Debian package of the tested program."""
    own = tmp_path_factory.getbasetemp()
    return debian.package(own.parent if "PYTEST_XDIST_WORKER" in os.environ else own)


@pytest.fixture(scope="session")
def chromium():
    """The Chromium process in which `Browser` opens windows."""
    chromium = Chromium()
    yield chromium
    chromium.end()


@pytest.fixture
def browser(chromium):
    """A browser window for one test."""
    browser = Browser(chromium)
    yield browser
    browser.close()


@pytest.fixture
def topic():
    """A topic name that no other test uses."""
    return f"test/{next(_numbers)}"


@pytest.fixture
def connect_client():
    """Connects clients to nodes, and closes them after the test."""
    clients = []

    def connect_client(node, token=None, **options):
        clients.append(Live(node, token, **options))
        return clients[-1]

    yield connect_client
    for client in clients:
        client.close()


def pytest_runtest_logreport(report):
    """Prints each failure immediately, because pytest reports the details only at the end of a long run."""
    if report.failed and "PYTEST_XDIST_WORKER" not in os.environ:
        print(f"\nfailed: {report.nodeid} ({report.when}): {clock_jumps.reason_of(report)}", flush=True)


def pytest_terminal_summary(terminalreporter):
    """Prints what tests have recorded with `record_property("summary", …)`. Unlike the output of `print`, this also
    appears for tests that pass, and for tests that run in a worker process."""
    for report in terminalreporter.getreports("passed") + terminalreporter.getreports("failed"):
        if lines := [value for name, value in getattr(report, "user_properties", []) if name == "summary"]:
            terminalreporter.write_line("\n  ".join([report.nodeid, *lines]))

"""Operators list the users and roles that a node has read from its files."""

import signal
import subprocess

import pytest

from cluster import BINARY, LIMIT, Cluster, eventually
from tokens import auth_flags, login_flags, token

ROLES = 'roles:\n  watcher: {monitor: ["#"]}\n  user: {read: ["lobby", "user/{sub}/#"]}\n'


@pytest.fixture
def watched(tmp_path):
    """A node with the user ann. Its HTTP requests use a token that may only monitor."""
    login_flags(tmp_path, "ann")
    flags = [*auth_flags(tmp_path, ROLES), "--users-file", str(tmp_path / "users")]
    with Cluster(1, *flags, token=token("wanda", roles=["watcher"])) as cluster:
        yield cluster[0]


def rows(node, subcommand):
    command = [BINARY, "user", subcommand, "--url", f"http://{node.front}", "--token", node.token]
    return [line.split() for line in subprocess.check_output(command, text=True, timeout=LIMIT).splitlines()[1:]]


def test_users_and_roles_are_listed_without_password_hashes(watched):
    ann = {"name": "ann", "roles": ["user"], "groups": []}
    assert watched.get("/api/v1/users")["data"] == {"users": [ann], "more": False}
    roles = watched.get("/api/v1/roles")["data"]
    assert (roles["anonymousRole"], roles["tokenRole"]) == (None, "user")
    expected = [["admin", "all", "all"], ["user", "read", "lobby,user/{sub}/#"], ["watcher", "monitor", "#"]]
    assert rows(watched, "roles") == expected


def test_the_lists_need_the_right_to_monitor(watched):
    narrowed = token("root", roles=["admin"], topics={"read": ["lobby"]})
    for path in ("/api/v1/users", "/api/v1/roles", "/api/v1/subscribers?topic=lobby"):
        for given, status in ((watched.token, 200), ("wrong", 401), (token("ann", ["user"]), 403), (narrowed, 403)):
            assert watched.call("GET", path, token=given)[0] == status, path
        assert watched.call("POST", path)[0] == 405


def test_the_lists_follow_a_reload_and_users_come_in_pages(watched, tmp_path):
    header, ann = (tmp_path / "users").read_text().splitlines()
    names = [f"u+&{number:04}" for number in range(2_001)]
    (tmp_path / "users").write_text("\n".join([header, *(name + ann.removeprefix("ann") for name in names)]))
    (tmp_path / "roost.yaml").write_text(ROLES + '  guest: {read: ["lobby"]}\n')
    watched.process.send_signal(signal.SIGHUP)
    eventually("the new role is listed", lambda: ["guest", "read", "lobby"] in rows(watched, "roles"))
    page = watched.get("/api/v1/users")["data"]
    assert len(page["users"]) == 1_000 and page["more"]
    assert len(watched.get("/api/v1/users?prefix=u%2B%26001")["data"]["users"]) == 10
    assert [row[0] for row in rows(watched, "list")] == names

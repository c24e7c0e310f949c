"""Wrong passwords slow down only the client that sends them. A new password ends earlier logins."""

import base64
import http.client
import json
import select
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack, closing

import pytest

from bystanders import memory
from cluster import LIMIT, Cluster, eventually
from tokens import PASSWORD, login_flags, token


def login(node, source, password, user="ann"):
    """Logs in from a loopback address. Returns the status, the seconds to wait, and the response."""
    host, port = node.front.split(":")
    client = http.client.HTTPConnection(host, int(port), timeout=LIMIT, source_address=(source, 0))
    try:
        client.request("POST", "/api/v1/auth/login", json.dumps({"username": user, "password": password}))
        answer = client.getresponse()
        return answer.status, int(answer.headers.get("Retry-After", 0)), json.loads(answer.read())
    finally:
        client.close()


def test_wrong_logins_do_not_block_a_correct_login_from_another_address(login_node):
    with ThreadPoolExecutor(40) as pool:
        wrong = [pool.submit(login, login_node, "127.0.0.2", "wrong") for _ in range(40)]
        # The first 429 shows that the wrong logins have taken all the room that they can get.
        assert any(each.result()[0] == 429 for each in as_completed(wrong))
        right = login(login_node, "127.0.0.3", PASSWORD)
        assert right[0] == 200 and right[2]["data"]["token"], right
        answers = [each.result() for each in wrong]
    assert {status for status, _, _ in answers} == {401, 429}
    for status, delay, answer in answers:
        if status == 429:
            assert delay >= 1 and answer["error"]["code"] == "RATE_LIMIT_EXCEEDED" and "try again in" in answer["error"]["message"]


def test_wrong_logins_from_many_addresses_do_not_block_a_correct_login(tmp_path):
    with Cluster(1, *login_flags(tmp_path, "ann"), token=token("root", ["admin"])) as cluster, ExitStack() as stack:
        node = cluster[0]
        host, port = node.front.split(":")
        # Each of 30 addresses sends 4 logins, which is below the limits for one address.
        clients = [
            http.client.HTTPConnection(host, int(port), timeout=LIMIT, source_address=(f"127.0.1.{1 + number % 30}", 0))
            for number in range(120)
        ]
        for client in clients:
            stack.enter_context(closing(client)).connect()
        for client in clients:
            client.request("POST", "/api/v1/auth/login", json.dumps({"username": "ann", "password": "wrong"}))

        def queue_has_overflowed():
            answered, _, _ = select.select([client.sock for client in clients], [], [], 0)
            return any(each.recv(12, socket.MSG_PEEK) == b"HTTP/1.1 429" for each in answered)

        eventually("the queue of logins is full", queue_has_overflowed)
        assert login(node, "127.0.0.3", PASSWORD)[0] == 200


def test_a_login_succeeds_after_the_wait(login_node):
    for _ in range(20):
        status, delay, _ = login(login_node, "127.0.0.4", "wrong")
        if status == 429:
            break
    assert status == 429 and 1 <= delay <= 60
    # Other users at the same address are not affected.
    assert login(login_node, "127.0.0.4", "wrong", "bob")[0] == 401
    eventually("the correct password is accepted", lambda: login(login_node, "127.0.0.4", PASSWORD)[0] == 200)


def test_a_login_cannot_be_renewed_after_the_user_was_replaced(tmp_path):
    with Cluster(1, *login_flags(tmp_path, "ann"), token=token("root", ["admin"])) as cluster:
        node = cluster[0]
        old = login(node, "127.0.0.1", PASSWORD)[2]["data"]["token"]
        assert node.call("POST", "/api/v1/auth/refresh", token=old)[0] == 200
        (tmp_path / "users").unlink()
        login_flags(tmp_path, "ann")
        node.process.send_signal(signal.SIGHUP)
        eventually("the node reloads", lambda: "configuration reloaded" in node.log.read_text())
        status, answer = node.call("POST", "/api/v1/auth/refresh", token=old)
        assert status == 401 and "the password has changed" in answer["error"]["message"]


def test_a_renewal_cannot_remove_the_topics_claim_that_a_backend_has_added(login_node):
    given = login(login_node, "127.0.0.9", PASSWORD)[2]["data"]["token"]
    claims = json.loads(base64.urlsafe_b64decode(given.split(".")[1] + "=="))
    assert login_node.call("POST", "/api/v1/auth/refresh", token=token("ann", **claims))[0] == 200
    narrowed = token("ann", **claims, topics={"read": ["devices/#"]})
    status, answer = login_node.call("POST", "/api/v1/auth/refresh", token=narrowed)
    assert status == 400 and "ask the issuer" in answer["error"]["message"]


def test_only_a_trusted_page_can_renew_the_login_in_a_cookie(tmp_path):
    (tmp_path / "open.yaml").write_text('anonymous: user\norigins: ["*", "https://app.example"]\n')
    flags = [*login_flags(tmp_path, "ann"), "--config", str(tmp_path / "open.yaml")]
    with Cluster(1, *flags, token=token("root", ["admin"])) as (node,):
        cookie = {"Cookie": "token=" + login(node, "127.0.0.1", PASSWORD)[2]["data"]["token"]}
        for origin, status in [("https://app.example", 200), ("https://evil.example", 401), (None, 401)]:
            with closing(http.client.HTTPConnection(node.front, timeout=LIMIT)) as client:
                client.request("POST", "/api/v1/auth/refresh", headers=cookie | ({"Origin": origin} if origin else {}))
                assert client.getresponse().status == status, origin


def test_a_user_without_roles_does_not_get_the_default_role(tmp_path):
    flags, users = login_flags(tmp_path, "ann"), tmp_path / "users"
    users.write_text(users.read_text().replace(":user:", "::"))
    with Cluster(1, *flags, token=token("root", ["admin"])) as cluster:
        node = cluster[0]
        assert node.call("POST", "/api/v1/topics", {"name": "news"})[0] == 201
        first = login(node, "127.0.0.1", PASSWORD)[2]["data"]["token"]
        renewed = node.call("POST", "/api/v1/auth/refresh", token=first)[1]["data"]["token"]
        for each in (first, renewed):
            assert node.call("GET", "/api/v1/topics/news/messages", token=each)[0] == 403


def test_a_node_without_users_spends_no_memory_on_a_password():
    with Cluster(1) as cluster:
        node = cluster[0]
        before = memory(node, "VmHWM")
        assert login(node, "127.0.0.1", "wrong")[0] == 401
        # Hashing the password would take 32 MiB.
        assert memory(node, "VmHWM") - before < 24 << 20

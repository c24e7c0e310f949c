"""Tests all configurable limits with real clients: the errors that clients get, and the metrics."""

import http.client
import json
import re
import select
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from cluster import Cluster, eventually
from crowd import address, any_frame, closed, connection, frame, parsed, raw, refused, reset, response, upgrade
from live import LIMIT, Gone, Live, Refused, live
from node_threads import frozen, named_threads
from tokens import auth_flags, token
from wire import masked


def status(node, *lines, path="/live"):
    """Requests an upgrade, closes the connection, and returns the response. The status is 0 if there is none."""
    answer = b""
    with suppress(ConnectionError), connection(node) as wire:
        wire.sendall(upgrade(node, path, *lines))
        while b"\r\n\r\n" not in answer and (part := wire.recv(65_536)):
            answer += part
    return parsed(answer)


def test_a_client_above_its_request_rate_is_throttled_and_notified():
    flags = ["--limits-requests-per-second", "100", "--limits-request-burst", "20"]
    with Cluster(1, *flags) as cluster, live(cluster[0]) as client:
        node = cluster[0]
        client.create("t")
        # All requests are sent in one write, because a slow machine could not send a hundred per second otherwise.
        publishes = [
            {"id": number, "method": "publish", "attributes": {"topicName": "t", "message": number}}
            for number in range(300)
        ]
        client.socket.socket.sendall(b"".join(masked(0x81, json.dumps(each).encode()) for each in publishes))
        notices, answers = [], []
        while len(answers) < 300:
            told = client.other()
            if told["type"] == "error":
                notices.append(told["code"])
            else:
                assert told["ok"], told
                answers.append(told["id"])
        assert set(notices) == {"RATE_LIMIT_EXCEEDED"} and len(notices) < 10, "one notice per request"
        assert answers == list(range(300)), "no request is lost or reordered"
        assert node.metric("roost_connections_held_total") >= 1


def test_a_client_that_stays_above_its_request_rate_is_closed_with_1008():
    flags = ["--limits-requests-per-second", "50", "--limits-excess-seconds", "2"]
    with Cluster(1, *flags) as cluster, live(cluster[0]) as bystander:
        node = cluster[0]
        wire, stream = raw(node)
        wire.settimeout(LIMIT)
        wire.sendall(masked(0x81, b'{"id":1,"method":"ping"}') * 2_000)
        seen = []
        while (each := frame(stream))[0] != 8:
            seen.append(each[1])
        assert int.from_bytes(each[1][:2]) == 1008 and b"RATE_LIMIT_EXCEEDED" in each[1]
        assert any(b'"type":"error"' in text for text in seen), "the client got an error before"
        reset(wire)
        assert closed(node, "rate") == 1
        bystander.ask("list-topic")


def test_the_request_rate_also_applies_to_http_connections():
    flags = ["--limits-requests-per-second", "2", "--limits-request-burst", "5"]
    with Cluster(1, *flags) as cluster:
        node = cluster[0]
        assert node.call("POST", "/api/v1/topics", {"name": "t"})[0] == 201
        client = http.client.HTTPConnection(node.front, timeout=LIMIT)

        def ask(method, path, body=None):
            headers = {"Authorization": f"Bearer {node.token}"} if node.token else {}
            client.request(method, path, body, headers)
            answer = client.getresponse()
            return answer.status, answer.headers, answer.read()

        def publish(number):
            return ask("POST", "/api/v1/topics/t/messages", json.dumps({"message": number}))

        # The client must exceed two requests per second, however slow the machine is. The response to the first excess
        # request says when to retry.
        taken, refusals, number = [], 0, 0
        begin = time.monotonic()
        while refusals < 3:
            assert time.monotonic() - begin < LIMIT, "nothing was refused"
            status, fields, body = publish(number)
            if status == 201:
                taken.append(number)
                number += 1
                continue
            refusals += 1
            assert (status, int(fields["Retry-After"])) == (429, 1), body
            assert json.loads(body)["error"]["code"] == "RATE_LIMIT_EXCEEDED"
            assert ask("GET", "/healthz")[0] == 200, "health checks do not count"
            time.sleep(int(fields["Retry-After"]))
            assert publish(number)[0] == 201, "the request succeeds after Retry-After"
            taken.append(number)
            number += 1
        assert len(taken) <= 5 + 2 * (time.monotonic() - begin)
        assert node.metric("roost_connections_held_total") == 3
        client.close()
        page = node.get("/api/v1/topics/t/messages?since=beginning&limit=1000")["data"]["messages"]
        assert [each["data"] for each in page] == taken, "refused messages are not published"


def fill_limit(node, count):
    """Opens `count` WebSockets. It retries, because the node can still count the request that waited for its start."""

    def open_one():
        with suppress(AssertionError):
            return raw(node)[0]

    return [eventually("the node accepts a connection", open_one) for _ in range(count)]


def test_connections_of_the_node_are_limited():
    with Cluster(1, "--limits-connections", "20") as cluster:
        node = cluster[0]
        held, earlier = fill_limit(node, 20), refused(node, "connections")
        code, fields, body = status(node)
        assert code == 503 and int(fields["retry-after"]) >= 1 and b"CONNECTION_LIMIT" in body
        assert refused(node, "connections") == earlier + 1, "the metrics are still available to an operator"
        reset(held.pop())
        eventually("new connections are accepted again", lambda: status(node)[0] == 101)
        for wire in held:
            reset(wire)


def test_connections_of_an_address_are_limited():
    flags = ["--limits-connections-per-address", "10", "--limits-exempt-addresses", "192.0.2.0/24"]
    with Cluster(1, *flags) as cluster:
        node = cluster[0]
        held, earlier = fill_limit(node, 10), refused(node, "address")
        code, fields, body = status(node)
        assert code == 503 and int(fields["retry-after"]) >= 1 and b"your address" in body
        assert status(node, "X-Forwarded-For: 203.0.113.5")[0] == 503, "only trusted proxies may set this header"
        assert refused(node, "address") == earlier + 2
        reset(held.pop())
        eventually("new connections are accepted again", lambda: status(node)[0] == 101)
        for wire in held:
            reset(wire)


def test_a_closed_connection_counts_until_its_request_has_finished():
    flags = ["--limits-connections-per-address", "1", "--limits-exempt-addresses", "127.0.0.1/32"]
    with Cluster(3, *flags) as cluster:
        node, peers = cluster[0], cluster.nodes[1:]

        def dial():
            return socket.create_connection(address(node), LIMIT, source_address=("127.0.0.2", 0))

        def upgrade_status():
            with dial() as wire, wire.makefile("rb") as stream:
                wire.sendall(upgrade(node))
                return int(stream.readline().split()[1])

        assert node.call("POST", "/api/v1/topics", {"name": "t"})[0] == 201
        published = node.metric("roost_messages_published_total")
        body = '{"message":1,"ack":"replicated"}'
        head = f"Host: {node.front}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        try:
            for peer in peers:
                peer.pause()
            abandoned = dial()
            abandoned.sendall(f"POST /api/v1/topics/t/messages HTTP/1.1\r\n{head}\r\n{body}".encode())
            eventually("the request waits", lambda: node.metric("roost_messages_published_total") > published)
            reset(abandoned)
            assert node.get("/healthz") == "ok\n"
            assert upgrade_status() == 503
        finally:
            for peer in peers:
                peer.resume()
        eventually("the address may connect again", lambda: upgrade_status() == 101)


def test_a_request_through_a_proxy_counts_for_its_client_until_it_has_finished():
    with Cluster(1, "--limits-connections-per-address", "1", "--trusted-proxies", "127.0.0.1") as (node,):

        def start(client, length):
            """Sends the head of a publish. The request runs until its body has arrived."""
            wire = http.client.HTTPConnection(*address(node), timeout=LIMIT)
            headers = {"Content-Type": "application/json", "Content-Length": length, "X-Forwarded-For": client}
            wire.request("POST", "/api/v1/topics/t/messages", headers=headers)
            return wire

        def is_refused(client):
            with closing(start(client, 0)) as wire:
                return wire.getresponse().status == 503

        def keeps_others_out():
            # A probe can overtake the slow request, which is then the one that is refused. So each try has its own.
            with closing(start("203.0.113.5", 100)):
                return is_refused("203.0.113.5") and not is_refused("203.0.113.6")

        eventually("a slow request uses up the limit of its client only", keeps_others_out)
        eventually("the client may send requests again", lambda: not is_refused("203.0.113.5"))


def test_concurrent_requests_never_get_metrics_from_before_they_arrived():
    with Cluster(1) as cluster, ThreadPoolExecutor(8) as pool:

        def scrape(_):
            # Each request opens a connection, so its answer must count more connections than the previous one.
            counts = [cluster[0].metric("roost_connections_accepted_total") for _ in range(10)]
            assert counts == sorted(set(counts))

        list(pool.map(scrape, range(8)))


def test_the_limit_per_address_does_not_apply_to_loopback():
    with Cluster(1, "--limits-connections-per-address", "1") as cluster:
        held = [raw(cluster[0])[0] for _ in range(5)]
        for wire in held:
            reset(wire)


def test_one_address_cannot_use_up_the_burst_of_upgrades():
    flags = ["--limits-upgrades-per-second", "4", "--limits-upgrade-burst", "100", "--trusted-proxies", "127.0.0.1"]
    with Cluster(1, *flags) as (node,):
        assert any(status(node, "X-Forwarded-For: 192.0.2.1")[0] == 503 for _ in range(2_000))
        assert {status(node, f"X-Forwarded-For: 203.0.113.{number}")[0] for number in range(20)} == {101}


def test_clients_behind_a_trusted_proxy_are_counted_separately():
    proxies = ["--trusted-proxies", "127.0.0.1", "--trusted-proxies", "10.0.0.0/8"]
    flags = ["--limits-connections-per-address", "3", *proxies]
    with Cluster(1, *flags) as cluster:
        node = cluster[0]
        held = [raw(node, "/live", "X-Forwarded-For: 203.0.113.5")[0] for _ in range(3)]
        for line in [
            "X-Forwarded-For: 203.0.113.5", "X-Forwarded-For: 198.51.100.1, 203.0.113.5",
            "X-Forwarded-For: 203.0.113.5, 10.1.2.3", "X-Forwarded-For: ::ffff:203.0.113.5",
            "X-Forwarded-For: 203.0.113.5:4711", "X-Forwarded-For: 198.51.100.1:\u0600, 203.0.113.5",
            "X-Forwarded-For: \u0600, 203.0.113.5",
        ]:  # fmt: skip
            assert status(node, line)[0] == 503, line
        for line in ["X-Forwarded-For: 203.0.113.6", "X-Forwarded-For: 203.0.113.5, 203.0.113.7", "X-Nothing: x"]:
            assert status(node, line)[0] == 101, line
        # The limit applies to each IPv6 /64 network, because a single customer usually has a whole /64.
        held += [raw(node, "/live", f"X-Forwarded-For: 2001:db8::{number}")[0] for number in range(3)]
        assert status(node, "X-Forwarded-For: 2001:db8::ffff")[0] == 503
        assert status(node, "X-Forwarded-For: 2001:db8:0:1::1")[0] == 101
        reset(held.pop(0))
        eventually("new connections are accepted again", lambda: status(node, "X-Forwarded-For: 203.0.113.5")[0] == 101)
        for wire in held:
            reset(wire)


@contextmanager
def authenticated_in_time(node):
    """A client that has authenticated within the limit of two seconds. On a busy machine, this may need several
    attempts."""

    def tried():
        client = Live(node)
        assert client.session["data"]["user"] == "" and client.session["data"]["authenticateWithinMs"] == 2_000
        try:
            with pytest.raises(Refused, match="AUTH_REQUIRED"):
                client.create("t")
            assert client.ask("auth", token=token("ann", roles=["user"]))["user"] == "ann"
        except Gone as gone:
            assert gone.code == 1008
            return None
        return client

    with closing(eventually("a client authenticates in time", tried)) as client:
        yield client


def test_a_client_that_does_not_authenticate_in_time_is_closed(tmp_path):
    flags = [*auth_flags(tmp_path), "--limits-first-message-seconds", "2"]
    with Cluster(1, *flags, token=token("op", roles=["admin"])) as cluster:
        node = cluster[0]
        # After the first message, the client has the same rights as with a token in the upgrade.
        with authenticated_in_time(node) as client:
            client.create("t")
            before, silent = closed(node, "unauthenticated"), Live(node)
            assert silent.other()["code"] == "AUTH_REQUIRED" and silent.expect_close() == 1008
            assert closed(node, "unauthenticated") > before
            bad = Live(node)
            with pytest.raises((Refused, Gone)):
                bad.ask("auth", token=token("eve", secret="another secret of that length 0123456789"))
            assert bad.expect_close() == 1008
            assert client.ask("list-topic")["topics"], "an authenticated client has no time limit"
        # A REST client cannot send its token in a later message, so a request without a token is refused immediately.
        ask = f"GET /api/v1/topics HTTP/1.1\r\nHost: {node.front}\r\nConnection: close\r\n\r\n"
        assert response(node, ask.encode())[0] == 401


def test_a_client_that_does_not_answer_pings_is_closed_with_1008():
    with Cluster(1, "--limits-ping-seconds", "1", "--limits-pong-seconds", "8") as cluster, live(cluster[0]) as polite:
        node = cluster[0]
        wire, stream = raw(node)
        pings = 0
        while (each := any_frame(stream))[0] != 8:
            pings += each[0] == 9
        assert int.from_bytes(each[1][:2]) == 1008 and pings >= 2
        reset(wire)
        assert closed(node, "unanswered_ping") == 1
        polite.ask("list-topic")


def test_idle_http_connections_and_incomplete_requests_are_closed():
    with Cluster(1, "--limits-idle-seconds", "1") as cluster:
        node = cluster[0]
        ask = f"GET /healthz HTTP/1.1\r\nHost: {node.front}\r\n\r\n".encode()
        post = f"POST /api/v1/topics HTTP/1.1\r\nHost: {node.front}\r\nContent-Length: 90\r\n\r\n{{".encode()
        for rest in [b"", b"GET /healthz HT", post]:
            with connection(node) as wire:
                wire.settimeout(LIMIT)
                # Both parts are sent in one write, so that the timeout cannot expire between them.
                wire.sendall(ask + rest)
                assert b" 200 " in wire.recv(65_536)
                while wire.recv(65_536):
                    pass
        assert closed(node, "idle") == 3


@pytest.mark.parametrize("methods", [["ET"], ["GET", "ET"]], ids=["first", "later"])
def test_the_idle_timeout_applies_after_a_request_that_cannot_be_parsed(methods):
    with Cluster(1, "--limits-idle-seconds", "1") as cluster:
        node = cluster[0]
        requests = "".join(f"{method} /healthz HTTP/1.1\r\nHost: {node.front}\r\n\r\n" for method in methods)
        with connection(node) as wire, wire.makefile("rb") as stream:
            wire.sendall(requests.encode())
            assert b"HTTP/1.1 400 " in stream.read()
            # So far, the node has closed only its sending side.
            eventually("the node closes the connection", lambda: closed(node, "idle") >= 1)


def test_each_http_request_restarts_the_idle_timeout():
    with Cluster(1, "--limits-idle-seconds", "1") as cluster:
        node = cluster[0]
        last_use = time.monotonic()
        with closing(http.client.HTTPConnection(node.front, timeout=LIMIT)) as client:
            # On a busy machine, a pause can exceed the timeout. So only the answered requests count.
            with suppress(ConnectionError):
                for _ in range(6):
                    sent = time.monotonic()
                    client.request("GET", "/healthz")
                    client.getresponse().read()
                    last_use = sent
                    time.sleep(0.25)
                assert client.sock.recv(1) == b""
            assert time.monotonic() - last_use >= 1
        assert closed(node, "idle") == 1


def test_the_idle_timeout_waits_for_a_slow_response():
    with Cluster(1, "--limits-idle-seconds", "1") as cluster, live(cluster[0]) as client:
        node = cluster[0]
        client.create("slow")
        client.publish("slow", 1, ack="stored")
        with connection(node) as wire, wire.makefile("rb") as stream:
            with frozen(named_threads(node, "roost-log")[0], is_loop=False):
                wire.sendall(f"GET /api/v1/topics/slow/messages HTTP/1.1\r\nHost: {node.front}\r\n\r\n".encode())
                # This returns when the timeout has closed a newer connection.
                assert response(node, f"GET /healthz HTTP/1.1\r\nHost: {node.front}\r\n\r\n".encode())[0] == 200
                assert not select.select([wire], [], [], 0)[0], "the node has answered or closed the connection"
            assert parsed(stream.read())[0] == 200
        assert closed(node, "idle") == 2


def test_a_later_request_with_too_large_a_head_is_refused_too(node):
    before = node.metric("roost_heads_refused_total")
    with connection(node) as wire:
        wire.settimeout(LIMIT)
        wire.sendall(f"GET /healthz HTTP/1.1\r\nHost: {node.front}\r\n\r\n".encode())
        assert b" 200 " in wire.recv(65_536)
        wire.sendall(f"GET /healthz HTTP/1.1\r\nHost: {node.front}\r\nX: {'x' * 20_000}\r\n\r\n".encode())
        assert b" 431 " in wire.recv(65_536)
    assert node.metric("roost_heads_refused_total") - before == 1


def test_the_limits_for_message_size_and_subscriptions_apply():
    with Cluster(1, "--limits-message-bytes", "2048", "--limits-subscriptions", "2") as cluster:
        node = cluster[0]
        with live(node) as client:
            client.subscribe("a/#")
            client.subscribe("b/#")
            with pytest.raises(Refused, match="CONNECTION_LIMIT"):
                client.subscribe("c/#")
            client.create("a/1")
            with pytest.raises(Refused, match="INVALID_MESSAGE"):
                client.publish("a/1", "x" * 2_047)
            client.publish("a/1", "x" * 2_046)
            # A request may be 64 KiB larger than its message.
            client.send("x" * (2_049 + 65_536))
            assert client.expect_close() == 1009
        assert closed(node, "message_too_large") == 1
        assert node.metric("roost_subscriptions_refused_total") == 1


def test_the_node_raises_its_file_limit_and_accepts_only_as_many_connections():
    with Cluster(1) as cluster:
        node = cluster[0]
        node.stop()
        command = node.command()
        node.command = lambda: ["prlimit", "--nofile=128:512", *command]
        node.start()
        limits = Path(f"/proc/{node.process.pid}/limits").read_text()
        assert re.search(r"Max open files\s+512\s+512", limits), limits
        held = []
        while len(held) < 600:
            wire = connection(node)
            wire.sendall(upgrade(node))
            held.append(wire)
            # Every connection stays open, because the node might still count one that the test has just closed.
            if (answer := wire.recv(4_096).split(b" ")[1]) != b"101":
                break
        assert answer == b"503" and 100 < len(held) < 512
        # Close to its limit of open files, the node closes new connections without a response. It needs the remaining
        # files itself.
        crowd = [connection(node) for _ in range(120)]
        crowd[-1].settimeout(LIMIT)
        assert crowd[-1].recv(1) == b"", "the node closes the connection before any timeout"
        for wire in held + crowd:
            reset(wire)
        eventually("the node accepts connections again", lambda: status(node)[0] == 101)
        assert closed(node, "turned_away") >= 1 and closed(node, "silent") == 0


def test_tokens_do_not_appear_in_the_log(tmp_path):
    flags = [*auth_flags(tmp_path), "--log-level", "trace"]
    for extra in ([], ["--log-format", "json"]):
        good, bad = token("ann", roles=["admin"]), token("eve", secret="another secret of that length 0123456789")
        with Cluster(1, *flags, *extra, token=good) as cluster:
            node = cluster[0]
            origin = f"Origin: http://{node.front}"
            for each in (good, bad):
                for path, *lines in [
                    ("/live", f"Authorization: Bearer {each}"), (f"/live?token={each}",),
                    ("/live", f"Cookie: token={each}", origin), (f"/nowhere?token={each}",),
                ]:  # fmt: skip
                    status(node, *lines, path=path)
                    plain = f"GET {path.replace('/live', '/api/v1/topics')} HTTP/1.1\r\nHost: {node.front}\r\n"
                    fields = "".join(f"{line}\r\n" for line in lines)
                    response(node, f"{plain}{fields}Connection: close\r\n\r\n".encode())
                    # A request that is followed by bytes that are not HTTP.
                    response(node, f"{plain}{fields}\r\nnonsense {each}\r\n\r\n".encode())
                for text in [
                    f'{{"id":1,"method":"auth","attributes":{{"token":"{each}"}}}}',
                    f'{{"method":"auth","attributes":{{"token":["{each}"]}}}}',
                    f'{{"method":"auth","attributes":{{"token":"{each}',
                ]:
                    with live(node) as client:
                        client.send(text)
                        client.other()
                node.call("POST", f"/api/v1/auth/login?token={each}", {"username": each, "password": each})
            node.stop()
            log = node.log.read_text(errors="replace")
            assert "roost" in log
            for each in (good, bad):
                for part in (each, each.split(".")[1], each.split(".")[2]):
                    assert part not in log

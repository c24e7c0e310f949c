"""Attacks a real node. Meanwhile, well-behaved clients must receive every message in order."""

import json
import random
import shutil
import socket
import subprocess
import threading
import time
from collections import Counter

import pytest

from bystanders import MEBIBYTE, Bystanders, memory
from cluster import Cluster, eventually
from crowd import (
    Crowd, close_code, closed, narrow_connection, parsed, raise_own_limit, raw, refused, reset, response, upgrade,
)  # fmt: skip
from live import LIMIT, Live, live
from tokens import auth_flags, token
from wire import masked


@pytest.fixture(scope="module", autouse=True)
def files():
    raise_own_limit()


def test_a_hundred_thousand_malformed_frames_do_not_disturb_others(node):
    """Invalid frames close the connection with the correct code. Invalid requests get an error."""
    chance = random.Random(1)
    breaking = [
        (lambda: b"\x81\x02{}", 1002),  # no mask
        (lambda: masked(chance.choice([0x83, 0x8B, 0x8F]), b"x"), 1002),  # reserved opcodes
        (lambda: masked(chance.choice([0x91, 0xA1, 0xF1]), b"x"), 1002),  # reserved bits
        (lambda: masked(0x80, chance.randbytes(9)), 1002),  # a continuation without a start
        (lambda: masked(0x09, b""), 1002),  # a fragmented ping
        (lambda: b"\x89\xfe\x00\x7e" + bytes(130), 1002),  # a long ping
        (lambda: b"\x81\xfe\x00\x05" + bytes(9), 1002),  # a length that is not encoded minimally
        (lambda: masked(0x01, b"a") + masked(0x81, b"b"), 1002),  # a message within a message
        (lambda: masked(0x88, b"\x03"), 1002),  # half a close code
        (lambda: masked(0x88, b"\x03\xed"), 1002),  # a reserved close code
        (lambda: masked(0x81, b"\xc3\x28"), 1007),
        (lambda: masked(0x82, chance.randbytes(20)), 1003),
        (lambda: b"\x81\xff" + (2 << 20).to_bytes(8) + bytes(4), 1009),
    ]
    harmless = ["", "nonsense", "{", "[]", "7", '{"method":7}', '{"attributes":{}}', "[" * 99, '{"method":"no"}']
    codes, answers = Counter(), Counter()

    def breaks(make, expected):
        def talk():
            came = yield upgrade(node)
            data = came
            while b"session" not in data:
                data += yield
            # The node ignores everything after an invalid frame.
            data = (yield make() + b"".join(breaking[5][0]() for _ in range(10)))
            while b"\x88" not in data and came:
                came = yield
                data += came
            start = data.index(b"\x88")
            codes[int.from_bytes(data[start + 2 : start + 4]) == expected] += 1

        return talk()

    def babbles(count):
        def talk():
            came = yield upgrade(node)
            burst = b"".join(masked(0x81, harmless[each % len(harmless)].encode()) for each in range(100))
            for _ in range(count // 100):
                data = came = yield burst
                while data.count(b'"ok":false') < 100:
                    assert came, "the connection ended"
                    came = yield
                    data += came
                answers[True] += data.count(b'"ok":false')

        return talk()

    before = closed(node, "violation") + closed(node, "message_too_large")
    with Bystanders(node):
        with Crowd(node) as crowd:
            for number in range(1_300):
                crowd.add(breaks(*breaking[number % len(breaking)]))
            for _ in range(40):
                crowd.add(babbles(2_200))
            crowd.run()
    assert codes == {True: 1_300}, codes
    assert answers[True] >= 87_000
    assert closed(node, "violation") + closed(node, "message_too_large") - before == 1_300
    assert closed(node, "message_too_large") >= 100


def test_a_ping_flood_is_answered_if_the_client_reads(node):
    count = 20_000

    def floods():
        def talk():
            came = yield upgrade(node)
            while b"session" not in came:
                came += yield
            # The node may also send its own pings.
            received, pong = bytearray(), b"\x8a\x0812345678"
            came = yield masked(0x89, b"12345678") * count
            while True:
                received += came
                if len(received) >= count * len(pong) and received.count(pong) == count:
                    break
                assert came, "the connection ended"
                came = yield

        return talk()

    with Bystanders(node), Crowd(node) as crowd:
        for _ in range(10):
            crowd.add(floods())
        crowd.run()


def test_a_ping_flood_from_clients_that_never_read_needs_little_memory(node):
    """The unread pongs fill the socket buffer and a small buffer of the node. Then the node stops reading from these
    clients."""
    burst = masked(0x89, b"") * 2_000
    # Each client costs up to 256 KiB of output and 128 KiB of waiting input, plus the buffers' overhead.
    with Bystanders(node, growth=48 * MEBIBYTE):
        # For each client, the part of the burst that is not sent yet.
        stuck = {raw(node, dial=narrow_connection)[0]: burst for _ in range(50)}
        sent, idle, deadline = 0, 0, time.monotonic() + LIMIT
        for wire in stuck:
            wire.setblocking(False)
        # When no socket accepts data for a while, the node has stopped reading from all clients. A pause at the
        # beginning only means that the machine is busy.
        while idle < 20 or sent <= 50 * 100_000:
            assert time.monotonic() < deadline, f"the node has taken {sent} bytes"
            idle += 1
            for wire, rest in stuck.items():
                try:
                    taken = wire.send(rest)
                except BlockingIOError:
                    continue
                sent, idle = sent + taken, 0
                stuck[wire] = rest[taken:] or burst
            if idle:
                time.sleep(0.05)
        eventually("only these clients are connected", lambda: node.metric("roost_connections") == 52)
        for wire in stuck:
            reset(wire)


def test_a_message_of_200000_fragments_arrives_and_needs_little_memory(node, connect_client, topic):
    client = connect_client(node)
    client.create(topic)
    client.subscribe(topic)
    with Bystanders(node, growth=32 * MEBIBYTE):
        wire, stream = raw(node)
        text = json.dumps({"id": 1, "method": "publish", "attributes": {"topicName": topic, "message": "whole"}})
        wire.sendall(masked(0x01, text[:10].encode()))
        for _ in range(50):
            wire.sendall(masked(0x00, b"") * 4_000)
        wire.sendall(masked(0x80, text[10:].encode()))
        assert client.event()["data"] == "whole"
        reset(wire)
        # A message that never ends, in fragments of one byte.
        endless, _ = raw(node)
        endless.sendall(masked(0x01, b"["))
        for _ in range(50):
            endless.sendall(masked(0x00, b"[") * 4_000)
        client.ask("list-topic")
        reset(endless)


def test_the_size_limit_applies_to_all_fragments_together(node):
    with Bystanders(node):
        wire, stream = raw(node)
        wire.sendall(masked(0x01, b"["))
        piece = masked(0x00, b"[" * 60_000)
        # The total exceeds the size limit of a request: the largest message plus an allowance for the other fields.
        for _ in range(20):
            wire.sendall(piece)
        assert close_code(stream) == 1009
        reset(wire)


def test_a_slowloris_attack_times_out_and_does_not_block_new_clients():
    with Cluster(1, "--limits-head-seconds", "5") as cluster, Bystanders(cluster[0]):
        node = cluster[0]
        ends, before = Counter(), node.metric("roost_connections_accepted_total")

        def loris():
            def talk():
                # Sends the HTTP headers one byte at a time, and never completes them.
                came = yield b"GET /live HTTP/1.1\r\nHost: localhost\r\nX-Slow: "
                assert came == b"", came
                ends["closed"] += 1

            return talk()

        with Crowd(node) as crowd:
            for _ in range(1_000):
                crowd.add(loris())
            drips = threading.Event()

            def drip():
                while not drips.wait(0.25):
                    for wire, *_ in list(crowd.wires.values()):
                        try:
                            wire.send(b"x")
                        except OSError:
                            pass

            dripping = threading.Thread(target=drip, daemon=True)
            dripping.start()
            newcomer = Live(node)
            newcomer.ask("list-topic")
            newcomer.close()
            crowd.run()
            drips.set()
            dripping.join(LIMIT)
        assert ends["closed"] == 1_000
        assert closed(node, "silent") == 1_000


@pytest.mark.skipif(not shutil.which("ss"), reason="ss is not installed")
def test_thousands_of_connections_can_wait_to_be_accepted(node):
    port = node.front.rpartition(":")[2]
    line = subprocess.run(["ss", "-ltnH", f"sport = :{port}"], capture_output=True, text=True, check=True).stdout
    with open("/proc/sys/net/core/somaxconn") as file:
        assert int(line.split()[2]) == min(4_096, int(file.read())), line


def test_invalid_upgrades_get_the_correct_http_status(node):
    key = "Sec-WebSocket-Key"
    bad = [
        (upgrade(node, "/live", "Sec-WebSocket-Version: 12"), 426, "handshake"),
        (upgrade(node, leave_out=[key]), 400, "handshake"),
        (upgrade(node, "/live", f"{key}: short"), 400, "handshake"),
        (upgrade(node, "/live", "Connection: close"), 400, "handshake"),
        (upgrade(node, leave_out=["Host"]), 400, "handshake"),
        (upgrade(node).replace(b"GET", b"POST", 1), 405, "handshake"),
        (upgrade(node, "/live", "Content-Length: 5") + b"hello", 400, "handshake"),
        (upgrade(node, "/live", "Origin: https://evil.example"), 403, "origin"),
        (upgrade(node, "/live", "Origin: https://evil.example", "Cookie: token=x"), 403, "origin"),
        (upgrade(node, "/live", "Origin: null"), 403, "origin"),
        (upgrade(node, "/live", *(f"X-{number}: 1" for number in range(200))), 431, None),
        (upgrade(node, "/live", "X-Long: " + "x" * 20_000), 431, None),
        (b"GET /live HTTP/1.1\r\nX-Long: " + b"x" * 20_000, 431, None),
    ]
    before = {reason: refused(node, reason) for _, _, reason in bad if reason}
    heads = node.metric("roost_heads_refused_total")
    with Bystanders(node):
        for _ in range(20):
            for request, expected, _ in bad:
                status, fields, _ = response(node, request)
                assert status == expected, (request[:200], status)
                assert fields["connection"].startswith("close")
    for reason, count in before.items():
        assert refused(node, reason) - count == 20 * sum(each[2] == reason for each in bad), reason
    assert node.metric("roost_heads_refused_total") - heads == 60


def test_an_invalid_token_gets_401_if_the_node_requires_tokens(guarded):
    for target, *fields in (("/live?token=nonsense",), ("/live", "Authorization: Bearer a.b.c")):
        before = refused(guarded, "authentication")
        assert response(guarded, upgrade(guarded, target, *fields))[0] == 401
        assert refused(guarded, "authentication") == before + 1


def test_ten_thousand_clients_connect_despite_the_rate_limit():
    # This limit is low enough that even a slow machine exceeds it.
    flags = ["--limits-upgrades-per-second", "400", "--limits-upgrade-burst", "400"]
    with Cluster(1, *flags) as cluster:
        node = cluster[0]
        delays, connected = [], Counter()

        def connects(again):
            def talk():
                came = data = yield upgrade(node)
                while b"\r\n\r\n" not in data or (b" 101 " in data and b"session" not in data):
                    came = yield
                    if not came and not data:  # the kernel's queue was full, so the node never saw it
                        again.append(0)
                        return "close"
                    assert came, data
                    data += came
                status, fields, body = parsed(data)
                if status == 101:
                    connected["yes"] += 1
                    return
                assert status == 503 and b"CONNECTION_LIMIT" in body, data
                delays.append(int(fields["retry-after"]))
                again.append(delays[-1])
                return "close"

            return talk()

        with Bystanders(node, growth=400 * MEBIBYTE) as bystanders:
            before, accepted = memory(node), node.metric("roost_connections_accepted_total")
            with Crowd(node) as crowd:
                start = time.monotonic()
                waiting = [start] * 10_000
                while waiting:
                    now = time.monotonic()
                    due = [each for each in waiting if each <= now]
                    again = []
                    waiting = [each for each in waiting if each > now]
                    for _ in due:
                        crowd.add(connects(again))
                    crowd.run()
                    waiting += [time.monotonic() + each for each in again]
                    if not due:
                        time.sleep(0.02)
                assert connected["yes"] == 10_000
                assert node.metric("roost_connections") == 10_002
                # The number of refusals depends on the speed of this machine.
                assert refused(node, "rate") == len(delays) > 0 and min(delays) >= 1, Counter(delays)
                accepted = node.metric("roost_connections_accepted_total") - accepted
                assert 0 <= accepted - 10_000 - len(delays) < 10, "the node answered every connection"
                each = (memory(node) - before) / 10_000
                assert each < 24_576, f"{each:.0f} bytes for each connection"
                bystanders.exchange(10)
            eventually("the node has removed the connections", lambda: node.metric("roost_connections") == 2)


def test_the_number_of_subscriptions_of_a_connection_is_limited(node):
    with Bystanders(node), live(node) as client:
        before = node.metric("roost_subscriptions_refused_total")
        for part in range(100):
            filters = [f"flood/{part}/{number}/#" for number in range(100)]
            client.ask_for(100, "subscribe", topicName=filters)
        assert node.metric("roost_subscriptions") >= 10_000
        for _ in range(3):
            frame = client._answers_to(1, "subscribe", LIMIT, {"topicName": "one/too/many/#"})[0]
            assert frame["ok"] is False and frame["code"] == "CONNECTION_LIMIT", frame
        assert node.metric("roost_subscriptions_refused_total") - before == 3


def test_clients_that_subscribe_and_disconnect_leave_nothing_behind(node):
    topic = "vanishing/old"
    with live(node) as client:
        client.create(topic)
        for number in range(300):
            client.publish(topic, "x" * 1_000)
    subscribe = {"method": "subscribe", "attributes": {"topicName": [topic, "vanishing/#", "#"], "since": "beginning"}}
    unsubscribe = {"method": "unsubscribe", "attributes": {"topicName": [topic, "#"]}}
    talks = [json.dumps(each).encode() for each in (subscribe, unsubscribe)]

    def vanishes(number):
        def talk():
            came = yield upgrade(node)
            while b"session" not in came:
                came = yield
            messages = masked(0x81, talks[0]) + (masked(0x81, talks[1]) if number % 2 else b"")
            # A third of the clients disconnect before the response, a third in the middle of a frame, and a third after
            # the first bytes of the response.
            if number % 3 == 0:
                yield messages
            elif number % 3 == 1:
                yield messages + b"\x81\xfe\x10"
            else:
                yield messages
                yield

        return talk()

    eventually("the clients of earlier tests are gone", lambda: node.metric("roost_subscriptions") == 0)
    with Bystanders(node):
        for _ in range(4):
            with Crowd(node) as crowd:
                for number in range(250):
                    crowd.add(vanishes(number))
                crowd.run()
        eventually("their subscriptions are removed", lambda: node.metric("roost_subscriptions") == 1)
        eventually("their connections are removed", lambda: node.metric("roost_connections") == 2)


def test_pipelined_requests_of_closed_connections_do_not_block_others(node):
    # When a connection closes, the node can still read thousands of requests from the kernel's buffer. Nobody waits for
    # the responses.
    requests = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n" * 20_000
    host, port = node.front.split(":")
    with Bystanders(node):
        connections = []
        for _ in range(200):
            connection = socket.create_connection((host, int(port)))
            connection.setblocking(False)
            connections.append(connection)
            try:
                connection.send(requests)
            except BlockingIOError:
                pass
        for connection in connections:
            connection.close()


def test_request_bodies_are_not_buffered_before_authentication(tmp_path):
    with Cluster(1, *auth_flags(tmp_path), token=token("root", roles=["admin"])) as cluster:
        node = cluster[0]
        host, port = node.front.split(":")
        for path, status in (("/api/v1/topics", 401), ("/api/v1/topics/a/messages", 401), ("/api/v1/auth/login", 413)):
            # The node answers without waiting for the body.
            head = f"POST {path} HTTP/1.1\r\nHost: {node.front}\r\nContent-Length: 1000000\r\n\r\n"
            with socket.create_connection((host, int(port)), timeout=LIMIT) as connection:
                connection.sendall(head.encode())
                assert connection.recv(100).startswith(f"HTTP/1.1 {status} ".encode()), path

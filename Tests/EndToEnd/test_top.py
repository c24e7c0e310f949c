"""Tests `roost top` in a terminal and in scripts."""

import fcntl
import json
import os
import pty
import struct
import subprocess
import termios
import threading

import pytest

from cluster import BINARY, LIMIT, eventually


@pytest.fixture
def traffic(node, connect_client, topic):
    """A topic with a subscriber and a constant stream of messages."""
    client, subscriber = connect_client(node), connect_client(node)
    client.create(topic)
    subscriber.subscribe(topic)
    ended = threading.Event()

    def publish():
        while not ended.wait(0.02):
            client.publish(topic, 1)

    thread = threading.Thread(target=publish)
    thread.start()
    yield topic
    ended.set()
    thread.join(LIMIT)


def test_the_json_output_contains_rates(node, traffic):
    def shows_traffic():
        ran = subprocess.run(
            [BINARY, "top", "--once", "--json", "--url", f"http://{node.front}"],
            capture_output=True, text=True, timeout=LIMIT,
        )  # fmt: skip
        assert ran.returncode == 0, ran.stderr
        report = json.loads(ran.stdout)
        (member,) = report["nodes"]
        assert (member["name"], member["state"]) == (node.name, "alive") and member["memory"] > 1_000_000
        assert member["connections"] >= 2 and len(report["connections"]) >= 2
        busiest = [each["name"] for each in report["topics"][:1] if each["messagesIn"] > 0]
        return member["messagesIn"] > 0 and member["messagesOut"] > 0 and busiest == [traffic]

    # On a busy machine, the publisher may send nothing while the command measures the rates.
    eventually("the rates of the node and of the topic are above zero", shows_traffic)


def test_a_terminal_shows_live_updates_and_is_restored_at_the_end(node, traffic):
    ours, theirs = pty.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 40, 150, 0, 0))
    before = termios.tcgetattr(theirs)
    process = subprocess.Popen([BINARY, "top", "--url", f"http://{node.front}"], stdin=theirs, stdout=theirs)
    shown = bytearray()

    def read():
        try:
            while part := os.read(ours, 65_536):
                shown.extend(part)
        except OSError:
            pass  # the terminal is closed

    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    try:
        eventually("node and topic are shown", lambda: node.name.encode() in shown and traffic.encode() in shown)
        assert b"\x1b[?1049h" in shown
        frames = shown.count(b"\x1b[H")
        eventually("the display is updated", lambda: shown.count(b"\x1b[H") > frames)
        os.write(ours, b"s")
        eventually("the nodes are sorted by messages", lambda: b"sorted by messages" in shown)
        os.write(ours, b"q")
        assert process.wait(LIMIT) == 0
        eventually("the screen is restored", lambda: shown.endswith(b"\x1b[?1049l"))
        assert termios.tcgetattr(theirs) == before
    finally:
        if process.poll() is None:
            process.kill()
            process.wait()
        os.close(theirs)
        os.close(ours)


def test_an_unreachable_node_is_reported_before_the_screen_changes():
    ran = subprocess.run([BINARY, "top", "--url", "http://127.0.0.1:9"], capture_output=True, text=True, timeout=LIMIT)
    assert ran.returncode == 69 and "127.0.0.1:9" in ran.stderr and ran.stdout == ""

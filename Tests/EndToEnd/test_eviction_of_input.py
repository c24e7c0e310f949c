"""Thousands of connections send the start of a message at the same moment."""

import contextlib

import pytest

from bystanders import MEBIBYTE, memory
from cluster import Cluster, eventually
from crowd import connection, evicted, raise_own_limit, raw, reset
from mqtt import Packets
from wire import masked

MEMORY = 96 * MEBIBYTE
COUNT = 4_000
# Each connection stays below the 64 KiB at which it counts as large. Together they send 240 MB.
SIZE = 60_000
POST = b"POST /api/v1/topics HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n"
MQTT = Packets(4).connect() + Packets(4).publish("large", bytes(1_000_000))


def websocket(node):
    wire, stream = raw(node)
    stream.close()
    return wire


@pytest.mark.parametrize(
    ("connect", "start"),
    [(websocket, masked(0x81, b" " * 1_000_000)[:SIZE]), (connection, POST.ljust(SIZE)), (connection, MQTT[:SIZE])],
    ids=["websocket", "http", "mqtt"],
)
def test_unfinished_messages_do_not_exceed_the_limit_by_much(monkeypatch, tmp_path, connect, start):
    if raise_own_limit() < 2 * COUNT:
        pytest.skip("the limit on open files is too low")
    monkeypatch.setenv("ROOST_LOOPS", "1")
    (tmp_path / "roost.yaml").write_text(f"limits: {{memory-bytes: {MEMORY}, head-seconds: 60}}\n")
    with Cluster(1, "--config", str(tmp_path / "roost.yaml")) as cluster, contextlib.ExitStack() as stack:
        node, wires = cluster[0], []
        for _ in range(COUNT):
            wires.append(connect(node))
            stack.callback(reset, wires[-1])
        code_before = memory(node, "RssFile")
        # The input waits in the kernel, so that the node finds all of it at once.
        node.pause()
        try:
            for wire in wires:
                wire.sendall(start)
        finally:
            node.resume()
        eventually("the node has closed half of the connections", lambda: evicted(node) >= COUNT // 2)
        # The peak includes the program's code. The kernel may have dropped some of that code since the peak.
        peak_without_code = memory(node, "VmHWM") - max(code_before, memory(node, "RssFile"))
        # The usual peak is 120 to 130% of the limit. Without the check on input, it is 190 to 300%.
        assert peak_without_code < MEMORY * 7 // 4

"""A request of one megabyte must not take dozens of megabytes while the node decodes it."""

from pathlib import Path

import pytest

from bystanders import MEBIBYTE, memory
from cluster import LIMIT, Cluster
from live import connect


def peak_growth(node, exchange, count):
    """How much memory `exchange(count)` needs at its peak. A small exchange loads the program's code first."""
    exchange(2)
    Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")  # resets VmHWM
    before = memory(node, "VmHWM")
    exchange(count)
    return memory(node, "VmHWM") - before


@pytest.mark.parametrize("method, attribute", [("subscribe", "since"), ("publish", "readers")])
def test_an_object_with_many_members(method, attribute):
    request = '{"id":1,"method":"%s","attributes":{"topicName":"t","message":1,"%s":{%s}}}'
    with Cluster(1) as cluster, connect(f"{cluster[0].url}/live", compression=None) as socket:
        socket.recv(LIMIT)

        def exchange(count):
            socket.send(request % (method, attribute, ",".join(['"":0'] * count)))
            assert "INVALID_MESSAGE" in socket.recv(LIMIT)

        assert peak_growth(cluster[0], exchange, 205_000) < 24 * MEBIBYTE

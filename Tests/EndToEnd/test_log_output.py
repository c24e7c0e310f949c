"""Tests a node that cannot write to its standard output or standard error."""

import subprocess

import pytest

from cluster import Node, eventually


@pytest.mark.parametrize("stream, log_format", [("stderr", "text"), ("stderr", "json"), ("stdout", "text")])
def test_a_node_runs_although_its_output_goes_to_a_full_disk(tmp_path, stream, log_format):
    node = Node("node", tmp_path, "--log-format", log_format)

    def is_ready():
        assert node.process.poll() is None, "the node has crashed"
        try:
            return node.call("GET", "/readyz")[0] == 200
        except OSError:
            return False

    with open("/dev/full", "wb") as full:
        node.process = subprocess.Popen(node.command(), stdin=subprocess.DEVNULL, **{stream: full})
    try:
        eventually("the node is ready", is_ready)
        assert node.stop() == 0
    finally:
        node.end()

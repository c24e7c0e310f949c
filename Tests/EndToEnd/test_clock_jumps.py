"""Tests that a jump of the machine's clock does not fail a test, and that no other failure is hidden."""

import os
import subprocess
import sys

from cluster import LIMIT, ROOT
from test_chaos_shims import disk, shims  # noqa: F401 (fixtures)

SAMPLE = """
import os, struct
from cluster import eventually

def note(name):
    with open("runs", "a") as runs:
        print(name, file=runs)

def jump(seconds):
    with open(os.environ["CHAOS_CONTROL"], "r+b") as control:
        control.write(struct.pack("<q", seconds * 10**9))

def test_is_not_affected(node):
    note("unaffected")
    jump(30)
    eventually("the node notices", lambda: node.metric("roost_clock_jump_seconds"))

def test_needs_a_correct_clock(node):
    note("affected")
    assert node.metric("roost_clock_jump_seconds") == 0

def test_is_broken():
    note("broken")
    assert False

def test_is_broken_while_the_clock_jumps():
    note("both")
    jump(60)
    assert False
"""


def test_only_a_test_that_fails_after_a_jump_is_repeated_with_new_nodes(disk, tmp_path):  # noqa: F811
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    environment = os.environ | disk.environment | {"PYTHONPATH": str(ROOT / "Tests/EndToEnd")}
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "conftest", "test_sample.py"],
        cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=LIMIT,
    )  # fmt: skip
    assert "2 failed, 2 passed" in done.stdout, done.stdout + done.stderr
    assert (tmp_path / "runs").read_text().split() == ["unaffected", "affected", "affected", "broken", "both", "both"]
    assert "repeated after the clock jumped by 30 s" in done.stdout

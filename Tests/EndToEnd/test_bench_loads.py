"""Checks that the loads of Tools/bench run against a node and against the reference server in C. The measured times
are not checked."""

import os
import re
import shutil
import subprocess
import sys

import pytest
from cluster import BINARY, FOLDER, LIMIT, ROOT

BENCH = ROOT / "Tools/lib/bench"
DISK, MEMORY, LOOP, MQTT = "roost", "roost, memory topic", "send() loop in C", "roost, MQTT"

pytestmark = pytest.mark.skipif(not shutil.which("cc"), reason="the reference needs a C compiler (cc)")


@pytest.fixture(scope="module")
def measured(tmp_path_factory):
    """A function that runs a load, and returns the names of the rows that have only numbers: no gap and no error."""
    reference = tmp_path_factory.mktemp("bench") / "sendloop"
    subprocess.run(["cc", "-O2", "-o", reference, BENCH / "sendloop.c", "-lcrypto"], check=True)
    storm = reference.with_name("storm")
    subprocess.run(["cc", "-o", storm, BENCH / "storm.c"], check=True)

    def run(*arguments, only="roost,loop in C"):
        done = subprocess.run(
            [sys.executable, BENCH / "loads.py", *arguments, "--rounds", "1", "--only", only],
            env={**os.environ, "SENDLOOP_BINARY": str(reference), "STORM_BINARY": str(storm), "TMPDIR": FOLDER},
            stdout=subprocess.PIPE, text=True, timeout=LIMIT, check=True,
        )  # fmt: skip
        print(done.stdout)
        return re.findall(r"^  (\S.*?)  +-?\d[-\d.,() ]*$", done.stdout, re.MULTILINE)

    return run


@pytest.mark.parametrize(
    "load",
    [
        "rooms --rooms 5 --members 3 --seconds 0.3",
        "rooms --rooms 5 --members 3 --seconds 0.5 --interleave",
        "publish --in-flight 4 --seconds 0.1",
        "connect --connections 20",
        "storm --connections 150",
    ],
)
def test_a_load_measures_both_kinds_of_topics_and_the_reference(measured, load):
    by_url = ["roost, topic in the URL"] if load.startswith(("connect", "storm")) else []
    assert measured(*load.split()) == [DISK, MEMORY, *by_url, LOOP, MQTT]


def test_uwebsockets_is_measured_if_it_is_installed_and_skipped_otherwise(measured):
    rows = measured("storm", "--connections", "2", only="loop in C,uWebSockets")
    assert rows == ([LOOP, "uWebSockets"] if (ROOT / ".build/uwebsockets").exists() else [LOOP])


def test_history_memory_measures_messages_and_then_topics(measured):
    rows = measured("history-memory", "--messages", "450", "--topics", "20", "--seconds", "0.1")
    assert rows == [DISK, LOOP] + [DISK, MEMORY, LOOP, MQTT]


def test_a_publisher_is_measured_with_and_without_readers_of_history(measured):
    rows = measured("readers", "--readers", "2", "--messages", "450", "--seconds", "0.1")
    assert rows == ["no readers", "slow readers", "fast readers"]


def test_a_baseline_runs_the_second_program(measured, tmp_path):
    baseline, calls = tmp_path / "baseline", tmp_path / "calls"
    baseline.write_text(f'#!/bin/sh\necho "$1" >>"{calls}"\nexec "{BINARY}" "$@"\n')
    baseline.chmod(0o755)
    rows = measured("storm", "--connections", "2", "--baseline", baseline, "--skip", "MQTT,loop,URL")
    assert rows == [DISK, "roost baseline", MEMORY, "roost baseline, memory topic"]
    assert "serve" in calls.read_text().split()


def test_acks_shows_the_cpu_share_and_the_written_bytes_of_each_node():
    arguments = "--only replicated --publishers 1 --in-flight 1 --rounds 1 --seconds 0.1 --rate 1000".split()
    output = subprocess.check_output(
        [sys.executable, BENCH / "acks.py", *arguments], env={**os.environ, "TMPDIR": FOLDER}, text=True, timeout=LIMIT
    )
    levels = re.findall(r"^  roost, (\w+)(?: +[\d.]+% +[\d,]+ B){3}$", output, re.MULTILINE)
    assert levels == ["accepted", "stored", "replicated"], output


def test_scale_shows_the_cost_of_a_node_for_each_cluster_size():
    probe = subprocess.run(
        ["bash", "-c", ". Tools/lib/namespaces.sh; namespaces_missing"], cwd=ROOT, capture_output=True, text=True
    )
    if probe.returncode == 0:
        pytest.skip(probe.stdout.strip())
    # On a busy machine, `replicated` can time out.
    arguments = "--nodes 1,3 --size 1000 --ack stored --seconds 0.3 --rounds 1".split()
    output = subprocess.check_output(
        [sys.executable, BENCH / "scale.py", *arguments], env={**os.environ, "TMPDIR": FOLDER}, text=True, timeout=LIMIT
    )
    rows = [re.sub(r",|\(.*?\)", "", line).split() for line in output.splitlines() if re.match(r"  \d", line)]
    (one, _, stored_alone, _, network_alone), (three, _, stored, _, network) = (map(int, row) for row in rows)
    assert (one, three) == (1, 3), output
    # A single node receives, stores and delivers each message once. With three replicas, each node also stores the
    # messages of both peers, receives these, and sends its own to both.
    assert (stored_alone // 1000, stored // 1000) == (1, 3), output
    assert network_alone > 2 * 1000 and network > 6 * 1000, output

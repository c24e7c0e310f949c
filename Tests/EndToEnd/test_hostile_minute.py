"""Runs hostile clients for a minute. They call every method of every endpoint with extreme, valid and nearly valid
values.

Meanwhile, well-behaved clients must not be disturbed. HOSTILE_SEED repeats a run, and HOSTILE_SECONDS sets its
duration. HOSTILE_REPLY_SECONDS is the longest time that a well-behaved client may wait for a response; 1 is right for a
quiet machine."""

import json
import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from bystanders import MEBIBYTE, Bystanders, memory
from cluster import LIMIT, Cluster
from loop_probes import probed_loops
from tokens import SECRET, auth_flags, token

SEED = os.environ.get("HOSTILE_SEED") or str(random.SystemRandom().randrange(1 << 32))
SECONDS = float(os.environ.get("HOSTILE_SECONDS") or 60)
REPLY_SECONDS = float(os.environ.get("HOSTILE_REPLY_SECONDS") or LIMIT)
# How much CPU time an event loop may use before it answers a client. This also holds on a busy machine.
HANG_SECONDS = 1
# The number of loops is fixed, because each loop has its own queues and caches.
LOOPS = 2
# How much the node's memory may grow at its peak. The history of memory topics and the loops' recent messages may take
# 128 MiB. The rest is for unread output and requests. A run of 10,000 inputs takes about 30 MiB in all.
GROWTH = 256 * MEBIBYTE
# Only a node without tokens has this app by default.
PUSHER_APP = "pusher:\n  1: {key: app-key, secret: app-secret, client-events: true}\n"


def said_before(journal, moment):
    """The last 30 inputs that the hostile clients sent, up to half a second after `moment`."""
    lines = [json.loads(line) for line in journal.read_text().splitlines()[:-1]]
    near = [line for line in lines if moment is None or line[0] < moment + 0.5][-30:]
    return "\n".join(f"  {at} client {client} at {endpoint}: {text}" for at, client, endpoint, text in near)


@pytest.mark.parametrize(("is_guarded", "share"), [(True, 0.7), (False, 0.3)], ids=["with-tokens", "open"])
def test_hostile_clients_neither_stop_a_node_nor_delay_others(
    tmp_path, monkeypatch, record_property, is_guarded, share
):
    monkeypatch.setenv("ROOST_LOOPS", str(LOOPS))
    admin = token("root", roles=["admin"]) if is_guarded else None
    journal = Path(tmp_path) / "journal"
    record_property("summary", f"HOSTILE_SEED={SEED}")
    with Cluster(1, *(auth_flags(tmp_path, PUSHER_APP) if is_guarded else []), token=admin) as cluster:
        node = cluster[0]
        wanted = {
            "front": node.front, "admin": admin, "secret": SECRET if is_guarded else None, "seed": SEED,
            "seconds": SECONDS * share, "linger": LIMIT, "journal": str(journal),
        }  # fmt: skip
        hostile = subprocess.Popen(
            [sys.executable, Path(__file__).with_name("hostile.py")],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        bystanders = Bystanders(node, GROWTH)
        before, hang_at = memory(node, "VmRSS"), None
        try:
            with probed_loops(node, LOOPS) as delays, bystanders:
                hostile.stdin.write(json.dumps(wanted))
                hostile.stdin.close()
                done = hostile.stdout.readline()
                assert done, "the hostile clients did not finish"
            (hang, moment), grown = max(delays), memory(node, "VmHWM") - before
            record_property(
                "summary",
                f"{json.loads(done)['said']} inputs; slowest response: {bystanders.slowest:.2f} s; "
                f"longest hang: {hang:.2f} s of CPU time; peak growth: {grown // MEBIBYTE} MiB",
            )
            if hang > HANG_SECONDS:
                hang_at = moment
                pytest.fail(f"an event loop worked for {hang:.2f} s without answering a client")
            assert grown < GROWTH, f"the node grew by {grown // MEBIBYTE} MiB"
            assert bystanders.slowest <= REPLY_SECONDS, "a well-behaved client waited too long"
            # The hostile clients still have open connections and requests in flight.
            assert node.stop() == 0, node.tail()
        except BaseException:
            inputs = said_before(journal, hang_at or bystanders.slowest_at)
            print(f"Inputs before the slowest response or the end:\n{inputs}")
            print(node.tail())
            raise
        finally:
            hostile.kill()
            hostile.wait()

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

from bystanders import MEBIBYTE, Bystanders
from cluster import LIMIT, Cluster
from tokens import SECRET, auth_flags, token

SEED = os.environ.get("HOSTILE_SEED") or str(random.SystemRandom().randrange(1 << 32))
SECONDS = float(os.environ.get("HOSTILE_SECONDS") or 60)
REPLY_SECONDS = float(os.environ.get("HOSTILE_REPLY_SECONDS") or LIMIT)
# How much the node's memory may grow, including topics, caches and SQLite.
GROWTH = 1_024 * MEBIBYTE
# Only a node without tokens has this app by default.
PUSHER_APP = "pusher:\n  1: {key: app-key, secret: app-secret, client-events: true}\n"


def said_before(journal, moment):
    """The last 30 inputs that the hostile clients sent, up to half a second after `moment`."""
    lines = [json.loads(line) for line in journal.read_text().splitlines()[:-1]]
    near = [line for line in lines if moment is None or line[0] < moment + 0.5][-30:]
    return "\n".join(f"  {at} client {client} at {endpoint}: {text}" for at, client, endpoint, text in near)


@pytest.mark.parametrize(("is_guarded", "share"), [(True, 0.7), (False, 0.3)], ids=["with-tokens", "open"])
def test_hostile_clients_neither_stop_a_node_nor_delay_others(tmp_path, is_guarded, share):
    admin = token("root", roles=["admin"]) if is_guarded else None
    journal = Path(tmp_path) / "journal"
    print(f"HOSTILE_SEED={SEED}")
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
        try:
            with bystanders:
                hostile.stdin.write(json.dumps(wanted))
                hostile.stdin.close()
                done = hostile.stdout.readline()
                assert done, "the hostile clients did not finish"
                print(
                    f"{json.loads(done)['said']} inputs; the slowest response to others took {bystanders.slowest:.2f} s"
                )
            assert bystanders.slowest <= REPLY_SECONDS, "a well-behaved client waited too long"
            # The hostile clients still have open connections and requests in flight.
            assert node.stop() == 0, node.tail()
        except BaseException:
            print(f"Inputs before the slowest response or the end:\n{said_before(journal, bystanders.slowest_at)}")
            print(node.tail())
            raise
        finally:
            hostile.kill()
            hostile.wait()

"""Tests the state machines of the clients: the scenarios that all clients share, and random runs in simulated
clusters."""

import os
import shutil
import subprocess
import sys

import pytest

from cluster import LIMIT, ROOT
from javascript import needs_node

# With a larger heap for new objects, Node.js spends less time on garbage collection.
NODE = ["node", "--max-semi-space-size=64"]
# For each client, the interpreter and the file extension of its test programs.
LANGUAGES = {"JavaScript": (NODE, "mjs"), "Python": ([sys.executable], "py")}
# How many random runs each client plays.
SEEDS = os.environ.get("CLIENT_SEEDS", "100")
CLIENTS = [pytest.param("JavaScript", marks=needs_node), "Python"]


def play(client, program, *arguments, root=ROOT):
    """Runs a program of Tests/Clients. Returns its exit code and its output."""
    interpreter, ending = LANGUAGES[client]
    command = [*interpreter, str(root / f"Tests/Clients/{program}.{ending}"), *map(str, arguments)]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=10 * LIMIT)
    return ended.returncode, ended.stdout + ended.stderr


@pytest.mark.parametrize("client", CLIENTS)
def test_all_shared_scenarios_pass(client):
    code, output = play(client, "scenarios")
    assert code == 0, output


@pytest.mark.parametrize("client", CLIENTS)
def test_simulated_clients_neither_lose_nor_repeat_messages_and_complete_every_call(client):
    code, output = play(client, "simulate", SEEDS)
    assert code == 0, output


# Bugs that the tests plant in the clients, each with the file, the text to replace, and the replacement.
FLAWS = {
    "JavaScript": {
        "uses the position of another subscription": ("subscriptions.js", "matching.some(isSubscribing)", "false"),
        "gives an old subscription's messages to a new one": ("subscriptions.js", ".filter((each) => each.live)", ""),
        "ignores other subscriptions": ("subscriptions.js", "overlapping(subscription).flat", "[subscription].flat"),
        "does not drop duplicates": ("subscriber.js", "messageId === undefined", "true"),
        "resends after new messages": ("outbox.js", "queued.unshift(", "queued.push("),
        "does not isolate an invalid request": ("limits.js", "AFTER_ATTEMPTS = 2", "AFTER_ATTEMPTS = 99"),
    },
    "Python": {
        "uses the position of another subscription": ("subscriptions.py", "self._repositioned[topic] = None", "pass"),
        "gives an old subscription's messages to a new one": ("subscriptions.py", "if each.live and", "if"),
        "ignores other subscriptions": ("subscriptions.py", "(topic_filter)\n", "(topic_filter)[:1]\n"),
        "forgets the position of a slow reader": ("subscriptions.py", "if each in self._paused or not", "if not"),
        "does not drop duplicates": ("subscriber.py", "if message_id is None", "if True"),
        "resends after new messages": (
            "outbox.py",
            "*interrupted, *self.queued.values()",
            "*self.queued.values(), *interrupted",
        ),
        "does not isolate an invalid request": ("outbox.py", "AFTER_ATTEMPTS = 2", "AFTER_ATTEMPTS = 99"),
    },
}
PLANTED = [
    pytest.param(client, flaw, marks=needs_node if client == "JavaScript" else (), id=f"{client} that {flaw}")
    for client, flaws in FLAWS.items()
    for flaw in flaws
]


@pytest.mark.parametrize("client, flaw", PLANTED)
def test_the_simulation_finds_a_bug_planted_in_the_client(client, flaw, tmp_path):
    file, text, planted = FLAWS[client][flaw]
    for folder in (f"Sources/Clients/{client}", "Tests/Clients"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    path = tmp_path / f"Sources/Clients/{client}/roost" / file
    source = path.read_text()
    assert text in source, "the source has changed: update FLAWS"
    path.write_text(source.replace(text, planted, 1))
    code, output = play(client, "simulate", 500, root=tmp_path)
    assert code == 1 and output.startswith("seed "), output

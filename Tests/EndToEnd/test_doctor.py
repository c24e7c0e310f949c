"""Tests `roost doctor` with real problems: a used port, a key that all users can read, too few open files, and dead
nodes."""

import json
import os
import secrets
import socket
import subprocess

import pytest

from cluster import BINARY, LIMIT, Node, eventually, free_port


def doctor(tmp_path, *arguments, settings=None, before=()):
    """Runs `roost doctor`. Returns the exit code and the findings: check → [(result, message, remedy)]."""
    file = tmp_path / "roost.yaml"
    defaults = {"data": str(tmp_path / "data")}
    defaults |= {name: f"127.0.0.1:{free_port()}" for name in ("listen", "gossip", "bus")}
    file.write_text(json.dumps(defaults | (settings or {})))  # JSON is YAML
    ran = subprocess.run(
        [*before, BINARY, "doctor", "--json", "--config", file, *arguments],
        capture_output=True, text=True, timeout=LIMIT,
    )  # fmt: skip
    findings = {}
    for line in ran.stdout.splitlines():
        finding = json.loads(line)
        assert (finding["remedy"] is None) == (finding["result"] == "ok"), finding
        findings.setdefault(finding["check"], []).append((finding["result"], finding["message"], finding["remedy"]))
    assert findings, ran.stderr
    assert ran.returncode == any(result == "problem" for each in findings.values() for result, *_ in each), ran
    return ran.returncode, findings


def settings_of(node):
    return {"data": str(node.data), "listen": node.front, "gossip": node.gossip, "bus": node.bus}


def test_the_doctor_finds_no_problem_before_the_first_start(tmp_path):
    code, findings = doctor(tmp_path)
    assert code == 0, findings
    assert "not checked" in findings["cluster"][0][1]
    assert {"configuration", "keys", "open files", "disk", "clock", "kernel"} <= findings.keys()
    assert sum("is free" in each[0][1] for check, each in findings.items() if check.startswith("port")) == 3


def test_the_doctor_finds_no_problem_in_a_healthy_cluster(three, tmp_path):
    def examine():
        code, findings = doctor(tmp_path, settings=settings_of(three[0]))
        print(findings)
        checks = ("members", "versions", "clocks", "cluster key", "replication")
        return code == 0 and all(findings[check][0][0] == "ok" for check in checks) and findings

    # On a busy machine, the doctor rightly reports members that are suspected or slow at that moment.
    findings = eventually("the doctor finds no problem", examine)
    assert findings["members"] == [("ok", "3 of 3 respond and accept messages", None)]
    port = findings[f"port {three[0].front.split(':')[1]}"][0]
    assert port[0] == "ok" and str(three[0].process.pid) in port[1]


def test_the_text_output_shows_how_to_fix_a_problem(three, tmp_path):
    key = tmp_path / "key"
    key.write_text(secrets.token_hex(32))
    key.chmod(0o644)
    environment = {**os.environ, "ROOST_CLUSTER_KEY_FILE": str(key), "ROOST_DATA": str(tmp_path)}
    ran = subprocess.run(
        [BINARY, "doctor", "--url", f"http://{three[0].front}"],
        capture_output=True, text=True, timeout=LIMIT, env=environment, cwd=tmp_path,
    )  # fmt: skip
    assert ran.returncode == 1 and ran.stderr == ""
    lines = ran.stdout.splitlines()
    (place,) = [number for number, line in enumerate(lines) if line.startswith("problem  keys")]
    assert lines[place + 1].strip() == f"→ chmod 600 {key}"
    assert "1 problem" in lines[-1]


@pytest.mark.parametrize("setting, kind", [("listen", socket.SOCK_STREAM), ("gossip", socket.SOCK_DGRAM)])
def test_the_process_that_uses_a_port_is_named(tmp_path, setting, kind):
    port = free_port()
    with socket.socket(socket.AF_INET, kind) as taken:
        taken.bind(("127.0.0.1", port))
        if kind == socket.SOCK_STREAM:
            taken.listen()
        arguments = ["--url", "http://127.0.0.1:9"]
        _, findings = doctor(tmp_path, *arguments, settings={setting: f"127.0.0.1:{port}"})
    ((result, message, remedy),) = findings[f"port {port}"]
    assert result == "problem" and str(os.getpid()) in message and f'"{setting}"' in remedy
    assert findings["cluster"][0][0] == "problem", "a node given with --url must answer"


def test_too_few_open_files_are_a_problem(tmp_path):
    code, findings = doctor(tmp_path, before=["prlimit", "--nofile=256:256"])
    ((result, message, remedy),) = findings["open files"]
    assert (code, result) == (1, "problem") and message.startswith("256 are allowed") and "LimitNOFILE" in remedy


def test_an_unknown_setting_is_reported(tmp_path):
    code, findings = doctor(tmp_path, settings={"lisen": "127.0.0.1:1"})
    assert code == 1 and 'did you mean "listen"' in findings["configuration"][0][1]


def test_a_missing_key_file_is_reported(tmp_path):
    code, findings = doctor(tmp_path, settings={"cluster-key-file": [str(tmp_path / "gone")]})
    assert code == 1 and str(tmp_path / "gone") in findings["keys"][0][1]


def test_a_node_with_a_different_cluster_key_is_reported(three, tmp_path):
    def is_reported():
        _, findings = doctor(tmp_path, "--url", f"http://{three[0].front}")
        print(findings)
        return any(result == "problem" and three[1].name in message for result, message, _ in findings["cluster key"])

    key = tmp_path / "other.key"
    key.write_text(secrets.token_hex(32))
    key.chmod(0o600)
    stranger = Node("stranger", tmp_path, "--cluster-key-file", str(key), "--join", three[1].gossip)
    stranger.launch()
    try:
        # The doctor reports only packets that are refused while it watches, and the stranger may still be starting.
        eventually("the doctor names the node that refuses the stranger", is_reported)
    finally:
        stranger.end()


def test_hanging_and_dead_nodes_are_reported(fresh_three, tmp_path):
    three = fresh_three
    url = ["--url", f"http://{three[0].front}"]
    three[2].pause()
    try:
        code, findings = doctor(tmp_path, *url)
        ((result, message, _),) = findings["members"]
        assert (code, result) == (1, "problem") and three[2].name in message
    finally:
        three[2].resume()
    three[2].kill()
    eventually("the others consider it dead", lambda: three[0].metric("roost_members", state="dead"))
    _, findings = doctor(tmp_path, *url)
    ((_, message, remedy),) = findings["members"]
    assert message == f"{three[2].name} is dead" and "roost cluster forget" in remedy


def test_a_node_that_waits_for_its_first_peer_is_reported(tmp_path):
    key = tmp_path / "key"
    key.write_text(secrets.token_hex(32))
    key.chmod(0o600)
    node = Node("empty", tmp_path, "--cluster-key-file", str(key), "--join", f"127.0.0.1:{free_port()}")
    node.launch()
    try:
        eventually("the node waits", lambda: "this node is empty" in node.tail())
        _, findings = doctor(tmp_path, "--url", f"http://{node.front}")
    finally:
        node.kill()
    [(result, message, remedy)] = findings["cluster"]
    assert result == "problem" and "is starting" in message and '"join"' in remedy

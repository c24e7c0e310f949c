"""Tests the worker processes in which queries run. Whatever happens to a worker, only its own query fails."""

import ctypes
import errno
import json
import os
import platform
import re
import shutil
import signal
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from cluster import BINARY, LIMIT, Cluster, eventually
from test_schedules import Dashboard, add
from test_sql import ask, lenses, publish
from tokens import auth_flags, token

ENDLESS = "WITH RECURSIVE c AS (SELECT 1 UNION ALL SELECT 1 FROM c) SELECT count(*) FROM c"


def status_of(pid):
    """The fields of /proc/PID/status; empty if the process is gone."""
    try:
        return dict(re.findall(r"(\w+):\s*(.*)", Path(f"/proc/{pid}/status").read_text()))
    except OSError:
        return {}


def children(node):
    """The ids of the node's child processes, including those that have ended but were not reaped."""
    parent = str(node.process.pid)
    return {int(name) for name in os.listdir("/proc") if name.isdigit() and status_of(name).get("PPid") == parent}


def has_worked(pid):
    """Whether a process has used more CPU time than a short query needs."""
    try:
        return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) > 0.3e9
    except OSError:
        return False


def worker_of(node, besides=()):
    """Waits until a worker has finished its start, and returns its id."""

    def started():
        for pid in children(node) - set(besides):
            status = status_of(pid)
            if status.get("Name") == "roost-query" and filters(status) > filters(status_of(node.process.pid)):
                return pid

    def filters(status):
        return int(status["Seccomp_filters"])

    return eventually("a worker runs", started)


@contextmanager
def one_node(*flags):
    with Cluster(1, *flags) as cluster:
        publish(cluster[0], "numbers", [{"n": 1}])
        yield cluster[0]


@contextmanager
def live_query(node):
    """Starts a live query and waits for its first row. Yields a function that returns the next row or the end."""
    connection, text = lenses(node, {"sql": "SELECT n FROM numbers", "live": True}, close_timeout=0)

    def receive():
        while (frame := json.loads(connection.recv(LIMIT)))["type"] not in ("RECORD", "ERROR", "SENTINEL", "END"):
            pass
        return frame

    with connection:
        connection.send(text)
        assert receive()["type"] == "RECORD"
        yield receive


def assert_healthy(node):
    assert ask(node, "SELECT min(n) FROM numbers")[1] == [[1]]
    eventually("all workers are gone", lambda: not children(node) and node.metric("roost_queries") == 0)


def test_the_metrics_do_not_show_that_a_scheduled_query_is_running():
    with one_node() as node:
        schedule = {"name": "endless", "interval": 1_000, "query": {"sql": ENDLESS}}
        assert node.call("POST", "/api/v1/schedules", schedule)[0] == 201
        eventually("the query has a worker", lambda: children(node))
        assert node.metric("roost_queries") == 0


def test_endless_scheduled_queries_block_neither_other_users_nor_a_stop_after_a_restart(tmp_path):
    # SQLite cannot interrupt `instr`. The values in the first query are too long; those in the second are allowed.
    too_long = "SELECT instr(zeroblob(8000000), zeroblob(4000000)||x'01')"
    endless = ENDLESS.replace("count(*)", "max(instr(zeroblob(2000000), zeroblob(1000000)||x'01'))")
    # No query reaches its time limit during the test.
    flags = [*auth_flags(tmp_path), "--limits-query-seconds", str(3 * LIMIT)]
    with Cluster(1, *flags, token=token("alice", roles=["user"])) as cluster:
        node = cluster[0]
        for sql in [too_long, endless] * 2:
            schedule = {"name": "endless", "interval": 1_000, "query": {"sql": sql}}
            assert node.call("POST", "/api/v1/schedules", schedule, token("mallory", roles=["user"]))[0] == 201
        node.kill()
        for _ in range(2):
            node.start()
            workers = eventually("an endless query runs", lambda: [pid for pid in children(node) if has_worked(pid)])
            assert ask(node, "SELECT 1")[1] == [[1]]
            assert node.stop() == 0
            eventually("its worker has ended", lambda: all("VmRSS" not in status_of(pid) for pid in workers))


def test_a_node_has_workers_only_while_it_runs_queries():
    with one_node() as node:
        assert not children(node)
        assert ask(node, "SELECT nothing(1)")[1] == "QUERY_ERROR"
        with live_query(node):
            # The worker of the failed query may not be reaped yet.
            eventually("only the live query has a worker", lambda: len(children(node)) == 1)
        assert_healthy(node)


def test_a_crash_fails_only_its_own_query():
    with one_node() as node, live_query(node) as receive, ThreadPoolExecutor() as threads:
        bystander = worker_of(node)
        answer = threads.submit(ask, node, ENDLESS)
        os.kill(worker_of(node, besides=[bystander]), signal.SIGSEGV)
        status, code, message = answer.result(LIMIT)
        assert (status, code) == (500, "INTERNAL_ERROR") and "signal 11" in message
        eventually("the failure is logged", lambda: "signal 11" in node.tail())
        publish(node, "numbers", [{"n": 2}])
        assert receive()["data"]["value"] == {"n": 2}
        assert ask(node, "SELECT count(*) FROM numbers")[1] == [[2]]


def test_a_live_query_reports_a_crash_while_it_waits_for_messages():
    with one_node() as node, live_query(node) as receive:
        os.kill(worker_of(node), signal.SIGSEGV)
        frame = receive()
        assert frame["type"] == "ERROR" and "signal 11" in frame["data"], frame
        assert_healthy(node)


def test_a_frozen_worker_blocks_nobody_and_is_killed_when_its_client_leaves():
    with one_node("--limits-query-seconds", str(LIMIT)) as node:
        frozen = []
        # Only two queries run at a time.
        with live_query(node), live_query(node), live_query(node):
            for _ in range(3):
                frozen.append(worker_of(node, besides=frozen))
                os.kill(frozen[-1], signal.SIGSTOP)
            publish(node, "numbers", [{"n": 2}])
            assert ask(node, "SELECT count(*) FROM numbers")[1] == [[2]]
        assert_healthy(node)


def test_frozen_workers_are_killed_at_the_time_limit():
    with one_node("--limits-query-seconds", "5") as node, live_query(node) as receive, ThreadPoolExecutor() as threads:
        live = worker_of(node)
        os.kill(live, signal.SIGSTOP)
        answer = threads.submit(node.call, "POST", "/api/v1/query", {"sql": ENDLESS})
        os.kill(worker_of(node, besides=[live]), signal.SIGSTOP)
        publish(node, "numbers", [{"n": 2}])
        status, result = answer.result(LIMIT)
        assert status == 200 and result["data"]["limit"] is not None, result
        assert receive()["type"] == "SENTINEL"
        assert_healthy(node)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_busy_and_frozen_workers_end_with_their_node(end):
    with one_node() as node, live_query(node), ThreadPoolExecutor() as threads:
        frozen = worker_of(node)
        os.kill(frozen, signal.SIGSTOP)
        threads.submit(ask, node, ENDLESS)
        busy = worker_of(node, besides=[frozen])
        assert getattr(node, end)() in (0, None)
        # The init process of a container may never reap the workers of a killed node.
        eventually("the workers end", lambda: all(status_of(pid).get("State", "Z")[0] == "Z" for pid in (frozen, busy)))


def test_a_schedule_reports_a_crash_and_runs_again():
    with one_node() as node:
        board = Dashboard(node)
        try:
            add(node, name="Endless", interval=1_000, query={"sql": ENDLESS})
            crashed = worker_of(node)
            os.kill(crashed, signal.SIGSEGV)
            report = board.receive()
        finally:
            board.close()
        assert not report["success"] and "signal 11" in report["error"], report
        worker_of(node, besides=[crashed])


def test_a_worker_inherits_nothing_and_is_confined(monkeypatch):
    monkeypatch.setenv("SOME_SECRET", "hunter2")
    with one_node() as node, live_query(node):
        worker = Path(f"/proc/{worker_of(node)}")
        files = {file.name: os.readlink(file).partition(":")[0] for file in (worker / "fd").iterdir()}
        assert files == {"0": "socket", "1": "/dev/null", "2": "/dev/null"}
        assert b"hunter2" not in (worker / "environ").read_bytes()
        assert (worker / "cmdline").read_bytes() == b"roost\0query-worker\0"
        # The filter on system calls applies only to the thread that has installed it.
        assert status_of(worker.name)["Threads"] == "1"
        assert re.search(rf"Max data size\s+{256 << 20}\s+{256 << 20}", (worker / "limits").read_text())


def hide_seccomp():
    """Makes `prctl(PR_SET_SECCOMP)` fail in this thread and its future children, as on a system without seccomp."""
    set_seccomp, set_no_new_privileges, filter_mode = 22, 38, 2
    load, skip_unless, answer = 0x20, 0x15, 0x06
    steps = [
        (load, 0, 0, 0),  # the number of the system call
        (skip_unless, 0, 3, {"x86_64": 157, "aarch64": 167}[platform.machine()]),  # prctl
        (load, 0, 0, 16),  # its first argument
        (skip_unless, 0, 1, set_seccomp),
        (answer, 0, 0, 0x0005_0000 | errno.EINVAL),
        (answer, 0, 0, 0x7FFF_0000),  # allow
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    prctl = ctypes.CDLL(None).prctl
    assert prctl(set_no_new_privileges, 1, 0, 0, 0) == 0
    assert prctl(set_seccomp, filter_mode, struct.pack("HP", len(steps), ctypes.addressof(code)), 0, 0) == 0


def test_a_node_warns_only_if_it_cannot_confine_its_workers():
    def warns():
        with one_node() as node:
            assert_healthy(node)
            return "no seccomp filters" in node.log.read_text()

    assert not warns()
    with ThreadPoolExecutor(1, initializer=hide_seccomp) as thread:
        assert thread.submit(warns).result()


def test_a_confined_worker_has_the_time_zone_and_random_numbers(monkeypatch):
    monkeypatch.setenv("TZ", "XYZ-3")
    with one_node() as node:
        assert ask(node, "SELECT time('2020-01-01 00:00', 'localtime')")[1] == [["03:00:00"]]
        assert ask(node, "SELECT random()")[1] != ask(node, "SELECT random()")[1]


def test_queries_work_after_an_upgrade_has_replaced_the_program_file(tmp_path, monkeypatch):
    program = Path(shutil.copy(BINARY, tmp_path / "roost"))
    monkeypatch.setattr("cluster.BINARY", program)
    with one_node() as node:
        program.unlink()
        program.write_text("another version")
        assert_healthy(node)


def test_a_scan_returns_each_message_once_wherever_its_batches_end():
    # A batch has about 256 KiB, and the first one has at most 128 messages.
    sizes = [0] * 140 + [100_000] * 7 + [600_000] + [0] * 20 + [300_000]
    with one_node() as node:
        publish(node, "mixed", [{"n": n, "text": "x" * size} for n, size in enumerate(sizes)])
        assert ask(node, "SELECT n, length(text) FROM mixed")[1] == [list(each) for each in enumerate(sizes)]

"""Tests that bugs in SQLite do not keep a node down."""

import ctypes
import signal
from pathlib import Path

import pytest

from cluster import STOP_LIMIT, Cluster, eventually
from test_schedules import Dashboard, add


def terms(count):
    return ",".join(["'x'"] * count)


COLUMNS = ",".join(["1"] * 90)
TOO_MANY_TERMS = {
    "order": f"SELECT DISTINCT {COLUMNS} ORDER BY {terms(64)}",
    "group": f"SELECT DISTINCT {COLUMNS} GROUP BY {terms(64)}",
    "window": f"SELECT sum(1) OVER (PARTITION BY {terms(64)})",
    "with": f"WITH c AS (SELECT DISTINCT {COLUMNS} ORDER BY {terms(64)}) SELECT * FROM c",
    "subquery as a term": f"SELECT DISTINCT {COLUMNS} ORDER BY {terms(40)}, (SELECT 1 LIMIT 1), {terms(40)}",
    "keyword after a number": f"SELECT DISTINCT {COLUMNS}, 0x1ORDER BY {terms(64)}",
    "name like a keyword": f"SELECT DISTINCT {COLUMNS}, 1 AS lımıt ORDER BY {terms(40)}, lımıt, {terms(40)}",
}


@pytest.mark.parametrize("name", TOO_MANY_TERMS)
def test_a_clause_with_more_than_63_terms_is_refused(node, name):
    status, answer = node.call("POST", "/api/v1/query", {"sql": TOO_MANY_TERMS[name]})
    assert status >= 400 and "at most 63 terms" in str(answer), answer


def test_a_clause_with_63_terms_is_accepted(node):
    sql = f"SELECT DISTINCT {COLUMNS} GROUP BY {terms(63)} ORDER BY {terms(62)}, max(1, 2) LIMIT 0, 1"
    assert node.call("POST", "/api/v1/query", {"sql": sql})[0] == 200


def busy_thread(pid):
    """Waits until one thread has used another second of CPU time, and returns its id."""

    def ticks():
        times = {}
        for task in Path(f"/proc/{pid}/task").iterdir():
            try:
                times[int(task.name)] = int((task / "stat").read_text().rpartition(")")[2].split()[11])
            except OSError:
                pass  # The thread has ended.
        return times

    before = ticks()
    return eventually(
        "a thread runs the query",
        lambda: next((thread for thread, used in ticks().items() if used - before.get(thread, 0) >= 100), None),
    )


def test_a_schedule_is_stopped_by_a_crash_of_its_query_but_not_by_a_kill():
    endless = "WITH RECURSIVE c AS (SELECT 1 UNION ALL SELECT 1 FROM c) SELECT count(*) FROM c"
    with Cluster(1) as cluster:
        node = cluster[0]
        made = add(node, name="Endless", interval=1_000, query={"sql": endless})
        marker = node.data / f"crashed-{made['id']}"
        busy_thread(node.process.pid)
        node.kill()
        assert not marker.exists()

        node.start()
        assert ctypes.CDLL(None).tgkill(node.process.pid, busy_thread(node.process.pid), int(signal.SIGSEGV)) == 0
        assert node.process.wait(STOP_LIMIT) != 0
        assert marker.exists()

        node.start()
        board = Dashboard(node)
        try:
            report = board.receive()
        finally:
            board.close()
        assert not report["success"] and "has crashed" in report["error"], report

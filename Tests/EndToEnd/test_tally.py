"""Tests the summary of `Tools/test` with recorded output of runs that failed, crashed, did not compile or ran no
test."""

import subprocess
import sys

import pytest

from cluster import ROOT
from javascript import FIXTURES

SAMPLES = FIXTURES / "tally"
TALLY = ROOT / "Tools/lib/tally.py"


@pytest.fixture
def tally(tmp_path):
    """Runs Tools/lib/tally.py, as `Tools/test` does."""

    def tally(*words):
        done = subprocess.run(
            [sys.executable, str(TALLY), *map(str, words)], cwd=tmp_path, capture_output=True, text=True
        )
        assert done.stderr == "", done.stderr
        return done.returncode, done.stdout

    assert tally("begin") == (0, "")
    return tally


def swift(tally, sample, code):
    log = SAMPLES / f"{sample}.log"
    tally("swift", "cores", "--skip RuntimeTests", SAMPLES / f"{sample}.jsonl", log, code)


def conclusion(tally):
    """Returns the last line of the summary, and for each failed test its reason and its command."""
    code, output = tally("conclude")
    last = output.splitlines()[-1]
    assert (code == 0) == last.endswith(" 0 failed")
    blocks = [block.splitlines() for block in output.split("\n\n")[1:-1]]
    assert all(len(block) == 3 and block[2].startswith("    $ ") for block in blocks), output
    return last, {name.strip(): (reason.strip(), command.strip()[2:]) for name, reason, command in blocks}


def test_failed_swift_tests_are_listed_with_reason_and_command(tally):
    swift(tally, "failed", 1)
    last, failed = conclusion(tally)
    assert last == "1 passed, 3 failed"
    assert failed["SampleTests: refuses a publish to a topic nobody created"] == (
        "SampleTests.swift:9: Expectation failed: (one → 1) == 2; it was taken",
        r"swift test -c release --skip-build --filter 'SampleTests\.ShardTests/refuses\('",
    )
    assert failed["SampleTests: plain()"][0] == "SampleTests.swift:22: Issue recorded; it broke over two lines"
    assert "SampleTests: gives each the bytes" in failed


def test_a_test_that_crashed_is_named(tally):
    swift(tally, "crashed", 1)
    last, failed = conclusion(tally)
    ((name, (reason, command)),) = failed.items()
    assert (last, name) == ("1 passed, 1 failed", "cores: takes the process along")
    assert "Fatal error: a bug was met" in reason and r"CrashTests/crash\(" in command


def test_runs_without_tests_or_without_a_report_count_as_failed(tally):
    swift(tally, "empty", 0)
    swift(tally, "there is no such file", 139)
    tally("pytest", "end-to-end", SAMPLES / "nowhere.xml", SAMPLES / "crashed.log", 2)
    code, output = tally("conclude")
    assert code == 1 and output.splitlines()[-1] == "0 passed, 3 failed"
    assert "no test ran" in output and "ended with code 139" in output and "ended with code 2 and no report" in output


def test_compiler_errors_are_listed_once(tally):
    tally("build", "the build", SAMPLES / "build.log")
    last, failed = conclusion(tally)
    assert last == "0 passed, 2 failed"
    assert failed["/home/ann/roost/Sources/Sample/Bad.swift:2:12"] == (
        "cannot find 'missing' in scope", "Tools/test swift",
    )  # fmt: skip


def test_failed_end_to_end_tests_are_listed_with_reason_and_command(tally):
    tally("pytest", "end-to-end", SAMPLES / "pytest.xml", SAMPLES / "nowhere.log", 1)
    last, failed = conclusion(tally)
    assert last == "3 passed, 5 failed"
    assert failed["test_sample.py::test_wrong[2]"] == (
        "AssertionError: a gap: {'type': 'gap'} assert 2 == 1",
        "Tools/test end-to-end -n 0 'Tests/EndToEnd/test_sample.py::test_wrong[2]'",
    )
    assert failed["test_import.py"][0] == "cannot be read: ModuleNotFoundError: No module named 'nothing_here'"
    assert "crashed while running" in failed["test_crash.py::test_dies"][0]
    assert "node-1 was not ready" in failed["test_sample.py::test_without_a_node"][0]


def test_runs_are_added_up_and_one_may_have_no_selected_tests(tally):
    swift(tally, "crashed", 1)
    tally("pytest", "end-to-end", SAMPLES / "pytest.xml", SAMPLES / "nowhere.log", 1)
    tally("pytest", "alone", SAMPLES / "nowhere.xml", SAMPLES / "nowhere.log", 5)
    assert conclusion(tally)[0] == "4 passed, 6 failed"


def test_no_test_at_all_counts_as_a_failure(tally):
    tally("pytest", "end-to-end", SAMPLES / "nowhere.xml", SAMPLES / "nowhere.log", 5)
    code, output = tally("conclude")
    assert code == 1 and "no test ran" in output and output.splitlines()[-1] == "0 passed, 1 failed"

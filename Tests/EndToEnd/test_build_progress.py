"""Uses a recorded build to test the estimate of the remaining time that `Tools/up` and `Tools/test` show during the
first build."""

import subprocess

from cluster import ROOT
from javascript import FIXTURES


def build_library(command, text=""):
    """Runs shell code with the functions of Tools/lib/build.sh."""
    script = f". Tools/lib/say.sh; . Tools/lib/build.sh; {command}"
    ran = subprocess.run(["bash", "-euc", script], input=text, capture_output=True, text=True, cwd=ROOT, check=True)
    return ran.stdout


def measured():
    """The duration of the recorded build in seconds, and its output at several times."""
    log, moments = "", []
    for line in (FIXTURES / "build-steps.txt").read_text().splitlines():
        if line.startswith("#"):
            continue
        second, name, detail = line.split()
        if name == "end":
            return int(second), moments
        if name == "C":
            log += "[1/900] Compiling file.c\n" * int(detail)
        else:
            log += f"[1/900] Compiling {name} {detail}\n[2/900] Write sources\n"
        moments.append((int(second), log))
    raise AssertionError("build-steps.txt has no line with the end")


def test_the_time_left_is_about_right():
    end, moments = measured()
    for second, log in [*moments[::6], moments[-1]]:
        share = int(build_library("share_done --build-tests", log)) / 1_000
        if share < 0.1:
            continue
        allowed = 0.25 if second < end / 2 else 0.1
        assert abs(second / share - end) < allowed * end, f"after {second} of {end} s, {second / share:.0f} s predicted"
    assert share > 0.9


def test_the_progress_is_shown_as_text():
    assert build_library("progress 60 0") == ""
    assert build_library("progress 150 600") == "25 %, about 8 min left  "
    assert build_library("progress 590 600") == "98 %, nearly done  "
    assert build_library("progress 900 600") == "99 %, nearly done  "

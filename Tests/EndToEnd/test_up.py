"""Tests `Tools/up` with an existing program. A build takes many minutes, so a script stands in for the compiler."""

import os
import re
import shutil
import subprocess

import pytest

from cluster import BINARY, LIMIT, ROOT, eventually, free_port
from test_command_line import output_of


@pytest.fixture
def checkout(tmp_path):
    """A copy of the files that Tools/up reads, so that the tests do not affect a developer's own nodes."""
    for part in ("Tools", "Cluster/local", "Sources/Model/Version.swift"):
        source, place = ROOT / part, tmp_path / "checkout" / part
        place.parent.mkdir(parents=True, exist_ok=True)
        (shutil.copytree if source.is_dir() else shutil.copy)(source, place)
    yield tmp_path / "checkout"
    up(tmp_path / "checkout", "stop")


def up(checkout, *words):
    """Runs Tools/up with a PATH that has no compiler. Tests can install `roost` in the folder `bin` beside the
    checkout."""
    environment = {"PATH": f"{checkout.parent}/bin:/usr/bin:/bin:/usr/sbin:/sbin"}
    return subprocess.run([checkout / "Tools/up", *words], capture_output=True, text=True, env=environment, timeout=LIMIT)


def start(checkout, *words):
    """Starts one node on free ports. Returns the output and the first port."""
    port = free_port(1000, 2000)
    return output_of(up(checkout, "--nodes", "1", "--port", str(port), "--detach", *words)), port


def test_up_runs_the_given_program(checkout):
    output, port = start(checkout, "--program", str(BINARY))
    assert f"node-1  127.0.0.1:{port}" in output
    assert f"127.0.0.1:{port}" in output_of(up(checkout, "status"))
    output_of(up(checkout, "restart"))
    assert f"127.0.0.1:{port}" in output_of(up(checkout, "status"))
    output_of(up(checkout, "stop"))
    assert up(checkout, "status").returncode == 1


def test_up_runs_an_installed_program_only_if_it_has_the_same_version(checkout):
    installed = checkout.parent / "bin/roost"
    installed.parent.mkdir()
    installed.symlink_to(BINARY)
    assert f"Using {BINARY.resolve()}, which is installed" in start(checkout)[0]
    output_of(up(checkout, "stop"))
    version = checkout / "Sources/Model/Version.swift"
    version.write_text(version.read_text().replace('"0.', '"100.'))
    result = up(checkout, "--nodes", "1", "--port", str(free_port(1000, 2000)), "--detach")
    assert "There is no Swift compiler here" in result.stderr


def test_up_refuses_a_file_that_is_not_a_roost_program(checkout):
    result = up(checkout, "--program", "Sources/Model/Version.swift")
    assert result.returncode == 1 and "For example" in result.stderr
    assert "'Sources/Model/Version.swift' is not one" in result.stderr


class Compiler:
    """A `swift` that provides the tested program. An optimized build does not end until `finish` is called."""

    def __init__(self, checkout):
        self.calls, self.gate = checkout.parent / "calls", checkout.parent / "gate"
        script = checkout.parent / "bin/swift"
        script.parent.mkdir()
        script.write_text(f"""#!/bin/bash
            [ "$1" != --version ] || exec echo "Swift version 6.3"
            mkdir -p .build/release
            if [[ $* == *-Onone* ]]; then kind=quick; else kind=optimized; fi
            echo "$kind $$" >>{self.calls}
            until [ $kind = quick ] || [ -e {self.gate} ]; do sleep 0.1; done
            rm -f .build/release/roost
            cp {BINARY} .build/release/roost
            [ $kind = optimized ] || echo this program was built without optimization >>.build/release/roost""")
        script.chmod(0o755)
        (checkout / "Package.swift").touch()

    def await_builds(self, *kinds):
        """Waits until exactly these builds have started. Returns the pid of the last."""
        eventually(f"the builds {kinds}", lambda: self.calls.read_text().split()[::2] == list(kinds))
        return int(self.calls.read_text().split()[-1])

    def finish(self):
        self.gate.touch()


def test_up_starts_a_quick_build_and_then_restarts_the_nodes_with_the_optimized_one(checkout):
    compiler = Compiler(checkout)
    (checkout / "secret").write_text("s" * 64)
    (checkout / "roost.yaml").write_text("auth-secret-file: secret\n")
    result = up(checkout, "--nodes", "1", "--port", str(free_port(1000, 2000)), "--detach")
    assert result.returncode == 0 and "NOT OPTIMIZED" in result.stderr, result.stderr
    compiler.await_builds("quick", "optimized")
    assert "not optimized yet" in output_of(up(checkout, "status"))
    first = (checkout / ".roost/node-1.pid").read_text()
    compiler.finish()
    eventually("the background build has ended", lambda: "not optimized yet" not in up(checkout, "status").stdout)
    assert "have been restarted" in (checkout / ".roost/optimizer.log").read_text()
    assert (checkout / ".roost/node-1.pid").read_text() != first
    # The node must not inherit the low priority of the build.
    node = int((checkout / ".roost/node-1.pid").read_text())
    assert os.getpriority(os.PRIO_PROCESS, node) == os.getpriority(os.PRIO_PROCESS, 0)
    output_of(up(checkout, "stop"))
    assert "NOT OPTIMIZED" not in up(checkout, "--nodes", "1", "--port", str(free_port(1000, 2000)), "--detach").stderr


def test_up_stops_the_background_build_and_resumes_it_at_the_next_start(checkout):
    compiler = Compiler(checkout)
    start(checkout)
    pid = compiler.await_builds("quick", "optimized")
    output_of(up(checkout, "stop"))
    eventually("the compiler has ended", lambda: not os.path.exists(f"/proc/{pid}/exe"))
    start(checkout)
    compiler.await_builds("quick", "optimized", "optimized")


def test_up_builds_on_request_although_it_has_a_quick_build(checkout):
    compiler = Compiler(checkout)
    start(checkout)
    compiler.await_builds("quick", "optimized")
    output_of(up(checkout, "stop"))
    compiler.finish()
    assert "Building with optimization" in start(checkout, "--build")[0]


def test_the_tools_recognize_an_unoptimized_program_by_a_warning_that_only_it_contains():
    (warning,) = re.findall(r"is_unoptimized\(\) { grep -qF '(.*?)'", (ROOT / "Tools/lib/build.sh").read_text())
    assert warning in (ROOT / "Sources/Runtime/Node/Node.swift").read_text()
    assert warning.encode() not in BINARY.read_bytes()


def test_up_can_wait_for_the_optimized_program(checkout):
    compiler = Compiler(checkout)
    compiler.finish()
    start(checkout, "--optimized")
    compiler.await_builds("optimized")
    assert "not optimized" not in output_of(up(checkout, "status"))


def test_up_does_not_restart_the_nodes_by_itself_with_a_changed_configuration(checkout):
    compiler = Compiler(checkout)
    start(checkout)
    compiler.await_builds("quick", "optimized")
    (checkout / "roost.yaml").write_text("half: writ")
    compiler.finish()
    eventually("the background build has ended", lambda: "still run the program" in output_of(up(checkout, "status")))
    assert "roost.yaml has changed" in (checkout / ".roost/optimizer.log").read_text()

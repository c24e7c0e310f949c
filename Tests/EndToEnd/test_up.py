"""Tests `Tools/up` with an existing program, so that it does not build one."""

import shutil
import subprocess

import pytest

from cluster import BINARY, LIMIT, ROOT, free_port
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
    assert "There is no Swift compiler here" in up(checkout, "--nodes", "1", "--detach").stderr


def test_up_refuses_a_file_that_is_not_a_roost_program(checkout):
    result = up(checkout, "--program", "Sources/Model/Version.swift")
    assert result.returncode == 1 and "For example" in result.stderr
    assert "'Sources/Model/Version.swift' is not one" in result.stderr

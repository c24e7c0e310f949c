"""Tests the Debian package: its configuration file, and the commands of the READMEs on clean systems."""

import os
import re
import signal
import subprocess

import pytest

import debian
from cluster import BINARY, LIMIT, ROOT
from containers import Layer, Sandbox, needs_containers, run

SYSTEMD = ROOT / "Cluster/systemd"


def settings():
    """All settings in the source, except those for tests."""
    source = (ROOT / "Sources/Runtime/Configuration/SettingKey.swift").read_text()
    names = re.findall(r"^    case (\w+)(?: = \"([^\"]+)\")?$", source, re.MULTILINE)
    return {given or name for name, given in names if not (given or name).startswith("test-")}


def test_the_configuration_file_lists_every_setting_with_a_valid_example(tmp_path):
    text = (SYSTEMD / "roost.yaml").read_text()
    named = set(re.findall(r"^#?([a-z-]+):", text, re.MULTILINE)) | {
        f"limits.{name}" for name in re.findall(r"^#  ([a-z0-9-]+):", text, re.MULTILINE)
    }
    missing = {key for key in settings() if key not in named and key.split(".")[0] not in named - {"limits"}}
    assert missing == set()
    # Each commented example must be valid when a user removes the `#`. Only the files that it names may be missing.
    for block in re.split(r"\n(?=#?[a-z-]+:)", text):
        lines = [line[1:] for line in block.split("\n") if re.match(r"#(  )?[a-z0-9-]+:", line)]
        if not lines:
            continue
        file = tmp_path / "roost.yaml"
        file.write_text("\n".join(lines) + "\n")
        output = subprocess.run([BINARY, "token", "--sub", "a", "--config", file], text=True, capture_output=True)
        assert "auth-secret-file is missing" in output.stderr or "tls" in lines[0] or "/etc/roost" in output.stderr, (lines, output.stderr)


# Replaces systemctl: starts the command of the package's unit as the unit's user.
SYSTEMCTL = """#!/bin/sh
set -eu
unit=/lib/systemd/system/roost.service
case "$*" in
  "enable roost") ;;
  "enable --now roost" | "restart roost")
    cd /var/lib/roost
    user=$(sed -n 's/^User=//p' $unit) && command=$(sed -n 's/^ExecStart=//p' $unit)
    setpriv --reuid "$user" --regid "$user" --clear-groups $command </dev/null >/var/log/roost.log 2>&1 & ;;
  *) exit 64 ;;
esac
"""
# Replaces ssh: the other machines are folders below /machines.
SSH = """#!/bin/sh
machine=$1 && shift
exec chroot "/machines/$machine" "$@"
"""


class Machine:
    """A clean Debian with the package in root's home folder, at one address of the sandbox's network."""

    def __init__(self, sandbox, place, package):
        self.place, self.address = place, sandbox.network.address(place)
        self.layer = Layer(sandbox.debian, sandbox.folder / place)
        self.root = self.layer.root
        (self.root / "root" / package.name).write_bytes(package.read_bytes())
        for name, text in (("systemctl", SYSTEMCTL), ("ssh", SSH)):
            (self.root / "usr/local/bin" / name).write_text(text)
            (self.root / "usr/local/bin" / name).chmod(0o755)

    def run(self, commands):
        """Runs commands as root, and returns their output."""
        enter = ["nsenter", f"--net=/run/netns/{self.place}", "chroot", self.root, "env", "--ignore-environment"]
        known = ["HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"]
        log = self.root / "root/typed.log"  # a file, because background processes would keep a pipe open
        with log.open("w") as output:
            script = f"cd; set -e\n{commands}"
            done = subprocess.run([*enter, *known, "bash", "-c", script], stdout=output, stderr=output, timeout=LIMIT)
        assert done.returncode == 0, f"{commands}\n{log.read_text()[-3_000:]}"
        return log.read_text()


    def reach(self, other):
        """Makes another machine reachable with `ssh`."""
        place = self.root / "machines" / other.address
        place.mkdir(parents=True)
        run("mount", "--rbind", str(other.root), str(place))

    def end(self):
        for process in run("ip", "netns", "pids", self.place).split():
            os.kill(int(process), signal.SIGKILL)


def commands(file):
    """The shell commands in a document."""
    return re.findall(r"```sh\n(.*?)```", file.read_text(), re.DOTALL)


@pytest.fixture(scope="module")
def package(tmp_path_factory):
    return debian.package(tmp_path_factory.mktemp("package"))


@pytest.fixture
def sandbox(tmp_path, package):
    sandbox = Sandbox(tmp_path / "sandbox", package)
    yield sandbox
    sandbox.end()


def test_the_page_install_has_the_same_commands_as_the_readme():
    assert commands(ROOT / "Sources/roost/Documentation.docc/Install.md")[:2] == commands(ROOT / "README.md")[1:3]


@needs_containers
def test_the_commands_of_the_readme_start_three_nodes(sandbox, package):
    install, read = commands(ROOT / "README.md")[1:3]

    def body():
        machine = Machine(sandbox, "node-1", package)
        try:
            assert machine.run(install + read).endswith("world\n")
        finally:
            machine.end()

    sandbox.run(body)


@needs_containers
def test_the_commands_of_the_systemd_readme_create_a_cluster(sandbox, package):
    single, share, configure, use = commands(SYSTEMD / "README.md")[:4]

    def body():
        machines = [Machine(sandbox, place, package) for place in sandbox.network.names]
        here = machines[0].address.rpartition(".")[0]
        try:
            for machine in machines:
                machine.run(single.splitlines()[0])
            for other in machines[1:]:
                machines[0].reach(other)
            machines[0].run(share.replace("10.0.0", here))
            for machine in machines:
                machine.run(configure.replace("me=10.0.0.1", f"me={machine.address}").replace("10.0.0", here))
            output = machines[1].run(use.replace("10.0.0", here))
            assert output.count("  alive  ") == 3 and output.endswith("world\n"), output
        finally:
            for machine in machines:
                machine.end()

    sandbox.run(body)

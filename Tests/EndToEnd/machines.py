"""Boots a clean Debian with its own systemd in a container. The host needs neither systemd nor a container engine."""

import os
import re
import secrets
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from cluster import LIMIT, SETTINGS, eventually
from containers import Layer, run

ENVIRONMENT = [
    "env", "--ignore-environment", "HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "DEBIAN_FRONTEND=noninteractive",
]  # fmt: skip
# Root in a container cannot load modules, set the clock, create devices or open files of the host by their handle.
# systemd needs `sys_admin` for the mounts of a unit's sandbox.
RESTRICTED = [
    "setpriv", "--inh-caps=-all", "--bounding-set=-all,+chown,+dac_override,+fowner,+fsetid,+kill,+setgid,+setuid,"
    "+setpcap,+net_bind_service,+sys_chroot,+sys_ptrace,+sys_admin,+sys_resource",
]  # fmt: skip

# Arguments: a new cgroup, and a command. Runs the command until standard input ends, which also happens if the tests
# are killed. The shell that waits is the first process of a namespace, so the kernel then ends all processes in it.
# Their mounts disappear with them.
SUPERVISE = """
cgroup=$1 && shift
mkdir "$cgroup" || exit
unshare --pid --fork sh -c '{ "$@"; echo the boot has ended; } & read -r _' sh "$@"
find "$cgroup" -depth -type d -delete
"""
# Arguments: the cgroup, the root folder, the host name, and the command of systemd. Prints its process id on the host.
# Follows https://systemd.io/CONTAINER_INTERFACE: with read-only /sys and /proc/sys, systemd leaves the kernel alone.
BOOT = """
set -eu
cgroup=$1 root=$2 name=$3 && shift 3
read -r process _ </proc/self/stat
echo 0 >"$cgroup/cgroup.procs"
echo "$name" >"$root/etc/hostname"
mount --bind "$root" "$root"
for other in "$root"/machines/*; do
  if [ -f "$other/origin" ]; then mount --bind "$(cat "$other/origin")" "$other"; fi
done
cd "$root"
mount -t proc proc proc
for part in proc/sys proc/sysrq-trigger proc/irq proc/bus; do
  if [ -e $part ]; then mount --bind -o ro $part $part; fi
done
mount -t sysfs -o ro sysfs sys
mount -t tmpfs -o mode=755 tmpfs dev
cp --archive /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . mnt
umount --lazy /mnt
echo "process $process"
exec unshare --cgroup sh -c 'mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec "$@"' sh "$@"
"""
# Arguments: a new cgroup.
PROBE = """
set -e
mkdir "$1"
rmdir "$1"
mount -t tmpfs tmpfs /mnt
cd /mnt
mkdir sys cgroup old
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 cgroup
cp --archive /dev/null .
: >null
pivot_root . old
"""
# Replaces ssh: the other machines are folders below /machines.
SSH = """#!/bin/sh
machine=$1 && shift
exec chroot "/machines/$machine" "$@"
"""


def _new_cgroup():
    """An unused path below the cgroup of this process; None if version 2 of cgroups is not mounted."""
    own = re.search(r"^0::/(.*)$", Path("/proc/self/cgroup").read_text(), re.MULTILINE)
    mounted = re.search(r"^\S+ (\S+) cgroup2 ", Path("/proc/self/mounts").read_text(), re.MULTILINE)
    return Path(mounted[1], own[1], f"roost-test-{secrets.token_hex(6)}") if own and mounted else None


def _skip_unless_systemd_can_boot():
    cgroup = _new_cgroup()
    if cgroup is None or not all(map(shutil.which, ("nsenter", "setpriv", "pivot_root"))):
        pytest.skip("booting systemd needs version 2 of cgroups, and nsenter, setpriv and pivot_root (util-linux)")
    unshare = ["unshare", "--mount", "--net", "--uts", "--ipc", "--cgroup"]
    probe = subprocess.run([*unshare, "sh", "-c", PROBE, "sh", cgroup], capture_output=True, text=True)
    if probe.returncode != 0:
        pytest.skip(f"booting systemd needs the right to create cgroups, mounts and devices: {probe.stderr.strip()}")


def shell(enter, commands):
    """Runs shell commands in root's home folder, and returns their output. The command `enter` enters a system."""
    with tempfile.TemporaryFile("w+") as log:  # a file, because background processes would keep a pipe open
        command = [*enter, *RESTRICTED, *ENVIRONMENT, "bash", "-c", f"cd; set -e\n{commands}"]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, timeout=LIMIT)
        log.seek(0)
        output = log.read()
    assert done.returncode == 0, f"{commands}\n{output[-3_000:]}"
    return output


def install_systemd(sandbox):
    """Returns the folders of a clean Debian with systemd, for `Machine`. Call it in the sandbox."""
    _skip_unless_systemd_can_boot()
    layer = Layer(sandbox.debian, sandbox.folder / "systemd")
    # Each machine creates its own id. Terminals and periodic jobs would only cost time, and these mounts would show
    # parts of the host.
    shell(["chroot", layer.root], """
        apt-get install --no-install-recommends systemd
        : >/etc/machine-id
        systemctl mask getty.target timers.target dev-hugepages.mount
        systemctl mask sys-fs-fuse-connections.mount sys-kernel-{config,debug,tracing}.mount""")  # fmt: skip
    (layer.root / "usr/local/bin/ssh").write_text(SSH)
    (layer.root / "usr/local/bin/ssh").chmod(0o755)
    # Longer timeouts for systemd and for the nodes, because the host may be busy.
    settings = " ".join(f"{name}={value}" for name, value in SETTINGS.items())
    with (layer.root / "etc/systemd/system.conf").open("a") as configuration:
        configuration.write(f"DefaultTimeoutStartSec={LIMIT}\nDefaultEnvironment={settings}\n")
    run("umount", "--recursive", str(layer.root))
    return f"{layer.changes}:{sandbox.debian}"


class Machine:
    """A Debian that runs systemd, with the package in root's home folder. Create and boot it in the sandbox.

    `place` is a place in the sandbox's network. Without one, the machine shares the loopback address with the sandbox.
    """

    def __init__(self, sandbox, system, package, place=None):
        self.name, self.address = place or "single", sandbox.network.address(place) if place else "127.0.0.1"
        self._network = ["nsenter", f"--net=/run/netns/{place}"] if place else []
        self._log = sandbox.folder / f"{self.name}.log"
        self._supervisor = None
        self.root = Layer(system, sandbox.folder / self.name).root
        shutil.copy(package, self.root / "root")

    def reach(self, other):
        """Makes another machine reachable with `ssh`, from the next boot on."""
        folder = self.root / "machines" / other.address
        folder.mkdir(parents=True)
        (folder / "origin").write_text(str(other.root))

    def boot(self):
        """Starts systemd, and waits until it has started all units."""
        self._cgroup = _new_cgroup()
        namespaces = ["unshare", "--mount", "--uts", "--ipc", "--pid", "--fork"]
        systemd = [*RESTRICTED, *ENVIRONMENT, "container=test", "/lib/systemd/systemd", "--unit=multi-user.target"]
        boot = [*self._network, *namespaces, "sh", "-c", BOOT, "sh", self._cgroup, self.root, self.name, *systemd]
        with self._log.open("w") as log:
            # In its own session, the supervisor survives Ctrl-C and can clean up.
            self._supervisor = subprocess.Popen(
                ["sh", "-c", SUPERVISE, "sh", self._cgroup, *boot],
                stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True,
            )  # fmt: skip
        self._process = eventually(f"{self.name} starts systemd", self._listening_systemd)
        eventually(f"{self.name} boots", lambda: self.run("systemctl is-active multi-user.target || :") == "active\n")

    def _listening_systemd(self):
        """The process id of systemd, once it has created its socket."""
        output = self._log.read_text()
        assert self._supervisor.poll() is None and "the boot has ended" not in output, output
        started = re.search(r"^process (\d+)$", output, re.MULTILINE)
        return started and os.path.exists(f"/proc/{started[1]}/root/run/systemd/private") and started[1]

    def run(self, commands):
        """Runs commands as root, and returns their output. A failure shows the end of the journal."""
        enter = ["nsenter", "--target", self._process, "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup"]
        try:
            return shell(enter, commands)
        except AssertionError as failure:
            raise AssertionError(f"{failure}\n{shell(enter, 'journalctl --unit roost --lines 20')}") from None

    def show(self, name):
        """A property of Roost's unit."""
        return self.run(f"systemctl show --value --property {name} roost").strip()

    def end(self):
        """Ends all processes at once, like a power failure. The files remain."""
        if self._supervisor is not None:
            self._supervisor.communicate(timeout=LIMIT)
            self._supervisor = None
            assert not self._cgroup.exists(), self._log.read_text()

"""Runs Podman with its own images, containers and networks, which are removed after the test."""

import os
import resource
import shutil
import subprocess
from pathlib import Path

import pytest

from cluster import LIMIT, ROOT
from containers import Sandbox, needs_containers, run

# Uses the highest limits that this machine allows, no systemd, and no folders that other containers share.
CONFIGURATION = """
[containers]
cgroups = "disabled"
default_ulimits = ["nofile={files}:{files}", "nproc={processes}:{processes}"]
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_config_dir = "{folder}/networks"
"""
STORAGE = """
[storage]
driver = "overlay"
graphroot = "{folder}/images"
runroot = "/run/containers/storage"
"""


def needs_podman(test):
    tools = ("podman", "podman-compose", "crun", "netavark", "aardvark-dns", "iptables")
    missing = [name for name in tools if shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin:/usr/lib/podman") is None]
    reason = f"{' and '.join(missing)} missing (Debian has packages with these names)"
    return pytest.mark.skipif(bool(missing), reason=reason)(needs_containers(test))


class Podman(Sandbox):
    """A sandbox with the image `debian:12-slim` and the Debian package of the tested program."""

    def __init__(self, folder, package):
        self.package = package
        super().__init__(folder, self.package)

    def _begin(self):
        super()._begin()
        store = self.folder / "podman"
        store.mkdir()
        for place in (store, "/run", "/dev/shm"):
            run("mount", "-t", "tmpfs", "tmpfs", str(place))
        if Path("/sys/fs/cgroup/unified").is_mount():  # crun does not support both versions of cgroups at once
            run("umount", "/sys/fs/cgroup/unified")
        # Podman lowers the limit of processes itself.
        files, processes = (resource.getrlimit(kind)[1] for kind in (resource.RLIMIT_NOFILE, resource.RLIMIT_NPROC))
        values = {"files": files, "processes": min(processes, 32_768) if processes > 0 else 32_768, "folder": store}
        self.environment = dict(os.environ)
        for name, text in (("CONTAINERS_CONF", CONFIGURATION), ("CONTAINERS_STORAGE_CONF", STORAGE)):
            self.environment[name] = str(store / name)
            (store / name).write_text(text.format(**values))
        self.do(f"tar -c -C '{self.debian}' . | podman import - docker.io/library/debian:12-slim")

    def succeeds(self, *words):
        return subprocess.run(words, env=self.environment, capture_output=True, timeout=LIMIT).returncode == 0

    def do(self, commands, folder=ROOT):
        """Runs shell commands in a folder and returns their output."""
        done = subprocess.run(
            ["bash", "-c", f"set -e -o pipefail\n{commands}"], cwd=folder, env=self.environment,
            stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=LIMIT,
        )  # fmt: skip
        assert done.returncode == 0, f"{commands}\n{done.stdout[-2_000:]}\n{done.stderr[-3_000:]}"
        return done.stdout

"""Replaces a container engine in tests: builds images from a Dockerfile, and runs containers with their own network,
files and processes."""

import ctypes
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import debian
from cluster import LIMIT, ROOT, SETTINGS, STOP_LIMIT, Node, eventually

sys.path.insert(0, str(ROOT / "Tools/lib"))
from chaos.network import Network, run  # noqa: E402

# linux/sched.h
CLONE_NEWNS, CLONE_NEWNET = 0x00020000, 0x40000000

PROBE = """
set -e
mkdir -p /run/netns && mount -t tmpfs tmpfs /run/netns && ip netns add probe
cd /run/netns && mkdir upper work root && mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
"""


def _may_contain():
    """Whether this machine allows new network, process and mount namespaces."""
    if not all(map(shutil.which, ("unshare", "ip", "dpkg-deb"))):
        return False
    unshare = ["unshare", "--mount", "--net", "--pid", "--fork"]
    return subprocess.run([*unshare, "sh", "-c", PROBE], capture_output=True).returncode == 0


needs_containers = pytest.mark.skipif(
    not _may_contain(),
    reason="needs root, namespaces, overlay file systems and Debian's tools (Debian: iproute2, dpkg-dev)",
)


class Sandbox:
    """A thread with its own mounts and its own network, which disappear when it ends. All processes that it starts
    share them. The network has the places `node-1` to `node-3`. `debian` is a clean system that includes the
    dependencies of the package."""

    def __init__(self, folder, package):
        self.folder, self.debian = folder, folder / "debian"
        self._archive = debian.archive(package)
        self._thread = ThreadPoolExecutor(1)
        try:
            self.run(self._begin)
        except BaseException:
            self.end()
            raise

    def run(self, body, *arguments):
        """Calls a function in the thread, and returns its result."""
        return self._thread.submit(body, *arguments).result()

    def _begin(self):
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.unshare(CLONE_NEWNS | CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), "unshare")
        run("mount", "--make-rprivate", "/")
        run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
        self.network = Network(3, self.folder)
        self.debian.mkdir(parents=True)
        run("mount", "-t", "tmpfs", "tmpfs", str(self.debian))
        run("tar", "-x", "-f", str(self._archive), "-C", str(self.debian))
        # There is no network, so retries are useless. Nobody can answer questions, so apt assumes yes.
        (self.debian / "etc/apt/apt.conf.d/99tests").write_text('Acquire::Retries "0";\nAPT::Get::Assume-Yes "true";\n')

    def end(self):
        self._thread.shutdown()


class Engine(Sandbox):
    """A sandbox with the image that Cluster/container builds."""

    def __init__(self, folder, package):
        self._package = package
        super().__init__(folder, package)

    def _begin(self):
        super()._begin()
        debian.shorten_package_lists(self.debian)
        self.image = Image(ROOT / "Cluster/container/Dockerfile", self._package.parent, self.debian, self.folder / "image")


class Layer:
    """An overlay: files can be changed in it, and the system below stays unchanged."""

    def __init__(self, below, folder):
        """`below` lists the folders of the system, the uppermost first."""
        folder.mkdir()
        run("mount", "-t", "tmpfs", "tmpfs", str(folder))
        self.changes, self.root = folder / "changes", folder / "root"
        for each in (self.changes, self.root, folder / "work"):
            each.mkdir()
        options = f"lowerdir={below},upperdir={self.changes},workdir={folder}/work"
        run("mount", "-t", "overlay", "overlay", "-o", options, str(self.root))
        run("mount", "-t", "proc", "proc", f"{self.root}/proc")
        run("mount", "--rbind", "/dev", f"{self.root}/dev")
        run("mount", "-t", "tmpfs", "tmpfs", f"{self.root}/run")


class Image:
    """The image that a Dockerfile with two stages builds. The first stage runs in the clean Debian. The second one
    starts from scratch, in the folder `files`."""

    def __init__(self, dockerfile, context, system, folder):
        self.folder, self.context = folder, context
        self.environment, self.user, self.entry, self.words = {}, "0:0", [], []
        self.root, self.files = Layer(system, folder).root, folder / "files"
        text = re.sub(r"^#.*\n", "", dockerfile.read_text(), flags=re.MULTILINE).replace("\\\n", " ")
        for line in filter(None, map(str.strip, text.splitlines())):
            self._follow(*line.split(None, 1))
        run("umount", "--recursive", str(self.root))

    def _follow(self, instruction, words):
        match instruction:
            case "FROM":
                if words == "scratch":
                    self.files.mkdir()
            case "COPY" if words.startswith("--from="):
                _, source, target = words.split()
                run("cp", "--archive", "--no-target-directory", f"{self.root}{source}", f"{self.files}{target}")
            case "RUN":
                self._run(words)
            case "ENV":
                self.environment |= dict(each.split("=", 1) for each in shlex.split(words))
            case "USER":
                self.user = words
            case "ENTRYPOINT":
                self.entry = json.loads(words)
            case "CMD":
                self.words = json.loads(words)
            case "WORKDIR" | "VOLUME" | "EXPOSE":
                pass
            case _:
                raise ValueError(f"the tests do not support {instruction}")

    def _run(self, words):
        mounted = re.match(r"--mount=type=bind,target=(\S+) ", words)
        if mounted:
            words, target = words[mounted.end() :], self.root / mounted[1].strip("/")
            target.mkdir()
            run("mount", "--bind", str(self.context), str(target))
        environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND": "noninteractive"}
        done = subprocess.run(["chroot", self.root, "sh", "-c", words], env=environment, capture_output=True, text=True)
        assert done.returncode == 0, f"{words}\n{done.stdout[-1000:]}\n{done.stderr[-2000:]}"
        if mounted:
            run("umount", str(target))


# Arguments: the container's folder, the folder of its image, its name, and `ro` or `rw`; then pairs of a file or folder
# and its path in the container; then `--` and a command that enters the container's root.
START = """
set -eu
box=$1 layer=$2 name=$3 mode=$4
shift 4
mkdir -p "$box/root" "$box/upper" "$box/work"
mount -t overlay overlay -o "lowerdir=$layer,upperdir=$box/upper,workdir=$box/work" "$box/root"
mkdir -p "$box/root/proc" "$box/root/dev" "$box/root/run"
mount -t proc proc "$box/root/proc"
mount --rbind /dev "$box/root/dev"
mount -t tmpfs tmpfs "$box/root/run"
while [ "$1" != -- ]; do
  if [ -d "$1" ]; then mkdir -p "$box/root$2"; else mkdir -p "$(dirname "$box/root$2")" && touch "$box/root$2"; fi
  mount --bind "$1" "$box/root$2"
  shift 2
done
shift
hostname "$name"
[ "$mode" = rw ] || mount -o remount,ro "$box/root"
exec setpriv --no-new-privs "$@"
"""


class Container(Node):
    """A node that runs as the first process of a container. Tests reach it at its address in the container network."""

    def __init__(self, engine, place, name, environment, mounts=None, is_read_only=False):
        """`mounts` maps paths in the container to files and folders outside."""
        super().__init__(name, engine.folder)
        self.image, self.place = engine.image, place
        self.address = engine.network.address(place)
        self.front = f"{self.address}:6336"
        self.settings = SETTINGS | self.image.environment | environment
        self.mounts, self.is_read_only = mounts or {}, is_read_only

    def command(self):
        namespaces = ["unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child"]
        mounts = [word for path, source in self.mounts.items() for word in (source, path)]
        box = self.image.folder / self.name
        return [str(word) for word in (
            "nsenter", f"--net=/run/netns/{self.place}", *namespaces, "sh", "-c", START, "sh",
            box, self.image.files, self.name, "ro" if self.is_read_only else "rw", *mounts, "--",
            *self._as_user("unshare"), f"--root={box}/root", *self.image.entry, *self.image.words,
        )]  # fmt: skip

    def _as_user(self, tool):
        """The start of an `unshare` or `nsenter` command with the container's user and environment variables."""
        user, group = self.image.user.split(":")
        settings = [f"{key}={value}" for key, value in self.settings.items()]
        return ["env", "--ignore-environment", *settings, shutil.which(tool), "--setuid", user, "--setgid", group]

    @property
    def first_process(self):
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        return int(eventually("the container has a process", children.read_text))

    def stop(self):
        """Sends SIGTERM to the container's first process. The kernel delivers it only if the process handles it."""
        return self._end_by(signal.SIGTERM)

    def kill(self):
        self._end_by(signal.SIGKILL)

    def end(self):
        if self.process is not None and self.process.poll() is None:
            self.kill()

    def _end_by(self, number):
        """Sends a signal to the first process, and waits until it has exited and its ports are free."""
        os.kill(self.first_process, number)
        return self.process.wait(STOP_LIMIT)

    def execute(self, *words):
        """Runs a command in the container as the container's user. Returns the exit code and the output."""
        enter = ["--target", str(self.first_process), "--mount", "--uts", "--net", "--pid", "--root", "--wd"]
        ask = [*self._as_user("nsenter"), *enter, *words]
        done = subprocess.run(ask, capture_output=True, text=True, timeout=LIMIT)
        return done.returncode, done.stdout + done.stderr

"""Tests the preloaded libraries with which `Tools/chaos` controls a node's disk and clock."""

import random
import subprocess
import sys

import pytest

from cluster import BINARY, ROOT, Node

sys.path.insert(0, str(ROOT / "Tools/lib"))
from chaos import power  # noqa: E402
from chaos.control import Control  # noqa: E402


@pytest.fixture(scope="module")
def shims(tmp_path_factory):
    sources = [ROOT / "Tools/lib/chaos" / name for name in ("clock.c", "disk.c")]
    library = tmp_path_factory.mktemp("shims") / "shims.so"
    try:
        subprocess.run(["gcc", "-O2", "-fPIC", "-shared", "-o", library, *sources, "-ldl"], check=True)
    except FileNotFoundError:
        pytest.skip("gcc is missing")
    return library


class Worst:
    """A replacement for `random` that always makes the worst choice: all data that was not synced is lost."""

    def choice(self, options):
        return options[0]

    def randint(self, least, _):
        return least

    def random(self):
        return 1.0


@pytest.fixture
def disk(tmp_path, shims):
    """Runs Python programs with the preloaded libraries on the directory `data`, and simulates power failures."""

    class Disk:
        data, copies, journal = tmp_path / "data", tmp_path / "undo", tmp_path / "journal"
        control = Control(tmp_path / "control")

        @property
        def environment(self):
            self.control.path.touch()
            return {
                "LD_PRELOAD": str(shims), "CHAOS_CONTROL": str(self.control.path), "CHAOS_DISK": str(self.data),
                "CHAOS_UNDO": str(self.copies), "CHAOS_JOURNAL": str(self.journal),
            }  # fmt: skip

        def run(self, program):
            done = subprocess.run(
                [sys.executable, "-c", f"import os, time\nos_open = os.open\nD = {str(self.data)!r} + '/'\n{program}"],
                env=self.environment, capture_output=True, text=True,
            )  # fmt: skip
            assert done.returncode == 0, done.stderr
            return done.stdout.strip()

        def cut(self, seed=None):
            power.cut(self.data, self.journal, self.copies, Worst() if seed is None else random.Random(seed))
            return {path.name: path.read_bytes() for path in self.data.iterdir()}

    Disk.data.mkdir()
    Disk.copies.mkdir()
    return Disk()


APPENDING = """
def appending(name):
    return os.open(D + name, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
def sync_names():
    d = os.open(D[:-1], os.O_RDONLY | os.O_DIRECTORY)
    os.fsync(d)
    os.close(d)
f = appending("log")
os.write(f, b"kept")
os.fdatasync(f)
sync_names()
"""


def test_new_keys_and_users_survive_a_power_failure(disk, tmp_path):
    node = Node("data", tmp_path)
    node.environment = disk.environment
    node.start()
    key = (disk.data / "cluster.key").read_bytes()
    node.kill()
    users = disk.data / "users"
    add = [str(BINARY), "user", "add", "ann", "--users-file", str(users)]
    subprocess.run(add, input="a long password\n", text=True, check=True, capture_output=True, env=disk.environment)
    written = users.read_bytes()
    left = disk.cut()
    assert left["cluster.key"] == key and left["users"] == written


@pytest.mark.parametrize("seed", range(20))
def test_a_power_failure_keeps_synced_data_and_at_most_a_part_of_the_rest(disk, seed):
    disk.run(APPENDING + "os.write(f, b'unsynced')")
    left = disk.cut(seed)["log"]
    assert left.startswith(b"kept") and len(left) <= len(b"keptunsynced")


def test_the_seed_decides_how_much_unsynced_data_a_power_failure_keeps(disk):
    disk.run(APPENDING + "os.write(f, b'unsynced')")
    whole, journal = (disk.data / "log").read_bytes(), disk.journal.read_text()
    lengths = set()
    for seed in range(20):
        (disk.data / "log").write_bytes(whole)
        disk.journal.write_text(journal)
        lengths.add(len(disk.cut(seed)["log"]))
    assert 4 in lengths and len(lengths) > 2


def test_a_power_failure_removes_a_new_file_if_its_directory_was_not_synced(disk):
    disk.run(APPENDING + "g = appending('new')\nos.write(g, b'x')\nos.fdatasync(g)")
    assert "new" not in disk.cut()


def test_a_power_failure_undoes_an_unsynced_rename(disk):
    disk.run(APPENDING + "g = appending('other')\nos.write(g, b'other')\nos.fdatasync(g)\nsync_names()\n"
             "os.rename(D + 'other', D + 'log')")  # fmt: skip
    assert disk.cut() == {"log": b"kept", "other": b"other"}


def test_a_power_failure_restores_a_deleted_file_unless_the_deletion_was_synced(disk):
    disk.run(APPENDING + "os.unlink(D + 'log')")
    assert disk.cut() == {"log": b"kept"}
    disk.run("os.unlink(D + 'log')\nd = os.open(D[:-1], os.O_RDONLY)\nos.fsync(d)")
    assert disk.cut() == {}


def test_a_power_failure_may_undo_a_truncation_unless_it_was_synced(disk):
    disk.run(APPENDING + "os.ftruncate(f, 1)")
    whole, journal = (disk.data / "log").read_bytes(), disk.journal.read_text()
    copies = {path.name: path.read_bytes() for path in disk.copies.iterdir()}
    left = set()
    for seed in range(20):
        (disk.data / "log").write_bytes(whole)
        disk.journal.write_text(journal)
        for name, content in copies.items():
            (disk.copies / name).write_bytes(content)
        left.add(disk.cut(seed)["log"])
    assert left == {b"k", b"kept"}
    disk.run("f = os.open(D + 'log', os.O_RDWR | os.O_APPEND)\nos.ftruncate(f, 1)\nos.fdatasync(f)")
    assert disk.cut()["log"] == b"k"


def test_data_that_survived_one_power_failure_survives_the_next(disk):
    disk.run(APPENDING)
    disk.cut()
    disk.run("f = os.open(D + 'log', os.O_RDWR | os.O_APPEND)\nos.write(f, b'more')")
    assert disk.cut()["log"].startswith(b"kept")


def test_writes_that_the_undo_journal_cannot_undo_are_counted(disk):
    disk.run(APPENDING + "os.pwrite(f, b'K', 0)")
    assert disk.control["strangers"] == 1 and disk.control["writes"] == 2


TRY = """
def attempt(action):
    try:
        action()
        print("ok")
    except OSError as error:
        print(error.strerror)
"""


def test_the_control_file_makes_writes_and_syncs_fail(disk):
    disk.run(APPENDING)
    disk.control["write_error"] = 30
    assert disk.run(TRY + "f = os.open(D + 'log', os.O_RDWR | os.O_APPEND)\nattempt(lambda: os.write(f, b'x'))\n"
                    "attempt(lambda: os.rename(D + 'log', D + 'b'))\nattempt(lambda: os.open(D + 'n', os.O_CREAT))"
                    ).split("\n") == ["Read-only file system"] * 3  # fmt: skip
    disk.control["write_error"] = 0
    disk.control["sync_error"] = 5
    sync = TRY + "f = os.open(D + 'log', os.O_RDWR | os.O_APPEND)\nattempt(lambda: os.fdatasync(f))"
    assert disk.run(sync) == "Input/output error"
    disk.control["sync_error"] = 0
    assert disk.run(sync) == "ok"


def test_a_disk_that_does_not_sync_loses_data(disk):
    disk.control["sync_lies"] = 1
    disk.run(APPENDING)
    whole, journal = (disk.data / "log").read_bytes(), disk.journal.read_text()
    lengths = set()
    for seed in range(20):
        (disk.data / "log").write_bytes(whole)
        disk.journal.write_text(journal)
        lengths.add(len(disk.cut(seed)["log"]))
    assert min(lengths) < len(b"kept")


def test_the_control_file_moves_the_wall_clock_but_not_the_monotonic_clock(disk):
    before, still = map(float, disk.run("print(time.time(), time.monotonic())").split())
    disk.control["clock_offset_ns"] = 3_600 * 10**9
    after, still_later = map(float, disk.run("print(time.time(), time.monotonic())").split())
    assert 3_600 <= after - before < 3_900 and still_later - still < 300
    assert disk.control["clock_reads"] > 0

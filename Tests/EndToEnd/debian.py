"""Provides a clean Debian 12. mmdebstrap creates it once in .build, and tests unpack it."""

import fcntl
import hashlib
import os
import shutil
import subprocess

import pytest

from cluster import BINARY, ROOT

FOLDER = ROOT / ".build/debian"
# As in Debian's own container images: no sync for each file, and no documentation. A hook excludes the folders, because
# with `--dpkgopt=path-exclude`, mmdebstrap passes each package through a slow filter.
EXCLUDE = """for name in man locale; do
  echo "path-exclude=/usr/share/$name/*" >>"$1/etc/dpkg/dpkg.cfg.d/99small"
  rm -rf "${1:?}/usr/share/$name"/*
done"""
SMALL = ["--dpkgopt=force-unsafe-io", f"--extract-hook={EXCLUDE}"]
# The other packages that Cluster/container/Dockerfile and machines.py install.
OTHER_PACKAGES = "ca-certificates systemd"


def package(run):
    """Returns the Debian package of the tested program. It is built once in `run`, a folder that all workers share."""
    folder = run / "package"
    with (run / "package.lock").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)  # another worker may be building it
        if not folder.exists():
            draft = run / "package.new"
            command = [ROOT / "Tools/package", "--program", BINARY, "--output", draft]
            made = subprocess.run(command, capture_output=True, text=True)
            assert made.returncode == 0, made.stderr
            draft.rename(folder)
    return next(folder.glob("roost_*.deb"))


def archive(package):
    """Returns a tar file of a clean Debian. It contains the package files of all dependencies of `package` and of
    `OTHER_PACKAGES`, so that `apt-get install` needs no network. Skips the test if the file is missing and cannot be
    created."""
    needs = subprocess.run(["dpkg-deb", "--field", package, "Depends"], capture_output=True, text=True, check=True).stdout
    file = FOLDER / f"bookworm-{hashlib.sha256((needs + OTHER_PACKAGES).encode()).hexdigest()[:12]}.tar"
    FOLDER.mkdir(parents=True, exist_ok=True)
    with (FOLDER / "lock").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)  # another worker may be creating it
        if not file.exists():
            _make(package, file)
    return file


def shorten_package_lists(root):
    """Makes apt in an unpacked archive forget the packages that it has no file for. This saves seconds in each call."""
    names = (file.name.partition("_")[0] for file in (root / "var/cache/apt/archives").glob("*.deb"))
    starts = tuple(f"Package: {name}\n".encode() for name in names)
    for file in (root / "var/lib/apt/lists").glob("*_Packages"):
        entries = file.read_bytes().split(b"\n\n")
        file.write_bytes(b"".join(entry + b"\n\n" for entry in entries if entry.startswith(starts)))
    for cache in (root / "var/cache/apt").glob("*.bin"):
        cache.unlink()


def _make(package, file):
    if os.getuid() != 0 or shutil.which("mmdebstrap") is None:
        pytest.skip("creating a clean Debian requires root and mmdebstrap (Debian: mmdebstrap)")
    draft = file.with_suffix(".new.tar")
    fetch = 'APT_CONFIG="$MMDEBSTRAP_APT_CONFIG" apt-get install --yes --no-install-recommends --download-only "$PACKAGE"'
    made = subprocess.run(
        ["mmdebstrap", "--variant=apt", "--mode=root", "--skip=cleanup/apt", *SMALL,
         f"--customize-hook={fetch} {OTHER_PACKAGES}", "bookworm", draft],
        env={**os.environ, "PACKAGE": str(package)}, capture_output=True, text=True,
    )  # fmt: skip
    if made.returncode != 0:
        draft.unlink(missing_ok=True)
        unreachable = "Temporary failure resolving" in made.stderr or "Could not connect" in made.stderr
        assert unreachable, made.stderr[-3_000:]
        pytest.skip("creating a clean Debian requires a network")
    draft.rename(file)

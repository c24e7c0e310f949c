"""Runs Autobahn's fuzzing client: 517 cases from RFC 6455 and RFC 7692 against an echo endpoint.

The suite requires Python 2.7. Under Python 3 it can be installed but not imported."""

import json
import os
import shutil
import subprocess
from collections import Counter
from pathlib import Path

from cluster import ROOT

VERSION = "25.10.1"
FOLDER = ROOT / ".build" / "autobahn"
SITE = FOLDER / "site"

# Results that count as passed. All others are failures.
GOOD = {"OK", "INFORMATIONAL", "NON-STRICT"}
# Cases for compression. Autobahn reports them as unimplemented if the extension was not negotiated.
COMPRESSION = ("12.", "13.")

# Cases 9.* transfer megabytes. Cases 12.* and 13.* test compression with thousands of messages each.
SETS = {
    "quick": (["*"], ["9.*", "12.*", "13.*"]),
    "deflate": (["12.*", "13.*"], []),
    "full": (["*"], []),
}

INSTALL_LIMIT = 600
RUN_LIMIT = 3_600
# A case fails only if it fails this many times.
TRIES = 5


class Unavailable(Exception):
    """The suite cannot run on this machine. The message says why."""


def python2():
    """Finds a Python 2.7: the one in the variable PYTHON2, one in PATH, or one from pyenv."""
    named = os.environ.get("PYTHON2")
    places = [named] if named else [shutil.which("python2.7"), shutil.which("python2")]
    if not named:
        pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"))
        places += sorted(map(str, pyenv.glob("versions/2.7*/bin/python2.7")))
    for place in filter(None, places):
        try:
            # PATH may contain a pyenv shim without an installed version.
            check = [place, "-c", "import sys, ssl, pip; print(sys.version_info[:2])"]
            if subprocess.run(check, capture_output=True, timeout=60).stdout.strip() == b"(2, 7)":
                return place
        except OSError:
            continue
    if named:
        raise Unavailable(f"PYTHON2 names {named}, which is not a Python 2.7 with pip and ssl")
    raise Unavailable("Autobahn's suite needs a Python 2.7 with pip and ssl; set PYTHON2")


def install():
    """Installs the suite from PyPI if it is not installed yet. Returns the path of the Python that runs it."""
    python, stamp = python2(), FOLDER / "installed.txt"
    wanted = f"{VERSION} {python}\n"
    if stamp.exists() and stamp.read_text() == wanted:
        return python
    shutil.rmtree(SITE, ignore_errors=True)
    SITE.mkdir(parents=True)
    command = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--target", str(SITE),
               "--no-compile", f"autobahntestsuite=={VERSION}"]  # fmt: skip
    log = FOLDER / "install.log"
    with log.open("wb") as output:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, timeout=INSTALL_LIMIT)
    if done.returncode != 0:
        raise Unavailable(f"pip could not install autobahntestsuite {VERSION} from PyPI: see {log}")
    # pip's --target option ignores .pth files, so the namespace `zope` must be a normal package.
    (SITE / "zope" / "__init__.py").touch()
    version = _python(python, ["-c", "import autobahntestsuite as suite; print(suite.version)"], capture_output=True)
    if version.returncode != 0:
        error = version.stderr.decode().strip()
        raise Unavailable(f"autobahntestsuite {VERSION} was installed but cannot be imported: {error}")
    stamp.write_text(wanted)
    return python


def _python(python, arguments, **options):
    # Only uses the installed packages, not modules from the working folder or the user's site-packages.
    environment = {**os.environ, "PYTHONPATH": str(SITE), "PYTHONNOUSERSITE": "1"}
    return subprocess.run([python, *arguments], env=environment, cwd=FOLDER, stdin=subprocess.DEVNULL, **options)


def run(python, url, chosen, folder):
    """Runs cases against an echo endpoint and returns the results by case.

    `chosen` is the name of a set, or patterns such as `1.*,7.7.1`. Some cases allow the server only one second, which
    may be too short on a busy machine. The cases that fail are therefore run again."""
    results = _run(python, url, *(SETS.get(chosen) or (chosen.split(","), [])), folder)
    for number in range(1, TRIES):
        bad = [case for case, result in results.items() if is_bad(case, result)]
        if not bad:
            break
        results |= _run(python, url, bad, [], folder / f"again-{number}")
    return results


def _run(python, url, cases, excluded, folder):
    folder.mkdir(parents=True, exist_ok=True)
    specification = {
        "outdir": str(folder), "servers": [{"agent": "roost", "url": url}], "cases": cases,
        "exclude-cases": excluded, "exclude-agent-cases": {},
    }  # fmt: skip
    (folder / "specification.json").write_text(json.dumps(specification))
    with (folder / "log.txt").open("wb") as log:
        done = _python(
            python,
            ["-c", "from autobahntestsuite.wstest import run; run()", "-m", "fuzzingclient", "-s",
             str(folder / "specification.json")],
            stdout=log, stderr=log, timeout=RUN_LIMIT,
        )  # fmt: skip
    index = folder / "index.json"
    assert done.returncode == 0 and index.exists(), f"the suite did not finish: see {folder / 'log.txt'}"
    results = json.loads(index.read_text())
    assert list(results) == ["roost"] and results["roost"], f"the suite has no results: see {folder / 'log.txt'}"
    return results["roost"]


def number(case):
    """The sort key of a case: its numbers."""
    return [int(part) for part in case.split(".")]


def is_bad(case, result):
    """Whether a case failed. Compression cases do not fail if no compression was negotiated."""
    if result["behavior"] == "UNIMPLEMENTED" and case.startswith(COMPRESSION):
        return False
    return result["behavior"] not in GOOD or result["behaviorClose"] not in GOOD


def findings(results):
    """The cases whose result is not a plain pass, in order. Each comes with its result and whether that counts as a
    failure."""
    plain = {"OK", "INFORMATIONAL"}
    return [
        (case, f"{result['behavior']}, close {result['behaviorClose']}", is_bad(case, result))
        for case, result in sorted(results.items(), key=lambda item: number(item[0]))
        if result["behavior"] not in plain or result["behaviorClose"] not in plain
    ]


def counts(results, what="behavior"):
    """The number of cases for each result, the most frequent first."""
    return ", ".join(f"{count} {name}" for name, count in Counter(r[what] for r in results.values()).most_common())

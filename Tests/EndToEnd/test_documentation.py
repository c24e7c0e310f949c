"""Tests the documentation: the website that Tools/docs builds, and the pages that list all settings and all metrics."""

import re
import shutil
import subprocess

import pytest

from cluster import BINARY, LIMIT, ROOT, Cluster
from test_package import settings
from tokens import SECRET

CATALOGUE = ROOT / "Sources/roost/Documentation.docc"


@pytest.mark.skipif(not (shutil.which("docc") or shutil.which("swift")), reason="the Swift toolchain is missing")
def test_the_website_builds_without_warnings_and_broken_links(tmp_path):
    command = [ROOT / "Tools/docs", "--output", tmp_path / "site"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)
    assert done.returncode == 0 and not done.stderr.strip(), done
    pages = {file.parent.name for file in (tmp_path / "site/documentation").rglob("index.html")}
    assert {file.stem.lower() for file in CATALOGUE.rglob("*.md")} <= pages


def test_broken_links_are_found(tmp_path):
    """Runs the tool on a copy of the pages. One link points to a missing file, another to a missing heading."""
    for name in ("Tools/lib", "Sources/roost/Documentation.docc", "Sources/Clients"):
        shutil.copytree(ROOT / name, tmp_path / name)
    (tmp_path / "README.md").write_text("# Start\n\n[a](#start) [b](Missing.md) [c](README.md#end) `[d](Code.md)`\n")
    command = ["python3", tmp_path / "Tools/lib/docs.py", "gather", tmp_path / "Roost.docc"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT)
    faults = [line for line in done.stderr.splitlines() if "README.md: there" in line or "no heading" in line]
    assert done.returncode == 1
    assert faults == ["error: README.md: there is no Missing.md", "error: README.md: README.md has no heading #end"]


def test_the_complete_configuration_has_every_setting_and_is_valid(tmp_path):
    page = (CATALOGUE / "Configuration.md").read_text()
    (text,) = re.findall(r"## A complete roost.yaml.*?```yaml\n(.*?)```", page, re.DOTALL)
    named, section = set(), ""
    for indent, key, rest in re.findall(r"^( *)([a-z-]+):(.*)$", text, re.MULTILINE):
        section = section if indent else key
        named |= {f"{section}.{key}" if indent else key}
        named |= {f"{key}.{each}" for each in re.findall(r"[{ ]([a-z-]+): ", rest)}
    assert settings() - named == set()
    (tmp_path / "secret").write_text(SECRET)
    (tmp_path / "centrifugo.json").write_text("{}")
    text = text.replace("/etc/roost/centrifugo.json", str(tmp_path / "centrifugo.json"))
    file = tmp_path / "roost.yaml"
    file.write_text(text.replace("/etc/roost/secret", str(tmp_path / "secret")))
    subprocess.run([BINARY, "token", "--sub", "ann", "--config", file], check=True, capture_output=True, timeout=LIMIT)


def test_the_page_metrics_lists_every_metric():
    named = set(re.findall(r"`((?:roost|process)_\w+)", (CATALOGUE / "Metrics.md").read_text()))
    with Cluster(2) as nodes:
        assert set(re.findall(r"^# TYPE (\w+)", nodes[0].get("/metrics"), re.MULTILINE)) == named

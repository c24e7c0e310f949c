"""Tests what all scripts in Tools have in common."""

import shutil
import subprocess

import pytest

from cluster import ROOT
from live import LIMIT


# Tools/chaos prints the help of its Python module, which needs the installed packages.
@pytest.mark.parametrize("name", sorted({path.name for path in (ROOT / "Tools").iterdir()} - {"lib", "chaos"}))
def test_a_tool_explains_itself_without_building_anything(name, tmp_path):
    tools = shutil.copytree(ROOT / "Tools", tmp_path / "Tools")
    done = subprocess.run([tools / name, "--help"], capture_output=True, text=True, timeout=LIMIT, check=True)
    assert f"Usage: Tools/{name}" in done.stdout
    assert not (tmp_path / ".build").exists()

"""Tests Package.swift as SwiftPM evaluates it."""

import json
import shutil
import subprocess

import pytest

from cluster import ROOT


@pytest.mark.skipif(not shutil.which("swift"), reason="the Swift toolchain is missing")
def test_a_change_to_a_module_recompiles_all_targets_that_use_it_indirectly(tmp_path):
    # Use a separate scratch path, because another SwiftPM command may have locked the usual one.
    dump = subprocess.check_output(["swift", "package", "--scratch-path", tmp_path, "dump-package"], cwd=ROOT)
    targets = json.loads(dump)["targets"]
    modules = {target["name"] for target in targets if target["type"] == "regular"}
    direct = {
        target["name"]: modules & {each["byName"][0] for each in target["dependencies"] if "byName" in each}
        for target in targets
    }
    assert "Runtime" in direct["roost"]
    for name, dependencies in direct.items():
        for dependency in dependencies:
            assert direct[dependency] <= dependencies, f"{name} lacks dependencies of {dependency}"

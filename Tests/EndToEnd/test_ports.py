"""Test processes never get the same port from `free_port`."""

import os
import subprocess
import sys
from pathlib import Path

from cluster import LIMIT, free_port


def test_another_process_cannot_reserve_our_ports_even_with_its_own_temporary_folder(tmp_path):
    port = free_port(1000)
    script = f"import cluster; print(cluster._take({port}), cluster._take({port + 1000}))"
    output = subprocess.check_output(
        [sys.executable, "-c", script],
        cwd=Path(__file__).parent, env={**os.environ, "TMPDIR": str(tmp_path)}, text=True, timeout=LIMIT,
    )  # fmt: skip
    assert output.split() == ["False", "False"]

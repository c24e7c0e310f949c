"""Runs the commands and programs of the guides in the order of the page, and compares their output with the page."""

import os
import re
import shutil
import subprocess
import sys
import threading

import pytest

from cluster import BINARY, LIMIT, ROOT, Cluster, eventually, free_port
from javascript import MODULES, needs_node
from test_python_client import installed  # noqa: F401

CATALOGUE = ROOT / "Sources/roost/Documentation.docc"
GUIDES = [
    "ChatRooms", "Notifications", "WorkQueues", "RequestsAndReplies", "Tables", "SQL", "CommandLine",
    "FromCentrifugo", "FromSocketIO", "FromNATS",
]  # fmt: skip
# In these guides, each program prints all its output before the next one starts.
FINISHED_AT_ONCE = {"ChatRooms"}
# These guides print both presence events and messages, which can overtake each other.
IN_ANY_ORDER = {"ChatRooms"}
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```(?:\n\n```text\n(.*?)^```)?", re.MULTILINE | re.DOTALL)


class Reader:
    """A folder in which a reader follows a guide. The clients are installed, and the guide's programs run there."""

    def __init__(self, folder, python_client, addresses, is_ordered=True):
        self.is_ordered = is_ordered
        self.folder, self.addresses, self.programs = folder, addresses, []
        modules, tools = folder / "node_modules", folder / "bin"
        shutil.copytree(ROOT / "Sources/Clients/JavaScript", modules / "roost-client")
        (modules / "ws").symlink_to(MODULES / "ws")
        tools.mkdir()
        (tools / "roost").symlink_to(BINARY.resolve())
        listen, gossip, bus = addresses[0], *(f"127.0.0.1:{free_port()}" for _ in range(2))
        self.environment = {
            **os.environ, "PATH": f"{tools}:{os.environ['PATH']}", "PYTHONPATH": str(python_client),
            "ROOST_URL": f"http://{listen}", "ROOST_LISTEN": listen, "ROOST_GOSSIP": gossip, "ROOST_BUS": bus,
        }  # fmt: skip

    def follow(self, language, source, shown):
        """Runs a code block of the guide. If the guide shows output for the block, the program keeps running in the
        background."""
        if language == "yaml":
            (self.folder / "roost.yaml").write_text(source)
        elif language == "sh":
            self._run(["bash", "-ec", self._here(source)], shown)
        elif language == "python" and "from roost import" in source:
            self._run([sys.executable, "-c", self._here(source)], shown)
        elif language == "js" and 'from "roost-client"' in source:
            program = self.folder / f"program-{len(self.programs)}.mjs"
            program.write_text(self._here(source))
            self._run(["node", program], shown)

    def _here(self, text):
        for port, address in zip((6336, 6337, 6338), self.addresses):
            text = text.replace(f"127.0.0.1:{port}", address)
        return text

    def _run(self, command, shown):
        process = subprocess.Popen(
            command, cwd=self.folder, env=self.environment, text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip
        output, expected = [], self._here(shown).splitlines()
        self.programs.append((process, output, expected))
        threading.Thread(target=lambda: output.extend(iter(process.stdout.readline, "")), daemon=True).start()
        if expected:
            self._await(output, expected[:1])
        else:
            assert process.wait(LIMIT) == 0, f"{command}: {output}"

    @staticmethod
    def _await(output, expected):
        """Waits for these lines in this order. Other lines may be between them, and "…" matches any text."""
        pattern = "\n(?:.*\n)*".join(re.escape(line).replace("…", ".*") for line in expected)
        try:
            eventually("the output appears", lambda: re.search(f"^{pattern}$", "".join(output), re.MULTILINE))
        except AssertionError:
            raise AssertionError(f"expected {expected}, got {output}") from None

    def finish(self):
        for _, output, expected in self.programs:
            if not self.is_ordered:
                for line in expected:
                    self._await(output, [line])
            elif expected:
                self._await(output, expected)

    def end(self):
        for process, *_ in self.programs:
            process.kill()
            process.wait()


@needs_node
@pytest.mark.parametrize("guide", GUIDES)
def test_a_guide_works(guide, tmp_path, installed):  # noqa: F811
    blocks = BLOCK.findall((CATALOGUE / f"{guide}.md").read_text())
    starts_node = any(source == "roost serve\n" for _, source, _ in blocks)
    if starts_node:
        follow(blocks, Reader(tmp_path, installed, [f"127.0.0.1:{free_port()}"]))
    else:
        with Cluster(3) as nodes:
            reader = Reader(tmp_path, installed, [node.front for node in nodes], guide not in IN_ANY_ORDER)

            def settle():
                if guide in FINISHED_AT_ONCE:
                    reader.finish()
                nodes.await_equal_vectors()

            follow(blocks, reader, settle)


def follow(blocks, reader, settle=lambda: None):
    """Runs the blocks. Calls `settle` after each block, to simulate the pause that a person makes."""
    try:
        for language, source, shown in blocks:
            reader.follow(language, source, shown)
            settle()
        reader.finish()
    finally:
        reader.end()

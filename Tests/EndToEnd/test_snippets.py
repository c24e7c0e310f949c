"""Runs every code snippet of the five APIs' documents that opens a connection. Only the host and the token are changed.

Some snippets have their own tests: Daptin's class and hook (test_daptin_document), Lenses' Python program (test_sql),
and NewLoom's client (test_newloom)."""

import json
import os
import re
import subprocess

import pytest

from javascript import FIXTURES, MODULES, needs_chromium, needs_node
from live import LIMIT
from tokens import token

OPENS = re.compile(r"new (WebSocket|EventSource)\(")

# JavaScript that records the connections of a page, their messages, and the console output.
WITNESS = """
window.opened = []; window.heard = []; window.logged = [];
for (const name of ["WebSocket", "EventSource"]) {
  window[name] = class extends window[name] {
    constructor(...given) {
      super(...given);
      this.addEventListener("open", () => window.opened.push(name));
      this.addEventListener("message", (event) => window.heard.push(event.data));
    }
  };
}
console.log = (...words) => window.logged.push(words.join(" "));
"""


def snippets(name):
    """The code blocks of a document that open a connection, in order. A block with two options is split."""
    text = (FIXTURES / name).read_text()
    found = re.findall(r"```(?:javascript|typescript)\n(.*?)```", text, re.DOTALL)
    parts = [part for block in found for part in re.split(r"(?=// Option \d)", block)]
    return [part for part in parts if OPENS.search(part)]


def snippet(name, words):
    """The only snippet that contains this text."""
    (found,) = [each for each in snippets(name) if words in each]
    return found


# For each document: a text that identifies the snippet, code that calls what the snippet defines, and a condition that
# must become true.
CONNECTED = {
    "sqlatte-websocket.md": [
        ("Connected to SQLatte", "", "logged.includes('Connected to SQLatte')"),
        ("session_id: 'abc123...'", "", "heard.length > 0"),
        ("Show top 10 customers", "", "heard.length > 0"),
        ("class SQLatteWebSocket", "new SQLatteWebSocket('ws://localhost:8000/ws');", "logged.includes('Connected')"),
        ("new EventSource", "", "opened.length > 0"),
    ],
    "rustydb-websocket-integration.md": [
        ("Connected to RustyDB", "", "logged.includes('Connected to RustyDB')"),
        ("// Option 1", "", "opened.length > 0"),
        ("// Option 2", "", "heard.some((each) => JSON.parse(each).type === 'auth_success')"),
        ("class RustyDBWebSocket", "new RustyDBWebSocket('ws://localhost:8080/api/v1/stream');", "logged.includes('Connected')"),
        ("window.location.host", "", "opened.length > 0"),
    ],
    "daptin-websocket-api.md": [("/live?token=${TOKEN}`);", "", "heard.some((each) => JSON.parse(each).type === 'session')")],
}  # fmt: skip
ELSEWHERE = {
    "rustydb-websocket-integration.md": ["perMessageDeflate: true"],
    "daptin-websocket-api.md": ["class DaptinWebSocket", "function useDaptinWebSocket"],
}


@pytest.mark.parametrize("name", CONNECTED)
def test_every_snippet_is_tested(name):
    words = [words for words, _, _ in CONNECTED[name]] + ELSEWHERE.get(name, [])
    assert [len([each for each in words if each in found]) for found in snippets(name)] == [1] * len(words)


@needs_chromium
@pytest.mark.parametrize(
    ("name", "words", "use", "truth"), [(name, *each) for name, all in CONNECTED.items() for each in all]
)
def test_a_snippet_connects(node, guarded, browser, name, words, use, truth):
    source = snippet(name, words)
    needs_token = "TOKEN" in source
    at = guarded if needs_token else node
    source = re.sub(r"localhost:\d+", at.front, f"{source}\n{use}").replace("YOUR_JWT_TOKEN", token("ann", roles=["user"]))
    browser.open(f"http://{at.front}/chat.js")
    browser.run(f"{WITNESS}; const TOKEN = {json.dumps(token('ann', roles=['user']))}; (() => {{ {source}\n }})()")
    browser.until(truth)


@needs_node
def test_the_snippet_for_nodejs_connects_with_compression(node):
    source = re.sub(r"localhost:\d+", node.front, snippet("rustydb-websocket-integration.md", "perMessageDeflate: true"))
    program = source + "ws.on('open', () => { console.log(ws.extensions); process.exit(); });"
    done = subprocess.run(
        ["node", "--input-type=commonjs", "-e", program], env={**os.environ, "NODE_PATH": str(MODULES)},
        capture_output=True, text=True, timeout=LIMIT,
    )  # fmt: skip
    assert "permessage-deflate" in done.stdout, done.stderr

"""Runs JavaScript in tests: with Node.js, and in a headless Chromium over the DevTools protocol."""

import base64
import collections
import contextlib
import functools
import http.server
import itertools
import json
import os
import queue
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from pathlib import Path

import pytest

from cluster import FOLDER, LIMIT, eventually
from live import connect

FIXTURES = Path(__file__).parent / "fixtures"
MODULES = Path("/usr/share/nodejs")  # where Debian puts packages for Node
# The headless shell is Chromium without the browser's own user interface. It opens a window five times as fast.
BROWSERS = ["chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"]
CHROMIUM = next(filter(None, map(shutil.which, BROWSERS)), None)
KEY_CODES = {
    "Backspace": 8, "Tab": 9, "Enter": 13, "Escape": 27, " ": 32,
    "ArrowLeft": 37, "ArrowUp": 38, "ArrowRight": 39, "ArrowDown": 40,
}  # fmt: skip

needs_node = pytest.mark.skipif(
    not (shutil.which("node") and (MODULES / "ws").exists()),
    reason="Node and its package ws (Debian: nodejs, node-ws) are missing",
)
needs_chromium = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is missing (Debian: chromium-headless-shell)")
needs_react = pytest.mark.skipif(
    not ((MODULES / "react/umd").exists() and (MODULES / "react-dom/umd").exists()),
    reason="React is missing (Debian: node-react, node-react-dom)",
)


class Program:
    """A Node.js program that prints events as JSON, one per line: `[name, value]`."""

    def __init__(self, name, *arguments, text=None):
        self.said = []
        self._values = collections.defaultdict(list)
        self._lines = queue.Queue()
        self.process = subprocess.Popen(
            ["node", str(FIXTURES / name), *map(str, arguments)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip
        if text is not None:
            self.process.stdin.write(text)
            self.process.stdin.close()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        for line in self.process.stdout:
            self._lines.put(line)
        self._lines.put(None)

    def _record(self, line):
        what, value = json.loads(line) if line.startswith("[") else ("words", line)
        self.said.append([what, value])
        self._values[what].append(value)

    def until(self, what, count=1, within=LIMIT):
        """Reads until the program has printed `count` events with the name `what`. Returns the values of all of
        them."""
        deadline = time.monotonic() + within
        while len(self._values[what]) < count:
            try:
                line = self._lines.get(timeout=max(0.01, deadline - time.monotonic()))
            except queue.Empty:
                raise AssertionError(f"no {what} ({count}) within {within} s; output: {self.said[-20:]}") from None
            assert line is not None, f"the program ended before {what} ({count}); output: {self.said[-20:]}"
            self._record(line)
        return self.of(what)

    def tell(self, line):
        """Writes a line to the program's standard input."""
        print(line, file=self.process.stdin, flush=True)

    def poll(self):
        """Reads the available output without waiting. Always returns False, for use in `condition or poll()`."""
        while not self._lines.empty():
            if (line := self._lines.get()) is not None:
                self._record(line)
        return False

    def of(self, what):
        return list(self._values[what])

    def end(self):
        self.process.kill()
        self.process.wait()


class _Quiet(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


class Chromium:
    """One Chromium process for all tests of a worker, because its start takes seconds. It starts on first use."""

    def __init__(self):
        self._process = self._folder = None

    def url(self):
        """The URL of the DevTools."""
        if self._process is None or self._process.poll() is not None:
            self.end()
            self._start()
        port, path = eventually("Chromium listens", self._address)[:2]
        return f"ws://127.0.0.1:{port}{path}"

    def _start(self):
        self._folder = tempfile.TemporaryDirectory(prefix="roost-browser-", dir=FOLDER, ignore_cleanup_errors=True)
        self._process = subprocess.Popen(
            [CHROMIUM, "--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run",
             "--disable-background-networking", "--remote-debugging-port=0", f"--user-data-dir={self._folder.name}",
             "about:blank"],
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, process_group=0,
        )  # fmt: skip

    def _address(self):
        """The DevTools port and path, or None while the file is missing or incomplete."""
        told = Path(self._folder.name) / "DevToolsActivePort"
        lines = told.read_text().split("\n") if told.exists() else []
        return lines if len(lines) > 1 and lines[1] else None

    def end(self):
        if self._process is None:
            return
        # The command may be a script that does not pass signals on to the browser.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._folder.cleanup()
        self._process = None


class Browser:
    """A Chromium window with one page, and its own cookies, storage and caches."""

    def __init__(self, chromium):
        self._ids = itertools.count(1)
        self._page = None
        self._servers = []
        self._connection = connect(chromium.url(), max_size=None)
        self._socket = self._connection.__enter__()
        self.trouble = []  # exceptions that the page did not catch
        try:
            self._attach()
        except BaseException:
            self.close()
            raise

    def _attach(self):
        self._context = self._ask("Target.createBrowserContext", disposeOnDetach=True)["browserContextId"]
        window = {"browserContextId": self._context, "newWindow": True, "width": 400, "height": 700}
        target = self._ask("Target.createTarget", url="about:blank", **window)["targetId"]
        self._page = self._ask("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        self._ask("Runtime.enable")
        self._ask("Page.enable")
        # The page behaves as if its window had the focus, even if another test's window is in front.
        self._ask("Emulation.setFocusEmulationEnabled", enabled=True)

    def _ask(self, method, **params):
        ident = next(self._ids)
        frame = {"id": ident, "method": method, "params": params}
        if self._page:
            frame["sessionId"] = self._page
        self._socket.send(json.dumps(frame))
        deadline = time.monotonic() + LIMIT
        while True:
            answer = json.loads(self._socket.recv(timeout=max(0.01, deadline - time.monotonic())))
            if answer.get("method") == "Runtime.exceptionThrown":
                details = answer["params"]["exceptionDetails"]
                self.trouble.append(details.get("exception", {}).get("description", details))
            if answer.get("id") == ident:
                assert "error" not in answer, f"{method}: {answer['error']}"
                return answer["result"]

    def open(self, url):
        self._ask("Page.navigate", url=url)
        self.until("document.readyState === 'complete'")

    def run_first(self, source):
        """Runs JavaScript in every new page, before the scripts of the page."""
        self._ask("Page.addScriptToEvaluateOnNewDocument", source=source)

    def reload(self):
        self.run("window.isOldPage = true")
        self._ask("Page.reload")
        self.until("!window.isOldPage && document.readyState === 'complete'")

    def accept_any_certificate(self):
        self._ask("Security.setIgnoreCertificateErrors", ignore=True)

    def open_folder(self, folder):
        """Opens the index.html of a folder. A web server serves the folder until the browser is closed."""
        serve = functools.partial(_Quiet, directory=folder)
        self._servers.append(http.server.ThreadingHTTPServer(("127.0.0.1", 0), serve))
        threading.Thread(target=self._servers[-1].serve_forever, daemon=True).start()
        self.open(f"http://127.0.0.1:{self._servers[-1].server_port}/")

    def run(self, source):
        """Evaluates a JavaScript expression in the page and returns its value. Awaits promises."""
        answer = self._ask("Runtime.evaluate", expression=source, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in answer, answer["exceptionDetails"]
        return answer["result"].get("value")

    def until(self, source, within=LIMIT):
        """Waits until a JavaScript expression is true in the page, and returns its value if it is a string. Until then
        it may throw, for example because an element does not exist yet or the page is being replaced."""
        failure = None

        def is_true():
            nonlocal failure
            try:
                return self.run(f"((value) => typeof value === 'string' ? value : Boolean(value))({source})")
            except AssertionError as error:
                failure = error

        try:
            return eventually(source, is_true, within)
        except AssertionError as error:
            raise AssertionError(f"{error}; the page threw {self.trouble}; it shows: {self.text()}") from failure

    def text(self):
        return self.run("document.body.innerText")

    def key(self, name, shift=False, control=False):
        """Presses a key of `KEY_CODES`, or the key of a character."""
        text = {"Enter": "\r"}.get(name, name if len(name) == 1 else "")
        code = KEY_CODES.get(name, ord(name.upper()) if len(name) == 1 and name.isascii() and name.isalnum() else 0)
        event = {"key": name, "windowsVirtualKeyCode": code, "modifiers": 8 * shift + 2 * control}
        self._ask("Input.dispatchKeyEvent", type="keyDown", text="" if control else text, **event)
        self._ask("Input.dispatchKeyEvent", type="keyUp", **event)

    def resize(self, width, height):
        """Emulates a mobile screen of this size."""
        self._ask("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=2, mobile=True)

    def picture(self, path):
        Path(path).write_bytes(base64.b64decode(self._ask("Page.captureScreenshot")["data"]))

    def close(self):
        for server in self._servers:
            server.shutdown()
            server.server_close()
        self._connection.__exit__(None, None, None)

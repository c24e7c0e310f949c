"""Measures how long it takes after a network partition until all nodes have the same data."""

import subprocess
import threading
import time

WITHIN = 60


class Healing:
    """Runs `roost cluster await` at the end of each network partition, and measures how long the command takes.

    If the next fault starts first, the measurement is stopped and the recovery counts as too slow. This is fair,
    because the pause before the next fault is longer than `figures.HEAL_LIMIT`."""

    def __init__(self, program, fronts, say):
        urls = [word for front in fronts for word in ("--url", f"http://{front}")]
        self._command = [str(program), "cluster", "await", "--within", str(WITHIN), *urls]
        self._say = say  # prints a sentence
        self._process = self._thread = None
        self.times = {}  # seconds, by partition

    def begin(self, step):
        """Starts a measurement. The partition has just ended."""
        began = time.monotonic()
        self._process = subprocess.Popen(self._command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        self._thread = threading.Thread(target=self._watch, args=(step, began, self._process), daemon=True)
        self._thread.start()

    def _watch(self, step, began, process):
        reason = process.communicate()[1].strip() or "the next fault begins"
        seconds = time.monotonic() - began
        self.times[step] = seconds
        cut = f"{seconds:.1f} s after {step.fault} for {step.seconds:g} s"
        self._say(f"all nodes have the same data {cut}" if process.returncode == 0 else f"nodes differ {cut}: {reason}")

    def interrupt(self):
        """Stops a running measurement."""
        if self._process is not None and self._process.poll() is None:
            self._process.kill()
        self.join()

    def join(self):
        """Waits for a running measurement."""
        if self._thread is not None:
            self._thread.join()

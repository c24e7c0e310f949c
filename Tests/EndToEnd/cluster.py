"""Starts, kills and restarts real nodes as processes on this machine. It only ends processes that it started."""

import fcntl
import itertools
import json
import os
import random
import secrets
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BINARY = Path(os.environ.get("TESTED_BINARY", ROOT / ".build/release/roost"))

# The default settings of test nodes. A stopping node disconnects its clients within one second instead of five. Long
# timeouts prevent disconnects when the machine is busy.
SETTINGS = {
    "ROOST_DRAIN_SECONDS": "1", "ROOST_LIMITS_FIRST_MESSAGE_SECONDS": "300", "ROOST_LIMITS_HEAD_SECONDS": "300",
    "ROOST_LIMITS_PONG_SECONDS": "3600", "ROOST_LIMITS_DELIVERY_SECONDS": "300",
}  # fmt: skip

# The timeout of every wait in a test, in seconds. It only ends tests that hang; it is long enough for a busy machine.
LIMIT = 300
READY_LIMIT = STOP_LIMIT = AGREE_LIMIT = LIMIT


def _fast_folder():
    """The folder for the nodes' data. It is in memory if there is enough space.

    On a disk that many tests share, a sync can be so slow that the node refuses messages. The runtime tests and
    Tools/chaos use real disks."""
    memory = Path("/dev/shm")
    is_roomy = os.access(memory, os.W_OK) and shutil.disk_usage(memory).free > 4 << 30
    return str(memory if is_roomy else tempfile.gettempdir())


FOLDER = _fast_folder()


def process_cpu_seconds(pid):
    """The CPU time that a process has used so far. Unlike /proc/<pid>/stat, it is not rounded to steps of 10 ms."""
    # This is how clock_getcpuclockid(3) computes the id of a process's clock. Python lacks this function.
    return time.clock_gettime(~pid << 3 | 2)


def eventually(what, check, limit=AGREE_LIMIT):
    """Calls `check` until it returns a true value, and returns this value. Fails after `limit` seconds."""
    start = time.monotonic()
    while True:
        last = check()
        if last:
            return last
        waited = time.monotonic() - start
        if waited > limit:
            raise AssertionError(f"{what}: not within {limit} s")
        # Long waits check less often, which leaves the CPU to the processes that they wait for.
        time.sleep(min(0.02 + waited / 8, 0.25))


# The ports are below 32768, so the system does not use them for outgoing connections. Each port is used only once.
_ports = itertools.chain(random.SystemRandom().sample(range(20_000, 32_000), 11_000))
# A lock file with one byte per port. The test process keeps the byte locked until it exits, so a node can restart on
# the same port while other tests run. All processes must use the same file, so its path ignores TMPDIR.
_LOCKS = f"/tmp/roost-test-ports-{os.getuid()}"
_taken = None
_given = set()


def _take(port):
    """Tries to reserve a port for this process. Returns False if another test process has reserved it."""
    global _taken
    if _taken is None:
        _taken = os.open(_LOCKS, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.lockf(_taken, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
    except OSError:
        return False
    return True


def _is_unused(port):
    try:
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            with socket.socket(socket.AF_INET, kind) as probe:
                probe.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True


def free_port(*offsets):
    """A port that neither TCP nor UDP uses, and that no other test process has reserved.

    For a program that derives further ports from the given one, `offsets` reserves these ports too."""
    for port in _ports:
        wanted = [port + offset for offset in (0, *offsets)]
        if all(each < 32_768 and each not in _given and _take(each) and _is_unused(each) for each in wanted):
            _given.update(wanted)
            return port
    raise RuntimeError("no port is free")


class Node:
    """A `roost serve` process, with its data folder and log. The process can be restarted."""

    def __init__(self, name, folder, *flags):
        self.name = name
        self.data = Path(folder) / name
        self.front, self.gossip, self.bus = (f"127.0.0.1:{free_port()}" for _ in range(3))
        self.flags = list(flags)
        self.environment = {}
        self.process = None
        # The default token for HTTP requests.
        self.token = None
        self.log = Path(folder) / f"{name}.log"

    @property
    def url(self):
        return f"ws://{self.front}"

    def command(self):
        return [
            str(BINARY), "serve", "--node-name", self.name, "--data", str(self.data),
            "--listen", self.front, "--gossip", self.gossip, "--bus", self.bus, *self.flags,
        ]  # fmt: skip

    def launch(self):
        """Starts the process without waiting for it."""
        assert self.process is None or self.process.poll() is not None, f"{self.name} is already running"
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command(), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, text=True,
                env={**SETTINGS, **os.environ, **self.environment},
            )  # fmt: skip
        self._ready = threading.Event()
        threading.Thread(target=self._read, args=(self.process, self._ready), daemon=True).start()
        return self

    def _read(self, process, ready):
        with process.stdout as lines, self.log.open("a") as log:
            for line in lines:
                log.write(line)
                if line.startswith("ready "):
                    ready.set()

    def await_ready(self):
        deadline = time.monotonic() + READY_LIMIT
        while not self._ready.wait(0.05):
            ended = self.process.poll()
            assert ended is None, f"{self.name} exited with {ended} during startup:\n{self.tail()}"
            assert time.monotonic() < deadline, f"{self.name} was not ready in {READY_LIMIT} s:\n{self.tail()}"
        return self

    def start(self):
        return self.launch().await_ready()

    def kill(self):
        """Sends SIGKILL, which is like a crash."""
        self.process.kill()
        self.process.wait(STOP_LIMIT)

    def pause(self):
        """Sends SIGSTOP, and waits until all threads have stopped. On a busy machine, some run on for a while."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def stop(self):
        """Sends SIGTERM for a clean stop, and returns the exit code."""
        self.process.terminate()
        return self.process.wait(STOP_LIMIT)

    def end(self):
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait(STOP_LIMIT)

    def tail(self, lines=30):
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])

    def call(self, method, path, body=None, token=None):
        """Sends an HTTP request with bytes or JSON. Returns (status, value); the value is parsed JSON or text."""
        headers = {"Content-Type": "application/json"}
        token = token or self.token
        if token:
            headers["Authorization"] = f"Bearer {token}"
        content = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        request = urllib.request.Request(f"http://{self.front}{path}", content, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=LIMIT) as answer:
                return answer.status, _value(answer)
        except urllib.error.HTTPError as answer:
            return answer.code, _value(answer)

    def get(self, path):
        status, value = self.call("GET", path)
        assert status == 200, f"{path}: {status} {value}"
        return value

    def metric(self, name, **labels):
        """The sum of a metric over all samples with these labels; 0 if there are none."""
        wanted = [f'{label}="{value}"' for label, value in labels.items()]
        lines = [line for line in self.get("/metrics").splitlines() if line.startswith((name + "{", name + " "))]
        lines = [line for line in lines if all(each in line for each in wanted)]
        return sum(float(line.rsplit(" ", 1)[1]) for line in lines)


def _value(answer):
    text = answer.read().decode()
    return json.loads(text) if "json" in answer.headers.get("Content-Type", "") and text else text


class Cluster:
    """Nodes with the same cluster key and a common temporary folder. They are killed at the end of the `with` block."""

    def __init__(self, size, *flags, token=None, parent=FOLDER, make_node=Node):
        self._folder = tempfile.TemporaryDirectory(prefix="roost-test-", dir=parent)
        self.folder = Path(self._folder.name)
        self.key = self.folder / "cluster.key"
        self.key.write_text(secrets.token_hex(32))
        self.key.chmod(0o600)
        shared = [] if size == 1 else ["--cluster-key-file", str(self.key)]
        self.nodes = [make_node(f"node-{i + 1}", self.folder, *shared, *flags) for i in range(size)]
        for node in self.nodes:
            node.token = token
            for other in self.nodes:
                if other is not node:
                    node.flags += ["--join", other.gossip]

    def __enter__(self):
        try:
            for node in self.nodes:
                node.launch()
            for node in self.nodes:
                node.await_ready()
            self.await_members(len(self.nodes))
            # This needs the right to monitor, which the token of a single node may lack.
            if len(self.nodes) > 1:
                self.await_equal_vectors()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for node in self.nodes:
            node.end()
        self._folder.cleanup()

    def __getitem__(self, index):
        return self.nodes[index]

    def running(self):
        return [node for node in self.nodes if node.process.poll() is None]

    def _statuses(self):
        return [node.get("/api/v1/cluster") for node in self.running()]

    def await_topic(self, name):
        """Waits until all running nodes have a topic. Unlike `await_equal_vectors`, this works under load."""
        for node in self.running():
            eventually(f"{node.name} has {name}", lambda: node.call("GET", f"/api/v1/topics/{name}")[0] == 200)

    def await_members(self, count):
        """Waits until every running node is connected to the same `count` members, including itself."""

        def agreed():
            # `boot` distinguishes a restarted node from its old process, which other nodes may still consider alive.
            views = [{(each["id"], each["boot"]) for each in _connected(status)} for status in self._statuses()]
            return all(len(view) == count and view == views[0] for view in views)

        eventually(f"every node sees {count} living members", agreed)

    def await_equal_vectors(self):
        """Waits until all running nodes have the same records, including those that are not on disk yet."""

        def equal():
            statuses = self._statuses()
            running = {status["node"]["id"] for status in statuses}
            # `vector` holds a node's log positions, but covers only records on disk. `lag` also counts records that no
            # node has written to disk yet.
            return all(
                status["vector"] == statuses[0]["vector"]
                and running <= {each["id"] for each in _connected(status) if each["lag"] == 0}
                for status in statuses
            )

        try:
            eventually("every node holds the same records", equal)
        except AssertionError as error:
            raise AssertionError(f"{error}: {json.dumps(self._statuses())}") from None


def _connected(status):
    return [member for member in status["members"] if member["state"] == "alive" and member["connected"]]


def living(node):
    """The members that are alive or only suspected of having failed. On a busy machine, any member can be suspected for
    a moment."""
    return [each["name"] for each in node.get("/api/v1/cluster")["members"] if each["state"] in ("alive", "suspect")]


def post_when_a_peer_is_alive(node, path):
    """Sends a request that needs a living peer, such as a drain. Returns (status, value).

    On a busy machine, a node can suspect for a moment that its peers have failed. It then refuses the request, and this
    function sends it again."""

    def post():
        response = node.call("POST", path)
        return "no other member is alive" not in str(response) and response

    return eventually(f"{node.name} has a living peer", post)


def alive(node):
    return [member["name"] for member in node.get("/api/v1/cluster")["members"] if member["state"] == "alive"]

"""Runs the nodes, the load and the faults, and then checks the result."""

import json
import random
import secrets
import shutil
import subprocess
import sys
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path

from chaos import checker, figures, plan
from chaos.faults import Injector
from chaos.features import FEATURES
from chaos.healing import Healing
from chaos.monitor import Monitor
from chaos.network import Network
from chaos.node import Node
from chaos.reader import Reader
from chaos.record import Record
from chaos.timeline import Timeline

CLUSTER_LIMIT = 60
SETTLE_LIMIT = 120
READ_LIMIT = 600
TIMEOUT = 60
SMALL_DISK_MEGABYTES = 256
PROBES = 12


@dataclass
class Settings:
    """The settings of a run."""

    folder: Path
    program: Path
    tools: Path  # the folder with the preloaded libraries and the switch
    seed: int
    steps: list
    seconds: float  # the minimum duration of the load with faults
    nodes: int = 3
    publishers: list = field(default_factory=list)
    subscribers: int = 3
    # Whether a client creates and deletes topics.
    changes_topics: bool = True
    features: tuple = tuple(FEATURES)
    topics: int = 4
    # Whether disks report success for a sync without performing it. The check must then find lost messages.
    lying_disks: bool = False
    # If true, slow reactions are reported but do not count as violations. Use this on a busy machine.
    untimed: bool = False


class Run:
    """One run. The results are in `violations` and `figures`."""

    def __init__(self, settings):
        self.settings, self.folder = settings, settings.folder
        self.violations, self.figures = [], figures.Figures()
        self.events, self.ends = [], {}  # start and end of each fault
        self.features = [FEATURES[name]() for name in settings.features]
        self._told = (self.folder / "run.log").open("w", buffering=1)
        self._began = time.monotonic()
        kinds = {step.fault for step in settings.steps}
        # The run uses a copy, so that recompiling the tools does not affect it.
        tools = Path(shutil.copytree(settings.tools, self.folder / "tools"))
        switch = tools / "switch" if kinds & plan.NEEDS_SWITCH else None
        names = [f"node-{number}" for number in range(1, settings.nodes + 1)]
        self.network = Network(settings.nodes, self.folder, switch, settings.seed)
        megabytes = SMALL_DISK_MEGABYTES if kinds & plan.NEEDS_SMALL_DISK else None
        self.nodes = [
            Node(
                name, self.network.address(name), self.folder / name, settings.program, tools / "shims.so", megabytes
            )
            for name in names
        ]  # fmt: skip
        self._configure()
        self.injector = Injector(self.nodes, self.network, settings.seed, self.tell)
        self.healing = Healing(settings.program, [node.front for node in self.nodes], self.say)

    def _configure(self):
        key = (self.folder / "cluster.key").resolve()
        key.write_text(secrets.token_hex(32))
        key.chmod(0o600)
        for node in self.nodes:
            joins = [flag for other in self.nodes if other is not node for flag in ("--join", f"{other.address}:7336")]
            node.flags = ["--cluster-key-file", str(key), "--insecure-bind", *joins]

    def tell(self, sentence):
        """Writes a sentence to the log of the run."""
        self._told.write(f"{time.monotonic() - self._began:8.2f} {sentence}\n")

    def say(self, sentence):
        """Writes a sentence to the log of the run, and prints it."""
        self.tell(sentence)
        print(f"    {time.monotonic() - self._began:6.1f} s  {sentence}", flush=True)

    def _late(self, sentence):
        """Reports that something took too long. This is a violation unless the run is untimed."""
        self.say(f"late: {sentence}") if self.settings.untimed else self._violated(sentence)

    def _violated(self, sentence):
        self.violations.append(checker.Violation(sentence))

    # MARK: the run

    def run(self):
        """Runs everything, from starting the nodes to the check."""
        try:
            self._start()
            monitor = Monitor(self.nodes, self.folder / "states.jsonl")
            load = self._load()
            self._break()
            healed = self._heal(load)
            settled = self._command(load, "stop", "settled", SETTLE_LIMIT)
            for feature in self.features:
                feature.conclude(self.nodes)
            self._converge(max(healed, settled))
            self._command(load, "finish", "finished", TIMEOUT + CLUSTER_LIMIT)
            load.wait()
            monitor.stop()
            self._check(Record.load(self.folder), monitor)
        finally:
            for node in self.nodes:
                node.resume()
                if node.process is not None:
                    node.kill()

    def _start(self):
        for node in self.nodes:
            node.launch()
        for node in self.nodes:
            node.await_ready()
        self._await("every node sees every other", CLUSTER_LIMIT, self._all_alive)
        reader = Reader(self.nodes[0].front)
        self.topics = [f"chaos/{number}" for number in range(1, self.settings.topics + 1)]
        # The topics that contain messages of publishers. The check compares their complete histories.
        self.streams = self.topics + [topic for feature in self.features for topic in feature.streams]
        created = {topic: {} for topic in self.topics}
        for feature in self.features:
            created.update(feature.topics)
        for topic, attributes in created.items():
            reader.ask("create-topic", topicName=topic, **attributes)
        reader.close()
        self._await("every node knows the topics", CLUSTER_LIMIT, lambda: self._all_know(created))
        for feature in self.features:
            feature.prepare(self.nodes)
        self.identities = {
            member["name"]: member["id"] for member in self.nodes[0].ask("/api/v1/cluster")["members"]
        }  # fmt: skip

        for node in self.nodes:
            node.control["sync_lies"] = int(self.settings.lying_disks)

    def _all_alive(self):
        wanted = {node.name: "alive" for node in self.nodes}
        return all(node.states() == wanted for node in self.nodes)

    def _all_know(self, topics):
        for node in self.nodes:
            reader = Reader(node.front)
            known = reader.topics()
            reader.close()
            if not set(topics) <= set(known):
                return False
        return True

    def _await(self, what, limit, check):
        deadline = time.monotonic() + limit
        while not check():
            if time.monotonic() > deadline:
                raise AssertionError(f"{what}: not within {limit} s")
            time.sleep(0.05)

    def _load(self):
        settings = self.settings
        configuration = {
            "folder": str(self.folder), "seed": settings.seed, "timeout": TIMEOUT,
            "nodes": [[node.name, node.front] for node in self.nodes],
            "publishers": [
                {
                    "name": f"publisher-{number}", "topics": self.topics, "first": number,
                    "seed": settings.seed * 1_000 + number, **each,
                }
                for number, each in enumerate(settings.publishers)
            ],
            "subscribers": [
                {"name": f"subscriber-{number}", "filter": "chaos/#", "first": number}
                for number in range(settings.subscribers)
            ],
            "changes_topics": settings.changes_topics, "features": settings.features,
        }  # fmt: skip
        path = self.folder / "load.json"
        path.write_text(json.dumps(configuration, indent=1))
        load = subprocess.Popen(
            [sys.executable, "-m", "chaos.load", str(path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            stderr=(self.folder / "load.log").open("w"), text=True,
        )  # fmt: skip
        self._answer(load, "begun", CLUSTER_LIMIT)
        return load

    def _answer(self, load, word, limit):
        timer = threading.Timer(limit, load.kill)
        timer.start()
        line = load.stdout.readline().strip()
        timer.cancel()
        if line != word:
            log = (self.folder / "load.log").read_text()[-2_000:]
            raise AssertionError(f"the clients did not print '{word}' within {limit} s: {line} {log}")
        return time.monotonic()

    def _command(self, load, word, answer, limit):
        load.stdin.write(f"{word}\n")
        load.stdin.flush()
        return self._answer(load, answer, limit)

    def _break(self):
        """Starts and ends the faults at their planned times."""
        start = time.monotonic()
        steps = self.settings.steps
        moments = [(step.at, 0, step) for step in steps] + [(step.end, 1, step) for step in steps]
        for at, is_end, step in sorted(moments, key=lambda each: each[:2]):
            time.sleep(max(0, start + at - time.monotonic()))
            if is_end:
                self.injector.end(step)
                self.ends[step] = time.monotonic()
                self.tell(f"end of {step}")
                self._after(step, self.ends[step])
            else:
                self.healing.interrupt()
                self.events.append((step, self.injector.begin(step)))
                self.say(str(step).split("s  ", 1)[1])
        time.sleep(max(0, start + self.settings.seconds - time.monotonic()))

    def _after(self, step, ended):
        """Measures the recovery from a fault. After a network partition, this is the time until all nodes have the same
        data. After a disk fault, it is the time until the node accepts messages."""
        if step.fault in plan.CUTS and step.alone:
            self.healing.begin(step)
        if step.fault not in ("full", "readonly", "slow-sync"):
            return
        node = next(node for node in self.nodes if node.name == step.nodes[0])

        def watch():
            while not node.is_accepting() and time.monotonic() < ended + CLUSTER_LIMIT:
                time.sleep(0.05)
            self.figures.recoveries.append(time.monotonic() - ended)

        threading.Thread(target=watch, daemon=True).start()

    def _heal(self, load):
        healed = time.monotonic()
        for node in self.nodes:
            if not node.is_running:
                self._violated(f"{node.name} exited unexpectedly with {node.process.returncode}; see its log")
                node.launch()
            node.await_ready()
        if load.poll() is not None:
            raise AssertionError(f"the clients ended: {(self.folder / 'load.log').read_text()[-2_000:]}")
        self.say("all faults have ended")
        return max(healed, time.monotonic())

    def _converge(self, since):
        def digests():
            return [(node.ask("/api/v1/cluster") or {}).get("digest") for node in self.nodes]

        while len(set(found := digests())) != 1 or None in found:
            if time.monotonic() > since + CLUSTER_LIMIT:
                self._violated(f"digests differ {CLUSTER_LIMIT} s after the last fault: {found}")
                break
            time.sleep(0.05)
        self.figures.convergence = time.monotonic() - since
        if self.figures.convergence > figures.CONVERGENCE_LIMIT:
            self._late(f"the digests were equal only {self.figures.convergence:.1f} s after the last fault")

    # MARK: the check

    def _check(self, record, monitor):
        self.record = record
        readers = {node.name: Reader(node.front) for node in self.nodes}
        histories = {
            name: {topic: reader.history(topic) for topic in self.streams} for name, reader in readers.items()
        }  # fmt: skip
        registries = {name: reader.topics() for name, reader in readers.items()}
        self.violations += checker.check(record, histories, registries, self.identities)
        self._check_features(record, readers)
        self._probe(readers, histories)
        for reader in readers.values():
            reader.close()
        self.kept = sum(len(messages) for messages in histories[self.nodes[0].name].values())
        self.apart = checker.distant_duplicates(histories)
        self._measure(record, monitor)
        for node in self.nodes:
            if node.control["strangers"]:
                self._violated(f"{node.name} changed files in a way that the undo journal cannot undo")
            if not node.control["clock_reads"] or not node.control["syncs"]:
                self._violated(f"{node.name} did not use the preloaded libraries, so faults had no effect")

    def _check_features(self, record, readers):
        self.healing.join()
        # A network partition counts as ended only when all nodes have the same data again.
        timeline = Timeline(
            (step, began, self.ends[step] + self.healing.times.get(step, 0)) for step, began in self.events
        )
        for feature in self.features:
            said = {name: feature.read(reader) for name, reader in readers.items()}
            self.violations += feature.check(record, said, timeline)
            self.figures.said += feature.figures(record)

    def _probe(self, readers, histories):
        """Tests random cursors: a position near the start of the history, or a cursor that a subscriber once had."""
        chance = random.Random(self.settings.seed + 1)
        known = checker.places(self.record)
        for number in range(PROBES):
            node = chance.choice(self.nodes).name
            topic = chance.choice(self.topics)
            history = histories[node][topic]
            if number % 2:
                cursor = {}
                for partition, offset, *_ in history[: chance.randint(0, len(history))]:
                    cursor[partition] = max(offset, cursor.get(partition, 0))
            else:
                cursor = self._once_held(chance, topic)
            suffix = readers[node].history(topic, cursor)
            events, gaps = readers[node].followed(topic, cursor)
            self.violations += checker.check_cursor(node, topic, cursor, history, suffix, events, gaps, known)

    def _once_held(self, chance, topic):
        cursor = {}
        told = self.record.subscribers[chance.choice(sorted(self.record.subscribers))]
        for what, *rest in told[: chance.randint(0, len(told))]:
            if what == "event" and rest[0] == topic:
                cursor[rest[1]] = rest[2]
            elif what == "cursor" and rest[0] == topic:
                cursor.update(rest[1])
            elif what == "gap" and rest[0] == topic:
                cursor[rest[1]] = rest[3]
            elif what == "connected":
                cursor.update(rest[2].get(topic, {}))
        return cursor

    def _measure(self, record, monitor):
        self.healing.join()
        self.figures.heals = list(self.healing.times.values())
        for step, began in self.events:
            if not step.alone:
                continue
            if step.fault in ("kill", "power", "pause", "stutter", *plan.CUTS):
                self.figures.resumptions += figures.resumptions(step, began, record)
            if step.fault in ("kill", "power") and step.seconds >= figures.DETECTABLE:
                found = list(figures.detections(step, began, monitor, self.identities))
                self.figures.detections += [each for each in found if each is not None]
                self.figures.undetected += [step for each in found if each is None]
            if step.fault == "loss" and step.amount <= figures.LOSS_WITHOUT_DEATH:
                dead = [name for name in self.identities if monitor.said(name, "dead", began, began + step.seconds)]
                if dead:
                    self._late(f"{dead} was considered dead at a packet loss of {step.amount} in 1,000")
        for name, values, limit in (
            ("publishing resumed", self.figures.resumptions, figures.RESUMPTION_LIMIT),
            ("a crash was detected", self.figures.detections, figures.DETECTION_LIMIT),
            ("a disk's recovery was noticed", self.figures.recoveries, figures.RECOVERY_LIMIT),
            ("all nodes had the same data after a partition", self.figures.heals, figures.HEAL_LIMIT),
        ):
            if values and figures.percentile(sorted(values), 99) > limit:
                self._late(f"{name} too late, the limit is {limit} s: {figures.spread(values)}")
        for step in self.figures.undetected:
            self._late(f"a node never considered {step.nodes[0]} dead: {step}")

"""Decides which faults happen at which times. The result depends only on the seed."""

import random
from dataclasses import dataclass, replace

# The groups that `--faults` accepts, and their faults.
GROUPS = {
    "kill": ("kill",),
    "pause": ("pause",),
    "stutter": ("stutter",),
    "partition": ("isolate", "pair", "one-way", "only-udp", "only-tcp"),
    "loss": ("loss",),
    "delay": ("delay",),
    "duplicate": ("duplicate",),
    "reorder": ("reorder",),
    "power": ("power", "blackout"),
    "full": ("full",),
    "readonly": ("readonly",),
    "sync": ("slow-sync", "sync-error"),
    "clock": ("clock",),
}
# The shortest and longest duration of each fault, in seconds.
SECONDS = {
    "kill": (5, 9), "pause": (2, 20), "stutter": (4, 10), "isolate": (5, 20), "split": (5, 20), "pair": (5, 20),
    "one-way": (4, 12), "only-udp": (5, 12), "only-tcp": (5, 12), "loss": (6, 15), "delay": (5, 12),
    "duplicate": (5, 10), "reorder": (5, 10), "power": (1, 8), "blackout": (1, 3), "full": (4, 8), "readonly": (4, 8),
    "slow-sync": (5, 10), "sync-error": (2, 5), "clock": (5, 15),
}  # fmt: skip
# These faults stop the process or its disk. At most one of them is active at a time.
TAKES_NODE = {"kill", "pause", "stutter", "power", "full", "readonly", "slow-sync", "sync-error"}
NEEDS_SWITCH = {"delay", "duplicate", "reorder"}
NEEDS_SMALL_DISK = {"full"}
# Complete partitions: no packet passes between two groups of nodes, so their data differs at the end.
CUTS = {"isolate", "split", "pair"}
# Some plans contain one long network partition: its range of durations in seconds, the share of plans that have it, and
# the minimum duration of the run.
LONG_CUT, LONG_CUT_SHARE, LONG_CUT_NEEDS = (60, 120), 0.3, 240
# The pause between two faults, in seconds, so that the recovery can be measured.
CALM = (4, 7)
CALM_AFTER_CUT = (7, 9)  # longer than nodes may need to synchronize
OVERLAP = 0.25
CLOCK_JUMPS = (3_600, -86_400, 30, -30, 2)


@dataclass(frozen=True)
class Step:
    """One fault: its start in seconds after the start of the load, the affected nodes, the duration, and the
    strength."""

    at: float
    fault: str
    nodes: tuple
    seconds: float
    amount: float = 0
    # True if no other fault is active at the same time. Reaction times are measured only for these steps.
    alone: bool = True

    def __str__(self):
        amount = f" {self.amount:g}" if self.amount else ""
        together = "" if self.alone else "  (with another)"
        return f"{self.at:7.1f} s  {self.fault}{amount} {','.join(self.nodes)} for {self.seconds:.1f} s{together}"

    @property
    def end(self):
        return self.at + self.seconds


def faults_of(groups):
    """The faults of these groups."""
    for group in groups:
        if group not in GROUPS:
            raise ValueError(f"there is no fault '{group}'; there are: {', '.join(GROUPS)}")
    return [fault for group in groups for fault in GROUPS[group]]


def draw(seed, seconds, groups, nodes):
    """Draws the steps of one run. No fault is repeated before all others have occurred."""
    chance = random.Random(seed)
    kinds = faults_of(groups)
    if len(nodes) > 3 and "isolate" in kinds:
        kinds.append("split")
    has_long_cut = seconds >= LONG_CUT_NEEDS and chance.random() < LONG_CUT_SHARE
    steps, bag, at = [], [], 3.0
    while True:
        if not bag:
            bag = chance.sample(kinds, len(kinds))
        step = _step(chance, bag.pop(), at, nodes)
        if has_long_cut and step.fault in CUTS:
            longer = replace(step, seconds=round(chance.uniform(*LONG_CUT), 1))
            if longer.end <= seconds:
                step, has_long_cut = longer, False
        if step.end > seconds:
            return steps
        steps.append(step)
        if bag and step.seconds < LONG_CUT[0] and chance.random() < OVERLAP:
            other = _step(chance, bag[-1], at + chance.uniform(0, step.seconds / 2), nodes)
            if other.end <= seconds and not _collide(step, other):
                bag.pop()
                steps[-1:] = [replace(step, alone=False), replace(other, alone=False)]
        last = max(steps[-2:], key=lambda each: each.end)
        at = last.end + chance.uniform(*(CALM_AFTER_CUT if last.fault in CUTS else CALM))


def _collide(step, other):
    both = {step.fault, other.fault}
    if "blackout" in both:
        return True
    if both <= TAKES_NODE:
        return True  # only one of three nodes would be left
    return both & TAKES_NODE and "clock" in both and bool(set(step.nodes) & set(other.nodes))


def _step(chance, fault, at, nodes):
    seconds = round(chance.uniform(*SECONDS[fault]), 1)
    some = tuple(chance.sample(nodes, 2))
    match fault:
        case "blackout" | "loss" | "delay" | "duplicate" | "reorder":
            targets = tuple(nodes)
        case "pair" | "one-way" | "only-udp" | "only-tcp":
            targets = some
        case "split":
            targets = tuple(sorted(chance.sample(nodes, len(nodes) // 2)))
        case _:
            targets = some[:1]
    amount = {
        "loss": lambda: chance.choice([10, 10, 50, 200]),  # of 1,000
        "delay": lambda: chance.choice([20, 100, 300]),  # ms
        "duplicate": lambda: chance.choice([50, 300]),  # of 1,000
        "reorder": lambda: chance.choice([50, 300]),  # of 1,000
        "slow-sync": lambda: chance.choice([50, 500, 2_000]),  # ms
        "clock": lambda: chance.choice(CLOCK_JUMPS),  # s
    }.get(fault, lambda: 0)()
    return Step(round(at, 1), fault, targets, seconds, amount)

"""The command line of `Tools/chaos`. It runs inside the namespaces."""

import argparse
import os
import random
import shutil
import sys
import time
import traceback
from collections import Counter
from pathlib import Path

from chaos import plan, scenarios
from chaos.features import FEATURES
from chaos.network import run as command
from chaos.run import Run, Settings

# The publishers of a run with `--minutes`: two that retry until a majority has the message, one that never retries, and
# one each for the weaker acks `stored` and `accepted`.
MIXED = [
    {"window": 32, "roams": True, **each}
    for each in (
        {"ack": "replicated", "retries": True, "rate": 40},
        {"ack": "replicated", "retries": True, "rate": 40},
        {"ack": "replicated", "retries": False, "rate": 40},
        {"ack": "stored", "retries": True, "rate": 40},
        {"ack": "accepted", "retries": True, "rate": 20},
    )
]


def options():
    parser = argparse.ArgumentParser(
        prog="Tools/chaos",
        description="Injects faults into real nodes, and checks that no guarantee is violated.",
    )
    parser.add_argument("--minutes", type=float, default=5, help="how long faults are injected (5)")
    parser.add_argument("--seed", type=int, help="determines the faults and their times (random)")
    parser.add_argument("--faults", default=",".join(plan.GROUPS), help="the kinds of faults: %(default)s (all)")
    parser.add_argument(
        "--features", default=",".join(FEATURES), help="features besides plain topics: %(default)s (all), or none"
    )
    parser.add_argument("--nodes", type=int, default=3, help="number of nodes, 3 to 7 (3)")
    parser.add_argument("--scenario", choices=scenarios.NAMES, help="a named scenario instead of a random plan")
    parser.add_argument("--messages", type=int, default=100_000, help="number of messages in a scenario (100000)")
    parser.add_argument("--plan", action="store_true", help="only print the plan of the seed")
    parser.add_argument(
        "--lying-disks", action="store_true", help="disks do not sync; with --faults power, the check must fail"
    )
    parser.add_argument(
        "--untimed", action="store_true", help="report slow recoveries, but do not count them as violations"
    )
    parser.add_argument("--keep", action="store_true", help="keep logs, records and data even if nothing was violated")
    parser.add_argument("--folder", type=Path, default=Path(".build/chaos"), help="folder for results (%(default)s)")
    parser.add_argument("--program", type=Path, default=Path(".build/release/roost"), help="the program (%(default)s)")
    chosen = parser.parse_args()
    if not 3 <= chosen.nodes <= 7:
        parser.error("--nodes must be 3 to 7: with fewer nodes, there is nothing to compare after a fault")
    if not 0 < chosen.minutes <= 24 * 60:
        parser.error("--minutes must be more than 0 and at most 1440")
    try:
        plan.faults_of(chosen.faults.split(","))
    except ValueError as error:
        parser.error(str(error))
    chosen.features = () if chosen.features == "none" else tuple(chosen.features.split(","))
    if unknown := [name for name in chosen.features if name not in FEATURES]:
        parser.error(f"unknown feature {unknown[0]!r}; the features are {', '.join(FEATURES)}, and none")
    if chosen.seed is None:
        chosen.seed = random.SystemRandom().randrange(1 << 31)
    return chosen


def settings(chosen):
    """Converts the options of the command line to settings of a run."""
    names = [f"node-{number}" for number in range(1, chosen.nodes + 1)]
    common = {
        "folder": None, "program": chosen.program.resolve(), "tools": (chosen.folder / "tools").resolve(),
        "seed": chosen.seed, "nodes": chosen.nodes, "lying_disks": chosen.lying_disks,
        "untimed": chosen.untimed,
    }  # fmt: skip
    if chosen.scenario:
        return Settings(**common, **scenarios.settings(chosen.scenario, chosen.seed, chosen.messages, names))
    seconds = chosen.minutes * 60
    steps = plan.draw(chosen.seed, seconds, chosen.faults.split(","), names)
    return Settings(**common, steps=steps, seconds=seconds, publishers=MIXED, features=chosen.features)


def conclude(run, chosen, folder):
    """Prints the result. Returns the exit code."""
    outcomes = Counter((each["ack"], each["outcome"]) for each in run.record.attempts) if hasattr(run, "record") else {}
    for (ack, outcome), count in sorted(outcomes.items()):
        print(f"    {count:8,} attempts {outcome:8} with ack {ack}")
    if hasattr(run, "kept"):
        print(f"    {run.kept:8,} messages in the history of every node")
        if run.apart:
            print(f"    {run.apart:8,} duplicates that were not detected because a clock was wrong")
        for line in run.figures.lines():
            print(f"    {line}")
    if not run.violations:
        print(f"passed: seed {chosen.seed}, {len(run.settings.steps)} faults, 0 lost, 0 repeated, order kept")
        return 0
    print(f"\nfailed: {len(run.violations)} violations with seed {chosen.seed}")
    for each in run.violations:
        print(f"  - {each}")
    print("the injected faults:")
    for step in run.settings.steps:
        print(f"  {step}")
    print(f"to repeat: Tools/chaos {' '.join(arguments(chosen))}")
    print(f"the evidence (logs, records, data) is in {folder}")
    return 1


def arguments(chosen):
    """The arguments that repeat a run."""
    words = ["--seed", str(chosen.seed), "--nodes", str(chosen.nodes)]
    words += ["--lying-disks"] if chosen.lying_disks else []
    if chosen.scenario:
        return [*words, "--scenario", chosen.scenario, "--messages", str(chosen.messages)]
    return [*words, "--minutes", f"{chosen.minutes:g}", "--faults", chosen.faults, "--features", ",".join(chosen.features) or "none"]


def main():
    chosen = options()
    wanted = settings(chosen)
    if chosen.plan:
        for step in wanted.steps:
            print(step)
        return 0
    Path("/run/netns").mkdir(parents=True, exist_ok=True)
    command("mount", "-t", "tmpfs", "chaos", "/run/netns")
    folder = (chosen.folder / f"{time.strftime('%Y%m%d-%H%M%S')}-{chosen.seed}").resolve()
    folder.mkdir(parents=True)
    wanted.folder = folder
    (folder / "plan").write_text("".join(f"{step}\n" for step in wanted.steps))
    (folder / "again").write_text(f"Tools/chaos {' '.join(arguments(chosen))}\n")
    print(f"==> {len(wanted.steps)} faults in {wanted.seconds:.0f} s, seed {chosen.seed}", flush=True)
    run = Run(wanted)
    try:
        run.run()
    except Exception as error:  # any exception is reported as a violation
        run.tell(traceback.format_exc())
        run.violations.append(f"the run ended early: {type(error).__name__}: {error}")
    code = conclude(run, chosen, folder)
    _keep(run, folder) if code or chosen.keep else shutil.rmtree(folder, ignore_errors=True)
    return code


def _keep(run, folder):
    """Copies data from mounted disks, because the mounts disappear with the namespaces."""
    for node in run.nodes:
        if os.path.ismount(node.disk):
            shutil.copytree(node.data, folder / node.name / "data", dirs_exist_ok=True)
    (folder / "violations").write_text("".join(f"{each}\n" for each in run.violations))


if __name__ == "__main__":
    sys.exit(main())

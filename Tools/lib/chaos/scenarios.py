"""Named scenarios for measurements. Each publishes a number of messages with `ack: replicated`, and has one kind of
fault."""

import random

from chaos.plan import Step

NAMES = ("kills", "power", "blackout", "partitions", "pauses", "loss")
# The pause after each fault, in seconds.
CALM = 5.0
CALM_AFTER_CUT = 15.0
# The durations of the faults in the scenario `partitions`. It alternates between isolating one node and separating two
# nodes from each other.
CUT_SECONDS = (5, 15, 30, 60, 120)


def settings(name, seed, messages, nodes):
    """The plan and the load of a scenario. Publishing is spread over the duration of the faults."""
    steps = _steps(name, random.Random(seed), nodes)
    seconds = steps[-1].end + CALM
    publishers = 4
    each = {
        "ack": "replicated", "retries": True, "window": 256, "rate": messages / publishers / seconds,
        "count": messages // publishers,
    }  # fmt: skip
    return {"steps": steps, "seconds": seconds, "publishers": [each] * publishers, "changes_topics": False, "features": ()}


def _steps(name, chance, nodes):
    match name:
        case "kills":
            return _one_after_another([("kill", (chance.choice(nodes),), 5) for _ in range(10)])
        case "power":
            return _one_after_another([("power", (chance.choice(nodes),), 5) for _ in range(5)])
        case "blackout":
            return _one_after_another([("blackout", tuple(nodes), 2) for _ in range(5)])
        case "partitions":
            cuts = [("isolate", 1), ("pair", 2)] * len(CUT_SECONDS)
            faults = [
                (fault, tuple(chance.sample(nodes, count)), seconds)
                for (fault, count), seconds in zip(cuts, CUT_SECONDS)
            ]
            return _one_after_another(faults, CALM_AFTER_CUT)
        case "pauses":
            return _one_after_another([("pause", (node,), 20) for node in nodes])
        case "loss":
            return [Step(CALM, "loss", tuple(nodes), 60, 10)]


def _one_after_another(faults, calm=CALM):
    steps, at = [], CALM
    for fault, targets, seconds in faults:
        steps.append(Step(at, fault, targets, seconds))
        at += seconds + calm
    return steps

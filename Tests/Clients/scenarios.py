"""
Runs the scenarios in scenarios.json against the state machine of the Python client. scenarios.mjs does the same for
the JavaScript client, and describes the file's format.

    python Tests/Clients/scenarios.py [part of a name]
"""

import json
import re
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "Sources/Clients/Python"))

from roost import effects  # noqa: E402
from roost.machine import Machine  # noqa: E402
from roost.subscriber import Options, Subscriber  # noqa: E402

SCENARIOS = json.loads(Path(__file__).with_name("scenarios.json").read_text())


def in_python(options):
    """Converts option names to snake case, and the timeout from milliseconds to seconds."""
    named = {re.sub("[A-Z]", lambda letter: f"_{letter[0].lower()}", key): value for key, value in options.items()}
    return {key: value / 1_000 if key == "timeout" else value for key, value in named.items()}


class Player:
    """Runs the steps of one scenario, and compares their effects with the expected effects."""

    def __init__(self, options):
        self.machine = Machine(random=lambda: 0.5, **{"discover": False, **in_python(options)})
        self.now = 0
        self.subscribers = {}
        self.bound = {}

    def play(self, step):
        self.now = step.get("at", self.now)
        self.machine.step(self.now / 1_000, *self.input(step))
        done = [described for effect in self.machine.effects for described in self.described(effect)]
        self.machine.effects.clear()
        if any("connect" in each for each in done):
            self.machine.step(self.now / 1_000, self.machine.dialing)
        expected = self.resolved(step.get("expect", []))
        assert self.matches(expected, done), f"{json.dumps(step)}\n  what followed: {json.dumps(done)}"

    def input(self, step):
        machine = self.machine
        if "opened" in step:
            return machine.opened, step["opened"]
        if "received" in step:
            return machine.received, json.dumps(self.resolved(step["received"]))
        if "closed" in step:
            return machine.closed, *step["closed"]
        if "authenticate" in step:
            return machine.authenticate, step["authenticate"]
        if "setPresence" in step:
            return machine.set_presence, step["setPresence"], step["topic"], step["state"]
        if "close" in step:
            return (machine.close,)
        if "unsubscribe" in step:
            return machine.unsubscribe, "unsubscribed", self.subscribers[step["unsubscribe"]]
        if "subscribe" in step:
            subscriber = Subscriber(step["topic"], Options(**in_python(step.get("options", {}))))
            self.subscribers[step["subscribe"]] = subscriber
            return machine.subscribe, step["subscribe"], subscriber
        if "request" in step:
            options = in_python(step.get("options", {}))
            return (lambda: machine.request(step["request"], step["method"], step.get("attributes", {}), **options),)
        return ()

    def described(self, effect):
        """Converts an effect to the format of scenarios.json. Omits effects that scenarios do not check."""
        if isinstance(effect, effects.Connect):
            yield {"connect": effect.url}
        elif isinstance(effect, effects.Send):
            yield {"send": json.loads(effect.text)}
        elif isinstance(effect, effects.RenewToken):
            yield {"renewToken": True}
        elif isinstance(effect, effects.CompleteCall) and effect.call != "unsubscribed":
            yield {"completeCall": effect.call, "error": effect.error.code if effect.error else None}
        elif isinstance(effect, effects.Deliver) and effect.value is not None:
            name = next(name for name, each in self.subscribers.items() if each is effect.subscriber)
            value = effect.value.code if effect.kind == "end" else effect.value
            yield {"deliver": name, f"on{effect.kind.capitalize()}": value}
        elif isinstance(effect, effects.Emit) and effect.name == "error":
            yield {"error": effect.value.code}

    def resolved(self, value):
        """Replaces each placeholder, such as `$id`, with the value that it has matched earlier."""
        if isinstance(value, dict):
            return {key: self.resolved(each) for key, each in value.items()}
        if isinstance(value, list):
            return [self.resolved(each) for each in value]
        return self.bound.get(value, value) if isinstance(value, str) else value

    def matches(self, expected, found):
        if isinstance(expected, str) and re.match(r"\$\w", expected) and expected not in self.bound:
            self.bound[expected] = found
            return found is not None
        if isinstance(expected, dict):
            return isinstance(found, dict) and all(self.matches(each, found.get(key)) for key, each in expected.items())
        if isinstance(expected, list):
            return isinstance(found, list) and len(expected) == len(found) and all(map(self.matches, expected, found))
        return expected == found


def play(scenario):
    """Plays one scenario. Raises an AssertionError that names the step."""
    player = Player(scenario["options"])
    for step in scenario["steps"]:
        player.play(step)


if __name__ == "__main__":
    chosen = [each for each in SCENARIOS if not sys.argv[1:] or sys.argv[1] in each["name"]]
    failures = 0
    for scenario in chosen:
        try:
            play(scenario)
        except AssertionError as error:
            failures += 1
            print(f"{scenario['name']}: {error}")
    print(f"{len(chosen)} scenarios, {failures} failed")
    sys.exit(bool(failures or not chosen))

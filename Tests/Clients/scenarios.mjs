/**
 * Runs the scenarios in scenarios.json against the state machine of the JavaScript client. The file does not depend on
 * a programming language, so the other clients run it too.
 *
 * A scenario has the client's `options` and a list of `steps`. Each step has at most one input from the table below.
 * Its field `at` sets the time in milliseconds. Its field `expect` lists all effects that the step must cause, in
 * order. The possible effects are `connect`, `send`, `renewToken`, `completeCall`, `deliver` and `error`.
 *
 * An expected object may omit fields. A placeholder such as `$id` matches any value at its first use, and stands for
 * that value afterwards. Random numbers are always 0.5. After each `connect`, the machine gets the input `dialing`
 * automatically.
 *
 * | input | meaning |
 * |---|---|
 * | `opened`: token | the socket has opened. The token is null if the client has none |
 * | `received`: frame | the node has sent a frame |
 * | `closed`: [code, reason] | the connection has ended |
 * | `subscribe`: name, `topic`, `options` | the application subscribes. Expected effects refer to the name |
 * | `unsubscribe`: name | the application ends the subscription with this name |
 * | `request`: name, `method`, `attributes`, `options` | the application calls any other method of the protocol |
 * | `setPresence`: name, `topic`, `state` | the application sets its presence state |
 * | `authenticate`: token | the application sets a new token |
 * | `close` | the application closes the client |
 *
 *     node Tests/Clients/scenarios.mjs [part of a name]
 */
import { readFileSync } from "node:fs";
import { Subscriber } from "../../Sources/Clients/JavaScript/roost/subscriber.js";
import { createMachine } from "../../Sources/Clients/JavaScript/roost/machine.js";

const scenarios = JSON.parse(readFileSync(new URL("scenarios.json", import.meta.url), "utf8"));

class Player {
  now = 0;
  calls = new Map();
  bound = new Map();

  constructor({ options }) {
    this.machine = createMachine({ discover: false, ...options, random: () => 0.5 });
  }

  play(step) {
    this.now = step.at ?? this.now;
    this.machine.step(this.now, ...this.input(step));
    const effects = this.machine.effects.splice(0).flatMap((effect) => this.described(effect));
    if (effects.some((effect) => effect.connect)) this.machine.step(this.now, "dialing");
    const expected = this.resolved(step.expect ?? []);
    if (effects.length !== expected.length || !this.matches(expected, effects)) {
      throw new Error(`${JSON.stringify(step)}\n  what followed: ${JSON.stringify(effects)}`);
    }
  }

  input(step) {
    if ("opened" in step) return ["opened", step.opened ?? undefined];
    if ("received" in step) return ["received", JSON.stringify(this.resolved(step.received))];
    if ("closed" in step) return ["closed", ...step.closed];
    if ("authenticate" in step) return ["authenticate", step.authenticate];
    if ("setPresence" in step) return ["setPresence", step.setPresence, step.topic, step.state];
    if ("close" in step) return ["close"];
    if ("unsubscribe" in step) return ["unsubscribe", "unsubscribed", this.calls.get(step.unsubscribe)];
    if ("request" in step) return ["request", step.request, step.method, step.attributes ?? {}, step.options];
    if (!("subscribe" in step)) return [];
    const subscriber = new Subscriber(step.topic, { onEnd: true, ...step.options });
    this.calls.set(step.subscribe, subscriber);
    return ["subscribe", step.subscribe, subscriber];
  }

  /** Converts an effect to the format of scenarios.json. Omits effects that scenarios do not check. */
  described([name, ...values]) {
    const nameOf = (subscriber) => [...this.calls].find(([, each]) => each === subscriber)[0];
    switch (name) {
      case "connect": return [{ connect: values[0] }];
      case "send": return [{ send: JSON.parse(values[0]) }];
      case "renewToken": return [{ renewToken: true }];
      case "completeCall":
        return values[0] === "unsubscribed" ? [] : [{ completeCall: values[0], error: values[1]?.code ?? null }];
      case "deliver": return [{ deliver: nameOf(values[0]), [values[1]]: values[2].code ?? values[2] }];
      case "emit": return values[0] === "error" ? [{ error: values[1].code }] : [];
      default: return [];
    }
  }

  /** Replaces each placeholder, such as `$id`, with the value that it has matched earlier. */
  resolved(value) {
    if (typeof value === "string" && this.bound.has(value)) return this.bound.get(value);
    if (value === null || typeof value !== "object") return value;
    if (Array.isArray(value)) return value.map((each) => this.resolved(each));
    return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, this.resolved(each)]));
  }

  matches(expected, found) {
    if (typeof expected === "string" && /^\$\w/.test(expected) && !this.bound.has(expected)) {
      this.bound.set(expected, found);
      return found !== undefined;
    }
    if (expected === null || typeof expected !== "object") return expected === found;
    if (Array.isArray(expected) && expected.length !== found?.length) return false;
    return Object.entries(expected).every(([key, each]) => this.matches(each, found?.[key]));
  }
}

let failures = 0;
for (const scenario of scenarios.filter(({ name }) => name.includes(process.argv[2] ?? ""))) {
  const player = new Player(scenario);
  try {
    for (const step of scenario.steps) player.play(step);
  } catch (error) {
    failures += 1;
    console.log(`${scenario.name}: ${error.stack}`);
  }
}
console.log(`${scenarios.length} scenarios, ${failures} failed`);
process.exit(failures ? 1 : 0);

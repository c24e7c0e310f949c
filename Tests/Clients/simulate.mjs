/**
 * Tests the state machine of the JavaScript client against a model of a cluster. Each run uses its own seed to make
 * random calls, with random delays and faults. The run then repairs all faults, and checks that every call has
 * completed and that every subscription has received the right messages.
 *
 *     node Tests/Clients/simulate.mjs [seeds] [first seed]
 */
import { Subscriber, topicMatches } from "../../Sources/Clients/JavaScript/roost/subscriber.js";
import { createMachine } from "../../Sources/Clients/JavaScript/roost/machine.js";
import { Cluster, Connection, passes } from "./model.mjs";

const STEPS = 400;
/** When a run fails, it prints this many of its last inputs and effects. */
const TRACE = Number(process.env.TRACE ?? 0);
/** If the client is not idle after this many rounds, it is probably in an endless loop, and the run fails. */
const REST_LIMIT = 20_000;
const TOPICS = ["a", "b", "x/1", "x/2"];
const FILTERS = ["a", "a", "b", "x/1", "x/2", "x/+", "x/#", "#"];

/** A small generator of numbers in [0, 1) (mulberry32). */
function source(seed) {
  let state = seed;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let t = Math.imul(state ^ (state >>> 15), 1 | state);
    t = (t + Math.imul(t ^ (t >>> 7), 61 | t)) ^ t;
    return ((t ^ (t >>> 14)) >>> 0) / 4_294_967_296;
  };
}

class Run {
  now = 0;
  connection = null;
  calls = []; // {kind, outcome, …}
  subscribers = []; // {subscriber, got, gaps, …}
  ended = []; // ended subscriptions whose cursors new subscriptions will resume from
  errors = [];
  counter = 0;
  trace = [];

  constructor(seed) {
    this.random = source(seed);
    this.cluster = new Cluster(this.random, 3);
    for (const topic of TOPICS) this.cluster.create(topic);
    const nodes = this.cluster.nodes.map((node) => node.url);
    this.machine = createMachine({ nodes, random: this.random, timeout: 60_000, discover: false, canRenew: true });
  }

  below(limit) {
    return Math.floor(this.random() * limit);
  }

  one(list) {
    return list[this.below(list.length)];
  }

  step(input, ...values) {
    if (input && TRACE) this.trace.push(`${this.now} ${input} ${brief(values)}`);
    this.machine.step(this.now, input, ...values);
    for (let effect; (effect = this.machine.effects.shift()); ) {
      if (TRACE) this.trace.push(`${this.now}   → ${effect[0]} ${brief(effect.slice(1))}`);
      this[effect[0]]?.(...effect.slice(1));
    }
  }

  // Effects

  connect(url) {
    this.machine.step(this.now, "dialing");
    const node = this.cluster.nodes.find((each) => each.url === url);
    if (!node.isUp) return void (this.failed = true);
    this.connection = new Connection(node);
    this.isNew = true;
  }

  disconnect() {
    this.connection?.end(1000, "");
    this.connection = null;
    this.failed = false;
  }

  send(text) {
    this.connection.toNode.push(text);
  }

  completeCall(call, error, value) {
    if (call.outcome) throw new Error(`completed twice: ${call.kind}`);
    call.outcome = { error, value };
    // The subscription must receive every message that is published from now on.
    if (call.kind === "subscribe" && !error) call.from ??= this.counter;
  }

  deliver(subscriber, name, value) {
    const record = this.subscribers.find((each) => each.subscriber === subscriber);
    if (name === "onGap") record.gaps.push(value);
    if (name === "onEnd") record.isEnded = true;
    if (name !== "onEvent") return;
    if (record.isEnded) throw new Error("an event came after unsubscribe");
    const { partition, offset } = value;
    const { topic, cursor } = subscriber;
    const offsets = /[+#]/.test(topic) ? cursor[value.topic] : cursor;
    if (offsets[partition] < offset) throw new Error("the cursor in onEvent does not hold the event");
    record.events.push(value);
  }

  emit(name, value) {
    if (name === "error") this.errors.push(value);
  }

  // Calls

  subscribe() {
    const topic = this.one(FILTERS);
    const since = this.one([undefined, undefined, "beginning", { last: 3 }]);
    const filters = this.one([undefined, undefined, { colour: "red" }, { EventType: "odd" }]);
    const subscriber = new Subscriber(topic, { since, filters, onEvent: true, onEnd: true });
    const call = { kind: "subscribe" };
    const oldOffsets = since ? {} : this.cluster.replicatedOffsets(); // messages that must not arrive
    this.subscribers.push({ subscriber, call, events: [], gaps: [], since, filters, oldOffsets });
    this.calls.push(call);
    this.step("subscribe", call, subscriber);
  }

  /** Resumes from an ended subscription's cursor. No message may be lost or repeated at the handover. */
  continueFrom({ subscriber: { topic, cursor }, call: { from }, events, gaps, since, filters, oldOffsets }) {
    const subscriber = new Subscriber(topic, { since: cursor, filters, onEvent: true, onEnd: true });
    const call = { kind: "subscribe", from };
    this.subscribers.push({ subscriber, call, events: [...events], gaps: [...gaps], since, filters, oldOffsets });
    this.calls.push(call);
    this.step("subscribe", call, subscriber);
  }

  unsubscribe() {
    const record = this.one(this.subscribers.filter((each) => !each.isEnded));
    if (!record) return;
    record.isEnded = true;
    const call = { kind: "unsubscribe" };
    this.calls.push(call);
    this.step("unsubscribe", call, record.subscriber);
    // Sometimes subscribe again, at once or later, as a UI component does when it is remounted.
    const roll = this.random();
    if (roll < 0.3) this.subscribe();
    else if (roll < 0.6 && record.subscriber.hasCursor) this.ended.push(record);
    if (this.ended.length && this.random() < 0.5) this.continueFrom(this.ended.shift());
  }

  publish() {
    const number = (this.counter += 1);
    const topicName = this.one(TOPICS);
    const colour = this.one(["red", "blue"]);
    const isHuge = this.random() < 0.03;
    const message = { number, colour, padding: isHuge ? "x".repeat(3_000) : undefined };
    const call = { kind: "publish", number, topicName, isHuge };
    this.calls.push(call);
    const event = this.one(["odd", "even"]);
    const attributes = { topicName, message, event, messageId: `m${number}`, ack: "accepted" };
    this.step("request", call, "publish", attributes, { timeout: 240_000 });
  }

  /** Publishes as another client, on a random node. Sometimes repeats the message on a second node, as a retry. */
  publishElsewhere() {
    const number = (this.counter += 1);
    const data = { number, colour: this.one(["red", "blue"]) };
    const message = { data, event: this.one(["odd", "even"]), messageId: `m${number}` };
    const topic = this.one(TOPICS);
    const first = this.one(this.cluster.nodes);
    first.append(topic, message);
    const second = this.one(this.cluster.nodes);
    if (second !== first && this.random() < 0.3) second.append(topic, message);
  }

  // The network and the nodes

  /** Performs one random network or node event, such as delivering a frame. Returns false if none is possible. */
  move() {
    const { connection } = this;
    if (this.failed) {
      this.failed = false;
      this.step("closed", 1006, "");
      return true;
    }
    if (!connection) return false;
    if (this.isNew) {
      this.isNew = false;
      this.step("opened", this.one([undefined, "a token"]));
      return true;
    }
    const moves = [];
    if (connection.toNode.length) moves.push(() => connection.receive());
    if (connection.tasks.length && !connection.ended) moves.push(() => connection.answerSubscribe());
    if (connection.toClient.length) moves.push(() => this.step("received", connection.toClient.shift()));
    else if (connection.ended) moves.push(() => this.step("closed", connection.ended.code, connection.ended.reason));
    if (!connection.ended) moves.push(() => connection.deliver(1 + this.below(3)));
    this.one(moves)();
    return true;
  }

  injectFault() {
    const node = this.one(this.cluster.nodes);
    const kind = this.below(6);
    if (kind === 0 && this.cluster.nodes.filter((each) => each.isUp).length > 1) node.kill();
    else if (kind === 1) this.cluster.nodes.forEach((each) => (each.isUp = true));
    else if (kind === 2) this.connection?.end(this.one([1006, 1012, 1001]), "100");
    else if (kind === 3) this.connection?.end(1008, "AUTH_EXPIRED: the token has expired");
    else if (kind === 4 && this.random() < 0.3) this.cluster.destroy("b");
    else node.replicate();
  }

  run() {
    for (let i = 0; i < STEPS; i += 1) {
      const roll = this.random();
      if (roll < 0.05) this.subscribe();
      else if (roll < 0.08) this.unsubscribe();
      else if (roll < 0.16) this.publish();
      else if (roll < 0.24) this.publishElsewhere();
      else if (roll < 0.28) this.injectFault();
      else if (roll < 0.4) this.pass(this.below(400));
      else this.move();
    }
    this.heal();
    this.verify();
  }

  pass(milliseconds) {
    this.now += milliseconds;
    if (this.machine.deadline <= this.now) this.step();
  }

  heal() {
    const { nodes } = this.cluster;
    this.cluster.refusalRate = 0;
    for (let round = 0; round < REST_LIMIT; round += 1) {
      for (const node of nodes) {
        node.isUp = true;
        node.replicate(true);
      }
      if (!this.move()) this.pass(Math.max(10, this.machine.deadline - this.now));
      if (round % 4 === 0) this.pass(10);
      if (round % 50 === 0) this.connection?.sendSkippedCursors();
      if (round % 200 === 0 && this.isAtRest()) return;
    }
    throw new Error("the client did not come to rest");
  }

  isAtRest() {
    const { connection, machine } = this;
    if (!connection || connection.ended || machine.state !== "connected") return false;
    if (!machine.isIdle()) return false;
    for (let i = 0; i < 20; i += 1) connection.deliver(1_000);
    return !connection.toNode.length && !connection.toClient.length && !connection.tasks.length;
  }

  verify() {
    for (const { outcome, kind, isHuge, number } of this.calls) {
      if (!outcome) throw new Error(`${kind} ${number ?? ""} has not completed`);
      const isWrong = kind === "publish" && Boolean(outcome.error) !== isHuge;
      if (isWrong) throw new Error(`publish ${number}: ${outcome.error}`);
    }
    for (const record of this.subscribers) if (!record.isEnded) this.verifySubscriber(record);
    this.verifyOrder();
  }

  verifySubscriber({ subscriber, call, events, gaps, since, filters, oldOffsets }) {
    const name = `${subscriber.topic} since ${JSON.stringify(since)} filters ${JSON.stringify(filters)}`;
    if (["RATE_LIMIT_EXCEEDED", "TOPIC_NOT_FOUND"].includes(call.outcome.error?.code)) return;
    if (call.outcome.error) throw new Error(`${name}: ${call.outcome.error}`);
    if (gaps.length) throw new Error(`${name}: a gap: ${JSON.stringify(gaps[0])}`);
    const numbers = events.map((event) => event.data.number);
    if (new Set(numbers).size !== numbers.length) throw new Error(`${name}: repeated: ${numbers}`);
    const old = events.find(({ partition, offset }) => offset <= oldOffsets[partition]);
    if (old) throw new Error(`${name}: ${old.data.number} is older than the subscription`);
    const matches = (event) => passes(event, filters);
    if (!events.every(matches)) throw new Error(`${name}: an event that its filters exclude`);
    const topics = TOPICS.filter((topic) => topicMatches(subscriber.topic, topic));
    const wanted = topics.flatMap((topic) => this.cluster.messages(topic)).filter(matches);
    const first = since === "beginning" ? 0 : call.from;
    const missing = wanted.find(({ data }) => data.number > first && !numbers.includes(data.number));
    if (missing) throw new Error(`${name}: lost ${missing.data.number}`);
    const lastOffsets = new Map();
    for (const { partition, offset, topic } of events) {
      const key = `${topic} ${partition}`;
      if (offset <= (lastOffsets.get(key) ?? 0)) throw new Error(`${name}: out of order`);
      lastOffsets.set(key, offset);
    }
  }

  /** Checks that each partition stores this client's messages in the order of the `publish` calls. */
  verifyOrder() {
    const own = new Set(this.calls.filter((each) => each.kind === "publish").map((each) => each.number));
    for (const topic of TOPICS) {
      for (const log of this.cluster.topics.get(topic).partitions.values()) {
        const numbers = log.map((each) => each.data.number).filter((each) => own.has(each));
        if (numbers.some((each, i) => each < numbers[i - 1])) throw new Error(`published out of order: ${numbers}`);
      }
    }
  }
}

const brief = (values) =>
  values.map((each) => (each instanceof Subscriber ? `<${each.topic}>` : short(each))).join(" ");
const textOf = (value) => (typeof value === "string" ? value : JSON.stringify(value, withoutSubscribers));
const short = (value) => String(textOf(value)).slice(0, 260);
const withoutSubscribers = (key, value) => (value instanceof Subscriber ? `<${value.topic}>` : value);

const [seeds = 2_000, first = 1] = process.argv.slice(2).map(Number);
for (let seed = first; seed < first + seeds; seed += 1) {
  const run = new Run(seed);
  try {
    run.run();
  } catch (error) {
    if (TRACE) console.log(run.trace.slice(-TRACE).join("\n"));
    console.log(`seed ${seed}: ${error.stack}`);
    console.log(`Again with the trace: TRACE=200 node Tests/Clients/simulate.mjs 1 ${seed}`);
    process.exit(1);
  }
}
console.log(`${seeds} seeds`);

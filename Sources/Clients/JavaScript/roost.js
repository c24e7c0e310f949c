/**
 * A Roost client for browsers, Node and bundlers, without dependencies.
 *
 *     const roost = new Roost(["ws://a:6336", "ws://b:6336"]);
 *     await roost.subscribe("chat/lobby", { since: { last: 50 }, onEvent: (event) => console.log(event.data) });
 *     await roost.publish("chat/lobby", { text: "Hello" }, { ack: "stored" });
 *
 * The state machine is in roost/machine.js. This file connects it to WebSockets, timers and promises. The types
 * and their descriptions are in roost.d.ts.
 */
import { RoostError, endedBefore, invalid, subscriptionEnded } from "./roost/error.js";
import { Follower, topicMatches } from "./roost/follower.js";
import { PUBLISH_LIMIT_MS, ANSWER_GRACE_MS, FAILURE_LIMIT } from "./roost/limits.js";
import { createMachine } from "./roost/machine.js";

export { RoostError, topicMatches };

/** Options for calls that must not be resent after a disconnect. */
const ONCE = { once: true };
/** The WebSocket package for Node before version 22. Importing it through a constant hides it from bundlers. */
const NODE_SOCKETS = "ws";

export class Subscription extends Follower {
  #roost;

  constructor(roost, topic, options) {
    super(String(topic), options);
    this.#roost = roost;
  }

  unsubscribe() {
    return this.#roost.unsubscribe(this);
  }

  async setPresence(state) {
    await this.#followed().setPresence(this.topic, state);
  }

  async typing(typing = true) {
    await this.#followed().call("typing", { topicName: this.topic, typing }, ONCE);
  }

  #followed() {
    if (this.isEnded) throw subscriptionEnded();
    return this.#roost;
  }
}

export class Roost {
  #driver;

  constructor(given = {}, more) {
    const options = given.length === undefined ? given : { ...more, nodes: given }; // strings and arrays are nodes
    check(options, "nodes, token, WebSocket, discover, timeout, outboxLimit, random");
    this.#driver = createDriver({ nodes: globalThis.location?.origin, ...options });
  }

  get state() {
    return this.#driver.machine.state;
  }

  get session() {
    return this.#driver.machine.session;
  }

  get nodes() {
    return this.#driver.machine.nodes;
  }

  on(name, listener) {
    check({ [name]: listener }, "state, connected, disconnected, gap, expiring, error");
    const entry = [name, checkHandler(listener)];
    this.#driver.listeners.add(entry);
    return () => this.#driver.listeners.delete(entry);
  }

  setNodes(nodes) {
    this.#driver.step("setNodes", nodes);
  }

  setToken(token) {
    this.#driver.setToken(token);
  }

  async subscribe(topics, given = {}, more) {
    const options = isFunction(given) ? { ...more, onEvent: given } : given;
    check(
      options,
      "since, filters, onEvent, onGap, onPresence, onTyping, onEnd, timeout, onRequest, group, ack, ackTimeout",
    );
    if (!Array.isArray(topics)) return this.#driver.ask("subscribe", new Subscription(this, topics, options));
    return Promise.all(topics.map((topic) => {
      const own = new Map(Object.entries(options.since ?? {})).get(topic); // `since` may have a cursor per topic
      return this.subscribe(topic, Object(own) === own ? { ...options, since: own } : options);
    }));
  }

  unsubscribe(subscription) {
    return this.#driver.ask("unsubscribe", subscription);
  }

  async consume(topic, group, onEvent, options) {
    return this.subscribe(topic, checkHandler(onEvent), { group, ack: true, ...options });
  }

  async respond(topic, onRequest) {
    return this.subscribe(topic, { onRequest: checkHandler(onRequest) });
  }

  async request(topicName, message, options = {}) {
    check(options, "timeout, onReply");
    const { timeout = 30_000, onReply } = options;
    let last;
    await this.call("request", { topicName, message, timeout }, {
      once: true,
      timeout: timeout + ANSWER_GRACE_MS,
      onReply(data) {
        last = data;
        onReply?.(data);
      },
    });
    return last;
  }

  async publish(topicName, message, options = {}) {
    check(options, "ack, messageId, event, key, ttl, timeout, readers, encoding, headers, except");
    const isBinary = ArrayBuffer.isView(message) || message instanceof ArrayBuffer || message instanceof Blob;
    if (isBinary) throw invalid('Use encoding: "base64" for bytes.');
    const { timeout = PUBLISH_LIMIT_MS, ...given } = options;
    const attributes = { topicName, message, ack: "accepted", messageId: randomId(), ...given };
    try {
      return await this.call("publish", attributes, { silent: attributes.ack === "none", timeout });
    } catch ({ code, message }) {
      throw new RoostError(code, message, attributes.messageId);
    }
  }

  async createTopic(topicName, given = {}) {
    check(given, "existOk, kind, durability, retention, permission, owner");
    const { existOk, ...options } = given;
    try {
      return await this.call("create-topic", { topicName, ...options }, { once: !existOk });
    } catch (error) {
      if (!existOk || error.code !== "TOPIC_EXISTS") throw error;
      return { topicName, created: false };
    }
  }

  destroyTopic(topicName) {
    return this.call("destroy-topic", { topicName }, ONCE);
  }

  async listTopics(options) {
    check(options, "filter, limit, after");
    return this.call("list-topic", options);
  }

  getTopic(topicName) {
    return this.call("get-topic", { topicName });
  }

  async history(topicName, options = {}) {
    check(options, "since, until, before, limit");
    const { before } = options;
    return this.call("history", { topicName, ...options, before: before?.id ?? before });
  }

  presence(topicName) {
    return this.call("presence", { topicName });
  }

  async setPresence(topic, state) {
    // A disconnect is harmless, because the client sends the state again after reconnecting.
    await this.#driver.ask("setPresence", topic, state).catch((error) => {
      if (error.code !== "DISCONNECTED") throw error;
    });
  }

  async ping() {
    const start = clock();
    await this.call("ping", {}, ONCE);
    return clock() - start;
  }

  call(method, attributes = {}, options = {}) {
    return this.#driver.ask("request", method, attributes, options);
  }

  close() {
    this.#driver.step("close");
  }
}

/** Connects a state machine to WebSockets, timers and promises. */
function createDriver({ token, WebSocket = globalThis.WebSocket, ...options }) {
  const machine = createMachine({ random: Math.random, ...options });
  const listeners = new Set(); // [name, function]
  let attempt; // identifies the current connection, from fetching its token until disconnecting
  let socket;
  let timer;
  let isActing = false;

  /** Passes an input to the machine and runs its effects. If a listener calls this, the new effects are queued. */
  const step = (input, ...values) => {
    machine.step(clock(), input, ...values);
    if (isActing) return;
    isActing = true;
    try {
      for (let effect; (effect = machine.effects.shift()); ) {
        const [name, ...values] = effect;
        effects[name](...values);
      }
    } finally {
      isActing = false;
    }
    clearTimeout(timer);
    const wait = machine.deadline - clock();
    if (wait < Infinity) timer = setTimeout(step, wait); // a closed client has no timer, so Node can exit
  };

  const ask = (input, ...values) => new Promise((resolve, reject) => step(input, { resolve, reject }, ...values));

  /** Returns a function that sends an ack or a reply. Their ids are valid only on the current connection. */
  const answerer = (method) => {
    const own = attempt;
    return async (attributes) => {
      if (attempt !== own) throw endedBefore(method);
      return ask("request", method, attributes, { isOwn: true });
    };
  };

  const effects = {
    async connect(url) {
      const own = (attempt = {});
      const stepOwn = (...input) => attempt === own && step(...input);
      let meaning = "AUTH_FAILED: no token: "; // the prefix for an error caught below
      try {
        const fetched = await fetchToken();
        meaning = "";
        const load = () => import(/* webpackIgnore: true */ /* @vite-ignore */ NODE_SOCKETS).catch((error) => error);
        WebSocket ??= (await load()).default;
        if (!WebSocket) {
          return stepOwn("close", new RoostError("NOT_SUPPORTED", "No WebSocket: run npm install ws"));
        }
        if (attempt !== own) return;
        step("dialing");
        socket = new WebSocket(url);
        // The WebSocket of Node 22 has no close event if it cannot connect.
        socket.onerror = () => stepOwn("closed", 1006);
        socket.onopen = () => {
          socket.onerror = () => {}; // a close event follows, with the code
          stepOwn("opened", machine.canRenew ? fetched : token); // a fixed token may have changed meanwhile
        };
        socket.onmessage = ({ data }) => stepOwn("received", data);
        socket.onclose = ({ code, reason }) => stepOwn("closed", code, reason);
      } catch (error) {
        if (!meaning) effects.emit("error", error); // the machine reports token errors
        stepOwn("closed", 1006, meaning + wordsOf(error));
      }
    },
    // Does not wait for the close event, which can take minutes on a half-open socket.
    disconnect() {
      attempt = undefined;
      socket?.close();
    },
    // If the socket has just closed, skip the send. The machine keeps the request until the close event arrives.
    send: (text) => socket?.readyState === 1 && socket.send(text),
    renew: () => guard(async () => step("authenticate", await fetchToken())),
    settle: (call, error, value) => (error ? call.reject(error) : call.resolve(value)),
    reply: (request, data) => guard(() => request?.onReply?.(data)),
    tell(subscription, name, value) {
      if (subscription.isEnded && name !== "onEnd") return; // another listener has just ended it
      guard(async () => {
        const acknowledge = value.ackId && answerer("ack");
        await subscription.options[name]?.(value, subscription);
        await acknowledge?.({ ackId: value.ackId });
      });
    },
    respond({ options }, { replyTo, data, ...request }) {
      const send = answerer("reply");
      const reply = (answer) => send({ replyTo, ...answer });
      request.reply = (message) => reply({ message, done: false });
      guard(async () => {
        try {
          await reply({ message: await options.onRequest(data, request) });
        } catch (error) {
          effects.emit("error", error);
          await reply({ error: wordsOf(error).slice(0, FAILURE_LIMIT) }).catch(() => {}); // one report is enough
        }
      });
    },
    emit(name, value) {
      let isHeard = name !== "error";
      for (const [wanted, listener] of listeners) {
        if (wanted === name) isHeard = guard(() => listener(value), name);
      }
      if (!isHeard) console.error(value);
    },
  };

  const fetchToken = () => (machine.canRenew ? token() : token);

  /** Calls application code, which may be asynchronous. Catches its errors and reports them. */
  const guard = async (call, during) => {
    try {
      await call();
    } catch (error) {
      if (during === "error") console.error(error);
      else effects.emit("error", error);
    }
  };

  const keepToken = (given) => {
    token = given;
    machine.canRenew = isFunction(token);
  };

  keepToken(token);
  queueMicrotask(step);
  return {
    machine,
    listeners,
    step,
    ask,
    setToken(given) {
      keepToken(given);
      if (machine.canRenew && machine.state !== "unauthorized") effects.renew();
      else step("authenticate", token);
    },
  };
}

/** Throws on unknown names, so that typos are not silently ignored. */
function check(given = {}, known) {
  if (typeof given !== "object") throw invalid("Options must be an object.");
  for (const name in given) {
    if (!known.split(", ").includes(name)) throw invalid(`"${name}" is not one of: ${known}.`);
  }
}

const isFunction = (value) => typeof value === "function";

/** Returns the handler, or throws if it is missing. A worker without one would acknowledge jobs that nobody did. */
const checkHandler = (handler) => {
  if (isFunction(handler)) return handler;
  throw invalid("The handler must be a function.");
};

/** Returns monotonic time in milliseconds. */
const clock = () => performance.now();

/** Returns the message of a thrown value. */
const wordsOf = (error) => error?.message || String(error);

/** Returns a random id of more than 128 bits. Node 18 lacks `crypto`, and plain HTTP pages lack `randomUUID`. */
const randomId = () => [0, 0, 0].map(() => Math.random().toString(36).slice(2)).join("");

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
import { RoostError, disconnectedBefore, invalid, subscriptionEnded } from "./roost/error.js";
import { Subscriber, topicMatches } from "./roost/subscriber.js";
import { PUBLISH_TIMEOUT_MS, REQUEST_GRACE_MS, MAX_ERROR_LENGTH } from "./roost/limits.js";
import { createMachine } from "./roost/machine.js";

export { RoostError, topicMatches };

/** Options for calls that must not be resent after a disconnect. */
const ONCE = { once: true };
/** The bit of a permission mask that makes a topic public. */
const EVERYBODY_READS = 2;
/** The WebSocket package for Node before version 22. The name is in a constant, so that bundlers ignore the import. */
const WS_PACKAGE = "ws";

export class Subscription extends Subscriber {
  #roost;

  constructor(roost, topic, options) {
    super(String(topic), options);
    this.#roost = roost;
  }

  unsubscribe() {
    return this.#roost.unsubscribe(this);
  }

  async setPresence(state) {
    await this.#clientUnlessEnded().setPresence(this.topic, state);
  }

  async typing(typing = true) {
    await this.#clientUnlessEnded().call("typing", { topicName: this.topic, typing }, ONCE);
  }

  #clientUnlessEnded() {
    if (this.isEnded) throw subscriptionEnded();
    return this.#roost;
  }
}

export class Roost {
  #driver;

  constructor(nodesOrOptions = {}, moreOptions) {
    // A string or an array has a length, and contains node addresses.
    const options = nodesOrOptions.length === undefined ? nodesOrOptions : { ...moreOptions, nodes: nodesOrOptions };
    validateNames(options, "nodes, token, WebSocket, discover, timeout, outboxLimit, random");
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
    validateNames({ [name]: listener }, "state, connected, disconnected, gap, expiring, error");
    const entry = [name, validateHandler(listener)];
    this.#driver.listeners.add(entry);
    return () => this.#driver.listeners.delete(entry);
  }

  setNodes(nodes) {
    this.#driver.step("setNodes", nodes);
  }

  setToken(token) {
    this.#driver.setToken(token);
  }

  async subscribe(topics, handlerOrOptions = {}, moreOptions) {
    const options = isFunction(handlerOrOptions) ? { ...moreOptions, onEvent: handlerOrOptions } : handlerOrOptions;
    validateNames(
      options,
      "since, filters, onEvent, onGap, onPresence, onTyping, onEnd, timeout, onRequest, group, ack, ackTimeout",
    );
    if (!Array.isArray(topics)) return this.#driver.call("subscribe", new Subscription(this, topics, options));
    return Promise.all(topics.map((topic) => {
      const cursor = new Map(Object.entries(options.since ?? {})).get(topic); // `since` may have a cursor per topic
      return this.subscribe(topic, Object(cursor) === cursor ? { ...options, since: cursor } : options);
    }));
  }

  unsubscribe(subscription) {
    return this.#driver.call("unsubscribe", subscription);
  }

  async consume(topic, group, onEvent, options) {
    return this.subscribe(topic, validateHandler(onEvent), { group, ack: true, ...options });
  }

  async respond(topic, onRequest) {
    return this.subscribe(topic, { onRequest: validateHandler(onRequest) });
  }

  async request(topicName, message, options = {}) {
    validateNames(options, "timeout, onReply");
    const { timeout = 30_000, onReply } = options;
    let last;
    await this.call("request", { topicName, message, timeout }, {
      once: true,
      timeout: timeout + REQUEST_GRACE_MS,
      onReply(data) {
        last = data;
        onReply?.(data);
      },
    });
    return last;
  }

  async publish(topicName, message, options = {}) {
    validateNames(options, "ack, messageId, event, key, ttl, timeout, readers, encoding, headers, except");
    const isBinary = ArrayBuffer.isView(message) || message instanceof ArrayBuffer || message instanceof Blob;
    if (isBinary) throw invalid('Use encoding: "base64" for bytes.');
    const { timeout = PUBLISH_TIMEOUT_MS, ...otherOptions } = options;
    const attributes = { topicName, message, ack: "accepted", messageId: randomId(), ...otherOptions };
    try {
      return await this.call("publish", attributes, { isFireAndForget: attributes.ack === "none", timeout });
    } catch ({ code, message }) {
      throw new RoostError(code, message, attributes.messageId);
    }
  }

  async createTopic(topicName, options = {}) {
    validateNames(options, "existOk, kind, durability, retention, permission, owner");
    const { existOk, ...settings } = options;
    try {
      return await this.call("create-topic", { topicName, ...settings }, { once: !existOk });
    } catch (error) {
      if (!existOk || error.code !== "TOPIC_EXISTS") throw error;
      // A caller who asks for a private topic must not get a more public one, or another user's.
      if (!((settings.permission ?? EVERYBODY_READS) & EVERYBODY_READS)) {
        const { owner, permission } = await this.call("get-topic-permission", { topicName });
        if (owner !== (settings.owner ?? this.session?.user) || permission & ~settings.permission) throw error;
      }
      return { topicName, created: false };
    }
  }

  destroyTopic(topicName) {
    return this.call("destroy-topic", { topicName }, ONCE);
  }

  async listTopics(options) {
    validateNames(options, "filter, limit, after");
    return this.call("list-topic", options);
  }

  getTopic(topicName) {
    return this.call("get-topic", { topicName });
  }

  async history(topicName, options = {}) {
    validateNames(options, "since, until, before, limit");
    const { before } = options;
    return this.call("history", { topicName, ...options, before: before?.id ?? before });
  }

  presence(topicName) {
    return this.call("presence", { topicName });
  }

  async setPresence(topic, state) {
    // A disconnect is harmless, because the client sends the state again after reconnecting.
    await this.#driver.call("setPresence", topic, state).catch((error) => {
      if (error.code !== "DISCONNECTED") throw error;
    });
  }

  async ping() {
    const start = clock();
    await this.call("ping", {}, ONCE);
    return clock() - start;
  }

  call(method, attributes = {}, options = {}) {
    return this.#driver.call("request", method, attributes, options);
  }

  close() {
    this.#driver.step("close");
  }
}

/** Connects a state machine to WebSockets, timers and promises. */
function createDriver({ token, WebSocket = globalThis.WebSocket, ...options }) {
  const machine = createMachine({ random: Math.random, ...options });
  const listeners = new Set(); // [name, function]
  let attempt; // identifies the current connection; set before the token is fetched, and cleared on disconnect
  let socket;
  let timer;
  let isRunningEffects = false;

  /**
   * Passes an input to the machine, and runs the resulting effects. A nested call, for example from a listener, only
   * queues its effects.
   */
  const step = (input, ...values) => {
    machine.step(clock(), input, ...values);
    if (isRunningEffects) return;
    isRunningEffects = true;
    try {
      for (let effect; (effect = machine.effects.shift()); ) {
        const [name, ...values] = effect;
        effects[name](...values);
      }
    } finally {
      isRunningEffects = false;
    }
    clearTimeout(timer);
    const wait = machine.deadline - clock();
    if (wait < Infinity) timer = setTimeout(step, wait); // a closed client has no timer, so Node can exit
  };

  const call = (input, ...values) => new Promise((resolve, reject) => step(input, { resolve, reject }, ...values));

  /**
   * Returns a function that sends an ack or a reply. The function fails after a reconnect, because the id of a delivery
   * or request is valid only on the connection that received it.
   */
  const bindToConnection = (method) => {
    const thisAttempt = attempt;
    return async (attributes) => {
      if (attempt !== thisAttempt) throw disconnectedBefore(method);
      return call("request", method, attributes, { isInternal: true });
    };
  };

  const effects = {
    async connect(url) {
      const thisAttempt = (attempt = {});
      const stepIfCurrent = (...input) => attempt === thisAttempt && step(...input);
      let reasonPrefix = "AUTH_FAILED: no token: "; // starts the close reason if the next call throws
      try {
        const fetched = await fetchToken();
        reasonPrefix = "";
        const load = () => import(/* webpackIgnore: true */ /* @vite-ignore */ WS_PACKAGE).catch((error) => error);
        WebSocket ??= (await load()).default;
        if (!WebSocket) {
          return stepIfCurrent("close", new RoostError("NOT_SUPPORTED", "No WebSocket: run npm install ws"));
        }
        if (attempt !== thisAttempt) return;
        step("dialing");
        socket = new WebSocket(url);
        // In Node 22, a WebSocket that cannot connect emits only an error event, and no close event.
        socket.onerror = () => stepIfCurrent("closed", 1006);
        socket.onopen = () => {
          socket.onerror = () => {}; // a close event follows, with the code
          stepIfCurrent("opened", machine.canRenew ? fetched : token); // a fixed token may have changed meanwhile
        };
        socket.onmessage = ({ data }) => stepIfCurrent("received", data);
        socket.onclose = ({ code, reason }) => stepIfCurrent("closed", code, reason);
      } catch (error) {
        if (!reasonPrefix) effects.emit("error", error); // the machine reports token errors
        stepIfCurrent("closed", 1006, reasonPrefix + messageOf(error));
      }
    },
    // Does not wait for the close event, which can take minutes on a half-open socket.
    disconnect() {
      attempt = undefined;
      socket?.close();
    },
    // If the socket has just closed, skip the send. The machine keeps the request until the close event arrives.
    send: (text) => socket?.readyState === 1 && socket.send(text),
    renewToken: () => runCallback(async () => step("authenticate", await fetchToken())),
    completeCall: (call, error, value) => (error ? call.reject(error) : call.resolve(value)),
    reply: (request, data) => runCallback(() => request?.onReply?.(data)),
    deliver(subscription, name, value) {
      if (subscription.isEnded && name !== "onEnd") return; // another listener has just unsubscribed
      runCallback(async () => {
        const acknowledge = value.ackId && bindToConnection("ack");
        await subscription.options[name]?.(value, subscription);
        await acknowledge?.({ ackId: value.ackId });
      });
    },
    respond({ options }, { replyTo, data, ...request }) {
      const send = bindToConnection("reply");
      const reply = (answer) => send({ replyTo, ...answer });
      request.reply = (message) => reply({ message, done: false });
      runCallback(async () => {
        try {
          await reply({ message: await options.onRequest(data, request) });
        } catch (error) {
          effects.emit("error", error);
          await reply({ error: messageOf(error).slice(0, MAX_ERROR_LENGTH) }).catch(() => {}); // already reported
        }
      });
    },
    emit(name, value) {
      let isReported = name !== "error";
      for (const [eventName, listener] of listeners) {
        if (eventName === name) isReported = runCallback(() => listener(value), name);
      }
      if (!isReported) console.error(value);
    },
  };

  const fetchToken = () => (machine.canRenew ? token() : token);

  /** Calls application code, which may be asynchronous. Catches its errors and reports them. */
  const runCallback = async (callback, eventName) => {
    try {
      await callback();
    } catch (error) {
      if (eventName === "error") console.error(error);
      else effects.emit("error", error);
    }
  };

  const storeToken = (newToken) => {
    token = newToken;
    machine.canRenew = isFunction(token);
  };

  storeToken(token);
  queueMicrotask(step);
  return {
    machine,
    listeners,
    step,
    call,
    setToken(newToken) {
      storeToken(newToken);
      if (machine.canRenew && machine.state !== "unauthorized") effects.renewToken();
      else step("authenticate", token);
    },
  };
}

/** Throws on unknown names, so that typos are not silently ignored. */
function validateNames(options = {}, known) {
  if (typeof options !== "object") throw invalid("Options must be an object.");
  for (const name in options) {
    if (!known.split(", ").includes(name)) throw invalid(`"${name}" is not one of: ${known}.`);
  }
}

const isFunction = (value) => typeof value === "function";

/**
 * Returns the handler, or throws if it is missing. Without a handler, `consume` would acknowledge unprocessed messages.
 */
const validateHandler = (handler) => {
  if (isFunction(handler)) return handler;
  throw invalid("The handler must be a function.");
};

/** Returns monotonic time in milliseconds. */
const clock = () => performance.now();

/** Returns the message of a thrown value. */
const messageOf = (error) => error?.message || String(error);

/**
 * Returns a random id of more than 128 bits. It does not use `crypto.randomUUID`, which is missing in Node 18 and on
 * pages without HTTPS.
 */
const randomId = () => [0, 0, 0].map(() => Math.random().toString(36).slice(2)).join("");

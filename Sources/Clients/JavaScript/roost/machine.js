import { endpointUrl, memberUrls } from "./addresses.js";
import { RoostError, commaError, disconnectedBefore, subscriptionEnded } from "./error.js";
import {
  BASE_RECONNECT_DELAY_MS, MAX_RECONNECT_DELAY_MS, CONNECT_TIMEOUT_MS, DISCOVERED_CONNECT_TIMEOUT_MS, PING_INTERVAL_MS,
  BACKOFF_RESET_AFTER_MS, MIN_RENEWAL_INTERVAL_MS, DISCOVERY_INTERVAL_MS, TIMEOUT_CHECK_INTERVAL_MS,
  MAX_PREVIOUS_SESSIONS,
} from "./limits.js";
import { createOutbox, hasNoAttemptsLeft } from "./outbox.js";
import { dropOldest } from "./subscriber.js";
import { createSubscriptions } from "./subscriptions.js";

/**
 * The state machine of a client, with no sockets, clock or randomness of its own.
 *
 * `step(now, input, ...arguments)` is the only entry point. `input` is the name of a method of `inputs`. After each
 * step, `effects` lists what the driver in roost.js must do, in order. An effect has the form `[name, ...arguments]`.
 * `deadline` says when to call `step` again.
 *
 * | effect | what the driver does |
 * |---|---|
 * | `connect`, url | fetches a token, inputs `dialing`, and opens a WebSocket; then inputs `opened` or `closed` |
 * | `disconnect` | closes the socket, and ignores its remaining events |
 * | `send`, text | sends the text to the node |
 * | `renewToken` | fetches a token, then inputs `authenticate` |
 * | `completeCall`, call, error, value | resolves or rejects the promise of a call |
 * | `reply`, request, data | delivers a part of the reply to a request |
 * | `deliver`, subscriber, name, value | calls the callback `name`, and then sends an ack if the message needs one |
 * | `respond`, subscriber, frame | calls a responder with a request |
 * | `emit`, name, value | calls the client's listeners |
 */
export function createMachine(options) {
  const { random, timeout = 30_000, outboxLimit = 10_000, discover = true } = options;
  let { nodes, canRenew } = options; // `nodes`: the configured addresses, then the discovered ones
  const effects = [];
  const timers = new Map(); // callback → time at which it is due
  const outbox = createOutbox();
  const pendingSubscribes = new Set(); // subscribers whose `subscribe` has not returned yet
  const previousSessions = new Set(); // the ids of this client's previous sessions
  /** `connecting`, `connected`, `unauthorized` (the client waits for another token), or `closed`. */
  let state = "connecting";
  let session = null; // the session's data from the node; null if there is no session
  let stopError; // if set, every call fails with this error
  let now = 0;
  let failures = 0;
  let configuredCount; // how many addresses in `nodes` are configured, not discovered
  let nodeIndex; // the index of the current node in `nodes`
  let url; // the address of the current node, even if `nodes` has changed
  let connectedAt;
  let renewedAt = -Infinity;
  let isOpen = false;
  let isAuthenticating = false;
  let isAwaitingPong = false;

  const addEffect = (...effect) => effects.push(effect);
  const emit = (name, value) => addEffect("emit", name, value);
  const completeCall = (call, error, value) => addEffect("completeCall", call, error, value);
  const deliver = (subscriber, name, value) => addEffect("deliver", subscriber, name, value);
  const reportError = (error) => emit("error", error);
  const setTimer = (milliseconds, timer) => timers.set(timer, now + milliseconds);
  const isConnected = () => state === "connected";
  /** Whether no calls are waiting. */
  const isIdle = () => !outbox.size && !pendingSubscribes.size;

  /** Sends an internal request. It is not resent after a reconnect. */
  const sendInternal = (method, attributes, done = () => {}, failedAttempts = 0) => {
    outbox.add({ method, attributes, failedAttempts, done, isInternal: true, deadline: now + timeout });
  };

  const replaceNodes = (addresses) => {
    nodes = [...new Set(addresses)];
    nodeIndex = Math.max(0, nodes.indexOf(url));
  };

  /** The part of the machine that subscriptions.js can use. */
  const context = {
    addEffect,
    deliver,
    sendInternal,
    reportError,
    isConnected,
    previousSessions,
    pendingSubscribes,
    now: () => now,
    /** Resolves the `subscribe` call of a subscription that is now active. */
    resolveSubscribe(subscriber) {
      if (pendingSubscribes.delete(subscriber)) completeCall(subscriber.call, undefined, subscriber);
    },
    /** Reports to the application that a subscriber has ended. `error` is undefined if the application unsubscribed. */
    reportEnd(subscriber, error) {
      if (pendingSubscribes.delete(subscriber)) completeCall(subscriber.call, error ?? subscriptionEnded());
      else if (error && subscriber.options.onEnd) deliver(subscriber, "onEnd", error);
      else if (error) reportError(error);
    },
  };
  const subscriptions = createSubscriptions(context);

  const inputs = {
    setNodes(addresses) {
      replaceNodes([addresses?.length ? addresses : ""].flat().map(endpointUrl));
      configuredCount = nodes.length;
    },

    /** Enqueues a request. The effect `completeCall` later delivers the result to `call`. */
    request(call, method, attributes, { timeout: callTimeout = timeout, ...options } = {}) {
      const done = (error, value) => completeCall(call, error, value);
      const isFull = outbox.size >= outboxLimit;
      const error = stopError ?? commaError(attributes?.topicName)
        ?? (isFull && new RoostError("OUTBOX_FULL", `${outboxLimit} calls are already waiting.`));
      if (error) done(error);
      else outbox.add({ method, attributes, deadline: now + callTimeout, done, ...options });
    },

    subscribe(call, subscriber) {
      Object.assign(subscriber, { call, deadline: now + (subscriber.options.timeout ?? timeout) });
      pendingSubscribes.add(subscriber);
      const error = stopError ?? commaError(subscriber.topic) ?? subscriptions.add(subscriber);
      if (error) context.reportEnd(subscriber, error);
    },

    unsubscribe(call, subscriber) {
      subscriptions.remove(subscriber);
      completeCall(call);
    },

    /** Sets this client's presence state in a topic, now and after each reconnect. */
    setPresence(call, topicName, state) {
      // If the subscription is not active yet, the state is sent later.
      if (subscriptions.storePresence(topicName, state)) completeCall(call);
      else inputs.request(call, "set-presence", { topicName, state }, { once: true });
    },

    /** Sends a new token. Reconnects if the client stopped because its token was refused. */
    authenticate(token) {
      if (state === "unauthorized") {
        stopError = undefined;
        setState("connecting");
        setTimer(0, connect);
      } else if (isOpen) {
        isAuthenticating = true;
        addEffect("send", JSON.stringify({ id: "auth", method: "auth", attributes: { token } }));
      }
    },

    close(error = new RoostError("CLOSED", "The client was closed.")) {
      stop("closed", error);
      subscriptions.endAll();
    },

    /**
     * Starts the connect timeout. The timeout starts only after the token has been fetched, because fetching it may
     * involve a slow login.
     */
    dialing() {
      setTimer(nodeIndex < configuredCount ? CONNECT_TIMEOUT_MS : DISCOVERED_CONNECT_TIMEOUT_MS, onConnectTimeout);
    },

    opened(token) {
      isOpen = true;
      if (token) inputs.authenticate(token);
    },

    received(text) {
      isAwaitingPong = false;
      setTimer(PING_INTERVAL_MS, checkHeartbeat);
      const frame = JSON.parse(text);
      (frames[frame.type] ?? subscriptions.frames[frame.type])?.(frame); // ignores unknown frame types
    },

    closed(code, reason = "") {
      if (stopError) return;
      const [authError] = /^AUTH_\w+/.exec(reason) ?? [];
      if (!authError || (authError === "AUTH_EXPIRED" && canRenew)) scheduleReconnect(code, reason);
      else unauthorized(new RoostError(authError, reason), code);
    },
  };

  const frames = {
    session({ data }) {
      session = data;
      startSession();
    },
    response({ id, ok, data, code, error: message }) {
      const error = ok ? undefined : new RoostError(code, message);
      if (id === "auth") authenticated(error, data);
      else if (id !== undefined) outbox.removeInFlight(id)?.done(error, data);
      else if (error) reportError(error);
    },
    event(frame) {
      if (frame.event === "reply" && !frame.partition) addEffect("reply", outbox.getInFlight(frame.id), frame.data);
      else subscriptions.onEvent(frame);
    },
    pong: () => outbox.removeOldestPing()?.done(),
    auth({ data }) {
      emit("expiring", { expiresAt: data.expires_at });
      if (canRenew) setTimer(Math.max(0, renewedAt + MIN_RENEWAL_INTERVAL_MS - now), renewToken);
    },
    error: ({ code, error }) => reportError(new RoostError(code, error)),
  };

  // Timers

  const connect = () => {
    url = nodes[nodeIndex];
    addEffect("connect", url);
  };

  const onConnectTimeout = () => {
    inputs.closed(1006, "connect timeout");
  };

  /**
   * Pings a node that has been silent, and disconnects if the node stays silent. This detects half-open connections,
   * which report no error.
   */
  const checkHeartbeat = () => {
    if (isAwaitingPong) return inputs.closed(1006, "ping timeout");
    isAwaitingPong = true;
    setTimer(PING_INTERVAL_MS, checkHeartbeat);
    addEffect("send", '{"method":"ping"}');
  };

  const renewToken = () => {
    renewedAt = now;
    addEffect("renewToken");
  };

  const checkTimeouts = () => {
    const cause = session ? "No reply from" : "Cannot connect to";
    failPending((each) => each.deadline <= now, new RoostError("TIMEOUT", `${cause} ${url}; the outcome is unknown.`));
    subscriptions.retryResumes();
  };

  const discoverNodes = () => {
    sendInternal("cluster", {}, (error, data) => {
      if (error) return;
      replaceNodes([...nodes.slice(0, configuredCount), ...memberUrls(data.members, url)]);
      setTimer(DISCOVERY_INTERVAL_MS, discoverNodes);
    });
  };

  // The session

  /** Resumes subscriptions and requests once the session has started and the node has accepted the token, if any. */
  const startSession = () => {
    if (isConnected() || !session || isAuthenticating) return;
    if (session.authenticateWithinMs) return unauthorized(new RoostError("AUTH_REQUIRED", "The node needs a token."));
    connectedAt = now;
    timers.delete(onConnectTimeout);
    setState("connected");
    emit("connected", { ...session, url });
    subscriptions.sendQueuedSubscribes();
    outbox.prioritizeInternal(); // resubscribe first, so that the client receives its own queued publishes
    if (discover) discoverNodes();
  };

  const authenticated = (error, data) => {
    isAuthenticating = false;
    if (error) return isConnected() ? reportError(error) : unauthorized(error);
    session = { ...session, authenticateWithinMs: undefined, ...data };
    startSession();
  };

  /**
   * Handles a token that was refused or could not be fetched. Pending calls fail. With a fixed token, the client then
   * waits for a new token. With a token function, the client reconnects and fetches another token.
   *
   * Code 1006 means that the token could not be fetched. If the client has been connected before, it treats this
   * failure as an outage, and pending calls keep waiting.
   */
  const unauthorized = (error, code) => {
    if (!canRenew) return stop("unauthorized", error);
    (code === 1006 && connectedAt >= 0 ? reportError : failAllPending)(error);
    scheduleReconnect(1008, error.code);
  };

  const stop = (nextState, error) => {
    if (state === "closed") return;
    stopError = error;
    failAllPending(error);
    endSession(nextState, 1000, error.code);
  };

  const failAllPending = (error) => {
    if (error.code !== "CLOSED") reportError(error);
    failPending(() => true, error);
  };

  /** Fails the waiting calls that match a condition. */
  const failPending = (condition, error) => {
    for (const request of outbox.remove(condition)) request.done(error);
    for (const subscriber of [...pendingSubscribes].filter(condition)) subscriptions.remove(subscriber, error);
  };

  /**
   * Disconnects, and schedules a connection to the next node. Uses the delay that the node requested, if any. Otherwise
   * uses exponential backoff with full jitter.
   */
  const scheduleReconnect = (code, reason) => {
    if (isConnected() && now - connectedAt > BACKOFF_RESET_AFTER_MS) failures = 0;
    const requestedDelay = code === 1012 || code === 1013 ? parseInt(reason, 10) : NaN;
    const maxDelay = Math.min(MAX_RECONNECT_DELAY_MS, BASE_RECONNECT_DELAY_MS * 2 ** failures);
    const delay = Math.min(MAX_RECONNECT_DELAY_MS, requestedDelay >= 0 ? requestedDelay : random() * maxDelay);
    failures += 1;
    // Forget a discovered address that did not answer, because it may be unreachable from this client.
    if (nodeIndex >= configuredCount && !session) nodes.splice(nodeIndex, 1);
    else nodeIndex += 1;
    nodeIndex %= nodes.length;
    endSession("connecting", code, reason, delay);
    setTimer(delay, connect);
  };

  const endSession = (nextState, code, reason, retryInMs) => {
    const node = session?.node;
    if (session) previousSessions.add(session.sessionId);
    dropOldest(previousSessions, MAX_PREVIOUS_SESSIONS);
    timers.clear();
    session = null;
    isOpen = isAuthenticating = false;
    addEffect("disconnect");
    setState(nextState);
    subscriptions.disconnected();
    const disconnectedError = disconnectedBefore(`reply (${code} ${reason})`);
    const tooLargeError = new RoostError("MESSAGE_TOO_LARGE", "The message is too large.");
    for (const { done, failedAttempts } of outbox.requeueInFlight(code, code === 1012 || reason.startsWith("AUTH_"))) {
      const isCause = hasNoAttemptsLeft(failedAttempts);
      if (isCause) failures = 0; // this request caused the disconnects, so the backoff starts again
      done(code === 1009 && isCause ? tooLargeError : disconnectedError, undefined, failedAttempts);
    }
    emit("disconnected", { code, reason, node, url, retryInMs });
  };

  const setState = (nextState) => {
    if (state !== nextState) emit("state", (state = nextState));
  };

  inputs.setNodes(nodes);
  timers.set(connect, 0);
  return {
    effects,
    get state() {
      return state;
    },
    get session() {
      return session;
    },
    get nodes() {
      return nodes;
    },
    get deadline() {
      return Math.min(...timers.values());
    },
    isIdle,
    get canRenew() {
      return canRenew;
    },
    set canRenew(value) {
      canRenew = value;
    },

    step(time, input, ...values) {
      now = time;
      for (const [timer, due] of [...timers]) {
        if (due > now || timers.get(timer) !== due) continue;
        timers.delete(timer);
        timer();
      }
      inputs[input]?.(...values);
      for (let request; isConnected() && (request = outbox.dequeue()); ) {
        addEffect("send", request.text);
        if (!request.id) request.done(); // a request without an id gets no response
      }
      const hasPendingWork = !isIdle() || (isConnected() && subscriptions.hasPendingRetries());
      if (hasPendingWork && !timers.has(checkTimeouts)) setTimer(TIMEOUT_CHECK_INTERVAL_MS, checkTimeouts);
    },
  };
}

import { addressOf, membersFrom } from "./addresses.js";
import { RoostError, endedBefore, subscriptionEnded } from "./error.js";
import { dropOldest } from "./follower.js";
import {
  BACK_OFF_BASE_MS, BACK_OFF_LIMIT_MS, CONNECT_LIMIT_MS, DISCOVERED_LIMIT_MS, SILENCE_LIMIT_MS, STABLE_MS,
  RENEWAL_MS, DISCOVERY_MS, SWEEP_MS, FORMER_LIMIT,
} from "./limits.js";
import { createOutbox, isGuilty } from "./outbox.js";
import { createSubscriptions } from "./subscriptions.js";

/**
 * The state machine of a client, with no sockets, clock or randomness of its own.
 *
 * `step(now, input, ...arguments)` is the only entry point. `inputs` has the names of the inputs. After each step,
 * `effects` lists what the shell must do, in order, as `[name, ...arguments]`. `deadline` says when to call `step`
 * again.
 *
 * | effect | what the shell does |
 * |---|---|
 * | `connect`, url | fetches a token, sends `dialing`, opens a WebSocket; then `opened` with the token, or `closed` |
 * | `disconnect` | closes the socket, and sends no more inputs for it |
 * | `send`, text | sends the text to the node |
 * | `renew` | fetches a token, then sends `authenticate` |
 * | `settle`, call, error, value | settles the promise of a call |
 * | `reply`, request, data | delivers a part of the reply to a request |
 * | `tell`, follower, option, value | calls one of a subscription's functions; acknowledges messages of queue groups |
 * | `respond`, follower, frame | calls a responder with a request |
 * | `emit`, name, value | calls the client's listeners |
 */
export function createMachine(options) {
  const { random, timeout = 30_000, outboxLimit = 10_000, discover = true } = options;
  let { nodes, canRenew } = options; // `nodes`: the caller's addresses, then the discovered ones
  const effects = [];
  const timers = new Map(); // function → when to call it
  const outbox = createOutbox();
  const unsettled = new Set(); // followers whose `subscribe` has not returned yet
  const former = new Set(); // the former connections of this client
  /** `connecting`, `connected`, `unauthorized` (the client waits for another token), or `closed`. */
  let state = "connecting";
  let session = null; // the session's data from the node; null if there is no session
  let refusal; // the error for all calls; undefined if calls are accepted
  let now = 0;
  let failures = 0;
  let given; // how many of `nodes` are the caller's
  let turn; // the index of the current node in `nodes`
  let url; // the address of the current node, even if `nodes` has changed
  let connectedAt;
  let renewedAt = -Infinity;
  let isOpen = false;
  let isAuthenticating = false;
  let isSilent = false;

  const act = (...effect) => effects.push(effect);
  const emit = (name, value) => act("emit", name, value);
  const fail = (error) => emit("error", error);
  const after = (milliseconds, timer) => timers.set(timer, now + milliseconds);
  const isConnected = () => state === "connected";
  /** Whether no calls are waiting. */
  const isIdle = () => !outbox.size && !unsettled.size;

  /** Sends an internal request. It is not resent after a reconnect. */
  const ask = (method, attributes, done = () => {}, strikes = 0) => {
    outbox.add({ method, attributes, strikes, done, isOwn: true, deadline: now + timeout });
  };

  const replaceNodes = (addresses) => {
    nodes = [...new Set(addresses)];
    turn = Math.max(0, nodes.indexOf(url));
  };

  /** The functions that the subscriptions use. */
  const connection = {
    act,
    ask,
    fail,
    isConnected,
    now: () => now,
    isFormer: (id) => former.has(id),
    isUnsettled: (follower) => unsettled.has(follower),
    /** Resolves the `subscribe` call of a subscription that is now active. */
    begun(follower) {
      if (unsettled.delete(follower)) act("settle", follower.call, undefined, follower);
    },
    /** Records that a subscription has ended. There is no `error` if the caller ended it. */
    ended(follower, error) {
      if (unsettled.delete(follower)) act("settle", follower.call, error ?? subscriptionEnded());
      else if (error && follower.options.onEnd) act("tell", follower, "onEnd", error);
      else if (error) fail(error);
    },
  };
  const subscriptions = createSubscriptions(connection);

  const inputs = {
    setNodes(addresses) {
      replaceNodes([addresses?.length ? addresses : ""].flat().map(addressOf));
      given = nodes.length;
    },

    /** Enqueues a request. The effect `settle` delivers the result for `call`. */
    request(call, method, attributes, { timeout: limit = timeout, ...options } = {}) {
      const done = (error, value) => act("settle", call, error, value);
      const isFull = outbox.size >= outboxLimit;
      const error = refusal ?? (isFull && new RoostError("OUTBOX_FULL", `${outboxLimit} calls are already waiting.`));
      if (error) done(error);
      else outbox.add({ method, attributes, deadline: now + limit, done, ...options });
    },

    subscribe(call, follower) {
      Object.assign(follower, { call, deadline: now + (follower.options.timeout ?? timeout) });
      unsettled.add(follower);
      const error = refusal ?? subscriptions.add(follower);
      if (error) connection.ended(follower, error);
    },

    unsubscribe(call, follower) {
      subscriptions.remove(follower);
      act("settle", call);
    },

    /** Sets this client's state in a topic's member list, now and again on each new node. */
    setPresence(call, topicName, state) {
      // If the subscription is not active yet, the state is sent later.
      if (subscriptions.keepPresence(topicName, state)) act("settle", call);
      else inputs.request(call, "set-presence", { topicName, state }, { once: true });
    },

    /** Sends a new token. Reconnects if the client stopped because its token was refused. */
    authenticate(token) {
      if (state === "unauthorized") {
        refusal = undefined;
        change("connecting");
        after(0, connect);
      } else if (isOpen) {
        isAuthenticating = true;
        act("send", JSON.stringify({ id: "auth", method: "auth", attributes: { token } }));
      }
    },

    close(error = new RoostError("CLOSED", "The client was closed.")) {
      stop("closed", error);
      subscriptions.close();
    },

    /** Starts the connect timeout. It excludes the time to fetch the token, because a user may be slow to log in. */
    dialing() {
      after(turn < given ? CONNECT_LIMIT_MS : DISCOVERED_LIMIT_MS, abandon);
    },

    opened(token) {
      isOpen = true;
      if (token) inputs.authenticate(token);
    },

    received(text) {
      isSilent = false;
      after(SILENCE_LIMIT_MS, silent);
      const frame = JSON.parse(text);
      (frames[frame.type] ?? subscriptions.frames[frame.type])?.(frame); // later versions send other types
    },

    closed(code, reason = "") {
      if (refusal) return;
      const [refused] = /^AUTH_\w+/.exec(reason) ?? [];
      if (refused && !(refused === "AUTH_EXPIRED" && canRenew)) unauthorized(new RoostError(refused, reason), code);
      else retry(code, reason);
    },
  };

  const frames = {
    session({ data }) {
      session = data;
      begin();
    },
    response({ id, ok, data, code, error: words }) {
      const error = ok ? undefined : new RoostError(code, words);
      if (id === "auth") authenticated(error, data);
      else if (id !== undefined) outbox.answered(id, error, data);
      else if (error) fail(error);
    },
    event(frame) {
      if (frame.event === "reply" && !frame.partition) act("reply", outbox.inFlight(frame.id), frame.data);
      else subscriptions.event(frame);
    },
    pong: () => outbox.pong(),
    auth({ data }) {
      emit("expiring", { expiresAt: data.expires_at });
      if (canRenew) after(Math.max(0, renewedAt + RENEWAL_MS - now), renew);
    },
    error: ({ code, error }) => fail(new RoostError(code, error)),
  };

  // Timers

  const connect = () => {
    url = nodes[turn];
    act("connect", url);
  };

  const abandon = () => {
    inputs.closed(1006, "connect timeout");
  };

  /**
   * Sends a ping to a silent node, and disconnects if there is still no answer. A half-open connection reports no
   * error.
   */
  const silent = () => {
    if (isSilent) return inputs.closed(1006, "ping timeout");
    isSilent = true;
    after(SILENCE_LIMIT_MS, silent);
    act("send", '{"method":"ping"}');
  };

  const renew = () => {
    renewedAt = now;
    act("renew");
  };

  const sweep = () => {
    const cause = session ? "No reply from" : "Cannot connect to";
    giveUp((each) => each.deadline <= now, new RoostError("TIMEOUT", `${cause} ${url}; the outcome is unknown.`));
    subscriptions.retry();
  };

  const findNodes = () => {
    ask("cluster", {}, (error, data) => {
      if (error) return;
      replaceNodes([...nodes.slice(0, given), ...membersFrom(data.members, url)]);
      after(DISCOVERY_MS, findNodes);
    });
  };

  // The session

  /** Resumes subscriptions and requests when there is a session and its token was accepted. */
  const begin = () => {
    if (isConnected() || !session || isAuthenticating) return;
    if (session.authenticateWithinMs) return unauthorized(new RoostError("AUTH_REQUIRED", "The node needs a token."));
    connectedAt = now;
    timers.delete(abandon);
    change("connected");
    emit("connected", { ...session, url });
    subscriptions.next();
    outbox.preferOwn(); // subscriptions then receive the messages that are published next
    if (discover) findNodes();
  };

  const authenticated = (error, data) => {
    isAuthenticating = false;
    if (error) return isConnected() ? fail(error) : unauthorized(error);
    session = { ...session, authenticateWithinMs: undefined, ...data };
    begin();
  };

  /**
   * Handles a refused token: waiting calls fail, and only another token helps.
   *
   * The code 1006 means that there was no token, so no node has refused it. If the client was connected before, this is
   * treated as an outage, and calls keep waiting.
   */
  const unauthorized = (error, code) => {
    if (!canRenew) return stop("unauthorized", error);
    (code === 1006 && connectedAt >= 0 ? fail : refuse)(error);
    retry(1008, error.code);
  };

  const stop = (next, error) => {
    if (state === "closed") return;
    refusal = error;
    refuse(error);
    endSession(next, 1000, error.code);
  };

  const refuse = (error) => {
    if (error.code !== "CLOSED") fail(error);
    giveUp(() => true, error);
  };

  /** Fails the waiting calls that match a condition. */
  const giveUp = (condition, error) => {
    for (const request of outbox.remove(condition)) request.done(error);
    for (const follower of [...unsettled].filter(condition)) subscriptions.remove(follower, error);
  };

  /**
   * Disconnects, and schedules a connection to the next node: after the delay that the node asked for, or else after a
   * random delay (full jitter).
   */
  const retry = (code, reason) => {
    if (isConnected() && now - connectedAt > STABLE_MS) failures = 0;
    const asked = code === 1012 || code === 1013 ? parseInt(reason, 10) : NaN;
    const bound = Math.min(BACK_OFF_LIMIT_MS, BACK_OFF_BASE_MS * 2 ** failures);
    const wait = Math.min(BACK_OFF_LIMIT_MS, asked >= 0 ? asked : random() * bound);
    failures += 1;
    // A discovered node that does not answer may be out of reach from here.
    if (turn >= given && !session) nodes.splice(turn, 1);
    else turn += 1;
    turn %= nodes.length;
    endSession("connecting", code, reason, wait);
    after(wait, connect);
  };

  const endSession = (next, code, reason, retryInMs) => {
    const node = session?.node;
    if (session) former.add(session.sessionId);
    dropOldest(former, FORMER_LIMIT);
    timers.clear();
    session = null;
    isOpen = isAuthenticating = false;
    act("disconnect");
    change(next);
    subscriptions.disconnected();
    const lost = endedBefore(`reply (${code} ${reason})`);
    const large = new RoostError("MESSAGE_TOO_LARGE", "The message is too large.");
    for (const { done, strikes } of outbox.disconnected(code, code === 1012 || reason.startsWith("AUTH_"))) {
      if (isGuilty(strikes)) failures = 0; // the nodes were not to blame
      done(code === 1009 && isGuilty(strikes) ? large : lost, undefined, strikes);
    }
    emit("disconnected", { code, reason, node, url, retryInMs });
  };

  const change = (next) => {
    if (state !== next) emit("state", (state = next));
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
      for (let request; isConnected() && (request = outbox.next()); ) {
        act("send", request.text);
        if (request.silent) request.done();
      }
      const waits = !isIdle() || (isConnected() && subscriptions.isWaiting());
      if (waits && !timers.has(sweep)) after(SWEEP_MS, sweep);
    },
  };
}

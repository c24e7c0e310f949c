import { invalid } from "./error.js";
import { MAX_IN_FLIGHT, MAX_DEPTH, ISOLATE_AFTER_ATTEMPTS, MAX_ATTEMPTS } from "./limits.js";

/** Close codes that report a client error: a protocol violation, or a frame with an invalid type, encoding or size. */
const CLIENT_ERROR_CODES = [1002, 1003, 1007, 1009];

/** Whether a request has failed so often that the client gives up on it. */
export const hasNoAttemptsLeft = (failedAttempts) => failedAttempts >= MAX_ATTEMPTS;

/** Whether the request must be the only request in flight. */
const isIsolated = (request) => request.failedAttempts >= ISOLATE_AFTER_ATTEMPTS;

/**
 * The queued and in-flight requests, in call order.
 *
 * One bad request could make every node close the connection. If the client kept resending it, no other request would
 * succeed. The client finds the bad request as follows:
 *
 * 1. When a connection drops, each request in flight counts one failed attempt.
 * 2. After `ISOLATE_AFTER_ATTEMPTS` failed attempts, a request is sent alone. From then on, only the bad request keeps
 *    failing.
 * 3. After `MAX_ATTEMPTS` failed attempts, the client gives up on the request.
 *
 * A close code that reports a client error shortens this search. All requests in flight go straight to step 2. A
 * request that was already sent alone goes straight to step 3.
 */
export function createOutbox() {
  let queued = [];
  const inFlight = new Map(); // id → request
  let lastId = 0;
  const inFlightList = () => [...inFlight.values()];

  /** Removes and returns the in-flight request with this id. */
  const removeInFlight = (id) => {
    const request = inFlight.get(id);
    inFlight.delete(id);
    return request;
  };

  /** Removes and returns the requests that match a condition. */
  const remove = (condition) => {
    const removed = new Set([...inFlightList(), ...queued].filter(condition));
    for (const { id } of removed) inFlight.delete(id);
    queued = queued.filter((each) => !removed.has(each));
    return removed;
  };

  return {
    remove,
    removeInFlight,

    get size() {
      return queued.length + inFlight.size;
    },

    /**
     * Adds a request: `{method, attributes, deadline, failedAttempts, done}`. It may also have these flags:
     *
     * - `once`: the request is never resent.
     * - `isInternal`: the request is valid only on the current connection, and fails when that connection closes.
     * - `isFireAndForget`: the node sends no response.
     */
    add(request) {
      const { method, attributes, isFireAndForget } = request;
      const id = isFireAndForget ? undefined : `${(lastId += 1)}`;
      try {
        queued.push({ failedAttempts: 0, isInternal: false, ...request, id, text: encode({ id, method, attributes }) });
      } catch (error) {
        request.done(error);
      }
    },

    /** Moves the internal requests to the front of the queue. */
    prioritizeInternal() {
      queued.sort((a, b) => b.isInternal - a.isInternal);
    },

    /** Removes and returns the next request, or returns undefined if none may be sent now. */
    dequeue() {
      const [request] = queued;
      const [oldest] = inFlight.values();
      if (!request || inFlight.size >= MAX_IN_FLIGHT) return undefined;
      if (oldest && (isIsolated(oldest) || isIsolated(request))) return undefined;
      queued.shift();
      if (request.id) inFlight.set(request.id, request);
      return request;
    },

    /** Returns the in-flight request with this id. */
    getInFlight: (id) => inFlight.get(id),

    /** Removes and returns the oldest in-flight ping. Pings are matched by order, because a `pong` has no id. */
    removeOldestPing: () => removeInFlight(inFlightList().find((each) => each.method === "ping")?.id),

    /**
     * Handles a disconnect. Moves the in-flight requests that can be resent to the front of the queue, in order.
     * Removes and returns the requests that must fail. An expected disconnect does not count as a failed attempt.
     */
    requeueInFlight(code, isExpected) {
      const interrupted = inFlightList();
      for (const request of interrupted) {
        if (!CLIENT_ERROR_CODES.includes(code)) request.failedAttempts += isExpected ? 0 : 1;
        else if (!isIsolated(request)) request.failedAttempts = ISOLATE_AFTER_ATTEMPTS;
        else if (interrupted.length === 1) request.failedAttempts = MAX_ATTEMPTS;
      }
      const failed = remove(
        (each) =>
          hasNoAttemptsLeft(each.failedAttempts) || each.isInternal || (each.once && interrupted.includes(each)),
      );
      queued.unshift(...inFlightList());
      inFlight.clear();
      return failed;
    },
  };
}

/**
 * Encodes a request. Throws if a node could not parse the request. The client must check this itself, because a node's
 * parse error does not say which request caused it.
 */
function encode(frame) {
  try {
    const text = JSON.stringify(frame);
    // JSON.stringify escapes a surrogate only if it is unpaired, so search for such an escape. The pattern skips
    // escaped backslashes, because "ud800" after an escaped backslash is normal text.
    if (/(^|[^\\])(\\\\)*\\ud[89a-f]/.test(text)) throw Error("A string has a lone surrogate.");
    if (text.length > MAX_DEPTH && !nestsWithin(frame, MAX_DEPTH)) {
      throw Error(`Nested over ${MAX_DEPTH - 2} levels deep.`);
    }
    return text;
  } catch ({ message }) {
    throw invalid(message);
  }
}

function nestsWithin(value, levels) {
  return Object(value) !== value || (levels > 0 && Object.values(value).every((each) => nestsWithin(each, levels - 1)));
}

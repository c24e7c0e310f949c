import { invalid } from "./error.js";
import { WINDOW, DEPTH, SUSPECT, GUILTY } from "./limits.js";

/** Close codes for client errors: a protocol violation, or a message with a bad type, encoding or size. */
const BLAME = [1002, 1003, 1007, 1009];

/** Whether too many connections have ended while the request was in flight. */
export const isGuilty = (strikes) => strikes >= GUILTY;

/**
 * The requests that wait to be sent or answered, in the order of the calls.
 *
 * A single bad request could make every node close the connection, and block all other requests. To find it, every
 * request that is in flight when a connection ends gets a strike. If the close code blames the client, all of them
 * become suspects at once. Suspects are sent one at a time. So the bad request fails after a few connections, and the
 * others continue.
 */
export function createOutbox() {
  let queued = [];
  const sent = new Map(); // id → request
  let counter = 0;
  const inFlight = () => [...sent.values()];

  const answered = (id, error, data) => {
    const request = sent.get(id);
    if (sent.delete(id)) request.done(error, data);
  };

  /** Removes and returns the requests that match a condition. */
  const remove = (condition) => {
    const removed = new Set([...inFlight(), ...queued].filter(condition));
    for (const { id } of removed) sent.delete(id);
    queued = queued.filter((each) => !removed.has(each));
    return removed;
  };

  return {
    remove,

    get size() {
      return queued.length + sent.size;
    },

    /**
     * Adds a request: `{method, attributes, once, silent, isOwn, deadline, strikes, done}`. A request with `once` is
     * never sent a second time. A request with `isOwn` is from the client itself, and ends with the connection. A
     * request with `silent` gets no response.
     */
    add(request) {
      const { method, attributes, silent } = request;
      const id = silent ? undefined : `${(counter += 1)}`;
      try {
        queued.push({ strikes: 0, isOwn: false, ...request, id, text: encode({ id, method, attributes }) });
      } catch (error) {
        request.done(error);
      }
    },

    /** Moves the client's own requests to the front. */
    preferOwn() {
      queued.sort((a, b) => b.isOwn - a.isOwn);
    },

    /** Removes and returns the next request, or returns undefined if none may be sent now. */
    next() {
      const [request] = queued;
      const [flying] = sent.values();
      if (!request || sent.size >= WINDOW) return undefined;
      if (flying && Math.max(flying.strikes, request.strikes) >= SUSPECT) return undefined;
      queued.shift();
      if (request.id) sent.set(request.id, request);
      return request;
    },

    /** Returns the request in flight that a response belongs to. */
    inFlight: (id) => sent.get(id),

    answered,

    /** Handles a `pong`. It has no id, and belongs to the oldest ping. */
    pong: () => answered(inFlight().find((each) => each.method === "ping")?.id),

    /**
     * Handles the end of a connection. Requests that may be sent again return to the front of the queue, in order. The
     * others are returned. If the end was expected, there are no strikes.
     */
    disconnected(code, isExpected) {
      const flying = inFlight();
      for (const request of flying) {
        const isAlone = flying.length === 1 && request.strikes >= SUSPECT;
        if (BLAME.includes(code)) request.strikes = isAlone ? GUILTY : Math.max(SUSPECT, request.strikes);
        else if (!isExpected) request.strikes += 1;
      }
      const over = remove((each) => isGuilty(each.strikes) || each.isOwn || (each.once && flying.includes(each)));
      queued.unshift(...inFlight());
      sent.clear();
      return over;
    },
  };
}

/** Encodes a request. Throws if a node could not parse it, because the node's error would have no request id. */
function encode(frame) {
  try {
    const text = JSON.stringify(frame);
    // JSON.stringify writes only lone surrogates in this form. After an escaped backslash, "ud800" is normal text.
    if (/(^|[^\\])(\\\\)*\\ud[89a-f]/.test(text)) throw Error("A string has a lone surrogate.");
    if (text.length > DEPTH && !nestsWithin(frame, DEPTH)) throw Error(`Nested over ${DEPTH - 2} levels deep.`);
    return text;
  } catch ({ message }) {
    throw invalid(message);
  }
}

function nestsWithin(value, levels) {
  return Object(value) !== value || (levels > 0 && Object.values(value).every((each) => nestsWithin(each, levels - 1)));
}

/** Messages with the same publisher and `messageId` count as duplicates within this many milliseconds. */
const REPEAT_WINDOW_MS = 300_000;
/** The maximum number of message ids to remember. The oldest is dropped first. */
const REPEAT_LIMIT = 10_000;

/** How long other nodes may take to learn that a topic was deleted, in milliseconds. */
const SPREAD_MS = 60_000;

/** A special offset that marks a partition as fully read, along with those from earlier runs of its node. */
const COMPLETE = Number.MAX_SAFE_INTEGER;

const { entries, fromEntries, hasOwn, keys } = Object;

/** Whether marking `last` as complete also covers `partition`: both have the same node, and `last` is not older. */
function isWithin(partition, last) {
  if (partition === last) return true;
  const [a, b] = [partition, last].map((name) => /^([\w-]{22})(\.\d+)$/.exec(name) ?? []);
  if (!a[2] || a[2] !== b[2]) return false;
  // The first 8 bytes identify the node, and the other 8 bytes identify the run.
  const [run, lastRun] = [a, b].map((found) => atob(found[1].replaceAll("-", "+").replaceAll("_", "/")));
  return run.slice(0, 8) === lastRun.slice(0, 8) && run <= lastRun;
}

/** Returns the last read offset of a partition, or 0 if there is none. */
export function offsetIn(place, partition) {
  if (partition in place) return place[partition];
  return keys(place).some((last) => place[last] === COMPLETE && isWithin(partition, last)) ? COMPLETE : 0;
}

/** Returns the entries of a cursor that also stand for all earlier runs of a node. */
const completeOf = (cursor) => fromEntries(entries(cursor).filter(([, offset]) => offset === COMPLETE));

export const isWildcard = (topic) => /[+#]/.test(topic);

/** Whether a filter matches a topic. `+` matches one level, and a final `#` matches all remaining levels. */
export function topicMatches(filter, topic) {
  if (filter === topic) return true;
  if (!isWildcard(filter) || (topic[0] === "$" && filter[0] !== "$")) return false;
  const levels = topic.split("/");
  const wanted = filter.split("/");
  const hasRest = wanted.at(-1) === "#" && wanted.pop();
  const isLong = hasRest ? levels.length >= wanted.length : levels.length === wanted.length;
  return isLong && wanted.every((level, i) => level === "+" || level === levels[i]);
}

/** One subscription of the caller. Remembers the position, and decides which arriving messages are new. */
export class Follower {
  /** Whether the current node delivers messages to this subscription. */
  live = false;
  isEnded = false;
  /** Whether there is a position to resume from. */
  started = false;
  /** Whether no messages were lost when the subscription last started or resumed, and how many were lost. */
  recovered = true;
  missed = 0;
  places = new Map(); // topic → {partition: offset}
  #recent = new Map(); // topic, user, messageId and content → time of the message
  /**
   * The received copies of each message: a key as in `#recent` → [time, {partition: offset}]. All subscriptions of the
   * client share this map, including those that have ended.
   */
  copies = new Map();
  #tables = new Set(); // the topics that are tables
  #lost = []; // deleted topics, when they were deleted, and their partitions

  constructor(topic, options) {
    this.topic = topic;
    this.options = options;
  }

  /**
   * The position after the last event, including an event that is being handled. To continue there, pass it as `since`.
   */
  get cursor() {
    if (!isWildcard(this.topic)) return { ...this.place(this.topic) };
    return fromEntries([...this.places].map(([topic, place]) => [topic, { ...place }]));
  }

  place(topic) {
    if (!this.places.has(topic)) this.places.set(topic, {});
    return this.places.get(topic);
  }

  /** Advances to a node's cursor for one topic. Never moves back. */
  advance(topic, cursor) {
    const place = this.place(topic);
    for (const [partition, offset] of entries(cursor)) {
      if (offset <= offsetIn(place, partition)) continue;
      // This entry replaces those of all earlier runs, so positions stay small however often nodes restart.
      if (offset === COMPLETE) for (const each in place) if (isWithin(each, partition)) delete place[each];
      place[partition] = offset;
    }
  }

  /**
   * Applies the cursor with which a node starts or resumes the subscription.
   *
   * In a table, the cursor replaces the position. A node may lack versions of rows that another node has already sent.
   * It sends them again when it receives them.
   */
  start({ cursor, recovered = true, missed = 0 }) {
    for (const [topic, place] of entries(isWildcard(this.topic) ? cursor : { [this.topic]: cursor })) {
      if (this.#tables.has(topic)) this.places.delete(topic);
      // The node resumes from the earliest position of all overlapping subscriptions, so only the `COMPLETE` entries of
      // its cursor are valid for all of them.
      const isOwn = !this.started || this.#tables.has(topic);
      this.advance(topic, isOwn ? place : completeOf(place));
    }
    Object.assign(this, { started: true, recovered, missed });
  }

  /**
   * Records that a topic was deleted. Its position is kept until all nodes know of the deletion. Otherwise, a node that
   * still has the topic would send it again from the start.
   */
  lose(topic, now) {
    if (!this.places.has(topic)) return;
    this.#lost.push({ topic, time: now, partitions: keys(this.place(topic)) });
    while (now - this.#lost[0].time >= SPREAD_MS) {
      const { topic, partitions } = this.#lost.shift();
      const place = this.place(topic);
      for (const partition of partitions) delete place[partition];
      if (!keys(place).length) this.places.delete(topic);
    }
  }

  /** Advances past messages that will not arrive. Returns the part of the gap that is new, or `false`. */
  skip({ topic, partition, from, to, reason }) {
    const next = offsetIn(this.place(topic), partition) + 1;
    this.advance(topic, { [partition]: to });
    return to >= next && { topic, partition, from: Math.max(from, next), to, reason };
  }

  /** Advances past an event. Returns the gap before the event, if any, and whether to deliver the event. */
  take(event) {
    const { topic, partition, offset } = event;
    const place = this.place(topic);
    const next = offsetIn(place, partition) + 1;
    // For rows, the node decides which version is current, so offsets are not compared.
    const isRow = event.revision !== undefined;
    if (isRow) this.#tables.add(topic);
    else if (offset < next) return {};
    place[partition] = offset;
    const gap = !isRow && offset > next && { topic, partition, from: next, to: offset - 1, reason: "unannounced" };
    return { gap, isWanted: this.#wants(event) && (isRow || !this.#repeats(event)) };
  }

  /**
   * Whether an event matches this subscription's filters. The connection also receives events for other subscriptions
   * to the topic.
   */
  #wants({ event, data }) {
    return entries(this.options.filters ?? {}).every(([key, value]) =>
      key === "EventType" ? event === value : data && hasOwn(data, key) && isEqual(data[key], value));
  }

  /**
   * Whether the same message has already arrived from another partition.
   *
   * This happens if a node fails after it has delivered a message, but before another node has received it. The
   * publisher then sends the message again to another node, which cannot detect the repeat.
   */
  #repeats({ topic, partition, offset, user, messageId, timestamp, source, event, key, data }) {
    if (messageId === undefined) return false;
    const isOfNode = source === "" || user?.startsWith("$"); // nodes use unique ids
    const id = JSON.stringify([topic, user, messageId, isOfNode || digest(JSON.stringify([event, key, data]))]);
    const time = Date.parse(timestamp);
    const isNear = (other) => Math.abs(time - other) <= REPEAT_WINDOW_MS;
    if (isNear(this.#recent.get(id))) return true;
    // Another subscription may have received a copy before this one continued from its cursor.
    const [earlier, places] = this.copies.get(id) ?? [];
    const copies = isNear(earlier) ? places : {};
    const { since } = this.options;
    const start = Object(isWildcard(this.topic) ? since?.[topic] : since);
    if (keys(copies).some((each) => copies[each] <= offsetIn(start, each))) return true;
    remember(this.copies, id, [time, { ...copies, [partition]: offset }]);
    remember(this.#recent, id, time);
    return false;
  }
}

/** Stores an entry as the newest, and removes the oldest if there are too many. */
function remember(messages, id, value) {
  messages.delete(id);
  messages.set(id, value);
  dropOldest(messages, REPEAT_LIMIT);
}

/** Removes the oldest entry of a set or map that exceeds its limit. */
export function dropOldest(collection, limit) {
  const [oldest] = collection.keys();
  if (collection.size > limit) collection.delete(oldest);
}

/** Whether two JSON values are equal. */
export function isEqual(a, b) {
  if (a === b) return true;
  if (Object(a) !== a || Object(b) !== b || Array.isArray(a) !== Array.isArray(b)) return false;
  return keys(a).length === keys(b).length && keys(a).every((key) => hasOwn(b, key) && isEqual(a[key], b[key]));
}

/** Returns a 32-bit hash of a text (FNV-1a). */
function digest(text) {
  let hash = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  return hash;
}

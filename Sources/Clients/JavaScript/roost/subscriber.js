/** Messages with the same publisher and `messageId` count as duplicates within this many milliseconds. */
const DUPLICATE_WINDOW_MS = 300_000;
/** The maximum number of message ids to remember. The oldest is dropped first. */
const MAX_RECENT_MESSAGES = 10_000;

/**
 * How long the cursor of a deleted topic is kept, in milliseconds. Other nodes may need this long to learn of the
 * deletion.
 */
const DELETED_TOPIC_TTL_MS = 60_000;

/**
 * A special offset that marks a partition as fully read. A node starts a new partition after each restart. This offset
 * also marks all older partitions of the same node as fully read.
 */
const COMPLETE = Number.MAX_SAFE_INTEGER;

const { entries, fromEntries, hasOwn, keys } = Object;

/**
 * Whether a `COMPLETE` offset for `last` also applies to `partition`. It applies if the same node wrote both
 * partitions, and `partition` is not newer than `last`.
 */
function isCoveredBy(partition, last) {
  if (partition === last) return true;
  const [a, b] = [partition, last].map((name) => /^([\w-]{22})(\.\d+)$/.exec(name) ?? []);
  if (!a[2] || a[2] !== b[2]) return false;
  // A name starts with 16 bytes in base64: 8 bytes of node id, and 8 bytes that increase with each restart.
  const [run, lastRun] = [a, b].map((found) => atob(found[1].replaceAll("-", "+").replaceAll("_", "/")));
  return run.slice(0, 8) === lastRun.slice(0, 8) && run <= lastRun;
}

/** Returns the last read offset of a partition, or 0 if there is none. */
export function offsetIn(offsets, partition) {
  if (partition in offsets) return offsets[partition];
  return keys(offsets).some((last) => offsets[last] === COMPLETE && isCoveredBy(partition, last)) ? COMPLETE : 0;
}

/** Returns the entries of a cursor whose offset is `COMPLETE`. */
const completeEntries = (cursor) => fromEntries(entries(cursor).filter(([, offset]) => offset === COMPLETE));

/** A name in Unicode Normalization Form C. The node accepts any spelling, but its events use this one. */
export const normalized = (topic) => topic?.normalize?.() ?? topic;

export const isWildcard = (topic) => /[+#]/.test(topic);

/** Whether a filter matches a topic. `+` matches one level, and a final `#` matches all remaining levels. */
export function topicMatches(filter, topic) {
  if (filter === topic) return true;
  if (!isWildcard(filter) || (topic[0] === "$" && filter[0] !== "$")) return false;
  const levels = topic.split("/");
  const filterLevels = filter.split("/");
  const hasRest = filterLevels.at(-1) === "#" && filterLevels.pop();
  const hasEnoughLevels = hasRest ? levels.length >= filterLevels.length : levels.length === filterLevels.length;
  return hasEnoughLevels && filterLevels.every((level, i) => level === "+" || level === levels[i]);
}

/**
 * The state behind one `subscribe` call of the application. Tracks the cursor, and decides which incoming messages are
 * new.
 */
export class Subscriber {
  /** Whether the current node delivers messages to this subscription. */
  live = false;
  isEnded = false;
  /** Whether the subscriber has a cursor to resume from. */
  hasCursor = false;
  /** `recovered` is true if no messages were lost at the last start or resume. `missed` counts the lost messages. */
  recovered = true;
  missed = 0;
  cursors = new Map(); // topic → {partition: offset}
  #recent = new Map(); // message key (topic, user, messageId and content) → publish time
  /**
   * Where the copies of each recent message were found: message key → [publish time, {partition: offset}]. All
   * subscribers of a client share this map. The entries stay when a subscriber ends.
   */
  copies = new Map();
  #tables = new Set(); // the topics that are tables
  #deletedTopics = []; // {topic, time, partitions}, oldest first

  constructor(topic, options) {
    this.topic = normalized(topic);
    this.options = options;
  }

  /**
   * The position after the latest event. Inside `onEvent`, it already includes the current event. Pass it as `since` to
   * resume later.
   */
  get cursor() {
    if (!isWildcard(this.topic)) return { ...this.offsetsOf(this.topic) };
    return fromEntries([...this.cursors].map(([topic, offsets]) => [topic, { ...offsets }]));
  }

  offsetsOf(topic) {
    if (!this.cursors.has(topic)) this.cursors.set(topic, {});
    return this.cursors.get(topic);
  }

  /** Advances to a node's cursor for one topic. Never moves back. */
  advance(topic, cursor) {
    const offsets = this.offsetsOf(topic);
    for (const [partition, offset] of entries(cursor)) {
      if (offset <= offsetIn(offsets, partition)) continue;
      // This entry replaces the entries for the node's older partitions. The cursor therefore stays small, even if
      // nodes restart often.
      if (offset === COMPLETE) for (const each in offsets) if (isCoveredBy(each, partition)) delete offsets[each];
      offsets[partition] = offset;
    }
  }

  /**
   * Applies the cursor that a node returns when the subscription starts or resumes.
   *
   * If the topic is a table, the node's cursor replaces the subscriber's cursor, which may therefore move back. The
   * reason is that this node may still lack row versions that the previous node has already delivered. This node sends
   * those versions once it has them.
   */
  applyServerCursor({ cursor, recovered = true, missed = 0 }) {
    for (const [topic, offsets] of entries(isWildcard(this.topic) ? cursor : { [this.topic]: cursor })) {
      const isTable = this.#tables.has(topic);
      if (isTable) this.cursors.delete(topic);
      // The node resumes from the earliest cursor of all overlapping subscribers, so its offsets may not be right for
      // this subscriber. Only the `COMPLETE` entries apply to every subscriber.
      const appliesInFull = !this.hasCursor || isTable;
      this.advance(topic, appliesInFull ? offsets : completeEntries(offsets));
    }
    Object.assign(this, { hasCursor: true, recovered, missed });
  }

  /**
   * Records that a topic was deleted. The topic's cursor is kept until all nodes know of the deletion. Without the
   * cursor, a node that still has the topic would resend all of its messages.
   */
  markTopicDeleted(topic, now) {
    if (!this.cursors.has(topic)) return;
    this.#deletedTopics.push({ topic, time: now, partitions: keys(this.offsetsOf(topic)) });
    while (now - this.#deletedTopics[0].time >= DELETED_TOPIC_TTL_MS) {
      const { topic, partitions } = this.#deletedTopics.shift();
      const offsets = this.offsetsOf(topic);
      for (const partition of partitions) delete offsets[partition];
      if (!keys(offsets).length) this.cursors.delete(topic);
    }
  }

  /** Advances the cursor past a gap. Returns the part of the gap that lies after the old cursor, or `false`. */
  recordGap({ topic, partition, from, to, reason }) {
    const next = offsetIn(this.offsetsOf(topic), partition) + 1;
    this.advance(topic, { [partition]: to });
    return to >= next && { topic, partition, from: Math.max(from, next), to, reason };
  }

  /** Advances the cursor past an event. Returns `[gap, shouldDeliver]`. `gap` is set if offsets were skipped. */
  recordEvent(event) {
    const { topic, partition, offset } = event;
    const offsets = this.offsetsOf(topic);
    const next = offsetIn(offsets, partition) + 1;
    // For rows, the node decides which version is current, so offsets are not compared.
    const isRow = event.revision !== undefined;
    if (isRow) this.#tables.add(topic);
    else if (offset < next) return [];
    offsets[partition] = offset;
    const gap = !isRow && offset > next && { topic, partition, from: next, to: offset - 1, reason: "unannounced" };
    return [gap, this.#matchesFilters(event) && (isRow || !this.#isDuplicate(event))];
  }

  /**
   * Whether an event matches this subscriber's filters. The client must check the filters itself, because the
   * connection also receives the events that other subscribers want.
   */
  #matchesFilters({ event, data }) {
    return entries(this.options.filters ?? {}).every(([key, value]) =>
      key === "EventType" ? event === value : data && hasOwn(data, key) && isEqual(data[key], value));
  }

  /**
   * Whether a copy of this message has already arrived from another partition. If not, records the message.
   *
   * A node can fail after it has delivered a message, but before it has replicated the message. The publisher then
   * resends the message to a second node. The second node has never seen the message, so only the client can detect the
   * duplicate.
   */
  #isDuplicate({ topic, partition, offset, user, messageId, timestamp, source, event, key, data }) {
    if (messageId === undefined) return false;
    const isFromNode = source === "" || user?.startsWith("$"); // nodes use unique ids
    const id = JSON.stringify([topic, user, messageId, isFromNode || digest(JSON.stringify([event, key, data]))]);
    const time = Date.parse(timestamp);
    const isInDuplicateWindow = (other) => Math.abs(time - other) <= DUPLICATE_WINDOW_MS;
    if (isInDuplicateWindow(this.#recent.get(id))) return true;
    // If another copy is at or before the `since` cursor, the application has already received the message through an
    // earlier subscriber.
    const [earlier, knownCopies] = this.copies.get(id) ?? [];
    const copies = isInDuplicateWindow(earlier) ? knownCopies : {};
    const { since } = this.options;
    const sinceCursor = Object(isWildcard(this.topic) ? since?.[topic] : since);
    if (keys(copies).some((each) => copies[each] <= offsetIn(sinceCursor, each))) return true;
    addRecent(this.copies, id, [time, { ...copies, [partition]: offset }]);
    addRecent(this.#recent, id, time);
    return false;
  }
}

/** Stores an entry as the newest, and removes the oldest if there are too many. */
function addRecent(messages, id, value) {
  messages.delete(id);
  messages.set(id, value);
  dropOldest(messages, MAX_RECENT_MESSAGES);
}

/** Removes the oldest entry of a set or map if there are more than `limit` entries. */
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

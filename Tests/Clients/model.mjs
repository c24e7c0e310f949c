/**
 * A model of a cluster, as a client of `/live` sees it. Replication and frames are delayed, and subscribe requests are
 * answered in any order. All randomness comes from the `random` argument, so the same seed repeats the same run.
 *
 * Like the real node (Sources/Broker/Shard), the model keeps one read position per topic and connection, even if
 * several subscriptions match the topic. A subscribe request with `since` moves that position.
 */
import { isEqual, isWildcard, topicMatches } from "../../Sources/Clients/JavaScript/roost/subscriber.js";

/** The size limit of a frame from the client, in characters. */
const FRAME_LIMIT = 2_000;

export class Cluster {
  constructor(random, size) {
    this.random = random;
    this.topics = new Map(); // name → {generation, log: Map(partition → messages), owner}
    this.generation = 0;
    this.time = 1_000;
    this.nodes = Array.from({ length: size }, (_, index) => new Node(this, index));
    this.refusalRate = 0.05; // the fraction of subscribe requests that fail with a temporary error
  }

  create(name) {
    this.topics.set(name, { generation: (this.generation += 1), partitions: new Map() });
  }

  /** Deletes and recreates a topic. Subscriptions to its exact name end. Wildcard subscriptions continue. */
  destroy(name) {
    this.create(name);
    for (const connection of this.nodes.flatMap((node) => [...node.connections])) {
      connection.streams.delete(name);
      if (!connection.subscriptions.delete(name)) continue;
      connection.send({ type: "unsubscribed", topic: name, error: "gone", code: "TOPIC_NOT_FOUND" });
    }
  }

  /** Returns all messages of a topic, grouped by partition. */
  messages(name) {
    return [...(this.topics.get(name)?.partitions.values() ?? [])].flat();
  }

  /** Returns the newest offset that all nodes have in each partition. */
  replicatedOffsets() {
    const lowest = (partition) => Math.min(...this.nodes.map((node) => node.known.get(partition) ?? 0));
    return Object.fromEntries([...this.nodes[0].known.keys()].map((each) => [each, lowest(each)]));
  }
}

/** Whether a message matches the filters of a subscription. */
export function passes({ event, data }, filters = {}) {
  return Object.entries(filters).every(([key, value]) => isEqual(key === "EventType" ? event : data[key], value));
}

class Node {
  constructor(cluster, index) {
    Object.assign(this, { cluster, index, name: `node-${index}`, url: `ws://10.0.0.${index + 1}:6336/live` });
    this.isUp = true;
    this.connections = new Set();
    this.known = new Map(); // partition → how many of its messages this node has
    this.ids = new Map(); // message id → the response to its publish
    this.counter = 0;
  }

  append(topic, message) {
    const { generation, partitions } = this.cluster.topics.get(topic);
    const partition = `p${this.index}.${generation}`;
    if (!partitions.has(partition)) partitions.set(partition, []);
    const log = partitions.get(partition);
    const timestamp = new Date((this.cluster.time += 1)).toISOString();
    const { data, event = "new-message", messageId, user = "" } = message;
    const offset = log.length + 1;
    log.push({ type: "event", topic, event, source: "s", data, partition, offset, timestamp, user, messageId });
    this.known.set(partition, offset);
    return { partition, offset, timestamp, ack: "accepted" };
  }

  /** Copies a few messages of each partition from the other nodes, or all messages if `isAll` is true. */
  replicate(isAll = false) {
    for (const { partitions } of this.cluster.topics.values()) {
      for (const [partition, log] of partitions) {
        const here = this.known.get(partition) ?? 0;
        const next = isAll ? log.length : Math.min(log.length, here + 1 + Math.floor(this.cluster.random() * 3));
        for (const { messageId, offset } of log.slice(here, next)) {
          if (messageId && !this.ids.has(messageId)) this.ids.set(messageId, { partition, offset });
        }
        this.known.set(partition, next);
      }
    }
  }

  /** Returns the newest offset that this node has in each partition of a topic. */
  heads(topic) {
    const partitions = [...(this.cluster.topics.get(topic)?.partitions.keys() ?? [])];
    const known = partitions.map((each) => [each, this.known.get(each) ?? 0]);
    return Object.fromEntries(known.filter(([, offset]) => offset > 0));
  }

  kill() {
    this.isUp = false;
    for (const connection of this.connections) connection.end(1006, "");
  }
}

/** A client's connection to a node. `toNode` and `toClient` hold the frames in transit. */
export class Connection {
  toNode = [];
  toClient = [];
  subscriptions = new Map(); // filter → attributes
  streams = new Map(); // topic → {offsets: Map, hasSkipped: boolean}
  tasks = [];
  ended = null;

  constructor(node) {
    Object.assign(this, { node, cluster: node.cluster });
    node.connections.add(this);
    node.counter += 1;
    const data = { user: "", sessionId: `${node.name}-${node.counter}`, node: node.name };
    this.send({ type: "session", status: "open", data });
  }

  send(frame) {
    if (!this.ended) this.toClient.push(JSON.stringify(frame));
  }

  /** Ends the connection. Frames in transit still reach the client, but with code 1006 some may be lost. */
  end(code, reason) {
    this.ended ??= { code, reason };
    if (code === 1006) this.toClient.length = Math.floor(this.cluster.random() * (this.toClient.length + 1));
    this.node.connections.delete(this);
  }

  /** Makes the node process the next frame from the client. */
  receive() {
    const text = this.toNode.shift();
    if (this.ended) return;
    if (text.length > FRAME_LIMIT) return this.end(1009, "");
    const { id, method, attributes = {} } = JSON.parse(text);
    const topic = attributes.topicName;
    const answer = (data) => id !== undefined && this.send({ type: "response", id, method, ok: true, data });
    const refuse = (code) => this.send({ type: "response", id, method, ok: false, error: code, code });
    if (method === "ping") return this.send({ type: "pong" });
    if (method === "auth") return answer({ user: "ann" });
    if (method === "subscribe") return void this.tasks.push({ id, topic, attributes, answer, refuse });
    if (method === "unsubscribe") {
      for (const task of this.tasks.filter((each) => each.topic === topic)) task.refuse("INVALID_MESSAGE");
      this.tasks = this.tasks.filter((each) => each.topic !== topic);
      this.subscriptions.delete(topic);
      this.refresh();
      return answer({ topic });
    }
    if (method === "cluster" || method === "presence") return refuse("PERMISSION_DENIED");
    if (!this.cluster.topics.has(topic)) return refuse("TOPIC_NOT_FOUND");
    if (method === "publish") return this.publish(attributes, answer);
    refuse("INVALID_MESSAGE");
  }

  publish({ topicName, message, event, messageId }, answer) {
    const known = this.node.ids.get(messageId);
    const stored = known ?? this.node.append(topicName, { data: message, event, messageId });
    if (messageId) this.node.ids.set(messageId, stored);
    answer(stored);
  }

  /** Answers one of the pending subscribe requests, chosen at random. */
  answerSubscribe() {
    const [task] = this.tasks.splice(Math.floor(this.cluster.random() * this.tasks.length), 1);
    if (!task) return;
    const { topic: filter, attributes, answer, refuse } = task;
    if (this.cluster.random() < this.cluster.refusalRate) return refuse("RATE_LIMIT_EXCEEDED");
    if (!isWildcard(filter) && !this.cluster.topics.has(filter)) return refuse("TOPIC_NOT_FOUND");
    this.subscriptions.set(filter, attributes);
    const topics = [...this.cluster.topics.keys()].filter((each) => topicMatches(filter, each));
    const cursors = {};
    for (const topic of topics) {
      const { since } = attributes;
      const before = this.streams.get(topic);
      const isByTopic = isWildcard(filter);
      const offsets =
        since === undefined ? (before?.offsets ?? this.heads(topic)) : this.start(topic, since, isByTopic);
      this.streams.set(topic, { offsets, hasSkipped: since === undefined && before?.hasSkipped });
      cursors[topic] = Object.fromEntries(offsets);
    }
    answer({ topic: filter, cursor: isWildcard(filter) ? cursors : cursors[filter], recovered: true, missed: 0 });
  }

  heads(topic) {
    return new Map(Object.entries(this.node.heads(topic)));
  }

  start(topic, since, isByTopic) {
    if (since === "beginning") return new Map();
    if (since.time) return this.heads(topic); // the only time in these tests is in the far future
    if (since.last === undefined) return new Map(Object.entries((isByTopic ? since[topic] : since) ?? {}));
    const isHere = ({ partition, offset }) => offset <= (this.node.known.get(partition) ?? 0);
    const newest = this.cluster.messages(topic).filter(isHere);
    newest.sort((a, b) => a.timestamp.localeCompare(b.timestamp));
    const offsets = this.heads(topic);
    for (const { partition, offset } of newest.slice(-since.last).reverse()) offsets.set(partition, offset - 1);
    return offsets;
  }

  /** Stops sending the topics that no subscription matches. */
  refresh() {
    for (const topic of this.streams.keys()) if (!this.selectors(topic).length) this.streams.delete(topic);
  }

  selectors(topic) {
    return [...this.subscriptions].filter(([filter]) => topicMatches(filter, topic)).map(([, { filters }]) => filters);
  }

  /** Sends the client up to `count` more messages from each partition. */
  deliver(count) {
    for (const name of this.cluster.topics.keys()) {
      if (this.selectors(name).length && !this.streams.has(name)) this.streams.set(name, { offsets: new Map() });
    }
    for (const [topic, stream] of this.streams) {
      const selectors = this.selectors(topic);
      for (const [partition, log] of this.cluster.topics.get(topic)?.partitions ?? []) {
        const known = this.node.known.get(partition) ?? 0;
        for (let sent = 0; sent < count && (stream.offsets.get(partition) ?? 0) < known; ) {
          const message = log[stream.offsets.get(partition) ?? 0];
          if (selectors.some((filters) => passes(message, filters))) {
            this.sendCursorIfSkipped(topic, stream);
            this.send(message);
            sent += 1;
          } else {
            stream.hasSkipped = true;
          }
          stream.offsets.set(partition, message.offset);
        }
      }
    }
  }

  /** Sends a `cursor` frame if filters have skipped messages, so that the client does not report a gap. */
  sendCursorIfSkipped(topic, stream) {
    if (!stream.hasSkipped) return;
    stream.hasSkipped = false;
    this.send({ type: "cursor", topic, cursor: Object.fromEntries(stream.offsets) });
  }

  sendSkippedCursors() {
    for (const [topic, stream] of this.streams) this.sendCursorIfSkipped(topic, stream);
  }
}

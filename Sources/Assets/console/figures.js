/**
 * The figures of all nodes, refreshed once a second.
 *
 * A node reports only its own figures, so the page asks every living member.
 */
import { Hour } from "./hour.js";
import { numberOf } from "./json.js";

/** The maximum number of other members to ask for figures. */
const REPORTERS_LIMIT = 32;
/** The timeout of a request in milliseconds. */
const TIMEOUT_MS = 10_000;
/** How often the details of the members are refreshed and the metrics are saved for comparison, in seconds. */
const PERIOD = 10;
const STATUS = "/api/v1/status";

/** Errors for which a retry is pointless. `CLOSED` means that the page has logged in again. */
const REFUSALS = /^(AUTH_.*|PERMISSION_DENIED|CLOSED)$/;

export class Figures extends EventTarget {
  /** The members as the node sees them, with `figures` and `delivered` (messages a second) where known. */
  members = [];
  own = null;
  /** The node's metrics: series name with labels → value. */
  metrics = new Map();
  /** Why the node accepts no messages; empty if it does. */
  trouble = "";
  /** Since when the node has not answered; undefined if it does. Meanwhile all other figures are outdated. */
  silentSince = undefined;
  /** Whether requests to the address of this page have reached another node than the one that they named. */
  isBalanced = false;
  #hour = new Hour();
  #node;
  #reporters = new Map(); // member id → its last figures
  #details = new Map(); // member id → its details from REST
  #askedForHour = new Set(); // the ids of members that were asked for the last hour
  #direct = new Set(); // the ids of members that have answered at their own addresses
  #id = ""; // the id of the node at the other end of the WebSocket
  #restID = ""; // the id of the node that has listed the members over REST
  #last = null; // the log's sequence number a second ago
  #ticks = 0;
  #earlier = []; // the metrics of the last minute, one copy every ten seconds

  constructor(node) {
    super();
    this.#node = node;
    // A request in flight would report a lost connection only after its timeout of ten seconds.
    node.addEventListener("state", ({ detail }) => {
      if (detail !== "connected" && this.own) this.#reportSilence();
    });
  }

  /**
   * Polls until the page is closed. Returns after the first answer of the node. Throws if the user may not see figures.
   */
  async start() {
    while (!(await this.#ask())) await new Promise((resolve) => setTimeout(resolve, 1_000));
    const repeat = () => setTimeout(() => this.#ask().catch(() => {}).finally(repeat), 1_000);
    repeat();
  }

  /** Polls once; returns whether the node has answered. */
  async #ask() {
    try {
      await this.#tick();
    } catch (error) {
      if (REFUSALS.test(error.code)) throw error;
      this.#reportSilence();
      return false;
    }
    this.silentSince = undefined;
    this.dispatchEvent(new Event("tick"));
    return true;
  }

  #reportSilence() {
    this.silentSince ??= new Date();
    this.dispatchEvent(new Event("tick"));
  }

  /** Calls the listener now and after each poll, until the signal is aborted. */
  follow(listener, signal) {
    this.addEventListener("tick", listener, { signal });
    if (this.own) listener();
  }

  sum(name) {
    return this.members.reduce((sum, each) => sum + (each.figures?.[name] ?? 0), 0);
  }

  /** The growth of a counter in the last minute, summed over all series with these labels. */
  growth(name, labels = "") {
    return this.#total(this.metrics, name, labels) - this.#total(this.#earlier[0] ?? this.metrics, name, labels);
  }

  /** The members on which a counter has grown in the last minute, as `{name, growth}`. */
  growthByNode(counter, labels = "") {
    return this.members.map(({ name, metrics, earlier }) => ({
      name, growth: metrics && earlier && this.#total(metrics, counter, labels) - this.#total(earlier, counter, labels),
    })).filter(({ growth }) => growth > 0);
  }

  /** The 99th percentile of a histogram in the last minute, in seconds; undefined if nothing was counted. */
  percentile99(name) {
    const count = this.growth(`${name}_count`);
    if (!count) return undefined;
    const bounds = new Set([...this.metrics.keys()].filter((series) => series.startsWith(`${name}_bucket{`))
      .map((series) => /le="(.*?)"/.exec(series)[1]));
    const bound = [...bounds].find((each) => this.growth(`${name}_bucket`, `le="${each}"`) >= 0.99 * count);
    return bound === "+Inf" ? Infinity : Number(bound);
  }

  total(name, labels = "") {
    return this.#total(this.metrics, name, labels);
  }

  #total(metrics, name, labels) {
    let sum = 0;
    for (const [series, value] of metrics) {
      if ((series === name || series.startsWith(`${name}{`)) && series.includes(labels)) sum += value;
    }
    return sum;
  }

  async #tick() {
    const [own] = await Promise.all([
      this.#node.call("metrics", {}, { once: true, timeout: TIMEOUT_MS }),
      this.#ticks % PERIOD === 0 && this.#readMembers(),
    ]);
    // Behind a load balancer, the WebSocket and REST may reach different nodes.
    const namesakes = own.cluster.members.filter((member) => member.name === own.node && isRunning(member));
    const id = namesakes.length === 1 ? namesakes[0].id : this.#restID;
    if (id !== this.#id) [this.#id, this.#last, this.#earlier, this.metrics] = [id, null, [], new Map()];
    const members = own.cluster.members.map((member) =>
      ({ ...this.#details.get(member.id), ...member, isOwn: member.id === id }));
    const hasMetrics = await this.#readMetrics(namesakes.length === 1 ? own.node : id);
    if (this.#ticks++ % PERIOD === 0 && hasMetrics) {
      this.#earlier = lastMinute(this.#earlier, this.metrics);
    }
    [this.own, this.members] = [own, members];
    this.#update(own);
    if (hasMetrics) this.#addSample();
  }

  #update(own) {
    for (const member of this.members) {
      if (member.isOwn || isRunning(member)) this.#readHour(member);
      const reporter = member.isOwn ? this.#reporter(member.id) : this.#reporterOf(member);
      if (!reporter) continue;
      if (member.isOwn) this.#updateReporter(reporter, own);
      const { figures, delivered, problem, trouble } = reporter;
      const metrics = member.isOwn ? this.metrics : reporter.metrics;
      const earlier = (member.isOwn ? this.#earlier : reporter.earlier)?.[0];
      Object.assign(member, {
        figures, delivered, problem, trouble, metrics, earlier, isDrained: metrics?.get("roost_drained") === 1,
        diskFree: metrics?.get("roost_disk_free_bytes"),
      });
    }
    const ids = new Set(this.members.filter(isRunning).map((each) => each.id));
    for (const id of this.#reporters.keys()) if (!ids.has(id)) this.#reporters.delete(id);
  }

  #addSample() {
    const now = performance.now();
    const sequence = this.metrics.get("roost_sequence");
    const published = this.#last ? (sequence - this.#last.sequence) / ((now - this.#last.now) / 1_000) : undefined;
    this.#last = { now, sequence };
    const delivered = this.members.reduce((sum, each) => sum + (each.delivered ?? 0), 0);
    if (published >= 0) this.#hour.add({ at: now / 1_000, published, delivered });
  }

  /** The samples `{at, published, delivered}` of the last hour, as rates per second. */
  get samples() {
    return this.#hour.samples;
  }

  /** Fetches the last hour's samples of a member, once. */
  async #readHour(member) {
    if (this.#askedForHour.has(member.id) || this.#askedForHour.size > REPORTERS_LIMIT) return;
    this.#askedForHour.add(member.id);
    const { time, samples } = await this.askMember(member, "GET", "/api/v1/figures", AbortSignal.timeout(TIMEOUT_MS))
      .catch(() => ({ samples: [] })); // an older version, or the browser cannot reach it
    // Convert the node's times to the page's clock.
    const now = performance.now() / 1_000;
    const place = (text) => now - (Date.parse(time) - Date.parse(text)) / 1_000;
    if (!samples.length) return;
    this.#hour.addNode(samples.map((each) =>
      ({ at: place(each.time), published: numberOf(each.published), delivered: numberOf(each.delivered) })));
  }

  /** Adds the parameter `node` to a path. Load balancers can route by it, and all other nodes refuse the request. */
  pathFor({ id, name }, path) {
    const isAmbiguous = this.members.some((each) => each.name === name && each.id !== id && isRunning(each));
    return withNode(path, isAmbiguous ? id : name);
  }

  /**
   * Sends a REST request to one member: to the address of this page, which may be a load balancer, and then to the
   * member's own address. Throws if the browser cannot reach the member.
   */
  async askMember(member, method, path, signal) {
    const [address, target] = [addressFor(member), this.pathFor(member, path)];
    if (!this.#direct.has(member.id)) {
      try {
        return await (member.isOwn
          ? this.#node.ask(method, target, undefined, signal) : this.#node.askAt("", method, target, signal));
      } catch (error) {
        if (error.code !== "WRONG_NODE" || !address) throw error;
      }
    }
    try {
      const answer = await this.#node.askAt(address, method, target, signal);
      this.#direct.add(member.id);
      return answer;
    } catch (error) {
      this.#direct.delete(member.id);
      throw error;
    }
  }

  /** Sends the same request to all living members. Returns each member with its `answer` or `error`. */
  askAll(method, path, signal) {
    const living = this.members.filter((member) => member.isOwn || isRunning(member)).slice(0, REPORTERS_LIMIT);
    return Promise.all(living.map(async (member) => {
      const timeout = AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), ...(signal ? [signal] : [])]);
      try {
        return { member, answer: await this.askMember(member, method, path, timeout) };
      } catch (error) {
        // An error of this node is the user's problem. Other members are just reported as missing.
        if ((member.isOwn && !this.isBalanced) || signal?.aborted) throw error;
        return { member, error };
      }
    }));
  }

  #reporter(id) {
    if (!this.#reporters.has(id)) this.#reporters.set(id, {});
    return this.#reporters.get(id);
  }

  /** Requests the figures of another member. They arrive in time for the next update. */
  #reporterOf(member) {
    if (!isRunning(member)) return undefined;
    if (!this.#reporters.has(member.id) && this.#reporters.size > REPORTERS_LIMIT) return undefined;
    const reporter = this.#reporter(member.id);
    if (!reporter.isAsking) this.#askFor(reporter, member);
    return reporter;
  }

  async #askFor(reporter, member) {
    reporter.isAsking = true;
    try {
      const status = await this.askMember(member, "GET", STATUS, AbortSignal.timeout(TIMEOUT_MS));
      this.#updateReporter(reporter, { ...status, cpu: numberOf(status.cpu) });
      Object.assign(reporter, healthOf(status), { problem: undefined });
      if (performance.now() >= (reporter.nextCopy ?? 0)) {
        reporter.earlier = lastMinute(reporter.earlier ?? [], reporter.metrics);
        reporter.nextCopy = performance.now() + PERIOD * 1_000;
      }
    } catch (error) {
      Object.assign(reporter, {
        figures: undefined, delivered: undefined, metrics: undefined, earlier: undefined, problem: error, trouble: "",
      });
    } finally {
      reporter.isAsking = false;
    }
  }

  #updateReporter(reporter, figures) {
    const now = performance.now();
    const { figures: before, at } = reporter;
    const delivered = before && (figures.messagesOut - before.messagesOut) / ((now - at) / 1_000);
    Object.assign(reporter, { figures, at: now, delivered: delivered >= 0 ? delivered : undefined });
  }

  /** Returns false if a load balancer has sent the request to another node, or the node limits requests. */
  async #readMetrics(name) {
    try {
      const status = await this.#node.askAt("", "GET", withNode(STATUS, name), AbortSignal.timeout(TIMEOUT_MS));
      Object.assign(this, healthOf(status));
      return true;
    } catch (error) {
      if (error.code === "WRONG_NODE") this.isBalanced = true;
      else if (error.code !== "RATE_LIMIT_EXCEEDED") throw error;
      return false;
    }
  }

  async #readMembers() {
    const { node, members } = await this.#node.ask(
      "GET", "/api/v1/cluster", undefined, AbortSignal.timeout(TIMEOUT_MS));
    this.#restID = node.id;
    this.#details = new Map(members.map(({ id, wire, bus, tlsListen }) => [id, { wire, bus, tlsListen }]));
  }
}

/** Adds a copy of the metrics to the earlier ones, and drops those from before the last minute. */
const lastMinute = (earlier, metrics) => [...earlier, metrics].slice(-60 / PERIOD - 1);

const withNode = (path, node) => `${path}${path.includes("?") ? "&" : "?"}node=${encodeURIComponent(node)}`;

/** The `metrics` and the `trouble` in a node's status. */
function healthOf({ metrics: text, trouble }) {
  const metrics = new Map(text.split("\n").filter((line) => line && line[0] !== "#").map((line) => {
    const end = line.lastIndexOf(" ");
    return [line.slice(0, end), Number(line.slice(end + 1))];
  }));
  return { metrics, trouble };
}

/**
 * The URL at which a browser reaches a member, with the same protocol as this page; undefined if the member has no such
 * address.
 */
export function addressFor({ listen, tlsListen }) {
  const address = location.protocol === "https:" ? tlsListen : listen;
  return address && `${location.protocol}//${reachable(address)}`;
}

/** Whether a member can probably answer. Suspected members often do. */
const isRunning = ({ state }) => state === "alive" || state === "suspect";

/** A member's address for a browser. A wildcard address is replaced by the host name of this page. */
export const reachable = (listen) => listen.replace(/^(0\.0\.0\.0|\[::\])(?=:)/, location.hostname);

/** Lists and searches topics in pages, even if there are a hundred thousand. */
import { numberOf } from "./json.js";

/** The page size of the first request, and the maximum for the following ones. */
const [FIRST_LIMIT, LARGEST_LIMIT] = [200, 3_000];
/** How many of the largest or busiest topics are listed. */
const RANKED = 1_000;

const isFilter = (text) => /[+#]/.test(text);

/**
 * Searches topics by name, and requests only as many from the node as are needed.
 *
 * First come the names that begin with the text, which takes one request regardless of the number of topics. Then come
 * the names that contain it elsewhere. A text with `+` or `#` is a topic filter, as in subscriptions.
 */
export class Search {
  found = [];
  /** The number of names that were searched. */
  seen = 0;
  isDone = false;
  #topics;

  /** @param {{text: string, withSystem: boolean, signal: AbortSignal}} options */
  constructor(node, options) {
    this.#topics = this.#find(node, options);
  }

  /** Continues the search until `count` topics are found or no more exist. */
  async reach(count) {
    while (this.found.length < count && !this.isDone) {
      const { value, done } = await this.#topics.next();
      if (done) this.isDone = true;
      else this.found.push(value);
    }
  }

  async *#find(node, { text, withSystem, signal }) {
    const isWanted = ({ name }) => withSystem || text.startsWith("$") || !name.startsWith("$");
    if (isFilter(text)) {
      for await (const topic of this.#list(node, { filter: text }, signal)) yield topic;
      return;
    }
    if (text) {
      const exact = await node.call("get-topic", { topicName: text }).catch(() => undefined);
      if (exact) yield exact;
      for await (const topic of this.#list(node, { after: text }, signal)) {
        if (!topic.name.startsWith(text)) break;
        yield topic;
      }
    }
    const wanted = text.toLowerCase();
    this.seen = 0;
    for await (const topic of this.#list(node, {}, signal)) {
      const isNew = !text || (!topic.name.startsWith(text) && topic.name.toLowerCase().includes(wanted));
      if (isNew && isWanted(topic)) yield topic;
    }
  }

  async *#list(node, options, signal) {
    let [after, limit] = [options.after, FIRST_LIMIT];
    while (!signal.aborted) {
      const { topics, more } = await node.call("list-topic", { ...options, after, limit });
      for (const topic of topics) {
        this.seen += 1;
        yield topic;
      }
      if (!more || !topics.length) return;
      after = topics.at(-1).name;
      limit = Math.min(limit * 5, LARGEST_LIMIT);
    }
  }
}

/** Like `Search`, but the node compares all matching topics and returns the largest or busiest ones. */
export class Ranking {
  found = [];
  /** The number of topics that were compared. */
  seen = 0;
  isDone = false;
  #ask;

  constructor(node, { text, withSystem, sort, signal }) {
    const query = `sort=${sort}&limit=${RANKED}&system=${withSystem || text.startsWith("$")}`
      + `&${isFilter(text) ? "filter" : "contains"}=${encodeURIComponent(text)}`;
    this.#ask = () => node.ask("GET", `/api/v1/top-topics?${query}`, undefined, signal);
  }

  async reach() {
    if (this.isDone) return;
    const { topics, total } = await this.#ask();
    this.found = topics.map((topic) => ({ ...topic, rate: topic.rate && numberOf(topic.rate) }));
    [this.seen, this.isDone] = [total, true];
  }
}

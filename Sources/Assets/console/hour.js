/**
 * The message rates of the cluster in the last hour. The nodes provide samples of ten seconds from before the page was
 * opened; from then on, the page adds one sample per second.
 */

/** The length of the history in seconds. */
export const SPAN = 3_600;
/** The length of a node's sample in seconds. Older samples of the page are averaged over the same length. */
const STEP = 10;
/** The number of recent one-second samples that are not averaged. */
const RECENT = 60;

export class Hour {
  #start = undefined; // the time of the page's first own sample, in seconds
  #nodes = []; // the samples of each node
  #kept = []; // the nodes' samples, added up
  #past = []; // the page's older samples, averaged
  #recent = []; // the page's samples of one second

  /** All samples `{at, published, delivered}`, oldest first. */
  get samples() {
    return [...this.#kept, ...this.#past, ...this.#recent];
  }

  /** Adds the page's own sample of the last second. */
  add(sample) {
    this.#start ??= sample.at;
    this.#recent.push(sample);
    if (this.#recent.length >= RECENT + STEP) this.#past.push(mean(this.#recent.splice(0, STEP)));
    const isOver = ({ at }) => at < sample.at - SPAN;
    while (this.#past.length && isOver(this.#past[0])) this.#past.shift();
    while (this.#kept.length && isOver(this.#kept[0])) this.#kept.shift();
  }

  /** Adds the samples that a node has kept. Their times must be on the page's clock. */
  addNode(samples) {
    this.#nodes.push(samples);
    // Every node counts all published messages. Prefer the node with the longest history.
    this.#nodes.sort((a, b) => b.length - a.length);
    const end = this.#start ?? Math.max(...this.#nodes.map((each) => each.at(-1)?.at ?? 0));
    const places = this.#nodes.map(() => 0);
    this.#kept = [];
    for (let at = end - SPAN + STEP; at <= end; at += STEP) {
      const found = this.#nodes.map((each, index) => {
        while (each[places[index]]?.at < at) places[index] += 1;
        const sample = each[places[index]];
        return sample && sample.at - at < 2 * STEP ? sample : undefined;
      }).filter(Boolean);
      if (!found.length) continue;
      this.#kept.push({ at, published: found[0].published, delivered: sum(found, "delivered") });
    }
  }
}

const sum = (samples, name) => samples.reduce((total, each) => total + each[name], 0);

const mean = (samples) => ({
  at: samples.at(-1).at,
  published: sum(samples, "published") / samples.length,
  delivered: sum(samples, "delivered") / samples.length,
});

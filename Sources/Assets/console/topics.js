/** Lists, searches and creates topics. `topic.js` shows one of them. */
import { Ranking, Search } from "./catalogue.js";
import {
  button, element, field, fill, form, hint, notify, openForm, refill, row, select, table, wide, wordsOf,
} from "./elements.js";
import { brief, bytes, count, counted, duration } from "./format.js";
import { topic } from "./topic.js";

const PAGE = 50;
/** How often the statistics of the visible topics are refreshed, in milliseconds. */
const REFRESH_MS = 5_000;
const COLUMNS = [
  "Topic", ["Kind", "brief"], ["Messages", "number"], ["Messages/s", "number"], ["Size", "number"],
  ["Subscribers", "number"], ["Retention", "brief"], "Owner",
];
const ORDERS = [["", "Name"], ["size", "Size"], ["rate", "Rate"], ["subscribers", "Subscribers"]];
const KINDS = [["stream", "Stream: keeps all messages"], ["table", "Table: keeps the newest version of each row"]];

export function topics(root, context) {
  if (context.name) return topic(root, context);
  const { signal, query } = context;
  const searched = element("input", {
    type: "search", name: "search", value: query.get("search") ?? "", autocomplete: "off", spellcheck: "false",
    placeholder: "Name, or orders/#",
  });
  const withSystem = element("input", { type: "checkbox", name: "system" });
  const sorted = select(ORDERS, { name: "sort" }, query.get("sort") ?? "");
  const again = element("button", { class: "quiet" }, "Sort again");
  const list = element("div", { class: "stack" });
  fill(root,
    row(wide(element("h2", {}, "Topics")), button("Create a topic", () => createTopic(context))),
    form({ class: "row", role: "search" }, () => search(),
      wide(field("Find", searched)), field("Sorted by", sorted), again,
      element("label", { class: "check" }, withSystem, " System topics")),
    list);

  let ending; // cancels the previous search
  let timer;
  function search() {
    clearTimeout(timer);
    ending?.abort();
    ending = new AbortController();
    const text = searched.value.trim();
    const place = new URLSearchParams({ ...(text && { search: text }), ...(sorted.value && { sort: sorted.value }) });
    history.replaceState(null, "", place.size ? `#/topics?${place}` : "#/topics");
    const options = { text, withSystem: withSystem.checked, sort: sorted.value, signal: ending.signal };
    again.hidden = !sorted.value;
    showPages(list, new (sorted.value ? Ranking : Search)(context.node, options), context, ending.signal);
  }
  searched.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(search, 250);
  });
  withSystem.addEventListener("change", search);
  sorted.addEventListener("change", search);
  signal.addEventListener("abort", () => {
    clearTimeout(timer);
    ending.abort();
  });
  search();
  if (matchMedia("(hover: hover)").matches) searched.focus();
}

/**
 * Fetches the statistics of topics and computes their message rates. A rate is known from the second refresh on, from
 * the growth of the topic's offsets.
 */
class Descriptions {
  #node;
  #known = new Map();

  constructor(node) {
    this.#node = node;
  }

  of(topic) {
    return { ...topic, ...this.#known.get(topic.name)?.data };
  }

  async refresh(topics) {
    const questions = topics.map(({ name }) => ({ method: "get-topic", attributes: { topicName: name } }));
    const answers = await this.#node.batch(questions).catch(() => []);
    for (const { ok, data } of answers) if (ok) this.#update(data);
  }

  #update(data) {
    const now = performance.now();
    const head = Object.values(data.heads ?? {}).reduce((sum, each) => sum + Number(each), 0);
    const before = this.#known.get(data.name);
    const rate = before && Math.max(0, head - before.head) / ((now - before.at) / 1_000);
    this.#known.set(data.name, { at: now, head, data: before ? { ...data, rate } : data });
  }
}

/** Shows the results of a search or a ranking in pages, with statistics. */
function showPages(list, search, { node, figures }, signal) {
  const isRanking = search instanceof Ranking;
  let first = 0;
  const descriptions = new Descriptions(node);
  const note = hint();
  const rows = element("div");
  const place = element("span", { role: "status" });
  const turn = (distance) => {
    first = Math.max(0, first + distance);
    return show();
  };
  const back = button("Previous", () => turn(-PAGE), { class: "quiet" });
  const next = button("Next", () => turn(PAGE), { class: "quiet" });
  fill(list, hint(isRanking ? "Comparing the topics…" : "Searching…"));

  async function show() {
    const progress = setInterval(() => {
      fill(place, `Searching… ${count(search.seen)} of ${count(figures.own?.topics)} topics`);
      // A search of all names can take seconds. Meanwhile, show what it has found.
      if (signal.aborted || isRanking) return;
      if (!rows.isConnected) fill(list, rows, place);
      if (page().length) draw();
    }, 300);
    try {
      await search.reach(first + PAGE + 1);
    } catch (error) {
      if (!signal.aborted) fill(list, hint(wordsOf(error)));
      return;
    } finally {
      clearInterval(progress);
    }
    if (signal.aborted) return;
    const shown = page();
    if (!shown.length) return fill(list, hint("No topic that you can read matches."));
    back.disabled = !first;
    const all = search.found.length;
    next.disabled = all <= first + PAGE;
    const total = search.isDone ? ` of ${count(all)}` : "";
    fill(note, isRanking
      && `Compared ${counted(search.seen, "topic")}. The figures are live, but the order stays until you sort again.`);
    fill(place, `${count(first + 1)} to ${count(first + shown.length)}${total}`);
    if (!back.isConnected) fill(list, note, rows, row(back, place, next));
    fill(rows); // drop the selection of the previous page, which `refill` would keep
    draw();
    await refresh();
  }

  /** The topics on the current page. */
  function page() {
    return search.found.slice(first, first + PAGE);
  }

  function draw() {
    refill(rows, table("Topics", COLUMNS, page().map((each) => rowOf(descriptions.of(each)))));
  }

  async function refresh() {
    clearTimeout(refresh.timer);
    const shown = first;
    await descriptions.refresh(page());
    if (signal.aborted || first !== shown) return;
    draw();
    refresh.timer = setTimeout(() => !signal.aborted && refresh(), REFRESH_MS);
  }
  show();
}

const linkTo = (name) => `#/topics/${encodeURIComponent(name)}`;

function rowOf({ name, kind, durability, messages, rate, bytes: size, subscribers, retention, owner }) {
  return [
    element("a", { href: linkTo(name) }, name),
    durability === "memory" ? `${kind}, in memory` : kind,
    count(messages), brief(rate), bytes(size), count(subscribers),
    retention ? retentionWords(retention) : "–",
    owner || "–",
  ];
}

/** A topic's retention in words: its limits, or `everything`. */
export function retentionWords({ messages, bytes: size, seconds }) {
  const limits = [
    messages && `${count(messages)} messages`, size && bytes(size), seconds && duration(seconds),
  ].filter(Boolean);
  return limits.join(", ") || "everything";
}

function createTopic({ node }) {
  const task = async ({ name, kind, durability }) => {
    await node.ask("POST", "/api/v1/topics", { name, kind, durability: kind === "table" ? "disk" : durability });
    notify(`Created ${name}.`);
    location.hash = linkTo(name);
  };
  const name = element("input", { name: "name", required: true, maxlength: 255, autocomplete: "off" });
  openForm({ title: "Create a topic", action: "Create", task },
    field("Name", name, "Levels are separated by a slash: orders/europe"),
    field("Kind", select(KINDS, { name: "kind" })),
    field("Storage", select([["disk", "On disk"], ["memory", "In memory only"]], { name: "durability" }),
      "Tables are always stored on disk."));
}

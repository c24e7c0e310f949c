/** One topic: its messages, live view, and settings. */
import { element, facts, fill, hint, refill, repeat, run } from "./elements.js";
import { bytes, count, time } from "./format.js";
import { history } from "./history.js";
import { live } from "./live.js";
import { publish } from "./publish.js";
import { rows } from "./rows.js";
import { settings } from "./settings.js";
import { trace } from "./trace.js";

const REFRESH_MS = 3_000;
const TABS = new Map([
  ["rows", { title: "Rows", show: rows, kind: "table" }],
  ["live", { title: "Live", show: live }],
  ["history", { title: "History", show: history }],
  ["publish", { title: "Publish", show: publish, kind: "stream" }],
  ["trace", { title: "Trace", show: trace }],
  ["settings", { title: "Settings", show: settings }],
]);

export async function topic(root, context) {
  const { node, figures, name, query, signal } = context;
  const summary = element("dl", { class: "facts" });
  const byNode = hint();
  const body = element("div", { class: "section" });
  fill(root, element("a", { href: "#/topics" }, "Topics"), element("h2", {}, name), summary, byNode);
  const describe = () => node.call("get-topic", { topicName: name });
  const described = await run(root, describe);
  if (signal.aborted || !described) return;

  const tabs = [...TABS].filter(([, { kind }]) => !kind || kind === described.kind);
  const [chosen, { show }] = tabs.find(([key]) => key === query.get("tab")) ?? tabs[0];
  const links = tabs.map(([key, { title }]) => {
    const href = `#/topics/${encodeURIComponent(name)}?tab=${key}`;
    return element("a", { href, "aria-current": key === chosen && "page" }, title);
  });
  root.append(element("nav", { class: "tabs", "aria-label": "Views of this topic" }, links), body);

  const update = ({ messages, bytes: size, subscribers, kind, durability, owner, created }) => refill(summary, facts([
    ["Messages", count(messages)], ["Size", bytes(size)], ["Subscribers", count(subscribers)],
    ["Kind", durability === "memory" ? `${kind}, in memory` : kind], ["Owner", owner || "–"],
    ["Created", time(created)],
  ]));
  update(described);
  repeat(() => describe().then(update), REFRESH_MS, signal);
  const countByNode = async () => {
    const answers = await figures.askAll("GET", `/api/v1/subscribers?topic=${encodeURIComponent(name)}`, signal);
    const counts = answers.map(({ member, answer }) => `${count(answer?.subscribers)} on ${member.name}`);
    refill(byNode, `Subscribers by node: ${counts.join(", ")}`);
  };
  countByNode().catch(() => {}); // the next refresh tries again
  repeat(countByNode, REFRESH_MS, signal);
  show(body, { ...context, topic: described });
}

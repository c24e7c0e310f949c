/** The start page: current problems, message rates, and the state of each node. */
import { Chart } from "./chart.js";
import { element, facts, fill, hint, refill, repeat, table } from "./elements.js";
import { brief, bytes, count } from "./format.js";
import { reachable } from "./figures.js";
import { SPAN } from "./hour.js";
import { problemsOf, remedyOf } from "./problems.js";

/** How many connections of each node are checked for problems, and how often, in milliseconds. */
const [CHECKED, CHECK_MS] = [100, 10_000];
const COLUMNS = [
  "Node", "State", ["Processor", "number"], ["Memory", "number"], ["Free disk", "number"],
  ["Connections", "number"], ["Deliveries/s", "number"], ["Records behind", "number"], ["Version", "number"],
];

export function overview(root, { figures, signal }) {
  const problems = element("ul", { class: "problems", "aria-label": "Problems" });
  const totals = element("dl", { class: "totals" });
  const charts = [new Chart("Messages published", SPAN), new Chart("Messages delivered", SPAN)];
  const nodes = element("div");
  fill(root, element("h2", {}, "Overview"), problems, totals,
    element("div", { class: "charts" }, charts.map((chart) => chart.element)),
    element("h3", {}, "Nodes"), nodes);

  let connections = [];
  const checkConnections = async () => {
    const answers = await figures.askAll("GET", `/api/v1/connections?sort=queue&limit=${CHECKED}`, signal);
    connections = answers.flatMap(({ member, answer }) =>
      answer?.connections.map((each) => ({ ...each, node: member.name })) ?? []);
    showProblems(problems, problemsOf(figures, connections));
  };
  checkConnections().catch(() => {}); // the next check tries again
  repeat(checkConnections, CHECK_MS, signal);

  figures.follow(() => {
    showProblems(problems, problemsOf(figures, connections));
    const reporting = figures.members.filter((member) => member.figures).length;
    const living = figures.members.filter((member) => member.state === "alive").length;
    fill(totals, facts([
      ["Nodes alive", `${living} of ${figures.members.filter((member) => member.state !== "left").length}`],
      ["Connections", count(figures.sum("connections"))],
      ["Subscriptions", count(figures.sum("subscriptions"))],
      ["Topics", count(figures.own.topics)],
      ["Latency here (99 %)", within(figures.percentile99("roost_delivery_seconds"))],
    ]));
    const { samples } = figures;
    charts[0].draw(samples.map(({ at, published }) => ({ at, value: published })));
    charts[1].draw(samples.map(({ at, delivered }) => ({ at, value: delivered })));
    const unreached = figures.members.filter((member) => member.problem);
    refill(nodes, table("Nodes", COLUMNS, figures.members.filter(({ state }) => state !== "left").map(rowOf)),
      reporting < living && unreached.map(({ name, problem }) =>
        hint(`The figures of ${name} are missing, so the totals do not include it. ${remedyOf(problem)}`)));
  }, signal);
}

/** A latency's upper bound in words. */
function within(seconds) {
  if (seconds === undefined) return "–";
  if (seconds === Infinity) return "after more than 5 s";
  return `within ${seconds < 1 ? `${Math.round(seconds * 1_000)} ms` : `${seconds} s`}`;
}

function showProblems(list, problems) {
  const text = JSON.stringify(problems);
  if (list.dataset.shown === text) return; // otherwise screen readers would read it aloud again
  list.dataset.shown = text;
  if (!problems.length) return fill(list, element("li", { class: "fine" }, "Everything is in order."));
  fill(list, problems.map(({ isGrave, what, remedy, link }) =>
    element("li", { class: isGrave ? "grave" : "minor" }, element("strong", {}, what), " ", remedy, " ",
      link && element("a", { href: link[1] }, link[0]))));
}

function rowOf(member) {
  const { name, state, isOwn, listen, figures, lag, wire, delivered, isDrained, diskFree } = member;
  const address = listen && `${location.protocol}//${reachable(listen)}/console`;
  const named = isOwn || !address || location.protocol === "https:" || state !== "alive"
    ? element("strong", {}, name)
    : element("a", { href: address, title: "Open this node's console" }, name);
  return [
    [named, isOwn && element("small", {}, " this node")],
    stateOf(isDrained ? "drained" : state),
    figures ? `${figures.cpu.toFixed(0)} %` : "–",
    bytes(figures?.memory),
    bytes(diskFree),
    count(figures?.connections),
    brief(delivered),
    isOwn ? "–" : count(lag ?? undefined),
    [figures?.version ?? "–", wire && element("small", { title: "Used between nodes" }, ` protocol ${wire}`)],
  ];
}

export const stateOf = (state) => element("span", { class: "state", "data-state": state }, state);

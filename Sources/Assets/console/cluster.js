/** The members of the cluster: drain one, forget a dead one, take this node out, back it up. */
import { backUp } from "./backup.js";
import { confirm, element, fill, hint, notify, panel, refill, row, table, taskButton } from "./elements.js";
import { bytes, count } from "./format.js";
import { stateOf } from "./overview.js";

const GONE = ["dead", "away", "absent"];
const COLUMNS = ["Node", "State", "Address", ["Connections", "number"], ["Records behind", "number"], ""];

export function cluster(root, { node, figures, signal }) {
  const members = element("div");
  const progress = element("span", { role: "status", class: "hint" });
  const download = async () => {
    const own = figures.members.find(({ isOwn }) => isOwn);
    const pin = (path) => figures.pathFor(own, path);
    const size = await backUp(node, pin, (done, all) => fill(progress, `${bytes(done)} of ${bytes(all)}`));
    fill(progress, `Downloaded ${bytes(size)}.`);
    if (signal.aborted) notify(`The backup is complete: ${bytes(size)}.`); // the user has opened another section
  };
  fill(root, element("h2", {}, "Cluster"), members,
    hint("Drain a node before maintenance: its clients move to other nodes, and it remains a member. ",
      "Open consoles stay connected to it."),
    panel("Back up",
      hint("A snapshot of all topics and messages, as a tar file. To restore it, unpack it and run “roost restore”. ",
        "It does not contain keys, users and the configuration."),
      row(taskButton("Download a backup", download), progress)),
    panel("Take this node out",
      hint("The node moves its clients to other nodes, hands over its data, and leaves the cluster permanently. ",
        "To restart a node, stop its process instead."),
      row(taskButton("Take this node out…", () => leave(node, figures), { class: "danger" }))));

  function actionFor(member) {
    const { id, name, state, isDrained } = member;
    const action = (text, task, kind) => taskButton(text, task, { class: `${kind} small`, of: name });
    if (GONE.includes(state)) return action("Forget…", () => forget(node, figures, id, name), "danger");
    if (isDrained) return action("Undrain", () => undrain(figures, member), "quiet");
    return Boolean(member.figures) && action("Drain…", () => drain(figures, member), "quiet");
  }

  figures.follow(() => refill(members, table("Members", COLUMNS, figures.members.map((member) => [
    [element("strong", {}, member.name), " ", element("small", {}, member.id)],
    stateOf(member.isDrained ? "drained" : member.state), member.listen ?? "–", count(member.figures?.connections),
    member.isOwn ? "–" : count(member.lag ?? undefined), actionFor(member),
  ]))), signal);
}

async function drain(figures, member) {
  const isLast = !figures.members.some(({ id, state, isDrained }) =>
    id !== member.id && state === "alive" && !isDrained);
  const text = [
    isLast ? "No other node accepts clients, so its clients cannot reconnect." : "Its clients move to other nodes.",
    "It accepts no new clients, and /readyz fails, until you undrain or restart it.",
    "Load balancers stop sending clients to it.",
  ];
  const action = isLast ? "Drain it anyway" : "Drain the node";
  if (!(await confirm({ title: `Drain ${member.name}?`, text, action }))) return;
  const { seconds } = await figures.askMember(member, "POST", `/api/v1/cluster/drain?force=${isLast}`);
  notify(`${member.name} is drained. Its clients move within ${seconds} s.`);
}

async function undrain(figures, member) {
  await figures.askMember(member, "DELETE", "/api/v1/cluster/drain");
  notify(`${member.name} accepts clients again.`);
}

async function forget(node, figures, id, name) {
  const members = figures.members.filter(({ state }) => state !== "left");
  const living = members.filter(({ state }) => state === "alive" || state === "suspect").length;
  const isForced = living * 2 <= members.length;
  const text = [
    "This removes the node for good. Data that only this node had is lost.",
    "If it comes back, it joins as a new, empty node.",
  ];
  if (isForced) {
    text.push(`Only ${living} of ${members.length} members are alive. Do this only if the others are lost for `
      + "good. If they still run behind a partition, both sides may later start empty.");
  }
  const action = isForced ? "Forget it anyway" : "Forget the node";
  if (!(await confirm({ title: `Forget ${name}?`, text, action }))) return;
  await node.ask("DELETE", `/api/v1/cluster/members/${encodeURIComponent(id)}${isForced ? "?force=true" : ""}`);
  notify(`${name} is forgotten.`);
}

async function leave(node, figures) {
  const { id, name } = figures.members.find(({ isOwn }) => isOwn);
  const text = [
    "Its clients move to other nodes, and its process ends.",
    "This page stops working: open the console at another node.",
  ];
  if (!(await confirm({ title: `Take ${name} out of the cluster?`, text, action: "Leave the cluster" }))) return;
  notify(`${name} is handing over its data…`);
  const { members } = await node.ask("POST", figures.pathFor({ id, name }, "/api/v1/cluster/leave"));
  notify(`${name} has left the cluster. ${members} members remain.`);
}

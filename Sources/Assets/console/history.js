/** Browses the messages of a topic in pages. */
import { confirm, element, field, fill, form, notify, row, run, taskButton } from "./elements.js";
import { counted } from "./format.js";
import { messageItem } from "./messages.js";

const PAGE = 100;
/** The prefix of dead-letter topics. */
const DEAD = "$dead/";

export function history(root, { node, name, signal }) {
  const list = element("div", { class: "messages", "aria-label": "Messages, the newest first" });
  const place = element("span", { role: "status" });
  const path = `/api/v1/topics/${encodeURIComponent(name)}/messages`;
  // Each dead letter is a message that a queue group of another topic failed to process.
  const isDead = name.startsWith(DEAD);
  const actions = isDead ? (letter) =>
    taskButton("Publish it again…", () => publishAgain(node, letter), { class: "quiet", of: letter.id }) : undefined;
  let [oldest, cursor] = ["", ""];

  async function show(from) {
    const query = new URLSearchParams({ limit: PAGE, ...from });
    const { messages, cursor: end, gaps = [] } = await node.ask("GET", `${path}?${query}`, undefined, signal);
    if (!messages.length) {
      const which = from.before ? "older " : from.since ? "newer " : "";
      fill(place, `There are no ${which}messages.`);
      return;
    }
    [oldest, cursor] = [messages[0].id, JSON.stringify(end)];
    fill(list, messages.reverse().map((each) => messageItem(each, actions)));
    const lost = gaps.reduce((sum, gap) => sum + gap.to - gap.from + 1, 0);
    fill(place, counted(messages.length, "message"), lost > 0 && `; ${counted(lost, "message")} in between lost`);
  }

  const jump = ({ time }) => show(time ? { since: new Date(time).toISOString() } : {});
  const quiet = { class: "quiet" };
  fill(root,
    form({ class: "row" }, jump,
      field("From", element("input", { name: "time", type: "datetime-local", step: 1 })), element("button", {}, "Show"),
      taskButton("Newest", () => show({}), quiet), taskButton("Oldest", () => show({ since: "beginning" }), quiet),
      isDead && taskButton("Publish all again…", () => publishAllAgain(node, name, signal), quiet)),
    row(taskButton("Newer", () => show({ since: cursor }), quiet), place,
      taskButton("Older", () => show({ before: oldest }), quiet)),
    list);
  run(root, () => show({}));
}

/** Publishes a dead letter to its original topic again. */
async function publishAgain(node, letter) {
  const { topic } = letter.data;
  const text = `All subscribers and groups of ${topic} receive it, not only the group that failed.`;
  if (!(await confirm({ title: "Publish this message again?", text, action: "Publish it" }))) return;
  await retry(node, topic, { id: letter.id });
  notify(`Published the message to ${topic}.`);
}

const retry = (node, topic, query, signal) => node.ask(
  "POST", `/api/v1/dead-letters/${encodeURIComponent(topic)}?${new URLSearchParams(query)}`, undefined, signal);

/** Publishes all current dead letters again. Those that fail again meanwhile are not included. */
async function publishAllAgain(node, name, signal) {
  const { messages: all } = await node.call("get-topic", { topicName: name });
  const topic = name.slice(DEAD.length);
  const text = [
    `All subscribers and groups of ${topic} receive them, not only the group that failed.`,
    "The dead letters stay here until you delete this topic under Settings.",
  ];
  if (!(await confirm({ title: `Publish ${counted(all, "message")} again?`, text, action: "Publish them" }))) return;
  let [done, since] = [0, "beginning"];
  while (done < all) {
    // A retry after a failure publishes nothing twice.
    const { published, cursor } = await retry(node, topic, { limit: Math.min(PAGE, all - done), since }, signal);
    if (!published) break;
    done += published;
    since = JSON.stringify(cursor);
  }
  notify(`Published ${counted(done, "message")} to ${topic}.`);
}

/** Queue groups: their members, how many messages wait for each, and which messages failed. */
import { element, fill, hint, refill, repeat, run, table } from "./elements.js";
import { count } from "./format.js";

const REFRESH_MS = 5_000;
const LIMIT = 10_000;
/** The number of topics per request. */
const BATCH = 500;
const COLUMNS = ["Group", "Topic", ["Members", "number"], ["Waiting", "number"], "Created by"];
const DEAD = "$dead/";

const linkTo = (topic, text, query = "", label = undefined) =>
  element("a", { href: `#/topics/${encodeURIComponent(topic)}${query}`, "aria-label": label }, text);

export function groups(root, { node, signal }) {
  const known = element("div");
  const letters = element("div");
  fill(root, element("h2", {}, "Queue groups"),
    hint("Each message goes to one member of a group. It counts as waiting until that member acknowledges it."),
    known, element("h3", {}, "Dead letters"),
    hint("Messages that were delivered five times, but never acknowledged."), letters);

  const refresh = async () => {
    const [{ groups: found, more }, dead] =
      await Promise.all([node.ask("GET", "/api/v1/groups", undefined, signal), readDead(node)]);
    if (signal.aborted) return;
    refill(known,
      found.length ? table("Queue groups", COLUMNS, found.map(rowOf)) : element("p", {}, "There are no groups."),
      more && hint("There are more groups. Run “roost groups TOPIC” to list those of one topic."));
    refill(letters, dead.length ? table("Dead letters", ["Topic", ["Messages", "number"], ""],
      dead.map(({ name, messages }) =>
        [name.slice(DEAD.length), count(messages), linkTo(name, "Read them", "?tab=history", `Read them: ${name}`)]))
      : element("p", {}, "There are none."));
  };
  run(root, refresh);
  repeat(refresh, REFRESH_MS, signal);
}

function rowOf({ group, topic, ack, members, waiting, user }) {
  return [
    [group, !ack && element("small", {}, " without acks"),
      !members && waiting > 0 && element("small", { class: "failed" }, " has no member: start a worker")],
    linkTo(topic, topic, "", `${topic}, topic of ${group}${ack ? "" : " without acks"}`),
    count(members), count(waiting ?? undefined), user || "–",
  ];
}

async function readDead(node) {
  const { topics } = await node.call("list-topic", { filter: `${DEAD}#`, limit: LIMIT });
  return describe(node, topics.map(({ name }) => name));
}

/** Describes topics; leaves out those that no longer exist. */
async function describe(node, names) {
  const described = [];
  for (let first = 0; first < names.length; first += BATCH) {
    const asked = names.slice(first, first + BATCH);
    const answers = await node.batch(asked.map((topicName) => ({ method: "get-topic", attributes: { topicName } })));
    described.push(...answers.filter(({ ok }) => ok).map(({ data }) => data));
  }
  return described;
}

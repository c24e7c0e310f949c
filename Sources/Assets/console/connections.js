/** Lists the clients of all nodes, and disconnects them. */
import {
  confirm, element, field, fill, form, hint, notify, refill, repeat, row, run, select, table, taskButton, wordsOf,
} from "./elements.js";
import { brief, bytes, count, counted, time } from "./format.js";
import { numberOf } from "./json.js";
import { remedyOf } from "./problems.js";

/** The number of connections shown at first, and the maximum. The search finds the others. */
const [PAGE, LIMIT] = [100, 1_000];
const REFRESH_MS = 5_000;
const ORDERS = new Map([
  ["queue", { title: "Queued data", measure: ({ queuedBytes }) => queuedBytes }],
  ["rate", { title: "Message rate", measure: ({ rate }) => rate }],
  ["subscriptions", { title: "Subscriptions", measure: ({ subscriptions }) => subscriptions }],
]);
const COLUMNS = [
  "User", ["Node", "brief"], "Address", "Connection", ["Subscriptions", "number"], "Topics", ["Sends/s", "number"],
  ["Queued", "number"], "",
];

export function connections(root, { figures, query: given, signal }) {
  const list = element("div");
  const place = element("span", { role: "status" });
  const trouble = element("div");
  const more = taskButton("Show more", () => {
    limit = Math.min(limit * 4, LIMIT);
    return show();
  }, { class: "quiet" });
  const all = taskButton("Disconnect all…", () => disconnectAll(search.user), { class: "danger" });
  const wanted = given.get("user") ?? "";
  let [search, order, limit, asked] = [wanted ? { user: wanted } : {}, "queue", PAGE, 0];

  /** Each node returns its first connections in the order; the overall first ones are among them. */
  async function show() {
    const turn = ++asked;
    const query = new URLSearchParams({ ...search, sort: order, limit });
    const answers = await figures.askAll("GET", `/api/v1/connections?${query}`, signal);
    if (turn !== asked || signal.aborted) return;
    const { measure } = ORDERS.get(order);
    const answered = answers.filter(({ answer }) => answer);
    const found = answered.flatMap(({ member, answer }) => answer.connections.map((each) =>
      ({ ...each, rate: numberOf(each.rate ?? 0), member })));
    found.sort((a, b) => measure(b) - measure(a) || a.user.localeCompare(b.user) || a.id.localeCompare(b.id));
    const shown = found.slice(0, limit);
    const isCut = answered.some(({ answer }) => answer.connections.length === limit);
    more.hidden = limit === LIMIT || !isCut;
    all.hidden = !search.user || !shown.length;
    // The figures also count connections that are just opening or closing.
    const number = isCut ? `The first ${count(shown.length)} connections` : counted(shown.length, "connection");
    const absent = search.user ? [`${search.user} is not connected. `, traceOf(search.user, "Find out why")]
      : ["There are no such connections."];
    showPlace(shown.length ? [number] : absent);
    const down = figures.members.filter(({ state }) => ["dead", "away", "absent"].includes(state));
    refill(trouble, answers.filter(({ error }) => error).map(({ member, error }) =>
      hint(`The connections of ${member.name} are missing. ${remedyOf(error)}`)), down.map(({ name, state }) =>
      hint(`${name} is ${state}, so its clients are not listed. Trace a topic or a user to see who was connected.`)));
    refill(list, shown.length > 0 && table("Connections", COLUMNS, shown.map(rowOf)));
  }

  /** Avoids rewriting the same text, which a screen reader would read aloud again. */
  const showPlace = (parts) =>
    place.textContent !== parts.map((part) => part.textContent ?? part).join("") && fill(place, ...parts);

  function rowOf(connection) {
    const { id, member, user, address, protocol, subscriptions, topics, queuedBytes, rate, behind } = connection;
    const others = subscriptions - topics.length;
    const notes = (connection.refusals ?? []).map(({ time: at, topic, reason }) => {
      const subject = reason.includes(`"${topic}"`) ? "A subscription" : `The subscription to “${topic}”`;
      return element("p", { class: "failed" }, `${time(at)}: ${subject} was refused: ${reason}.`);
    });
    if (behind) notes.unshift(element("p", { class: "failed" }, "It reads too slowly, and catches up from the log."));
    const name = [user || "an unnamed client", address && `at ${address}`, `on ${member.name}`, id]
      .filter(Boolean).join(", ");
    return [
      user ? traceOf(user, user) : "–",
      member.name, address ?? "–", [element("span", { class: "code" }, id), ` ${protocol}`], count(subscriptions),
      [element("span", { class: "name" }, topics.join(", ") || "–"), others > 0 && ` and ${count(others)} more`],
      brief(rate),
      bytes(queuedBytes),
      taskButton("Disconnect", () => disconnect(connection), { class: "quiet small", of: name }),
      notes.length > 0 && notes,
    ];
  }

  async function disconnect({ id, member, user, address }) {
    const name = user || address || id;
    const text = "The client can reconnect as long as its token is valid.";
    if (!(await confirm({ title: `Disconnect ${name}?`, text, action: "Disconnect" }))) return;
    await figures.askMember(member, "DELETE", `/api/v1/connections/${encodeURIComponent(id)}`);
    notify(`Disconnected ${name}.`);
    await show();
  }

  async function disconnectAll(user) {
    const text = ["This closes all connections of this user, on all nodes.",
      "The clients can reconnect as long as their tokens are valid."];
    if (!(await confirm({ title: `Disconnect all clients of ${user}?`, text, action: "Disconnect all" }))) return;
    const answers = await figures.askAll("DELETE", `/api/v1/connections?${new URLSearchParams({ user })}`);
    const ended = answers.reduce((sum, { answer }) => sum + (answer?.disconnected ?? 0), 0);
    const failed = answers.filter(({ error }) => error);
    notify(`${counted(ended, "connection")} of ${user} closed.`);
    if (failed.length) throw new Error(`Failed on ${failed.map(({ member }) => member.name).join(", ")}.`);
    await show();
  }

  const find = ({ user, address, sort }) => {
    search = { ...(user && { user }), ...(address && { address }) };
    [order, limit] = [sort, PAGE];
    return show();
  };
  const sorted = select([...ORDERS].map(([key, { title }]) => [key, title]), { name: "sort" });
  const searching = form({ class: "row", role: "search" }, find,
    field("User", element("input", { name: "user", autocomplete: "off", value: wanted })),
    field("Address", element("input", { name: "address", autocomplete: "off", placeholder: "192.0.2.1" })),
    field("Sorted by", sorted), element("button", {}, "Find"), all);
  // A busy form ignores a submit, but the arrow keys change the order faster than the nodes answer.
  sorted.addEventListener("change", () => find(Object.fromEntries(new FormData(searching)))
    .catch((error) => signal.aborted || notify(wordsOf(error), "failed")));
  [all.hidden, more.hidden] = [true, true];
  fill(root, element("h2", {}, "Connections"), searching, trouble, list, row(place, more));
  run(root, show);
  repeat(show, REFRESH_MS, signal);
}

const traceOf = (user, text) =>
  element("a", { href: `#/trace?${new URLSearchParams({ user })}`, title: "Trace the messages" }, text);

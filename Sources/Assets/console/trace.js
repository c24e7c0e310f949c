/** Traces messages: who follows a topic, who receives each message on any node, and why others do not. */
import { element, field, fill, form, hint, run, table, wide, wordsOf } from "./elements.js";
import { bytes, counted, time } from "./format.js";
import { parse } from "./json.js";

/** The maximum number of messages on the page, and of other events. */
const SHOWN = 100;
const COLUMNS = ["User", "Node", "Connection", "Gets it", "Why"];
const OUTCOMES = {
  sent: "sent", received: "yes", unread: "not read", queued: "later", lost: "no, a gap",
  filtered: "if it passes the filters", forbidden: "no permission", group: "one of the group", unsubscribed: "no",
  subscribing: "soon", connected: "connected", absent: "not connected", unreachable: "no, its node is down",
};
/** Introductions for events that are not about one message or one subscription. */
const NOTES = {
  refused: "A message was refused", "subscription-refused": "A subscription was refused",
  closed: "A connection was closed", node: "A node", topic: "The topic",
  "left-out": "Too many events; left out", end: "The trace has ended",
};

export function trace(root, { node, name, query, signal }) {
  const state = hint();
  const notes = element("ul", { "aria-label": "Other events" });
  const subscribers = element("div", { class: "stack" });
  const log = { role: "log", "aria-live": "off", "aria-label": "The newest first" };
  const messages = element("div", { class: "messages", ...log });
  let ending; // stops the previous trace

  async function follow({ topic = name, user }) {
    ending?.abort();
    ending = new AbortController();
    const own = ending;
    const advice = user && !topic && `Enter a topic, too, to see why ${user} does not receive it.`;
    const view = new View({ state, notes, subscribers, messages }, advice);
    fill(state, "Asking every node…");
    const wanted = new URLSearchParams({ follow: true, ...(topic && { topic }), ...(user && { user }) });
    const answer = await node.fetch(`/api/v1/trace?${wanted}`, { signal: own.signal });
    if (!answer.ok) throw new Error(parse(await answer.text()).error.message);
    // Not awaited, so that the form can be submitted again while the trace runs.
    read(answer.body, (event) => view.show(event))
      .then(() => fill(state, "The node has ended the trace."))
      .catch((error) => own.signal.aborted || fill(state, `The trace has ended: ${wordsOf(error)}`));
  }

  const plain = { autocomplete: "off", spellcheck: "false" };
  const input = (name, attributes) => element("input", { name, ...plain, ...attributes });
  const given = { topic: query.get("topic") ?? "", user: query.get("user") ?? "" };
  const asked = form({ class: "row", role: "search" }, follow,
    !name && wide(field("Topic", input("topic", { value: given.topic, placeholder: "orders/new" }))),
    field("User", input("user", { value: given.user })), element("button", {}, "Trace"));
  fill(root, !name && element("h2", {}, "Trace"), asked, state, notes, subscribers, messages);
  signal.addEventListener("abort", () => ending?.abort());
  if (name || given.topic || given.user) run(asked, () => follow({ ...given, topic: name || given.topic }));
  else fill(state, "Enter a topic, a user, or both, to see who receives messages and why others do not.");
}

/** Calls `onEvent` for each line of a stream. Empty lines are keep-alives. */
async function read(body, onEvent) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    lines.filter(Boolean).forEach((line) => onEvent(parse(line)));
  }
}

/** Shows the events of one trace. */
class View {
  #places;
  #advice;
  #notes = []; // newest first
  #standing = new Map(); // client → its latest event
  #messages = new Map(); // message id → its element, and the latest event of each client

  constructor(places, advice) {
    this.#places = places;
    this.#advice = advice;
    fill(places.notes);
    fill(places.subscribers);
    fill(places.messages);
  }

  show(event) {
    const { type, id } = event;
    if (type === "ready") fill(this.#places.state, this.#advice || "Tracing. New messages appear here.");
    else if (type === "subscriber") this.#showStanding(event);
    else if (id && type !== "refused") this.#showMessage(event);
    else this.#showNote(event);
  }

  /** Sorts by the time at which it happened, because nodes report older events, too. */
  #showNote(event) {
    const place = this.#notes.findIndex((each) => each.time <= event.time);
    this.#notes.splice(place < 0 ? this.#notes.length : place, 0, event);
    this.#notes.length = Math.min(this.#notes.length, SHOWN);
    fill(this.#places.notes, this.#notes.map((each) => this.#noteOf(each)));
  }

  #noteOf({ type, time: at, node, topic, user, reason, count }) {
    const about = [type === "node" ? node : topic, user].filter(Boolean).join(", ");
    const words = type === "more" ? `${counted(count, "further subscriber")} at ${node}: enter a user to see more`
      : `${NOTES[type] ?? type}${about && ` (${about})`}: ${reason ?? count}`;
    return element("li", {}, at && element("time", { datetime: at }, time(at, true)), " ", words);
  }

  #showStanding(event) {
    const client = clientOf(event);
    this.#standing.set(client, event);
    const rows = [...this.#standing.values()].map((each) => rowOf(each, each.outcome === "sent" && "yes"));
    const title = "Current subscribers";
    fill(this.#places.subscribers, element("h3", {}, title), table(title, COLUMNS, rows));
    if (event.outcome !== "unreachable") return;
    // Nobody will learn any more whether the client has read these messages.
    for (const message of this.#messages.values()) {
      const last = message.clients.get(client);
      if (!["sent", "unread", "queued"].includes(last?.outcome)) continue;
      message.clients.set(client, { ...last, outcome: "unreachable", reason: event.reason });
      this.#draw(message);
    }
  }

  #showMessage(event) {
    const message = this.#messages.get(event.id) ?? this.#add(event);
    const { type, data, node, reason, count } = event;
    if (type === "published") {
      fill(message.head, headOf(event), element("span", { class: "data" }, JSON.stringify(data) ?? ""));
    }
    if (type === "delivery") message.clients.set(clientOf(event), event);
    if (type === "missing") message.others.set(node, ["All subscribers", node, "–", "no", reason]);
    if (type === "arrived") message.others.delete(node);
    if (type === "more") {
      message.others.set(`${node} more`, [`${count} more`, node, "–", "–", "enter a user to see more"]);
    }
    this.#draw(message);
  }

  #draw({ clients, others, body }) {
    const rows = [...clients.values()].map((each) => rowOf(each, each.outcome === "filtered" && "no, filtered out"));
    rows.push(...others.values());
    if (rows.length) fill(body, table("Receivers", COLUMNS, rows));
  }

  #add(event) {
    const head = element("summary", {}, headOf(event));
    const body = element("div", {}, hint("Nobody has received it yet."));
    const item = element("details", { class: "message", open: true }, head, body);
    const message = { head, body, clients: new Map(), others: new Map(), item };
    this.#messages.set(event.id, message);
    this.#places.messages.prepend(message.item);
    if (this.#messages.size > SHOWN) {
      const [oldest, { item }] = this.#messages.entries().next().value;
      item.remove();
      this.#messages.delete(oldest);
    }
    return message;
  }
}

/** The time, topic and publisher of a message. Only its "published" event has all of them. */
function headOf({ type, time: at, topic, user, node, connection, protocol }) {
  const place = type === "published" && ` at ${[node, protocol, connection].filter(Boolean).join(" ")}`;
  return [
    element("time", { datetime: at }, time(at, true)), element("b", {}, topic),
    type !== "delivery" && element("span", { class: "user" }, user || "an unnamed user", place),
  ].filter(Boolean);
}

const clientOf = ({ node, connection, user }) => JSON.stringify(connection ? [node, connection] : [user]);

/** A row of `COLUMNS`. */
function rowOf({ user, node, connection, protocol, outcome, reason, since, queuedBytes }, result) {
  const details = [
    reason, queuedBytes > 0 && `${bytes(queuedBytes)} wait for it`, since && `last heard from at ${time(since)}`,
  ];
  const place = connection && element("a", { href: `#/connections?${new URLSearchParams({ user })}` }, connection);
  return [
    user || "–", node ?? "–", connection ? [place, ` ${protocol}`] : "–", result || (OUTCOMES[outcome] ?? outcome),
    details.filter(Boolean).join("; ") || "–",
  ];
}

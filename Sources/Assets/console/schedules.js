/** Lists, creates, changes and removes schedules. */
import {
  button, confirm, element, field, fill, notify, openForm, refill, repeat, row, run, select, table, taskButton, wide,
} from "./elements.js";
import { duration, time } from "./format.js";
import { bodyOf } from "./publish.js";

const UNITS = [["60000", "minutes"], ["1000", "seconds"], ["3600000", "hours"], ["86400000", "days"]];
/** Largest first, so that an interval is shown in the unit in which the user probably entered it. */
const UNITS_BY_SIZE = [...UNITS].sort(([a], [b]) => b - a);
const COLUMNS = ["Name", ["When", "brief"], "Action", "Next run", "Last run", "Owner", ""];
const REFRESH_MS = 10_000;

export function schedules(root, { node, signal }) {
  const list = element("div");
  const refresh = async () => {
    const [{ schedules: all }, results] = await Promise.all([
      node.ask("GET", "/api/v1/schedules", undefined, signal), lastResults(node),
    ]);
    refill(list, all.length ? table("Schedules", COLUMNS, all.map((each) => [
      each.name, whenOf(each), doesOf(each), time(each.next), resultOf(results.get(each.id)), each.owner || "–",
      row(
        hasContent(each) &&
          taskButton("Edit", () => edit(node, refresh, each), { class: "quiet small", of: each.name }),
        taskButton("Remove", () => remove(each), { class: "quiet small", of: each.name })),
    ])) : element("p", {}, "There are no schedules."));
  };
  const remove = async ({ id, name }) => {
    const text = "No node will run it again.";
    if (!(await confirm({ title: `Remove ${name}?`, text, action: "Remove the schedule" }))) return;
    await node.ask("DELETE", `/api/v1/schedules/${encodeURIComponent(id)}`);
    notify(`Removed ${name}.`);
    await refresh();
  };
  fill(root,
    row(wide(element("h2", {}, "Schedules")), button("Create a schedule", () => edit(node, refresh))), list);
  run(root, refresh);
  repeat(refresh, REFRESH_MS, signal);
}

const whenOf = ({ cron, interval }) =>
  cron ? [element("code", {}, cron), element("small", {}, " UTC")] : `every ${duration(interval / 1_000)}`;

/** The node omits the SQL or the message if the token may not read it. */
const hasContent = ({ query, publish }) => (query ? query.sql : publish.message) !== undefined;

const doesOf = ({ query, publish }) => query
  ? ["runs ", query.sql ? element("code", {}, query.sql) : "a query"]
  : [`publishes to ${publish.topic} `, "message" in publish && element("code", {}, JSON.stringify(publish.message))];

function resultOf(result) {
  if (!result) return "–";
  const { data, timestamp } = result;
  return data.success ? time(timestamp) : element("span", { class: "failed" }, `${time(timestamp)}: ${data.error}`);
}

/** The latest result of each schedule, by the schedule's id. */
async function lastResults(node) {
  const asked = node.call("history", { topicName: "$schedules", limit: 1_000 });
  const { messages } = await asked.catch(() => ({ messages: [] })); // no schedule has run yet
  return new Map(messages.map((each) => [each.key, each]));
}

/** Opens the form that creates a schedule, or replaces `old`. */
function edit(node, done, old = undefined) {
  const task = async ({ name, every, unit, cron, action, sql, topic, message }) => {
    const when = JSON.stringify({ name, ...(cron ? { cron } : { interval: Math.round(every * unit) }) });
    // Keep the properties that the form has no fields for.
    const { params } = old?.query ?? {};
    const { event, key, readers } = old?.publish ?? {};
    const does = action === "query" ? `"query":${JSON.stringify({ sql, params })}`
      : `"publish":${bodyOf(message, { topic, event, key, readers })}`;
    const path = `/api/v1/schedules${old ? `/${encodeURIComponent(old.id)}` : ""}`;
    await node.ask(old ? "PUT" : "POST", path, `${when.slice(0, -1)},${does}}`);
    notify(`${old ? "Changed" : "Created"} ${name}.`);
    return done;
  };
  const unit = old?.interval ? UNITS_BY_SIZE.find(([size]) => old.interval % size === 0)?.[0] ?? "1000" : "60000";
  const every = old?.interval ? old.interval / unit : 5;
  const input = (name, attributes) => element("input", { name, autocomplete: "off", ...attributes });
  const text = (name, value) => element("textarea", { name, rows: 4, spellcheck: "false", value });
  const publishing = element("div", { class: "stack" },
    field("Topic", input("topic", { value: old?.publish?.topic })),
    field("Message", text("message", old?.publish ? JSON.stringify(old.publish.message, null, 2) : "{}")));
  const asking = element("div", {},
    field("One SELECT. The result is its number of rows", text("sql", old?.query?.sql ?? "")));
  const actions = [["publish", "Publish a message"], ["query", "Run an SQL query"]];
  const action = select(actions, { name: "action" }, old?.query ? "query" : "publish");
  const showAction = () => {
    publishing.hidden = action.value !== "publish";
    asking.hidden = action.value !== "query";
  };
  action.addEventListener("change", showAction);
  showAction();
  openForm({ title: old ? `Edit ${old.name}` : "Create a schedule", action: old ? "Save" : "Create", task },
    field("Name", input("name", { required: true, value: old?.name })),
    row(
      element("fieldset", { class: "unit" },
        field("Every", input("every", { type: "number", min: 1, step: "any", value: every })),
        select(UNITS, { name: "unit", "aria-label": "Unit" }, unit)),
      wide(field("or by cron, in UTC", input("cron", { placeholder: "0 6 * * MON-FRI", value: old?.cron })))),
    field("Action", action), publishing, asking);
}

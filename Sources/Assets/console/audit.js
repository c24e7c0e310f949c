/** The audit log: what users have changed, newest first, with full-text search. */
import { element, field, fill, form, hint, refill, repeat, row, run, table, taskButton, wide } from "./elements.js";
import { counted, time } from "./format.js";
import { readResult } from "./result.js";

const AUDIT = "$audit";
const PAGE = 100;
/** The maximum number of search results, and how often the newest actions are refreshed, in milliseconds. */
const [FOUND, REFRESH_MS] = [500, 5_000];
const COLUMNS = [
  ["Time", "brief"], "User", "Address", ["Action", "brief"], "Object", "Outcome", ["Node", "brief"],
];
/** Characters with a special meaning in a `LIKE` pattern. */
const PATTERN = /[%_\\]/g;

export function audit(root, { node, signal }) {
  const list = element("div");
  const place = element("span", { role: "status" });
  let [wanted, oldest, isNewest] = ["", "", true];

  const draw = (records) => (records.length
    ? table("Actions", COLUMNS, records.map(rowOf))
    : element("p", {}, wanted ? "No recorded action contains this text." : "Nobody has changed anything yet."));

  async function readPage(from) {
    const query = new URLSearchParams({ limit: PAGE, ...from });
    const path = `/api/v1/topics/${encodeURIComponent(AUDIT)}/messages?${query}`;
    const answer = await node.ask("GET", path, undefined, signal).catch((error) => {
      if (error.code === "TOPIC_NOT_FOUND") return { messages: [] }; // the first action creates it
      throw error;
    });
    return answer.messages;
  }

  const show = async (from) => showPage(await readPage(from), from);

  async function refresh() {
    if (!isNewest) return;
    const messages = await readPage({});
    if (isNewest) showPage(messages, {}); // the user may have turned the page meanwhile
  }

  function showPage(messages, from) {
    if (wanted) return; // the user has started a search meanwhile
    if (!messages.length && from.before) return fill(place, "There are no older actions.");
    [oldest, isNewest] = [messages[0]?.id, !from.before];
    older.disabled = messages.length < PAGE;
    newest.disabled = isNewest;
    fill(place);
    refill(list, draw(messages.reverse().map(({ data }) => data)));
  }

  async function find(text) {
    [wanted, isNewest, older.disabled, newest.disabled] = [text, false, true, true];
    const sql = `SELECT _value FROM "${AUDIT}" WHERE CAST(_value AS TEXT) LIKE ? ESCAPE '\\'
      ORDER BY _timestamp DESC LIMIT ${FOUND}`;
    const params = [`%${JSON.stringify(text).slice(1, -1).replace(PATTERN, "\\$&")}%`];
    const answer = await node.fetch("/api/v1/query", { method: "POST", body: JSON.stringify({ sql, params }), signal });
    const { rows, error } = await readResult(answer, FOUND);
    if (error && error.code !== "TABLE_NOT_FOUND") throw Object.assign(new Error(error.message), { code: error.code });
    if (text !== wanted) return;
    fill(place, rows.length === FOUND ? `The newest ${FOUND}. Enter more text to narrow the search.`
      : counted(rows.length, "action"));
    fill(list, draw(rows.map(([record]) => record)));
  }

  const search = async ({ text }) => {
    if (text.trim()) return find(text.trim());
    wanted = "";
    return show({});
  };
  const older = taskButton("Older", () => show({ before: oldest }), { class: "quiet" });
  const newest = taskButton("Newest", () => show({}), { class: "quiet" });
  fill(root, element("h2", {}, "Audit"),
    hint("What users have changed, or tried to change without permission, by any protocol. ",
      "The log is kept for 90 days in the topic ",
      element("a", { href: `#/topics/${encodeURIComponent(AUDIT)}` }, AUDIT), "."),
    form({ class: "row", role: "search" }, search,
      wide(field("Find", element("input", {
        name: "text", type: "search", autocomplete: "off", spellcheck: "false",
        placeholder: "A user, an address, an action, a topic",
      }))),
      element("button", {}, "Find")),
    list, row(newest, place, older));
  run(root, () => show({}));
  repeat(refresh, REFRESH_MS, signal);
}

const rowOf = ({ time: at, user, address, action, object, detail, outcome, reason, node }) => [
  time(at), user || "–", address ?? "–", action,
  [element("span", { class: "name" }, object), detail && element("small", {}, ` ${detail}`)],
  outcome === "done" ? outcome
    : [element("span", { class: "failed code" }, outcome), element("small", {}, ` ${reason}`)],
  node,
];

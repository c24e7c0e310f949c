/** The rows of a table: browse, find by key, write and delete. */
import {
  button, confirm, element, field, fill, form, notify, openForm, row, run, table, taskButton, wide,
} from "./elements.js";
import { time } from "./format.js";
import { bodyOf, isJSON } from "./publish.js";

const PAGE = 100;
const COLUMNS = ["Key", "Row", ["Version", "number"], ["Changed", "brief"], "By", ""];

export function rows(root, { node, name, signal }) {
  const path = `/api/v1/tables/${encodeURIComponent(name)}`;
  const list = element("div");
  const place = element("span", { role: "status" });
  const starts = [""]; // the cursor at which each visited page begins
  const [first, previous, next] = [["First", () => 0], ["Previous", () => page - 1], ["Next", () => page + 1]].map(
    ([text, wanted]) => taskButton(text, () => show(wanted()), { class: "quiet" }));
  let page = 0;

  async function show(wanted) {
    const query = new URLSearchParams({ limit: PAGE, ...(starts[wanted] && { since: starts[wanted] }) });
    const answer = await node.ask("GET", `${path}?${query}`, undefined, signal);
    page = wanted;
    starts[page + 1] = JSON.stringify(answer.cursor);
    previous.disabled = !page;
    next.disabled = !answer.more;
    draw(answer.rows, `Page ${page + 1}`);
  }

  function draw(found, words) {
    fill(place, found.length ? words : "There are no rows.");
    fill(list, found.length > 0 && table("Rows", COLUMNS, found.map(({ key, data, revision, timestamp, user }) => [
      element("code", {}, key), element("code", {}, JSON.stringify(data)), revision, time(timestamp), user ?? "–",
      row(taskButton("Edit", () => edit(key), { class: "quiet small", of: key }),
        taskButton("Delete", () => end(key), { class: "quiet small", of: key })),
    ])));
  }

  const read = (key) => node.ask("GET", `${path}/${encodeURIComponent(key)}`, undefined, signal);
  const find = async ({ key }) => (key ? draw([await read(key)], "One row") : show(0));

  /** Returns the function that shows the result, because a form must close before its row is replaced. */
  async function write(key, text) {
    await node.ask("POST", `/api/v1/topics/${encodeURIComponent(name)}/messages`, bodyOf(text, { key, ack: "stored" }));
    notify(`${key} is ${text === "null" ? "deleted" : "written"}.`);
    return () => show(0);
  }

  async function edit(key) {
    const { data } = await read(key);
    openForm({ title: `Edit ${key}`, action: "Write", task: ({ text }) => write(key, text) }, valueField(data));
  }

  const create = () => openForm({ title: "Write a row", action: "Write", task: ({ key, text }) => write(key, text) },
    field("Key", element("input", { name: "key", required: true, maxlength: 255, autocomplete: "off" })),
    valueField({}));

  async function end(key) {
    const text = `This deletes the row ${key} on all nodes.`;
    if (!(await confirm({ title: "Delete this row?", text, action: "Delete the row" }))) return;
    const showResult = await write(key, "null");
    await showResult();
  }

  fill(root,
    form({ class: "row" }, find,
      wide(field("Key", element("input", { name: "key", type: "search", autocomplete: "off" }))),
      element("button", {}, "Find"), button("Write a row", create, { class: "quiet" })),
    list, row(first, previous, place, next));
  run(root, () => show(0));
}

function valueField(data) {
  const value = JSON.stringify(data, null, 2);
  const text = element("textarea", { name: "text", rows: 10, required: true, spellcheck: "false", value });
  text.addEventListener("input", () => text.setCustomValidity(isJSON(text.value) ? "" : "This is not valid JSON."));
  return field("Row, as JSON", text);
}

/** Runs SQL queries on topics. */
import { element, field, fill, form, hint, row, table, wordsOf } from "./elements.js";
import { counted } from "./format.js";
import { submitOnControlEnter } from "./publish.js";
import { readResult } from "./result.js";

/** The maximum number of rows shown. The page then closes the response, which ends the query. */
const SHOWN = 1_000;
const EXAMPLE = 'SELECT * FROM "orders" ORDER BY _timestamp DESC LIMIT 100';
/** The statement survives a visit to another section. */
let kept = "";

export function sql(root, { node, signal }) {
  const result = element("div", { class: "section", "aria-live": "polite" });
  const text = element("textarea", {
    name: "sql", rows: 5, required: true, spellcheck: "false", placeholder: EXAMPLE, value: kept,
  });
  const runQuery = async ({ sql }) => {
    kept = sql;
    fill(result, hint("Running the query…"));
    const start = performance.now();
    try {
      const answer = await node.fetch("/api/v1/query", { method: "POST", body: JSON.stringify({ sql }), signal });
      show(result, await readResult(answer, SHOWN), (performance.now() - start) / 1_000);
    } catch (error) {
      if (!signal.aborted) fill(result, element("p", { class: "failed" }, wordsOf(error)));
    }
  };
  const made = form({ class: "stack" }, runQuery,
    field("One SELECT. Each topic is a table. Put names that contain a slash in double quotes.", text),
    row(element("button", {}, "Run"), element("span", { class: "hint" }, "or Ctrl+Enter")));
  submitOnControlEnter(text, made);
  fill(root, element("h2", {}, "SQL"), made, result);
  if (matchMedia("(hover: hover)").matches) text.focus();
}

function show(result, { columns, rows, isCut, limit, error }, seconds) {
  if (error) return fill(result, element("p", { class: "failed" }, wordsOf(error)));
  const words = isCut
    ? `The first ${counted(rows.length, "row")}; there are more. Narrow the query to see them.`
    : `${counted(rows.length, "row")} in ${seconds.toFixed(2)} s.`;
  const cells = rows.map((each) => each.map(valueOf));
  const shown = cells.length > 0 && table("Result", columns, cells, "result");
  return fill(result, hint(words, limit ? ` ${limit}` : ""), shown);
}

function valueOf(value) {
  if (value === null) return element("i", { class: "hint" }, "NULL");
  return typeof value === "object" ? JSON.stringify(value) : String(value);
}

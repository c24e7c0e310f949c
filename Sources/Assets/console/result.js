/** Reads the result of a query as a stream, so that a page can stop after the first thousand of a million rows. */

import { parse } from "./json.js";

/**
 * @param {Response} answer  The response of `POST /api/v1/query`.
 * @param {number} wanted  The maximum number of rows. If there are more, the response is cancelled, which ends the
 * query.
 * @returns {Promise<{columns: string[], rows: any[][], isCut: boolean, limit?: string, error?: object}>}
 */
export async function readResult(answer, wanted) {
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  const extractor = new RowExtractor();
  for (let part; !(part = await reader.read()).done; ) {
    extractor.add(part.value);
    if (extractor.rows.length <= wanted) continue;
    await reader.cancel();
    return { columns: extractor.frame("]}}").data.columns, rows: extractor.rows.slice(0, wanted), isCut: true };
  }
  const { data, error } = extractor.frame("");
  return { columns: data?.columns ?? [], rows: extractor.rows, isCut: false, limit: data?.limit, error };
}

/** Extracts the rows from a JSON text that arrives in chunks. The rows are the arrays at the fourth level. */
class RowExtractor {
  rows = [];
  #frame = ""; // the text without the rows
  #row = ""; // the part of a row that has arrived
  #depth = 0;
  #isText = false;
  #isEscaped = false;

  add(text) {
    let start = 0;
    for (let i = 0; i < text.length; i++) {
      const character = text[i];
      if (this.#isEscaped) this.#isEscaped = false;
      else if (this.#isText) {
        if (character === "\\") this.#isEscaped = true;
        else if (character === '"') this.#isText = false;
      } else if (character === '"') this.#isText = true;
      else if (character === "[" || character === "{") {
        if (++this.#depth !== 4) continue;
        this.#frame += text.slice(start, i);
        start = i;
      } else if (character === "]" || character === "}") {
        if (--this.#depth !== 3) continue;
        this.rows.push(parse(this.#row + text.slice(start, i + 1)));
        this.#row = "";
        start = i + 1;
      }
    }
    if (this.#depth > 3) this.#row += text.slice(start);
    else this.#frame += text.slice(start);
  }

  /** Parses the text around the rows, followed by `end`. Of the rows, only their commas are left in it. */
  frame(end) {
    return JSON.parse((this.#frame + end).replace(/"rows":\[,*\]/, '"rows":[]'));
  }
}

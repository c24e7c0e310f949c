/** Renders messages: one line each, which expands to the whole message. */
import { element, facts, row } from "./elements.js";
import { time } from "./format.js";

/** The maximum number of characters in the line. */
const LINE = 300;

const textOf = (value, indent) => (typeof value === "string" ? value : JSON.stringify(value, null, indent));

/** @param {Function} [actions]  Creates the buttons for the message when it is expanded. */
export function messageItem(message, actions) {
  const { data, event, key, user, timestamp, ...rest } = message;
  const item = element("details", { class: "message" },
    element("summary", {},
      element("time", { datetime: timestamp, title: new Date(timestamp).toLocaleString() }, time(timestamp, true)),
      event !== "new-message" && element("b", {}, event), key && element("code", {}, key),
      user && element("span", { class: "user" }, user),
      element("span", { class: "data" }, textOf(data).slice(0, LINE))));
  // Built on demand: of hundreds of messages, few are expanded.
  item.addEventListener("toggle", () => {
    const all = Object.entries({ event, key, user, timestamp, ...rest });
    const known = all.filter(([, value]) => value !== undefined && value !== "");
    item.append(element("pre", { tabindex: "0" }, textOf(data, 2)),
      element("dl", { class: "facts" }, facts(known.map(([name, value]) => [name, textOf(value)]))));
    if (actions) item.append(row(actions(message)));
  }, { once: true });
  return item;
}

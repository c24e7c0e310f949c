/** Shows new messages of a topic live, with filters. */
import { button, element, field, fill, form, hint, run, wide } from "./elements.js";
import { counted } from "./format.js";
import { messageItem } from "./messages.js";

/** The maximum number of messages on the page. */
const SHOWN = 200;
/** How often new messages are drawn, in milliseconds. Drawing more often would only cost time. */
const DRAWING_MS = 250;

export function live(root, { node, name, signal }) {
  const list = element("div", { class: "messages", role: "log", "aria-live": "off", "aria-label": "The newest first" });
  const state = hint();
  let waiting = []; // received, but not drawn yet
  let [received, isPaused, wanted] = [0, false, ""];
  let subscription;

  const receive = (event) => {
    if (isPaused || (wanted && !JSON.stringify(event).includes(wanted))) return;
    received += 1;
    waiting.push(event);
    if (waiting.length > SHOWN) waiting.shift();
  };
  const follow = async ({ text, event, member, value }) => {
    await subscription?.unsubscribe();
    [wanted, received, waiting] = [text, 0, []];
    fill(list);
    const filters = { ...(event && { EventType: event }), ...(member && { [member]: valueOf(value) }) };
    const onEnd = (error) => fill(state, `The subscription has ended: ${error.message}`);
    subscription = await node.roost.subscribe(name, { filters, onEvent: receive, onEnd });
    fill(state, "Waiting for messages…");
    if (signal.aborted) subscription.unsubscribe();
  };
  const pause = button("Pause", () => {
    isPaused = !isPaused;
    fill(pause, isPaused ? "Resume" : "Pause");
  }, { class: "quiet" });
  const input = (name, attributes) => element("input", { name, autocomplete: "off", ...attributes });
  const filters = form({ class: "row" }, follow,
    wide(field("Contains", input("text", { type: "search" }))),
    field("Event", input("event")), field("JSON field", input("member", { placeholder: "colour" })),
    field("equals", input("value", { placeholder: "red" })),
    element("button", {}, "Filter"), pause, button("Clear", () => fill(list), { class: "quiet" }));
  fill(root, filters, state, list);

  const drawing = setInterval(() => {
    if (!waiting.length) return;
    list.prepend(...waiting.reverse().map((each) => messageItem(each)));
    while (list.childElementCount > SHOWN) list.lastElementChild.remove();
    waiting = [];
    fill(state, `${counted(received, "message")} received.${received > SHOWN ? ` The last ${SHOWN} are shown.` : ""}`);
  }, DRAWING_MS);
  signal.addEventListener("abort", () => {
    clearInterval(drawing);
    subscription?.unsubscribe();
  });
  run(filters, () => follow({}));
}

/** The text parsed as JSON; the text itself if it is not JSON. */
function valueOf(text) {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

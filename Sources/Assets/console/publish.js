/** The form that publishes a message. */
import { element, field, fill, form, hint, row, select } from "./elements.js";
import { time } from "./format.js";

const LEVELS = [["accepted", "accepted"], ["stored", "on this node's disk"], ["replicated", "on most replicas' disks"]];

export function publish(root, { node, name }) {
  const receipt = hint();
  receipt.role = "status";
  const text = element("textarea", { name: "message", rows: 8, required: true, spellcheck: "false" });
  const send = async ({ message, event, key, ack }) => {
    const body = bodyOf(message, { ack, ...(event && { event }), ...(key && { key }) });
    const answer = await node.ask("POST", `/api/v1/topics/${encodeURIComponent(name)}/messages`, body);
    fill(receipt, `Published at ${time(answer.timestamp, true)} with offset ${answer.offset} (${answer.ack}).`);
  };
  const input = (name, placeholder) =>
    element("input", { name, placeholder, maxlength: 255, autocomplete: "off" });
  const made = form({ class: "stack panel padded" }, send,
    field("Message", text, "JSON. Other text is sent as a string. Press Ctrl+Enter to publish."),
    row(field("Event", input("event", "new-message")), field("Key", input("key")),
      field("Wait until it is", select(LEVELS, { name: "ack" }))),
    row(element("button", { "aria-label": "Publish the message" }, "Publish")), receipt);
  submitOnControlEnter(text, made);
  fill(root, made);
}

/** Submits a form when Ctrl+Enter is pressed in a text area, where Enter alone inserts a line break. */
export function submitOnControlEnter(text, form) {
  text.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) form.requestSubmit();
  });
}

/**
 * The JSON body of a publish. The message is inserted as it was written, because parsing it would round large numbers.
 */
export function bodyOf(text, members) {
  const rest = JSON.stringify(members);
  return `{"message":${isJSON(text) ? text : JSON.stringify(text)}${rest === "{}" ? "" : ","}${rest.slice(1)}`;
}

export function isJSON(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Changes a topic's retention and permission, and deletes the topic. */
import {
  confirm, element, field, fill, form, hint, notify, panel, row, select, taskButton,
} from "./elements.js";
import { bytes, count, counted } from "./format.js";

const SIZES = [["1", "bytes"], ["1024", "KiB"], ["1048576", "MiB"], ["1073741824", "GiB"]];
const TIMES = [["1", "seconds"], ["60", "minutes"], ["3600", "hours"], ["86400", "days"]];
const WHO = ["Guests", "The owner", "The owner's groups"];
const RIGHTS = ["Peek", "Read", "Create", "Update", "Delete", "Execute", "Refer"];

export function settings(root, { node, name, topic }) {
  const path = `/api/v1/topics/${encodeURIComponent(name)}`;
  const change = async (body) => {
    await node.ask("PUT", path, body);
    notify("The settings were changed on all nodes.");
  };
  fill(root,
    topic.kind === "stream" && panel("Retention", retention(topic.retention ?? {}, change)),
    panel("Permission", permission(topic, change)),
    panel("Deletion", hint("This deletes the topic and all its messages. It cannot be undone."),
      row(taskButton("Delete the topic…", () => remove(node, name, path), { class: "danger" }))));
}

function retention(kept, change) {
  const number = (name, value) =>
    element("input", { name, type: "number", min: 1, value: value ?? "", placeholder: "no limit" });
  const withUnit = (title, name, units) => {
    const value = kept[name];
    const [size] = units.findLast(([size]) => value && value % size === 0) ?? units[0];
    return element("fieldset", { class: "unit" }, field(title, number(name, value && value / size)),
      select(units, { name: `${name}Unit`, "aria-label": `Unit of ${title}` }, size));
  };
  const save = ({ messages, bytes: size, bytesUnit, seconds, secondsUnit }) => change({
    retention: {
      ...(messages && { messages: Number(messages) }),
      ...(size && { bytes: size * bytesUnit }),
      ...(seconds && { seconds: seconds * secondsUnit }),
    },
  });
  return form({ class: "stack" }, save,
    hint("The oldest messages are deleted when one of these limits is exceeded. An empty field means no limit."),
    row(field("Messages", number("messages", kept.messages)), withUnit("Size", "bytes", SIZES),
      withUnit("Age", "seconds", TIMES)),
    row(element("button", {}, "Save the retention")));
}

/** The permission mask as checkboxes: 7 bits for each of three kinds of users, guests in the lowest bits. */
function permission({ permission: mask, kind }, change) {
  const box = (bit, label) =>
    element("input", { type: "checkbox", value: bit, checked: Boolean(mask & (1 << bit)), "aria-label": label });
  const titles = WHO.map((who) => element("th", { scope: "col" }, who));
  const lines = RIGHTS.map((right, place) => element("tr", {}, element("th", { scope: "row" }, right),
    WHO.map((who, group) => element("td", {}, box(group * 7 + place, `${who}: ${right}`)))));
  const grid = element("table", { class: "mask" },
    element("thead", {}, element("tr", {}, element("td"), titles)), element("tbody", {}, lines));
  const save = () => {
    const bits = [...grid.querySelectorAll(":checked")].map((each) => Number(each.value));
    return change({ permission: bits.reduce((sum, bit) => sum | (1 << bit), 0) });
  };
  const writing = kind === "table" ? "writing rows needs Create, Update or Delete" : "publishing needs Execute";
  return form({ class: "stack" }, save,
    hint(`Reading needs Read, ${writing}; settings and deletion need Delete. The user's role must allow it, too.`),
    element("div", { class: "scroll" }, grid),
    row(element("button", {}, "Save the permission")));
}

async function remove(node, name, path) {
  const { messages, bytes: size, subscribers } = await node.call("get-topic", { topicName: name });
  const text = [`It holds ${counted(messages, "message")} (${bytes(size)}), which are deleted on all nodes.`];
  if (subscribers) text.push(`${count(subscribers)} subscribers lose their subscription.`);
  if (!(await confirm({ title: `Delete ${name}?`, text, action: "Delete the topic" }))) return;
  await node.ask("DELETE", path);
  notify(`${name} is deleted.`);
  location.hash = "#/topics";
}

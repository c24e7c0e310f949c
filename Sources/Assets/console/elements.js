/** Builds the page. Data from clients is inserted only as text or attribute values, never as HTML. */
import { keepingFocus } from "./focus.js";

/** Creates an element. String children become text nodes; attributes such as `onclick` become listeners. */
export function element(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value === undefined || value === null || value === false) continue;
    if (typeof value === "function") made.addEventListener(name.slice(2), value);
    else if (name === "value") made.value = value;
    else made.setAttribute(name, value === true ? "" : value);
  }
  fill(made, ...children);
  return made;
}

/** Replaces the children of an element. */
export function fill(parent, ...children) {
  const present = children.flat(2).filter((each) => each !== undefined && each !== null && each !== false);
  keepingFocus(parent, () => parent.replaceChildren(...present));
}

/**
 * Replaces the children of an element by newer ones, without disturbing a user who clicks, selects text, scrolls or
 * uses the keyboard there.
 */
export function refill(parent, ...children) {
  // Skip this update; the next one comes soon. The button that opened a dialog must stay, to get the focus back.
  const isPressed = parent.matches(":active") || parent.querySelector(":active"); // by the mouse, or by the space bar
  if (isPressed || parent.contains(opener) || isSelected(parent)) return;
  const scrolled = [...parent.querySelectorAll(".scroll")].map((each) => each.scrollLeft);
  fill(parent, ...children);
  parent.querySelectorAll(".scroll").forEach((each, index) => (each.scrollLeft = scrolled[index] ?? 0));
}

/** Whether the user has selected text in the element. */
function isSelected(parent) {
  const selection = getSelection();
  return !selection.isCollapsed && selection.containsNode(parent, true);
}

/** Repeats a task until the signal is aborted. The pause starts when the task has ended, to spare a slow node. */
export function repeat(task, pause, signal) {
  setTimeout(async () => {
    if (signal.aborted) return;
    await task().catch(() => {}); // the page's header already shows that the node does not answer
    repeat(task, pause, signal);
  }, pause);
}

export function button(text, onclick, attributes = {}) {
  return element("button", { type: "button", onclick, ...attributes }, text);
}

/** A row of elements, which wraps if there is no room. */
export const row = (...children) => element("div", { class: "row" }, ...children);

/** An element that takes the remaining width of its row. */
export const wide = (...children) => element("div", { class: "grow" }, ...children);

/** A help text. */
export const hint = (...words) => element("p", { class: "hint" }, ...words);

/** A titled, framed part of a section. */
export const panel = (title, ...children) =>
  element("section", { class: "stack panel padded" }, element("h3", {}, title), ...children);

/** The items of a description list, from pairs of term and value. */
export const facts = (pairs) =>
  pairs.map(([term, value]) => element("div", {}, element("dt", {}, term), element("dd", {}, value)));

/** An input with its label, and optionally a help text. */
export function field(label, input, hint) {
  return element("label", { class: "field" }, element("span", {}, label), input, hint && element("small", {}, hint));
}

/** A drop-down list. Each option is a value, or a pair of value and text. */
export function select(options, attributes = {}, chosen = undefined) {
  return element("select", attributes, options.map((option) => {
    const [value, text] = [option].flat();
    return element("option", { value, selected: value === chosen }, text ?? value);
  }));
}

/**
 * A table. A column is a title, or a title and a class; a row is a list of cells. On a phone, rows are shown as cards
 * unless `className` says otherwise. A cell after the last column is a note, which gets the whole width below its row.
 */
export function table(caption, columns, rows, className = "cards") {
  const titles = columns.map((column) => [column].flat());
  const cell = (content, index) => {
    const [title, className] = titles[index];
    return element("td", { "data-title": title, class: className }, element("div", {}, content));
  };
  const lines = (row) => [
    element("tr", {}, row.slice(0, titles.length).map(cell)),
    row[titles.length]
      && element("tr", { class: "note" }, element("td", { colspan: titles.length }, row[titles.length])),
  ];
  return element("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": caption },
    element("table", { class: className },
      element("thead", {}, element("tr", {}, titles.map(([title, className]) =>
        element("th", { scope: "col", class: className }, title)))),
      element("tbody", {}, rows.flatMap(lines))));
}

/** Shows a short message that disappears after a few seconds. */
export function notify(text, kind = "done") {
  const notice = element("p", { class: `notice ${kind}` }, text, button("Close", () => notice.remove()));
  document.getElementById("notices").append(notice);
  setTimeout(() => notice.remove(), kind === "done" ? 6_000 : 20_000);
}

let opener; // the element that had the focus before the dialog was opened

/**
 * Opens a modal dialog, and returns the function that closes and removes it. `onClosed` receives the argument of that
 * function, or nothing if the user has pressed Escape.
 */
function open(dialog, onClosed = () => {}) {
  const close = (result) => {
    if (!dialog.isConnected) return;
    dialog.close(); // gives the focus back
    dialog.remove();
    if (!document.querySelector("dialog[open]:not(#login)")) opener = undefined; // another dialog may be open
    onClosed(result);
  };
  // Escape fires "cancel" at once, but "close" may come after the user's next key. Some browsers can skip "cancel".
  for (const name of ["cancel", "close"]) dialog.addEventListener(name, () => close());
  opener = document.activeElement;
  document.body.append(dialog);
  dialog.showModal();
  return close;
}

/** Asks the user to confirm an action that cannot be undone. Resolves to whether they did. */
export function confirm({ title, text, action }) {
  return new Promise((resolve) => {
    const dialog = element("dialog", { class: "confirm", "aria-labelledby": "confirm-title" },
      element("h2", { id: "confirm-title" }, title),
      [text].flat().map((each) => element("p", {}, each)),
      element("div", { class: "row end" },
        button("Cancel", () => close(), { class: "quiet", autofocus: true }),
        button(action, () => close("confirmed"), { class: "danger" })));
    const close = open(dialog, (result) => resolve(result === "confirmed"));
  });
}

/**
 * Opens a form in a dialog, which closes when `task` has succeeded. If `task` returns a function, it is called after
 * the dialog has closed: only then can the button behind it be replaced.
 */
export function openForm({ title, action, task }, ...fields) {
  const dialog = element("dialog", { class: "wide", "aria-labelledby": "form-title" });
  const failure = element("p", { class: "failed", role: "alert" }); // a notification would be hidden behind the dialog
  const send = async (values) => {
    fill(failure);
    try {
      const afterClosing = await task(values);
      close();
      await afterClosing?.();
    } catch (error) {
      fill(failure, wordsOf(error));
    }
  };
  dialog.append(form({ class: "stack" }, send,
    element("h2", { id: "form-title" }, title),
    ...fields,
    failure,
    element("div", { class: "row end" },
      button("Cancel", () => close(), { class: "quiet" }), element("button", {}, action))));
  const close = open(dialog);
}

/** Runs the task of a button or form, unless it is already running, and shows its errors. */
export async function run(control, task) {
  if (control.getAttribute("aria-busy") === "true") return undefined;
  control.setAttribute("aria-busy", "true");
  try {
    return await task();
  } catch (error) {
    if (error.name === "AbortError") return undefined;
    // A notification would disappear and leave an empty section.
    const isPermanent = error.code === "PERMISSION_DENIED" && control.matches(".section");
    if (isPermanent) control.append(element("p", { class: "failed", role: "alert" }, wordsOf(error)));
    else notify(wordsOf(error), "failed");
    return undefined;
  } finally {
    control.removeAttribute("aria-busy");
  }
}

/**
 * A button that runs a task, and ignores clicks until the task has ended.
 *
 * If each row of a table has such a button, `of` names the row for screen readers, and lets the focus follow it.
 */
export function taskButton(text, task, { of, ...attributes } = {}) {
  const label = of && `${text.replace("…", "")} ${of}`;
  const made = button(text, () => run(made, task), { "aria-label": label, "data-of": of, ...attributes });
  return made;
}

export const wordsOf = (error) => (error.code ? `${error.message} (${error.code})` : String(error.message ?? error));

/** A form that runs `task` with its values when it is submitted. */
export function form(attributes, task, ...children) {
  const made = element("form", attributes, ...children);
  made.addEventListener("submit", (event) => {
    event.preventDefault();
    run(made, () => task(Object.fromEntries(new FormData(made))));
  });
  return made;
}

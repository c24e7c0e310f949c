/** Keeps the keyboard focus near its place when the focused control is replaced, removed, hidden or disabled. */

const CONTROLS = "a[href], button, input, select, textarea, summary, [tabindex='0']";

const isUsable = (control) => control.isConnected && !control.disabled && control.getClientRects().length > 0;
const controlsOf = (parent) => [...parent.querySelectorAll(CONTROLS)].filter(isUsable);
const nameOf = (control) => control.getAttribute("aria-label") ?? control.getAttribute("href") ?? control.textContent;

/** Calls `replace`, which replaces the children of `parent`, and moves the focus from an old child to its successor. */
export function keepingFocus(parent, replace) {
  const old = document.activeElement;
  if (old === parent || !parent.contains(old)) return replace();
  const peers = () => controlsOf(parent).filter((each) => each.localName === old.localName);
  const place = peers().indexOf(old);
  replace();
  // Rows may have moved. Prefer the same control, then one for the same row, then the same action in another row.
  const after = peers();
  const nearest = (isWanted) =>
    after.find((each, index) => index >= place && isWanted(each)) ?? after.findLast(isWanted);
  const successor = nearest((each) => nameOf(each) === nameOf(old))
    ?? nearest((each) => old.dataset.of && each.dataset.of === old.dataset.of)
    ?? nearest((each) => each.textContent === old.textContent)
    ?? nearest(() => true);
  return successor?.focus({ preventScroll: true });
}

/** Whenever the focused control can no longer be used, focuses the last one beside or before it in `content`. */
export function guardFocus(content) {
  let path = []; // the focused control and its ancestors, which a removed control no longer knows
  document.addEventListener("focusin", (event) => (path = event.composedPath().filter((each) => each.localName)));
  document.addEventListener("pointerdown", () => (path = []));
  new MutationObserver(() => {
    if (!path.length || isUsable(path[0])) return;
    const place = path.find((each) => each.isConnected && each.localName !== "body" && each.localName !== "html");
    const end = place?.parentElement.matches(".row") ? place.parentElement : place;
    const isNear = (each) =>
      end.contains(each) || end.compareDocumentPosition(each) & Node.DOCUMENT_POSITION_PRECEDING;
    const isDialog = path.some((each) => each.localName === "dialog");
    ((end && !isDialog && controlsOf(content).findLast(isNear)) || content).focus({ preventScroll: true });
  }).observe(document.body, { subtree: true, childList: true, attributeFilter: ["disabled", "hidden", "open"] });
}

/** The entry point of the console: login and navigation. The part of the URL after `#/` selects the section. */
import { audit } from "./audit.js";
import { cluster } from "./cluster.js";
import { connections } from "./connections.js";
import { button, element, fill, refill, run } from "./elements.js";
import { Figures } from "./figures.js";
import { guardFocus } from "./focus.js";
import { groups } from "./groups.js";
import { keep, ServingNode, tokenOfPage } from "./node.js";
import { overview } from "./overview.js";
import { schedules } from "./schedules.js";
import { sql } from "./sql.js";
import { topics } from "./topics.js";
import { trace } from "./trace.js";
import { users } from "./users.js";

/** The sections by their names in the URL. */
const SECTIONS = new Map([
  ["", { title: "Overview", show: overview }],
  ["topics", { title: "Topics", show: topics }],
  ["sql", { title: "SQL", show: sql }],
  ["connections", { title: "Connections", show: connections }],
  ["trace", { title: "Trace", show: trace }],
  ["groups", { title: "Queue groups", show: groups }],
  ["schedules", { title: "Schedules", show: schedules }],
  ["users", { title: "Users and roles", show: users }],
  ["cluster", { title: "Cluster", show: cluster }],
  ["audit", { title: "Audit", show: audit }],
]);

const find = (id) => document.getElementById(id);
let node; // the connection to the node that served this page
let figures; // the figures of all nodes
let shown; // stops the current section

// Logging in

/** Explains why a login is needed. */
const REASONS = {
  AUTH_REQUIRED: "The console is for people who run this cluster. Log in to continue.",
  AUTH_EXPIRED: "Your login has expired.",
  PERMISSION_DENIED: "The console requires the role admin, or a role that grants “monitor”.",
};
const reasonOf = (error) => REASONS[error.code] ?? error.message;

/**
 * Connects to the node, and shows the console once the node has returned its figures, which also proves that the user
 * may see them.
 */
async function connect(token) {
  node?.roost.close();
  node = new ServingNode(token);
  figures = new Figures(node);
  node.addEventListener("state", showStatus);
  figures.addEventListener("tick", showStatus);
  node.addEventListener("expiring", () => askLogin("Your login ends in half a minute. The page keeps what it shows."));
  await figures.start();
  keep(token);
  node.addEventListener("unauthorized", ({ detail }) => askLogin(reasonOf(detail)));
  showSection();
  showStatus();
}

function askLogin(reason) {
  find("login-reason").textContent = reason;
  if (!find("login").open) find("login").showModal();
}

async function logIn() {
  // Otherwise this login could replace the connection on which the first section is about to be shown.
  await firstAttempt;
  const [username, password, given] = ["user", "password", "token"].map((id) => find(id).value);
  const token = given.trim() || (await node.ask("POST", "/api/v1/auth/login", { username, password })).token;
  // After a renewed login, the page keeps its section.
  if (shown) await node.use(token);
  else await connect(token);
  find("login").close();
  for (const id of ["password", "token"]) find(id).value = "";
}

find("credentials").addEventListener("submit", (event) => {
  event.preventDefault();
  find("login-error").textContent = "";
  run(find("credentials"), () => logIn().catch((error) => {
    find("login-error").textContent = `Login failed: ${reasonOf(error)}`;
  }));
});

function logOut() {
  keep(null);
  location.reload();
}

// Sections

function showStatus() {
  const { session, state } = node.roost;
  const isSilent = figures.silentSince !== undefined;
  find("status").dataset.state = state === "connected" && !isSilent ? "connected" : "disconnected";
  const name = session ? `${session.cluster} · ${session.node}` : isSilent ? "The node" : "Not connected";
  const place = isSilent ? `${name} does not answer` : name;
  // Screen readers would read an unchanged text aloud every second.
  if (find("status").textContent !== place) find("status").textContent = place;
  const leaves = node.token && button("Log out", logOut, { class: "quiet" });
  const enters = button("Log in", () => find("login").showModal(), { class: "quiet" });
  refill(find("account"), node.user, shown ? leaves : enters);
}

/** The section, the name within it, and the query in the URL after `#/`. */
function placeOfAddress() {
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
  const [section, ...rest] = path.split("/");
  try {
    return { section, name: decodeURIComponent(rest.join("/")), query: new URLSearchParams(query) };
  } catch {
    return { section: "", name: "", query: new URLSearchParams() };
  }
}

function showSection() {
  const place = placeOfAddress();
  const section = SECTIONS.get(place.section) ?? SECTIONS.get("");
  shown?.abort();
  shown = new AbortController();
  fill(find("nav"), [...SECTIONS].map(([name, { title }]) =>
    element("a", { href: `#/${name}`, "aria-current": SECTIONS.get(name) === section && "page" }, title)));
  document.title = `${place.name || section.title} – Roost console`;
  const root = element("div", { class: "section" });
  fill(find("content"), root);
  section.show(root, { node, figures, signal: shown.signal, ...place });
}

// Following this link would change the URL, and so the section.
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  find("content").focus();
});

window.addEventListener("hashchange", () => {
  if (!shown) return;
  showSection();
  find("content").focus({ preventScroll: true });
  scrollTo(0, 0);
});

guardFocus(find("content"));
const firstAttempt = connect(tokenOfPage()).catch((error) => askLogin(reasonOf(error)));

/**
 * The chat page. Each room is a topic `chat/<room>`. The client library roost.js keeps the connection; this file is the
 * user interface.
 */
import { hereWords, typingWords } from "/people.js";
import { Roost, RoostError } from "/roost.js";

/** The number of messages per request. */
const HISTORY = 100;
/** The maximum number of messages on the page; older ones are removed. */
const SHOWN_LIMIT = 2_000;
/** How often the list of nodes is refreshed, in milliseconds. */
const NODES_PERIOD_MS = 3_000;
/** How often "typing" is sent while the user types, in milliseconds. The node forgets it after 8 s. */
const TYPING_PERIOD_MS = 3_000;

const find = (id) => document.getElementById(id);
const roost = new Roost({ nodes: [location.origin], token: tokenOfPage() });

let room = null; // the room shown
let subscription = null;
let entering = null; // a promise while the room is being joined
let oldest = null; // the oldest message shown
let presence = { members: [], count: 0 };
let typists = [];
let typingSentAt = -Infinity;
let isAtEnd = true; // whether the list is scrolled to the newest message, and follows new ones

// Logging in

/** Takes the token out of the URL. If the URL has none, returns the token of an earlier login in this tab. */
function tokenOfPage() {
  const address = new URL(location.href);
  const given = address.searchParams.get("token");
  if (given) {
    keep(sessionStorage, "roost-token", given);
    address.searchParams.delete("token");
    history.replaceState(null, "", address);
  }
  return given ?? keep(sessionStorage, "roost-token") ?? undefined;
}

/** Opens the login form and shows why a login is needed. */
function askLogin(reason) {
  find("login-reason").textContent = reason;
  if (!find("login").open) find("login").showModal();
}

find("credentials").addEventListener("submit", async (event) => {
  event.preventDefault();
  const body = JSON.stringify({ username: find("user").value, password: find("password").value });
  find("login-error").textContent = "";
  try {
    const headers = { "Content-Type": "application/json" };
    const answer = await fetch("/api/v1/auth/login", { method: "POST", headers, body });
    const { data, error } = await answer.json();
    if (!answer.ok) throw new Error(error.message);
    keep(sessionStorage, "roost-token", data.token);
    find("password").value = "";
    find("login").close();
    roost.setToken(data.token);
  } catch (error) {
    find("login-error").textContent = `Login failed: ${error.message}`;
  }
});

roost.on("expiring", ({ expiresAt }) => {
  const again = element("button", "", "Log in again");
  again.type = "button";
  again.onclick = () => askLogin("Your messages stay here.");
  notify(`Your login ends at ${new Date(expiresAt).toLocaleTimeString()}. `, again);
});

// Nodes

roost.on("connected", ({ node, user }) => {
  showStatus("connected", `Connected to ${node}`);
  // Logged-in users cannot choose another name.
  find("name").value = user || keep(localStorage, "roost-name") || find("name").value;
  find("name").closest("label").hidden = Boolean(user);
  refreshNodes();
  refreshRooms();
  if (!subscription && !entering) enter(room);
});
roost.on("disconnected", ({ node }) => {
  if (!node || roost.state !== "connecting") return;
  showStatus("disconnected", `Lost the connection to ${node}, looking for another node…`);
});
roost.on("error", (error) => {
  if (!error.code?.startsWith("AUTH_")) return notify(wordsOf(error));
  const reasons = { AUTH_EXPIRED: "Your login has ended.", AUTH_REQUIRED: "Log in to use this chat." };
  showStatus("disconnected", "Not logged in");
  askLogin(reasons[error.code] ?? "Your login is no longer valid.");
});

const wordsOf = (error) => (error instanceof RoostError ? `${error.message} (${error.code})` : String(error));

function showStatus(state, words) {
  find("status").dataset.state = state;
  find("status").textContent = words;
}

async function refreshNodes() {
  if (roost.state !== "connected") return;
  // The node may be shutting down, or the user may not be allowed to list the nodes.
  const { members } = await roost.call("cluster", {}, { once: true }).catch(() => ({ members: [] }));
  const nameOf = (member) => member.name || member.id;
  members.sort((a, b) => nameOf(a).localeCompare(nameOf(b), undefined, { numeric: true }));
  find("nodes").replaceChildren(...members.map((member) => {
    const isCurrent = [member.name, member.id].includes(roost.session?.node);
    const item = element("li", "", `${nameOf(member)} (${member.state}${isCurrent ? ", connected" : ""})`);
    item.dataset.state = member.state;
    if (isCurrent) item.setAttribute("aria-current", "true");
    return item;
  }));
}

// Rooms

/** The room in the URL: the part after `#`. */
function roomOfAddress() {
  try {
    return decodeURIComponent(location.hash.slice(1)) || "lobby";
  } catch {
    return "lobby";
  }
}

function enter(wanted) {
  room = wanted;
  entering = join(wanted).finally(() => room === wanted && (entering = null));
}

async function join(wanted) {
  find("title").textContent = `# ${wanted}`;
  find("messages").replaceChildren();
  for (const id of ["notice", "earlier", "empty"]) find(id).hidden = true;
  openMenu(false);
  oldest = null;
  isAtEnd = true;
  subscription?.unsubscribe();
  subscription = null;
  [presence, typists] = [{ members: [], count: 0 }, []];
  showPeople();
  try {
    const joined = await follow(`chat/${wanted}`, (show) => (value) => room === wanted && show(value));
    if (room !== wanted) return joined.unsubscribe(); // the user has entered another room meanwhile
    subscription = joined;
    find("empty").hidden = find("messages").childElementCount > 0;
    sendName();
  } catch (error) {
    if (room === wanted && !error.code?.startsWith("AUTH_")) notify(`The room could not be joined: ${wordsOf(error)}`);
  }
  refreshRooms();
}

/** Subscribes to a room's topic, and creates the topic if it does not exist. */
async function follow(topic, here) {
  const options = {
    since: { last: HISTORY },
    timeout: Infinity,
    onEvent: here((event) => showMessage(event)),
    onGap: here(showGap),
    onPresence: here((value) => showPeople((presence = value))),
    onTyping: here((value) => showPeople((typists = value))),
    onEnd: here((error) => {
      subscription = null;
      notify(`The room is closed: ${wordsOf(error)}`);
    }),
  };
  try {
    return await roost.subscribe(topic, options);
  } catch (error) {
    if (error.code !== "TOPIC_NOT_FOUND") throw error;
  }
  await roost.createTopic(topic).catch((error) => {
    if (!["TOPIC_EXISTS", "DISCONNECTED"].includes(error.code)) throw error;
  });
  return roost.subscribe(topic, options);
}

async function refreshRooms() {
  const { topics } = await roost.listTopics({ filter: "chat/+", limit: 200 }).catch(() => ({ topics: [] }));
  const names = topics.map(({ name }) => name.slice("chat/".length));
  find("rooms").replaceChildren(...[...new Set([room, ...names])].sort().map((name) => {
    const link = element("a", "", name);
    link.href = `#${encodeURIComponent(name)}`;
    if (name === room) link.setAttribute("aria-current", "page");
    const item = element("li");
    item.append(link);
    return item;
  }));
}

// People

function showPeople() {
  find("here").textContent = subscription ? hereWords(presence, roost.session?.sessionId) : "";
  find("typing").textContent = typingWords(typists, presence.members);
}

function sendName() {
  subscription?.setPresence({ name: find("name").value }).catch(() => {}); // the others then see no name
}

/** Called when the user edits the unsent message. Tells the room who is typing, but not more often than needed. */
function typed(isTyping) {
  const now = performance.now();
  const isUpToDate = isTyping ? now - typingSentAt < TYPING_PERIOD_MS : typingSentAt === -Infinity;
  if (isUpToDate || !subscription || roost.state !== "connected") return;
  typingSentAt = isTyping ? now : -Infinity;
  subscription.typing(isTyping).catch(() => {}); // it is sent again when the user continues to type
}

// Messages

function showMessage(event, isEarlier = false) {
  const { name = "someone", text = event.data } = Object(event.data);
  const sender = String(event.user || name);
  const item = element("li", sender === find("name").value ? "message mine" : "message");
  item.dataset.id = event.id;
  item.dataset.time = event.timestamp;
  const date = new Date(event.timestamp);
  const time = element("time", "", date.toLocaleTimeString([], { hour: "2-digit", minute: "2-digit" }));
  time.dateTime = event.timestamp;
  time.title = date.toLocaleString();
  const words = typeof text === "string" ? text : JSON.stringify(text);
  item.append(element("span", "sender", sender), time, element("div", "text", words));
  if (!oldest || event.timestamp < oldest.timestamp) oldest = event;
  find("empty").hidden = true;
  insert(item, isEarlier);
}

function showGap(gap) {
  const count = gap.to === undefined ? "Some" : gap.to - gap.from + 1;
  insert(element("li", "lost", `${count} messages are lost (${gap.reason}).`));
}

/** Inserts an item in time order, because older messages can still arrive after a move to another node. */
function insert(item, isFirst = false) {
  const list = find("messages");
  let after = list.lastElementChild;
  while (item.dataset.time && after?.dataset.time > item.dataset.time) after = after.previousElementSibling;
  if (after && !isFirst) after.after(item);
  else list.prepend(item);
  while (list.childElementCount > SHOWN_LIMIT) list.firstElementChild.remove();
  showDay(item);
  if (item.nextElementSibling) showDay(item.nextElementSibling);
  find("earlier").hidden = list.querySelectorAll(".message").length < HISTORY;
  if (isAtEnd) scrollToEnd();
}

function scrollToEnd() {
  find("scroll").scrollTop = find("scroll").scrollHeight;
}

/** Shows the date above the first message of a day. */
function showDay(item) {
  const dayOf = (each) => each?.dataset.time && new Date(each.dataset.time).toDateString();
  const day = dayOf(item);
  if (!day || day === dayOf(item.previousElementSibling)) return delete item.dataset.day;
  const isToday = day === new Date().toDateString();
  item.dataset.day = isToday ? "Today" : new Date(item.dataset.time).toLocaleDateString([], { dateStyle: "full" });
  return true;
}

find("earlier").addEventListener("click", async () => {
  const [list, scroll, wanted] = [find("messages"), find("scroll"), room];
  const distance = scroll.scrollHeight - scroll.scrollTop;
  try {
    const { messages } = await roost.history(`chat/${wanted}`, { before: oldest, limit: HISTORY });
    if (room !== wanted) return;
    const shown = new Set([...list.children].map((each) => each.dataset.id));
    for (const message of messages.reverse()) if (!shown.has(message.id)) showMessage(message, true);
    scroll.scrollTop = scroll.scrollHeight - distance;
    if (!messages.length) find("earlier").hidden = true;
  } catch (error) {
    notify(`Earlier messages could not be read: ${wordsOf(error)}`);
  }
});

async function send(topic, message, item, messageId) {
  const state = item.querySelector(".state");
  state.textContent = "sending…";
  try {
    await entering; // the topic may not exist yet
    await roost.publish(topic, message, { ack: "stored", ...(messageId && { messageId }) });
    item.remove();
  } catch (error) {
    const again = element("button", "", "Try again");
    again.type = "button";
    // The retry uses the same message id, so the message is not published twice if the first attempt succeeded.
    again.onclick = () => send(topic, message, item, error.messageId);
    state.replaceChildren(`Not sent: ${error.message} `, again);
  }
}

// The page

function element(tag, className = "", text = "") {
  const made = document.createElement(tag);
  made.className = className;
  made.textContent = text;
  return made;
}

function notify(...content) {
  const notice = find("notice");
  notice.replaceChildren(...content);
  notice.hidden = false;
  clearTimeout(notify.timer);
  notify.timer = setTimeout(() => (notice.hidden = true), 20_000);
}

/** Reads a value from the browser's storage, or stores a new one. */
function keep(storage, key, value) {
  try {
    if (value === undefined) return storage.getItem(key);
    storage.setItem(key, value);
  } catch {
    // Storage is disabled: the value is lost when the page closes.
  }
  return value;
}

function openMenu(isOpen) {
  find("aside").classList.toggle("open", isOpen);
  find("menu").setAttribute("aria-expanded", String(isOpen));
}

find("scroll").addEventListener("scroll", ({ target }) => {
  isAtEnd = target.scrollHeight - target.scrollTop - target.clientHeight < 60;
});
new ResizeObserver(() => isAtEnd && scrollToEnd()).observe(find("scroll"));
find("menu").addEventListener("click", () => openMenu(!find("aside").classList.contains("open")));
find("compose").addEventListener("submit", (event) => {
  event.preventDefault();
  const [name, text] = [find("name").value.trim(), find("text").value];
  if (!name || !text.trim()) return;
  const item = element("li");
  item.append(element("div", "text", text), element("span", "state"));
  find("pending").append(item);
  find("text").value = "";
  typed(false);
  send(`chat/${room}`, roost.session?.user ? { text } : { name, text }, item);
});
find("text").addEventListener("input", () => typed(find("text").value.trim() !== ""));
find("name").addEventListener("change", () => {
  keep(localStorage, "roost-name", find("name").value);
  sendName();
});
find("join").addEventListener("submit", (event) => {
  event.preventDefault();
  const name = find("room").value.trim().replace(/[/,+#]+/g, "-");
  if (name) location.hash = encodeURIComponent(name);
  find("room").value = "";
});
window.addEventListener("hashchange", () => roomOfAddress() !== room && enter(roomOfAddress()));

find("name").value = keep(localStorage, "roost-name") ?? `guest-${Math.floor(Math.random() * 9_000) + 1_000}`;
setInterval(refreshNodes, NODES_PERIOD_MS);
enter(roomOfAddress());

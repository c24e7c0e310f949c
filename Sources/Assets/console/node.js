/** The node that served this page: REST and `/live`, with the user's token. */
import { Roost, RoostError } from "/roost.js";
import { parse } from "./json.js";

const KEY = "roost-token";

/** The address for the console's WebSocket to a node. A drained node keeps and accepts such connections. */
const consoleAddress = (origin) => `${origin}/live?console=true`;

export class ServingNode extends EventTarget {
  #token;

  constructor(token) {
    super();
    this.#token = token;
    // The page shows this node's data, so the client must not move to another node.
    this.roost = new Roost({ nodes: consoleAddress(location.origin), token: this.#token, discover: false });
    this.roost.on("state", (state) => this.#dispatch("state", state));
    this.roost.on("error", (error) => error.code?.startsWith("AUTH_") && this.#dispatch("unauthorized", error));
    this.roost.on("expiring", () => this.#renew());
  }

  get token() {
    return this.#token;
  }

  /** The name of the logged-in user; empty if there is none. */
  get user() {
    return this.roost.session?.user ?? "";
  }

  /** Replaces the token. Throws if the node does not accept the new one. */
  async use(token) {
    const before = this.#token;
    this.#token = token;
    try {
      await this.ask("GET", "/api/v1/cluster");
    } catch (error) {
      this.#token = before;
      throw error;
    }
    keep(token);
    this.roost.setToken(token);
  }

  /** Sends a request over `/live`. `attributes` are the attributes of the method. */
  call(method, attributes, options) {
    return this.roost.call(method, attributes, options);
  }

  /** Sends several requests in one message. Returns their answers in order, each with `ok` and `data` or `error`. */
  batch(messages) {
    return this.call("batch", { messages });
  }

  /** Sends a REST request. `body` is an object or a JSON text. Returns `data`; throws `error`. */
  async ask(method, path, body, signal) {
    const text = typeof body === "object" ? JSON.stringify(body) : body;
    const answer = await this.fetch(path, { method, signal, body: text });
    const value = parse(await answer.text());
    if (answer.ok && value.success !== false) return value.data ?? value;
    throw this.#refused(value.error, answer.status);
  }

  /** Sends a REST request to another node. If that node rejects the token, the user need not log in again here. */
  async askAt(address, method, path, signal) {
    const answer = await this.fetch(`${address}${path}`, { method, signal });
    const value = parse(await answer.text());
    if (answer.ok && value.success !== false) return value.data ?? value;
    const { code = "HTTP", message = `It answered with status ${answer.status}.` } = value.error ?? {};
    throw new RoostError(code, message);
  }

  /** Sends a request and returns the raw response, for content that is not JSON or too large to buffer. */
  fetch(path, { headers, ...options } = {}) {
    const own = { "Content-Type": "application/json", ...(this.#token && { Authorization: `Bearer ${this.#token}` }) };
    return fetch(path, { ...options, headers: { ...own, ...headers } });
  }

  #refused(error, status) {
    const refused = new RoostError(error?.code ?? "HTTP", error?.message ?? `The node answered with status ${status}.`);
    if (this.#token && status === 401) this.#dispatch("unauthorized", refused);
    return refused;
  }

  /** Renews the token before it expires. Only tokens from a login can be renewed. */
  async #renew() {
    try {
      const { token } = await this.ask("POST", "/api/v1/auth/refresh");
      await this.use(token);
    } catch {
      this.#dispatch("expiring");
    }
  }

  #dispatch(name, detail) {
    this.dispatchEvent(new CustomEvent(name, { detail }));
  }
}

/** The token from the URL, which is then removed from it, or from an earlier login in this tab. */
export function tokenOfPage() {
  const address = new URL(location.href);
  const given = address.searchParams.get("token");
  if (given) {
    keep(given);
    address.searchParams.delete("token");
    history.replaceState(null, "", address);
  }
  try {
    return given ?? sessionStorage.getItem(KEY) ?? undefined;
  } catch {
    return given ?? undefined;
  }
}

/** Stores the token for this tab; without a token, removes it. */
export function keep(token) {
  try {
    if (token) sessionStorage.setItem(KEY, token);
    else sessionStorage.removeItem(KEY);
  } catch {
    // Storage is disabled: the token is lost when the page closes.
  }
}

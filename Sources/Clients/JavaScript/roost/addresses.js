import { invalid } from "./error.js";

/** Returns the URL of a node's WebSocket endpoint. Replaces `http` with `ws`, and appends `/live` to the path. */
export function endpointUrl(text) {
  try {
    const url = new URL(/:\/\//.test(text) ? text : `ws://${text}`);
    url.protocol = url.protocol.replace("http", "ws");
    url.pathname = url.pathname.replace(/(\/live|\/)?$/, "/live");
    if (url.protocol.startsWith("ws")) return url.href;
  } catch {} // the error is thrown below
  throw invalid(`"${text}" is not an address such as ws://localhost:6336.`);
}

/** Two patterns: loopback addresses, and private network addresses (RFC 1918, RFC 4193). */
const SCOPES = [
  /^(localhost$|127\.|\[::1\])/,
  /^(10\.|192\.168\.|169\.254\.|172\.(1[6-9]|2\d|3[01])\.|\[f[cde])/,
];
const scopeOf = (host) => SCOPES.findIndex((scope) => scope.test(host));

/**
 * Returns the URLs of the cluster's nodes that this client can probably reach. `url` is the address of the current
 * node.
 *
 * - If `url` is a public address, private addresses are left out.
 * - If the path of `url` is not `/live`, the client is behind a proxy, and the result is empty.
 */
export function memberUrls(members, url) {
  const { protocol, host, hostname, pathname } = new URL(url);
  if (pathname !== "/live") return [];
  const urls = members.flatMap(({ state, listen, tlsListen }) => {
    const address = protocol === "wss:" ? tlsListen : listen;
    if (!address || state === "left") return [];
    const found = new URL(`${protocol}//${address.replace(/^(0\.0\.0\.0|\[::\])(?=:)/, hostname)}/live`);
    const scope = scopeOf(found.hostname);
    return scope < 0 || scope === scopeOf(hostname) ? found : [];
  });
  // If `url` is a private address that matches no node, assume that it is a load balancer.
  return scopeOf(hostname) === 1 && !urls.some((each) => each.host === host) ? [] : urls.map(String);
}

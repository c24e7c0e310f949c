/** The limits of the client. They are in a separate file, so that bundlers can inline the numbers. */

// Calls

/** The default timeout of a publish, in milliseconds. Nodes detect duplicate message ids for 5 minutes. */
export const PUBLISH_TIMEOUT_MS = 240_000;
/**
 * How many milliseconds the client waits beyond a request's timeout, so that the node's timeout error arrives first.
 */
export const REQUEST_GRACE_MS = 5_000;
/** The maximum length of a responder's error message, in UTF-16 units. A node accepts 4,096 bytes. */
export const MAX_ERROR_LENGTH = 1_000;

// The connection

/** The maximum delay before the first reconnect, in milliseconds. It doubles with each failure. */
export const BASE_RECONNECT_DELAY_MS = 200;
/** The upper limit of the reconnect delay, in milliseconds. It also limits a delay that a node requests. */
export const MAX_RECONNECT_DELAY_MS = 15_000;
/** The connect timeouts for configured and for discovered addresses, in milliseconds. */
export const CONNECT_TIMEOUT_MS = 10_000;
export const DISCOVERED_CONNECT_TIMEOUT_MS = 2_000;
/** The client pings a node that has been silent for this long. It disconnects after twice this time. */
export const PING_INTERVAL_MS = 15_000;
/** The reconnect delay returns to its minimum once a connection has lasted this long. */
export const BACKOFF_RESET_AFTER_MS = 5_000;
/** The minimum time between token renewals. Without it, short-lived tokens would be renewed in a tight loop. */
export const MIN_RENEWAL_INTERVAL_MS = 5_000;
/** The interval at which the client asks for the cluster's nodes. */
export const DISCOVERY_INTERVAL_MS = 30_000;
/** How often the client checks for timeouts and retries failed resumes. */
export const TIMEOUT_CHECK_INTERVAL_MS = 500;
/** How many of its previous session ids the client remembers. It hides these sessions in member lists. */
export const MAX_PREVIOUS_SESSIONS = 100;

// Requests

/** The maximum number of requests in flight. Nodes refuse more than 10,000. */
export const MAX_IN_FLIGHT = 1_000;
/** The maximum number of nested levels in a message to the node. */
export const MAX_DEPTH = 64;
/**
 * After this many failed attempts, a request is sent alone. An attempt fails if the connection drops while the request
 * is in flight.
 */
export const ISOLATE_AFTER_ATTEMPTS = 2;
/** After this many failed attempts, the client gives up on a request. */
export const MAX_ATTEMPTS = 8;

// Subscriptions

/**
 * The maximum number of attempts to resume after a temporary error, for example if the node does not know the topic
 * yet. The client tries twice per second.
 */
export const MAX_RESUME_ATTEMPTS = 60;

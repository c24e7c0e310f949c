/** The limits of the client. They are in a separate file, so that bundlers can inline the numbers. */

// Calls

/** The default timeout of a publish, in milliseconds. Nodes detect repeats of a message id within 5 minutes. */
export const PUBLISH_LIMIT_MS = 240_000;
/** How much longer than its timeout a request waits, in milliseconds. The node's own error then arrives first. */
export const ANSWER_GRACE_MS = 5_000;
/** The maximum length of a responder's error message, in UTF-16 units. A node accepts 4,096 bytes. */
export const FAILURE_LIMIT = 1_000;

// The connection

/** The maximum delay before the first retry, in milliseconds. It doubles with each failure. */
export const BACK_OFF_BASE_MS = 200;
/** The upper limit of that delay, and of a delay that a node asks for, in milliseconds. */
export const BACK_OFF_LIMIT_MS = 15_000;
/** The connect timeouts for configured and for discovered addresses, in milliseconds. */
export const CONNECT_LIMIT_MS = 10_000;
export const DISCOVERED_LIMIT_MS = 2_000;
/** The client pings a node that is silent for this long, and disconnects after twice this time. */
export const SILENCE_LIMIT_MS = 15_000;
/** The retry delay resets once a connection has lasted this long. */
export const STABLE_MS = 5_000;
/** The minimum time between token renewals. Without it, short-lived tokens would be renewed in a tight loop. */
export const RENEWAL_MS = 5_000;
/** The interval at which the client asks for the cluster's nodes. */
export const DISCOVERY_MS = 30_000;
/** The interval at which timeouts are checked and resumes are tried again. */
export const SWEEP_MS = 500;
/** How many of its previous connections the client remembers, so that it can hide them in member lists. */
export const FORMER_LIMIT = 100;

// Requests

/** The maximum number of requests in flight. Nodes refuse more than 10,000. */
export const WINDOW = 1_000;
/** The maximum number of nested levels in a message to the node. */
export const DEPTH = 64;
/** A request gets a strike when a connection drops while it is in flight. With this many, it is sent alone. */
export const SUSPECT = 2;
/** A request with this many strikes fails. */
export const GUILTY = 8;

// Subscriptions

/** How many times a resume is tried at a node that does not know the topic yet. There are two tries per second. */
export const RESUME_ATTEMPTS = 60;

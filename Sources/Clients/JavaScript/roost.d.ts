/**
 * A position in a topic: `{partition: last offset read}`. A partition is the part of a topic that one node has written.
 * The cursor of a wildcard has one position for each topic: `{topic: {partition: offset}}`.
 */
export type Cursor = Record<string, number> | Record<string, Record<string, number>>;

/** Where a subscription or a page of history begins. */
export type Since = "beginning" | Cursor | string | { last: number } | { time: string };

/** One message. */
export interface RoostEvent<Data = any> {
  topic: string;
  /** The event name that the publisher set. Default: `new-message`. */
  event: string;
  data: Data;
  /** Set if the message is not JSON. `data` is then a string: the text, or the bytes in base64. */
  encoding?: "text" | "base64";
  headers?: Record<string, string>;
  /** Unique in the cluster. */
  id: string;
  partition: string;
  /** The message's position in its partition. Offsets start at 1 and are consecutive. */
  offset: number;
  /** ISO 8601 in UTC. */
  timestamp: string;
  /** The id of the publisher's session, or the string `database` if the message describes a change in a database. */
  source: string;
  /** The user who published the message. Absent if the publisher was not logged in. */
  user?: string;
  key?: string;
  messageId?: string;
  /** For queue groups only: the name of the group, and the number of this delivery attempt, starting at 1. */
  group?: string;
  attempt?: number;
}

/** A range of messages that will not arrive. `unannounced` means that the node skipped them and gave no reason. */
export interface Gap {
  topic: string;
  partition: string;
  from?: number;
  to?: number;
  reason: "expired" | "lost" | "overrun" | "destroyed" | "unannounced" | "CURSOR_TOO_OLD";
}

/** A connection that is a member of a topic. */
export interface Member<State = any> {
  /** The `sessionId` of the connection. */
  connection: string;
  /** The user name. Empty if the connection is not logged in. */
  user: string;
  node: string;
  state?: State;
}

/**
 * A topic's current members, and the changes since the last `onPresence` call. If the topic has more than 200 members,
 * only `count` is reported.
 */
export interface Presence<State = any> {
  members: Member<State>[];
  count: number;
  joined: Member<State>[];
  left: Member<State>[];
  changed: Member<State>[];
}

export interface SubscribeOptions<Data = any> {
  /** Where to start. By default, you receive only new messages. */
  since?: Since;
  /**
   * Delivers only messages that match all of these values. The key `EventType` matches the event name. Any other key
   * matches a top-level field of the message.
   */
  filters?: Record<string, unknown>;
  onEvent?(event: RoostEvent<Data>, subscription: Subscription): void;
  onGap?(gap: Gap, subscription: Subscription): void;
  /** Called when the members change. Setting this or `onTyping` makes the connection a member of the topic. */
  onPresence?(presence: Presence, subscription: Subscription): void;
  /** Called with the other members who are currently typing. */
  onTyping?(typists: Member[], subscription: Subscription): void;
  /** Called if an error ends the subscription, for example if the topic is deleted or you lose read permission. */
  onEnd?(error: RoostError, subscription: Subscription): void;
  /** The timeout of the `subscribe` call, in milliseconds. */
  timeout?: number;
}

export interface PublishOptions {
  /** The acknowledgement level to wait for. Default: `accepted`. With `none`, the node sends no acknowledgement. */
  ack?: "none" | "accepted" | "stored" | "replicated";
  /**
   * The id that is used to detect duplicates. Default: a random id. Set your own id if you may publish the same message
   * again after your process restarts.
   */
  messageId?: string;
  event?: string;
  key?: string;
  /** Milliseconds after which the message is no longer delivered. */
  ttl?: number;
  /** With `text`, publishes a string as plain text. With `base64`, decodes the string and publishes the bytes. */
  encoding?: "text" | "base64";
  headers?: Record<string, string>;
  /** The id of a session that must not receive the message. */
  except?: string;
  /** Who may read this table row. `null` means everyone who may read the table. */
  readers?: { users?: string[]; groups?: string[] } | null;
  /** How long to keep retrying, in milliseconds. Default: 240,000. Retries after 5 minutes may cause duplicates. */
  timeout?: number;
}

export interface Published {
  id: string;
  partition: string;
  offset: number;
  timestamp: string;
  ack: "accepted" | "stored" | "replicated";
}

export interface Session {
  user: string;
  groups: string[];
  sessionId: string;
  node: string;
  cluster: string;
  /** When the token expires: ISO 8601 in UTC. */
  expires_at?: string;
  /** The maximum size of a message, and the maximum number of subscriptions of this connection. */
  limits: { messageBytes: number; subscriptions: number };
}

export interface Page {
  messages: RoostEvent[];
  /** Pass this as `since` to get the next page. Absent when you page backward. */
  cursor?: Cursor;
  more: boolean;
}

export interface RoostOptions {
  /**
   * The addresses of nodes or of a proxy, such as `localhost:6336`. The scheme can be `ws` (the default), `wss`, `http`
   * or `https`. The client appends `/live` to the path. In a browser, the default is the page's origin.
   */
  nodes?: string | string[];
  /**
   * A JSON Web Token, or a function that fetches one. The client sends the token in its first message, never in the
   * URL.
   *
   * If the function fails, the client calls it again later. Pending calls keep waiting if the client has been connected
   * before. If it has never been connected, they fail with `AUTH_FAILED`.
   */
  token?: string | (() => string | undefined | Promise<string | undefined>);
  /** The WebSocket constructor. Default: the global `WebSocket` if it exists, otherwise the `ws` package. */
  WebSocket?: any;
  /** Whether to discover the cluster's other nodes. Default: `true`. Set it to `false` behind a load balancer. */
  discover?: boolean;
  /** The timeout of a call, in milliseconds, including the time to connect. Default: 30,000. */
  timeout?: number;
  /** The maximum number of pending calls. Default: 10,000. */
  outboxLimit?: number;
  /** Returns a random number in [0, 1), used for reconnect delays. Default: `Math.random`. */
  random?(): number;
}

export interface RoostEvents {
  /** `connecting`, `connected`, `unauthorized` or `closed`. */
  state: State;
  connected: Session & { url: string };
  /** A connection closed, or a connection attempt failed. `node` is absent if no session had started. */
  disconnected: { code: number; reason: string; node?: string; url: string; retryInMs?: number };
  gap: Gap;
  /**
   * The token expires in 30 seconds. If `token` is a function, the client calls the function. If `token` is a string,
   * you must call `setToken`.
   */
  expiring: { expiresAt: string };
  /**
   * A background error: a node refused the token, a subscription without `onEnd` failed, or one of your listeners
   * threw. If there is no `error` listener, the client logs the error to the console.
   */
  error: Error;
}

export type State = "connecting" | "connected" | "unauthorized" | "closed";

/** An error from a node or from the client. */
export class RoostError extends Error {
  /** One of the broker's codes, or one of the client's: see the README. */
  code: string;
  /** Set if a publish failed. Retry with this id to avoid a duplicate message. */
  messageId?: string;
}

export class Subscription {
  readonly topic: string;
  /** Whether a node is currently delivering messages to this subscription. */
  readonly live: boolean;
  /**
   * `recovered` is true if no messages were lost when the subscription last started or resumed. `missed` counts the
   * lost messages.
   */
  readonly recovered: boolean;
  readonly missed: number;
  /**
   * The position after the latest event. Inside `onEvent`, it already includes the current event. Pass it as `since` to
   * resume later.
   */
  readonly cursor: Cursor;
  /**
   * Ends the subscription and stops its callbacks. Never fails. Afterwards, `setPresence` and `typing` fail with
   * `CLOSED`.
   */
  unsubscribe(): Promise<void>;
  /**
   * Sets the state that other members see: any JSON value up to 1 KiB. The client sends the state again after each
   * reconnect.
   */
  setPresence(state: unknown): Promise<void>;
  /**
   * Turns the typing indicator on or off. The indicator also turns off after 8 seconds, or when you publish to the
   * topic.
   */
  typing(isTyping?: boolean): Promise<void>;
}

/**
 * A client for one cluster. It connects immediately, and keeps reconnecting until you call `close`. Every call
 * eventually resolves or rejects.
 */
export class Roost {
  constructor(options?: RoostOptions);
  constructor(nodes: string | string[], options?: RoostOptions);
  readonly state: State;
  /** The current session, or `null` while disconnected. */
  readonly session: Session | null;
  /** The known node addresses, including discovered ones. */
  readonly nodes: string[];
  /** Adds an event listener. Returns a function that removes it. */
  on<Name extends keyof RoostEvents>(name: Name, listener: (value: RoostEvents[Name]) => void): () => void;
  /** Replaces the node addresses. The current connection stays open. */
  setNodes(nodes: string | string[]): void;
  /** Replaces the token. Reconnects if the client stopped because its token was refused. */
  setToken(token: RoostOptions["token"]): void;
  /**
   * Subscribes to one or more topics or wildcards, and resolves when the subscriptions are active. You can pass an
   * `onEvent` function before the options.
   */
  subscribe<Data = any>(
    topic: string, options?: SubscribeOptions<Data> | SubscribeOptions<Data>["onEvent"],
  ): Promise<Subscription>;
  subscribe<Data = any>(
    topics: string[], options?: SubscribeOptions<Data> | SubscribeOptions<Data>["onEvent"],
  ): Promise<Subscription[]>;
  subscribe<Data = any>(
    topic: string, onEvent: SubscribeOptions<Data>["onEvent"], options: SubscribeOptions<Data>,
  ): Promise<Subscription>;
  unsubscribe(subscription: Subscription): Promise<void>;
  /** Publishes a message. Retries with the same id until a node responds or the timeout expires. */
  publish(topic: string, message: unknown, options?: PublishOptions): Promise<Published>;
  /** Joins a queue group. Each message goes to one member, and is acknowledged when `onEvent` succeeds. */
  consume<Data = any>(
    topic: string, group: string, onEvent: (event: RoostEvent<Data>, subscription: Subscription) => unknown,
    options?: { ack?: boolean; ackTimeout?: number },
  ): Promise<Subscription>;
  /**
   * Sends a request to one of the topic's responders, and returns the last reply. Fails with `RESPONDER_FAILED` if the
   * responder throws.
   */
  request<Reply = any>(
    topic: string, message: unknown, options?: { timeout?: number; onReply?(reply: Reply): void },
  ): Promise<Reply>;
  /**
   * Calls `onRequest` for each request on a topic. Its return value is the last reply. If it throws, the request fails.
   * To send partial replies first, call `request.reply`.
   */
  respond(
    topic: string,
    onRequest: (
      message: any, request: { topic: string; user?: string; reply(part: unknown): Promise<void> },
    ) => unknown,
  ): Promise<Subscription>;
  /**
   * Reads stored messages, by default the newest. Use `since` to page forward, or `before` (an event or its id) to page
   * backward.
   */
  history(
    topic: string, options?: { since?: Since; until?: string; before?: RoostEvent | string; limit?: number },
  ): Promise<Page>;
  /** Returns a topic's members without joining the topic. */
  presence(topic: string): Promise<{ members?: Member[]; count: number }>;
  setPresence(topic: string, state: unknown): Promise<void>;
  /** Creates a topic. With `existOk`, an existing topic stays as it is, and `created` is false. */
  createTopic(
    name: string,
    options?: {
      existOk?: boolean;
      kind?: "stream" | "table";
      durability?: "disk" | "memory";
      retention?: { messages?: number; bytes?: number; seconds?: number };
      permission?: number;
      owner?: string;
    },
  ): Promise<{ topicName: string; created: boolean }>;
  destroyTopic(name: string): Promise<{ topicName: string; destroyed: boolean }>;
  listTopics(options?: { filter?: string; limit?: number; after?: string }): Promise<{ topics: any[]; more: boolean }>;
  getTopic(name: string): Promise<any>;
  /** Returns the round-trip time to the node, in milliseconds. */
  ping(): Promise<number>;
  /**
   * Calls any protocol method. If the connection drops before the response, the client resends the call. With `once`,
   * the call fails with `DISCONNECTED` instead.
   */
  call(method: string, attributes?: object, options?: { once?: boolean; timeout?: number }): Promise<any>;
  /** Closes the client. Pending calls fail with `CLOSED`. */
  close(): void;
}

/** Whether a filter matches a topic. `+` matches one level, and a final `#` matches all remaining levels. */
export function topicMatches(filter: string, topic: string): boolean;

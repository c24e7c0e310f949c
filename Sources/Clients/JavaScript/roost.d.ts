/** A place in a topic: what has been seen, by partition. For a wildcard it is `{topic: {partition: offset}}`. */
export type Cursor = Record<string, number> | Record<string, Record<string, number>>;

/** Where a subscription or a page of history begins. */
export type Since = "beginning" | Cursor | string | { last: number } | { time: string };

/** One message. */
export interface RoostEvent<Data = any> {
  topic: string;
  /** The event's name: `new-message` unless its publisher gave another. */
  event: string;
  data: Data;
  /** Set if the message is not JSON. `data` is then a string: the text, or the bytes in base64. */
  encoding?: "text" | "base64";
  headers?: Record<string, string>;
  /** Unique in the cluster. */
  id: string;
  partition: string;
  /** Dense from 1 in its partition. */
  offset: number;
  /** ISO 8601 in UTC. */
  timestamp: string;
  /** The session that published it, or `database`. */
  source: string;
  /** Who published it; missing where nobody was logged in. */
  user?: string;
  key?: string;
  messageId?: string;
  /** The queue group that shares the message, and how often it was given out. */
  group?: string;
  attempt?: number;
}

/** Messages that will not come. `unannounced` is a jump that the node did not explain. */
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
  /** `""` where nobody was logged in. */
  user: string;
  node: string;
  state?: State;
}

/** Who is in a topic now, and what has changed since the last call. A topic with more than 200 members has only `count`. */
export interface Presence<State = any> {
  members: Member<State>[];
  count: number;
  joined: Member<State>[];
  left: Member<State>[];
  changed: Member<State>[];
}

export interface SubscribeOptions<Data = any> {
  /** From now on unless given. */
  since?: Since;
  /** `EventType`, or top-level keys of the message, with the value wanted. All must hold. */
  filters?: Record<string, unknown>;
  onEvent?(event: RoostEvent<Data>, subscription: Subscription): void;
  onGap?(gap: Gap, subscription: Subscription): void;
  /** With this or `onTyping` the connection is a member of the topic itself. */
  onPresence?(presence: Presence, subscription: Subscription): void;
  /** Who types now, other than this connection. */
  onTyping?(typists: Member[], subscription: Subscription): void;
  /** The subscription has ended against your will: its topic is gone, or may no longer be read. */
  onEnd?(error: RoostError, subscription: Subscription): void;
  /** How long the first subscribe may take, in milliseconds. */
  timeout?: number;
}

export interface PublishOptions {
  /** What the answer means; `accepted` unless given. With `none` there is no answer. */
  ack?: "none" | "accepted" | "stored" | "replicated";
  /** Your own id, if a publish must survive this process; else a random one. */
  messageId?: string;
  event?: string;
  key?: string;
  /** Milliseconds after which the message is no longer delivered. */
  ttl?: number;
  /** Publishes a string as plain text, or as the bytes that it encodes in base64. */
  encoding?: "text" | "base64";
  headers?: Record<string, string>;
  /** The id of a session that must not receive the message. */
  except?: string;
  /** For a row of a table: who may read it. With `null` it is everybody who may read the table. */
  readers?: { users?: string[]; groups?: string[] } | null;
  /** How long it is tried, in milliseconds: 240,000 unless given. Beyond 5 minutes a message may come twice. */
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
  /** Give it back as `since` for the next page. Missing in pages that go backwards. */
  cursor?: Cursor;
  more: boolean;
}

export interface RoostOptions {
  /**
   * Addresses of nodes or of a proxy: `localhost:6336`, or with `ws`, `wss`, `http` or `https`. `/live` is added to the
   * path. A page may leave them out if a node serves it.
   */
  nodes?: string | string[];
  /**
   * A JSON Web Token, or what fetches a fresh one. It is sent in the first message and never in an address. When the
   * function fails, waiting calls are refused with `AUTH_FAILED` and the reason, and it is called again later.
   */
  token?: string | (() => string | undefined | Promise<string | undefined>);
  /** The constructor to use; the global one unless given, or that of the package `ws` where there is none. */
  WebSocket?: any;
  /** Whether the cluster's other nodes are found by themselves. Switch it off behind a load balancer. */
  discover?: boolean;
  /** How long a call may take, in milliseconds, connecting included: 30,000 unless given. */
  timeout?: number;
  /** How many calls may wait: 10,000 unless given. */
  outboxLimit?: number;
  /** A source of chance in [0, 1). */
  random?(): number;
}

export interface RoostEvents {
  /** `connecting`, `connected`, `unauthorized` or `closed`. */
  state: State;
  connected: Session & { url: string };
  /** A connection, or an attempt to make one, has ended. `node` is missing where there was no session yet. */
  disconnected: { code: number; reason: string; node?: string; url: string; retryInMs?: number };
  gap: Gap;
  /** The token ends in 30 s. A function as `token` is called by itself; else call `setToken`. */
  expiring: { expiresAt: string };
  /** What no call is told: refused tokens, subscriptions that ended without `onEnd`, what your listeners threw. Without a listener it goes to the console. */
  error: Error;
}

export type State = "connecting" | "connected" | "unauthorized" | "closed";

/** A refusal by a node, or a call that this client gave up. */
export class RoostError extends Error {
  /** One of the broker's codes, or one of the client's: see the README. */
  code: string;
  /** Of a failed publish: publish again under it, and the message is not said twice. */
  messageId?: string;
}

export class Subscription {
  readonly topic: string;
  /** Whether a node delivers to it now. */
  readonly live: boolean;
  /** Whether everything since the place at which it began or last resumed could still be had, and how much could not. */
  readonly recovered: boolean;
  readonly missed: number;
  /** What has been handled, the event of the present `onEvent` included. Keep it, and give it as `since` later. */
  readonly cursor: Cursor;
  /** No listener is called from now on. Never fails; the other calls are then refused with `CLOSED`. */
  unsubscribe(): Promise<void>;
  /** Says something of this client to the other members: any JSON value of at most 1 KiB. It is said anew after a move. */
  setPresence(state: unknown): Promise<void>;
  /** Says that the user types, or no longer. It ends by itself after 8 s, and with the next message. */
  typing(isTyping?: boolean): Promise<void>;
}

/** A client of one cluster. It begins to connect as soon as it is made, and goes on until `close`. Every call settles. */
export class Roost {
  constructor(options?: RoostOptions);
  constructor(nodes: string | string[], options?: RoostOptions);
  readonly state: State;
  /** What the present node said of the session; null while there is none. */
  readonly session: Session | null;
  /** The addresses that it knows. */
  readonly nodes: string[];
  /** Calls `listener` for every such event; what it returns ends that. */
  on<Name extends keyof RoostEvents>(name: Name, listener: (value: RoostEvents[Name]) => void): () => void;
  /** Replaces the addresses; the present connection stays. */
  setNodes(nodes: string | string[]): void;
  /** Goes on with another token, also after a refused one. */
  setToken(token: RoostOptions["token"]): void;
  /** Follows a topic or a wildcard, or several; settles once the subscription is live. A function is `onEvent`. */
  subscribe<Data = any>(
    topic: string, options?: SubscribeOptions<Data> | SubscribeOptions<Data>["onEvent"],
  ): Promise<Subscription>;
  subscribe<Data = any>(
    topics: string[], options?: SubscribeOptions<Data> | SubscribeOptions<Data>["onEvent"],
  ): Promise<Subscription[]>;
  unsubscribe(subscription: Subscription): Promise<void>;
  /** Publishes a message, and sends it again under its id until a node has answered. */
  publish(topic: string, message: unknown, options?: PublishOptions): Promise<Published>;
  /** Shares a topic's messages with the group's other members. One is acknowledged when `onEvent` has finished with it. */
  consume<Data = any>(
    topic: string, group: string, onEvent: (event: RoostEvent<Data>, subscription: Subscription) => unknown,
    options?: { ack?: boolean; ackTimeout?: number },
  ): Promise<Subscription>;
  /** Asks one of a topic's responders; gives its last reply. `RESPONDER_FAILED` says what its function threw. */
  request<Reply = any>(
    topic: string, message: unknown, options?: { timeout?: number; onReply?(reply: Reply): void },
  ): Promise<Reply>;
  /** Answers a topic's requests with what `onRequest` returns or throws. `reply` sends parts before that. */
  respond(
    topic: string,
    onRequest: (message: any, request: { topic: string; user?: string; reply(part: unknown): Promise<void> }) => unknown,
  ): Promise<Subscription>;
  /** Reads stored messages: the newest, those from `since` on, or with `before` those that came before one (or its id). */
  history(
    topic: string, options?: { since?: Since; until?: string; before?: RoostEvent | string; limit?: number },
  ): Promise<Page>;
  /** Who is in a topic, without being a member. */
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
  /** How long the node takes to answer, in milliseconds. */
  ping(): Promise<number>;
  /** Any other method of the protocol. With `once` it is not sent again when its node goes: `DISCONNECTED` says so. */
  call(method: string, attributes?: object, options?: { once?: boolean; timeout?: number }): Promise<any>;
  /** Ends it: what still waits is refused with `CLOSED`. */
  close(): void;
}

/** Whether a filter matches a name: `+` is one level, a last `#` the rest. */
export function topicMatches(filter: string, topic: string): boolean;

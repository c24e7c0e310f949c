import { RoostError, invalid } from "./error.js";
import { isEqual, isWildcard, offsetIn, topicMatches } from "./follower.js";
import { RESUME_ATTEMPTS } from "./limits.js";
import { isGuilty } from "./outbox.js";
import { createPresence } from "./presence.js";

const TRANSIENT = ["TOPIC_NOT_FOUND", "RATE_LIMIT_EXCEEDED", "INTERNAL_ERROR", "NOT_REPLICATED", "TIMEOUT"];

const membersOf = (feed) => [...feed.members];
/** Returns the followers of a feed that have a position to resume from. */
const startedOf = (feed) => membersOf(feed).filter((each) => each.started);
const isStarted = (feed) => startedOf(feed).length > 0;

/**
 * Manages the subscriptions of the caller (*followers*) and those on the node (*feeds*).
 *
 * All followers of a topic or wildcard share one feed. A node sends each topic once per connection, from one position,
 * even if several feeds match it. If a new follower starts at another position, it moves that position for all. Then
 * the client subscribes again from the earliest position of all followers, and each follower skips the messages that it
 * has already received. Messages that arrive before that are ignored, because the node sends them again.
 */
export function createSubscriptions({ act, ask, fail, isConnected, now, isFormer, isUnsettled, begun, ended }) {
  const feeds = new Map(); // topic or wildcard → feed
  const wildcards = new Set();
  const copies = new Map(); // see Follower
  /** Followers that have no position yet. They wait until changes to overlapping feeds have finished. */
  const joining = new Set();
  /**
   * Feeds that are resumed when no related feed is busy. A node may process a connection's subscribes in any order, and
   * the last one determines the position of a topic.
   */
  const stale = new Set();

  const createFeed = (topic, group) => {
    return { topic, group, members: new Set(), attempts: 0, presence: createPresence(isFormer) };
  };

  // The callers

  /** Adds a follower. Returns an error if that is not possible. */
  const add = (follower) => {
    const { topic } = follower;
    const { group } = follower.options;
    if (topic.includes(",")) return invalid("Topics cannot contain commas.");
    const feed = feeds.get(topic) ?? createFeed(topic, group);
    if (feed.members.size && (group || feed.group)) {
      return new RoostError("ALREADY_SUBSCRIBED", "A queue group needs its own client.");
    }
    feeds.set(topic, feed);
    follower.copies = copies;
    if (isWildcard(topic)) wildcards.add(feed);
    feed.members.add(follower);
    joining.add(follower);
    next();
    return undefined;
  };

  /** Removes a follower. There is no `error` if the caller ended the subscription. */
  const remove = (follower, error) => {
    const feed = feeds.get(follower.topic);
    if (!feed?.members.delete(follower)) return;
    finish(follower, error);
    if (feed.members.size) {
      if (isStarted(feed)) check(feed);
      else if (isChanging(feed)) restart(feed);
    } else {
      if (feed.plan && isConnected()) ask("unsubscribe", { topicName: feed.topic });
      drop(feed);
    }
    next();
  };

  /** Ends all followers of a feed that the node no longer sends. */
  const end = (feed, error) => {
    const members = membersOf(feed);
    feed.members.clear();
    drop(feed);
    for (const follower of members) finish(follower, error);
    next();
  };

  const finish = (follower, error) => {
    joining.delete(follower);
    Object.assign(follower, { live: false, isEnded: true });
    ended(follower, error);
  };

  const drop = (feed) => {
    feeds.delete(feed.topic);
    wildcards.delete(feed);
    if (isChanging(feed)) restart(feed);
  };

  // The connection

  /** Marks all feeds, so that the next node resumes them. */
  const disconnected = () => {
    for (const feed of feeds.values()) {
      Object.assign(feed, { isBusy: false, isWaiting: false, plan: undefined, attempts: 0 });
      for (const follower of feed.members) {
        follower.live = false;
        if (follower.started) stale.add(feed);
        else joining.add(follower);
      }
    }
  };

  /** Tries failed resumes again. Called twice per second. */
  const retry = () => {
    for (const feed of stale) feed.isWaiting = false;
    next();
  };

  // Frames

  /** Returns the followers that receive a topic's messages, or none while a matching feed is being changed. */
  const receivers = (topic) => {
    const sources = [...wildcards].filter((each) => each.topic !== topic && topicMatches(each.topic, topic));
    if (feeds.has(topic)) sources.unshift(feeds.get(topic));
    return sources.some(isChanging) ? [] : sources.flatMap((feed) => membersOf(feed).filter((each) => each.live));
  };

  const event = (event) => {
    const { topic, group } = event;
    const isWork = group !== undefined; // clients share these messages, so there is no position
    for (const follower of isWork ? (feeds.get(topic)?.members ?? []) : receivers(topic)) {
      const { gap, isWanted } = isWork ? { isWanted: true } : follower.take(event);
      if (gap) tellGap(follower, gap);
      if (isWanted) act("tell", follower, "onEvent", event);
    }
  };

  const tellGap = (follower, gap) => {
    act("tell", follower, "onGap", gap);
    act("emit", "gap", gap);
  };

  const frames = {
    cursor({ topic, cursor }) {
      for (const follower of receivers(topic)) follower.advance(topic, cursor);
    },

    gap(frame) {
      for (const follower of receivers(frame.topic)) {
        const gap = follower.skip(frame);
        if (gap) tellGap(follower, gap);
      }
    },

    /** The node no longer sends a topic. The client may have subscribed to its name or to a wildcard. */
    unsubscribed({ topic, error: words, code }) {
      const feed = feeds.get(topic);
      // The node could not read the next messages. The client subscribes again to get them.
      if (code === "INTERNAL_ERROR") return restart(feed ?? createFeed(topic), true);
      for (const wildcard of wildcards) for (const each of wildcard.members) each.lose(topic, now());
      const error = new RoostError(code, words);
      // If a subscribe is in flight, its response determines whether the feed ends.
      if (feed && !feed.isBusy) end(feed, error);
      else if (code === "CONNECTION_LIMIT") fail(error);
    },

    presence(frame) {
      const feed = feeds.get(frame.topic);
      if (!feed || feed.presence.asked) return;
      if (frame.event !== "count" && feed.presence.isCrowd()) askPresence(feed);
      else tellAll(feed, "onPresence", feed.presence.told(frame));
    },

    typing({ topic, event, data }) {
      const feed = feeds.get(topic);
      if (!feed) return;
      const { typists } = feed.presence;
      typists.delete(data.connection);
      if (event === "start") typists.set(data.connection, data);
      tellAll(feed, "onTyping", [...typists.values()]);
    },

    /** A request for one of this client's responders. */
    request(frame) {
      const responder = [...(feeds.get(frame.topic)?.members ?? [])].find((each) => each.options.onRequest);
      if (responder) act("respond", responder, frame);
    },
  };

  // Asking the node

  const isChanging = (feed) => feed.isBusy || stale.has(feed);

  /** Resumes feeds and starts followers that have waited, unless a related feed is busy. */
  const next = () => {
    if (!isConnected()) return;
    for (const feed of stale) if (!feed.isWaiting && !related(feed).some((each) => each.isBusy)) resume(feed);
    for (const follower of joining) {
      const feed = feeds.get(follower.topic);
      if (!related(feed).some(isChanging)) begin(feed, follower);
    }
  };

  /** Subscribes from the position where a new follower starts. */
  const begin = (feed, follower) => {
    joining.delete(follower);
    const { since } = follower.options;
    const isShared = related(feed).some(isStarted);
    // Other followers may still need older messages, so the feed must not move to the newest position.
    const isNewest = isShared && since === undefined && !isWildcard(feed.topic);
    change(feed, isNewest ? "get-topic" : "subscribe", since, (error, data) => {
      if (!error) follower.start({ cursor: data.heads, ...data });
      if (isShared && isStarted(feed) && !error) resume(feed);
      else if (isShared) restart(feed);
      else if (!error) goOn(feed);
      if (error) remove(follower, error);
    });
  };

  /** Subscribes from the earliest position of all followers that share messages with this feed. */
  const resume = (feed) => {
    stale.delete(feed);
    change(feed, "subscribe", feed.group ? undefined : earliest(feed), (error, data) => {
      if (!isStarted(feed) || stale.has(feed)) return;
      if (!error) {
        feed.attempts = 0;
        for (const follower of startedOf(feed)) if (!isUnsettled(follower)) follower.start(data);
        goOn(feed);
      } else if (error.code === "CURSOR_TOO_OLD" && forget(feed, error)) {
        restart(feed);
      } else if (TRANSIENT.includes(error.code) && (feed.attempts += 1) < RESUME_ATTEMPTS) {
        restart(feed, true);
      } else {
        end(feed, error);
      }
    });
  };

  /**
   * Schedules a resume, because the node does not send the feed from the right position. If no follower of the feed has
   * a position, the related feeds are resumed instead. With `isWaiting`, the resume waits for the next `retry`.
   */
  const restart = (feed, isWaiting = false) => {
    stale.delete(feed);
    for (const each of isStarted(feed) ? [feed] : related(feed).filter(isStarted)) {
      each.isWaiting = isWaiting;
      stale.add(each);
    }
  };

  /** Sends one request about a feed. The response is ignored if the feed no longer exists. */
  const change = (feed, method, since, done) => {
    const plan = planOf(feed);
    feed.isBusy = true;
    if (method === "subscribe") feed.plan = JSON.stringify(plan);
    const answered = (error, data, strikes = 0) => {
      if (feeds.get(feed.topic) !== feed) return;
      feed.isBusy = false;
      feed.strikes = strikes;
      if (isGuilty(strikes)) end(feed, error);
      if (strikes || !isConnected()) return; // the client asks the next node again
      done(error, data);
      check(feed);
      next();
    };
    ask(method, method === "subscribe" ? { ...plan, since } : { topicName: feed.topic }, answered, feed.strikes);
  };

  /** Subscribes again if the followers of a feed now need different options. */
  const check = (feed) => {
    if (!feed.isBusy && isStarted(feed) && feed.plan !== JSON.stringify(planOf(feed))) restart(feed);
  };

  /** Records that the node now delivers messages to the feed's followers. */
  const goOn = (feed) => {
    for (const follower of startedOf(feed)) {
      follower.live = true;
      begun(follower);
    }
    if (planOf(feed).presence) askPresence(feed);
  };

  /** Returns the options of a `subscribe` that suit all followers of a feed. */
  const planOf = ({ topic: topicName, members }) => {
    const all = [...members].map((each) => each.options);
    const [{ filters, group, ack, ackTimeout }] = all;
    if (group) return { topicName, group, ack, ackTimeout };
    return {
      topicName,
      filters: all.every((each) => isEqual(each.filters, filters)) ? filters : undefined,
      presence: all.some((each) => each.presence || each.onPresence || each.onTyping) || undefined,
      respond: all.some((each) => each.onRequest) || undefined,
    };
  };

  /** Returns the feeds that may share messages with a feed, including the feed itself. */
  const related = (feed) => {
    if (feed.group) return [feed];
    const { topic } = feed;
    const overlaps = (other) =>
      topicMatches(topic, other) || topicMatches(other, topic) || (isWildcard(topic) && isWildcard(other));
    const others = isWildcard(topic) ? feeds.values() : [feeds.get(topic), ...wildcards];
    return [...others].filter((each) => each && !each.group && overlaps(each.topic));
  };

  /** Returns the earliest position of all followers of a topic, or of each topic that a wildcard matches. */
  const earliest = (feed) => {
    const followers = related(feed).flatMap(startedOf);
    const of = (topic) => {
      const places = followers.filter((each) => topicMatches(each.topic, topic)).map((each) => each.place(topic));
      const partitions = [...new Set(places.flatMap(Object.keys))];
      const offsets = partitions.map((key) => [key, Math.min(...places.map((each) => offsetIn(each, key)))]);
      return Object.fromEntries(offsets.filter(([, offset]) => offset > 0));
    };
    if (!isWildcard(feed.topic)) return of(feed.topic);
    const topics = new Set(followers.flatMap((each) => [...each.places.keys()]));
    const names = [...topics].filter((each) => topicMatches(feed.topic, each));
    return Object.fromEntries(names.map((each) => [each, of(each)]));
  };

  /** Removes the positions that a node has forgotten, and reports them as gaps. Returns whether there were any. */
  const forget = (feed, { code, message }) => {
    let isFound = false;
    for (const follower of related(feed).flatMap(startedOf)) {
      for (const [topic, place] of follower.places) {
        for (const partition in place) {
          if (!message.includes(partition)) continue;
          isFound = delete place[partition];
          tellGap(follower, { topic, partition, reason: code });
        }
      }
    }
    return isFound;
  };

  // Members

  /**
   * Stores this client's state in a topic. Returns whether the state is sent later, when the subscription is active.
   */
  const keepPresence = (topic, state) => {
    const feed = feeds.get(topic);
    if (feed) feed.presence.state = state;
    return feed && !membersOf(feed).some((each) => each.live);
  };

  /**
   * Sends this client's state, and requests the list of members. This is necessary after each subscribe, because a new
   * connection is a new member.
   */
  const askPresence = (feed) => {
    const { topic: topicName, presence } = feed;
    if (presence.typists.size) tellAll(feed, "onTyping", []);
    presence.typists.clear();
    if (presence.state !== undefined) ask("set-presence", { topicName, state: presence.state });
    const asked = (presence.asked = {});
    ask("presence", { topicName }, (error, list) => {
      if (presence.asked !== asked) return;
      presence.asked = undefined;
      if (!error) tellAll(feed, "onPresence", presence.replace(list));
    });
  };

  const tellAll = (feed, name, value) => {
    if (value) for (const follower of feed.members) if (follower.live) act("tell", follower, name, value);
  };

  return {
    add,
    remove,
    next,
    disconnected,
    retry,
    event,
    frames,
    keepPresence,
    close: () => [...feeds.values()].forEach((feed) => end(feed)),
    isWaiting: () => stale.size > 0,
  };
}

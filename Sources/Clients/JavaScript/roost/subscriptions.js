import { RoostError } from "./error.js";
import { MAX_RESUME_ATTEMPTS } from "./limits.js";
import { hasNoAttemptsLeft } from "./outbox.js";
import { createPresenceTracker } from "./presence.js";
import { isEqual, isWildcard, normalized, offsetIn, topicMatches } from "./subscriber.js";

const TRANSIENT_ERRORS = ["TOPIC_NOT_FOUND", "RATE_LIMIT_EXCEEDED", "INTERNAL_ERROR", "NOT_REPLICATED", "TIMEOUT"];
/** A value for `since` that starts after the newest message of each topic. */
const AFTER_NEWEST = { time: "9999-01-01T00:00:00Z" };

const subscribersOf = (subscription) => [...(subscription?.subscribers ?? [])];
/** Returns the subscribers that have a cursor to resume from. */
const subscribersWithCursor = (subscription) => subscribersOf(subscription).filter((each) => each.hasCursor);
const isLive = (subscription) => subscribersOf(subscription).some((each) => each.live);
const hasCursor = (subscription) => subscribersWithCursor(subscription).length > 0;

/**
 * Maps the application's subscribers to subscriptions on the node.
 *
 * Each `subscribe` call of the application creates a *subscriber*. All subscribers of the same topic or wildcard share
 * one *subscription* on the node. Two subscriptions *overlap* if they may match the same topic, such as `orders/new`
 * and `orders/+`.
 *
 * A node keeps only one read position per topic and connection, even if several subscriptions match the topic. When a
 * new subscriber starts from its own cursor, the node therefore moves the position for all subscribers. To repair this,
 * the client subscribes again from the earliest cursor of all subscribers. Each subscriber then skips the messages that
 * it has already received.
 */
export function createSubscriptions({
  addEffect, deliver, sendInternal, reportError, isConnected, previousSessions, pendingSubscribes, now,
  resolveSubscribe, reportEnd,
}) {
  const subscriptions = new Map(); // topic or wildcard → server subscription
  const wildcards = new Set();
  const copies = new Map(); // see Subscriber
  /**
   * Subscribers that wait to start. A subscriber waits until no overlapping subscription has a request in flight or
   * queued.
   */
  const queuedSubscribers = new Set();
  /**
   * Subscriptions that wait to be resumed. Subscribe requests for overlapping subscriptions are sent one at a time,
   * because a node may process them in any order, and the last request sets the topic's read position.
   */
  const queuedResumes = new Set();
  /** Subscriptions whose `syncPresence` has failed with a temporary error. */
  const presenceRetries = new Set();

  const createServerSubscription = (topic, group) => {
    const presence = createPresenceTracker(previousSessions);
    return { topic, group, presence, subscribers: new Set(), resumeAttempts: 0 };
  };

  // API calls

  /** Adds a subscriber. Returns an error if that is not possible. */
  const add = (subscriber) => {
    const { topic } = subscriber;
    const { group } = subscriber.options;
    const subscription = subscriptions.get(topic) ?? createServerSubscription(topic, group);
    if (subscription.subscribers.size && (group || subscription.group)) {
      return new RoostError("ALREADY_SUBSCRIBED", "A queue group needs its own client.");
    }
    subscriptions.set(topic, subscription);
    subscriber.copies = copies;
    if (isWildcard(topic)) wildcards.add(subscription);
    subscription.subscribers.add(subscriber);
    queuedSubscribers.add(subscriber);
    sendQueuedSubscribes();
  };

  /** Removes a subscriber. `error` is undefined if the application unsubscribed. */
  const remove = (subscriber, error) => {
    const subscription = subscriptions.get(subscriber.topic);
    if (!subscription?.subscribers.delete(subscriber)) return;
    endSubscriber(subscriber, error);
    if (subscription.subscribers.size) {
      if (hasCursor(subscription)) resubscribeIfOptionsChanged(subscription);
      else if (isSubscribing(subscription)) scheduleResume(subscription);
    } else {
      if (subscription.sentOptions && isConnected()) sendInternal("unsubscribe", { topicName: subscription.topic });
      deleteSubscription(subscription);
    }
    sendQueuedSubscribes();
  };

  /** Ends a subscription and all of its subscribers, without sending an unsubscribe request. */
  const end = (subscription, error) => {
    const subscribers = subscribersOf(subscription);
    subscription.subscribers.clear();
    deleteSubscription(subscription);
    for (const subscriber of subscribers) endSubscriber(subscriber, error);
    sendQueuedSubscribes();
  };

  const endSubscriber = (subscriber, error) => {
    queuedSubscribers.delete(subscriber);
    subscriber.live = false;
    subscriber.isEnded = true;
    reportEnd(subscriber, error);
  };

  const deleteSubscription = (subscription) => {
    subscriptions.delete(subscription.topic);
    wildcards.delete(subscription);
    if (isSubscribing(subscription)) scheduleResume(subscription);
  };

  // The connection

  /** Queues all subscriptions, so that the client restores them on the next connection. */
  const disconnected = () => {
    for (const subscription of subscriptions.values()) {
      Object.assign(subscription, { isBusy: false, isRetryPending: false, sentOptions: undefined, resumeAttempts: 0 });
      for (const subscriber of subscribersOf(subscription)) {
        subscriber.live = false;
        if (subscriber.hasCursor) queuedResumes.add(subscription);
        else queuedSubscribers.add(subscriber);
      }
    }
  };

  /** Tries failed resumes and presence requests again. Called twice per second. */
  const retryResumes = () => {
    for (const subscription of queuedResumes) subscription.isRetryPending = false;
    sendQueuedSubscribes();
    for (const subscription of [...presenceRetries]) {
      if (!isLive(subscription)) presenceRetries.delete(subscription);
      else if (!subscription.presence.listRequest) syncPresence(subscription);
    }
  };

  // Frames

  /**
   * Returns the subscribers that receive a topic's messages. Returns none while the client resubscribes to the topic,
   * because the node will send those messages again.
   */
  const receivers = (topic) => {
    const matching = [...wildcards].filter((each) => each.topic !== topic && topicMatches(each.topic, topic));
    if (subscriptions.has(topic)) matching.unshift(subscriptions.get(topic));
    return matching.some(isSubscribing) ? [] : matching.flatMap(subscribersOf).filter((each) => each.live);
  };

  const onEvent = (event) => {
    const { topic, group } = event;
    const isForQueueGroup = group !== undefined; // members of a queue group have no cursor
    for (const subscriber of isForQueueGroup ? subscribersOf(subscriptions.get(topic)) : receivers(topic)) {
      const [gap, shouldDeliver] = isForQueueGroup ? [false, true] : subscriber.recordEvent(event);
      if (gap) deliverGap(subscriber, gap);
      if (shouldDeliver) deliver(subscriber, "onEvent", event);
    }
  };

  const deliverGap = (subscriber, gap) => {
    deliver(subscriber, "onGap", gap);
    addEffect("emit", "gap", gap);
  };

  const frames = {
    cursor({ topic, cursor }) {
      for (const subscriber of receivers(topic)) subscriber.advance(topic, cursor);
    },

    gap(frame) {
      for (const subscriber of receivers(frame.topic)) {
        const gap = subscriber.recordGap(frame);
        if (gap) deliverGap(subscriber, gap);
      }
    },

    /**
     * Handles a node's notice that it has stopped sending a topic. The client may have subscribed to the topic by name
     * or with a wildcard.
     */
    unsubscribed({ topic, error: message, code }) {
      const subscription = subscriptions.get(topic);
      // The node could not read the next messages. The client subscribes again to get them.
      if (code === "INTERNAL_ERROR") return scheduleResume(subscription ?? createServerSubscription(topic), true);
      for (const each of [...wildcards].flatMap(subscribersOf)) each.markTopicDeleted(topic, now());
      const error = new RoostError(code, message);
      // If a request is in flight, wait for its response, which shows whether the topic is still available.
      if (subscription && !subscription.isBusy) end(subscription, error);
      else if (code === "CONNECTION_LIMIT") reportError(error);
    },

    presence(frame) {
      const subscription = subscriptions.get(frame.topic);
      const presence = subscription?.presence;
      if (!presence || presence.listRequest) return;
      if (frame.event !== "count" && presence.isCountOnly()) syncPresence(subscription);
      else deliverToAll(subscription, "onPresence", presence.update(frame));
    },

    typing({ topic, event, data }) {
      const subscription = subscriptions.get(topic);
      if (!subscription) return;
      const { typists } = subscription.presence;
      typists.delete(data.connection);
      if (event === "start") typists.set(data.connection, data);
      deliverToAll(subscription, "onTyping", [...typists.values()]);
    },

    /** Passes an incoming request to the topic's responder. */
    request(frame) {
      const responder = subscribersOf(subscriptions.get(frame.topic)).find((each) => each.options.onRequest);
      if (responder) addEffect("respond", responder, frame);
    },
  };

  // Requests to the node

  const isSubscribing = (subscription) => subscription.isBusy || queuedResumes.has(subscription);

  /**
   * Sends the queued resumes, and then starts the queued subscribers. An entry stays in its queue while an overlapping
   * subscription has a request in flight.
   */
  const sendQueuedSubscribes = () => {
    if (!isConnected()) return;
    for (const subscription of queuedResumes) {
      if (!subscription.isRetryPending && !overlapping(subscription).some((each) => each.isBusy)) resume(subscription);
    }
    for (const subscriber of queuedSubscribers) {
      const subscription = subscriptions.get(subscriber.topic);
      if (!overlapping(subscription).some(isSubscribing)) startSubscriber(subscription, subscriber);
    }
  };

  /** Sends the first request for a new subscriber. The response contains the subscriber's cursor. */
  const startSubscriber = (subscription, subscriber) => {
    queuedSubscribers.delete(subscriber);
    const isShared = overlapping(subscription).some(hasCursor);
    // Without `since`, the node would return the shared read position, which may be far back in the history.
    const since = subscriber.options.since ?? (isShared ? AFTER_NEWEST : undefined);
    sendSubscribe(subscription, since, (error, data) => {
      if (!error) subscriber.applyServerCursor(data);
      if (isShared && hasCursor(subscription) && !error) resume(subscription);
      else if (isShared) scheduleResume(subscription);
      else if (!error) markLive(subscription);
      if (error) remove(subscriber, error);
    });
  };

  /** Subscribes again, from the earliest cursor of all subscribers that may receive the same messages. */
  const resume = (subscription) => {
    queuedResumes.delete(subscription);
    const since = subscription.group ? undefined : earliestCursor(subscription);
    sendSubscribe(subscription, since, (error, data) => {
      if (!hasCursor(subscription) || queuedResumes.has(subscription)) return;
      if (!error) {
        subscription.resumeAttempts = 0;
        for (const subscriber of subscribersWithCursor(subscription)) {
          if (!pendingSubscribes.has(subscriber)) subscriber.applyServerCursor(data);
        }
        markLive(subscription);
      } else if (error.code === "CURSOR_TOO_OLD" && dropExpiredOffsets(subscription, error)) {
        scheduleResume(subscription);
      } else if (TRANSIENT_ERRORS.includes(error.code) && (subscription.resumeAttempts += 1) < MAX_RESUME_ATTEMPTS) {
        scheduleResume(subscription, true);
      } else {
        end(subscription, error);
      }
    });
  };

  /**
   * Queues a resume, which corrects the read position or the options on the node. A subscription without a cursor
   * cannot resume, so the overlapping subscriptions are queued instead. If `isRetryPending` is set, the resume waits
   * for the next call of `retryResumes`.
   */
  const scheduleResume = (subscription, isRetryPending = false) => {
    queuedResumes.delete(subscription);
    for (const each of hasCursor(subscription) ? [subscription] : overlapping(subscription).filter(hasCursor)) {
      each.isRetryPending = isRetryPending;
      queuedResumes.add(each);
    }
  };

  /** Sends a subscribe request. If the subscription ends before the response arrives, the response is ignored. */
  const sendSubscribe = (subscription, since, done) => {
    const options = subscribeOptions(subscription);
    subscription.isBusy = true;
    subscription.sentOptions = JSON.stringify(options);
    const onResponse = (error, data, failedAttempts = 0) => {
      if (subscriptions.get(subscription.topic) !== subscription) return;
      subscription.isBusy = false;
      subscription.failedAttempts = failedAttempts;
      if (hasNoAttemptsLeft(failedAttempts)) end(subscription, error);
      if (failedAttempts || !isConnected()) return; // the client retries after reconnecting
      done(error, data);
      resubscribeIfOptionsChanged(subscription);
      sendQueuedSubscribes();
    };
    sendInternal("subscribe", { ...options, since }, onResponse, subscription.failedAttempts);
  };

  /** Subscribes again if the combined options of the subscribers have changed. */
  const resubscribeIfOptionsChanged = (subscription) => {
    if (subscription.isBusy || !hasCursor(subscription)) return;
    if (subscription.sentOptions !== JSON.stringify(subscribeOptions(subscription))) scheduleResume(subscription);
  };

  /** Marks the subscribers that have a cursor as active, and resolves their `subscribe` calls. */
  const markLive = (subscription) => {
    for (const subscriber of subscribersWithCursor(subscription)) {
      subscriber.live = true;
      resolveSubscribe(subscriber);
    }
    if (subscribeOptions(subscription).presence) syncPresence(subscription);
  };

  /**
   * Returns the options for a subscribe request. They combine the needs of all subscribers that share the subscription.
   */
  const subscribeOptions = (subscription) => {
    const topicName = subscription.topic;
    const all = subscribersOf(subscription).map((each) => each.options);
    const [{ filters, group, ack, ackTimeout }] = all;
    if (group) return { topicName, group, ack, ackTimeout };
    return {
      topicName,
      filters: all.every((each) => isEqual(each.filters, filters)) ? filters : undefined,
      presence: all.some((each) => each.presence || each.onPresence || each.onTyping) || undefined,
      respond: all.some((each) => each.onRequest) || undefined,
    };
  };

  /** Returns the subscriptions that may match the same topics as `subscription`, including `subscription` itself. */
  const overlapping = (subscription) => {
    if (subscription.group) return [subscription];
    const { topic } = subscription;
    const overlaps = (other) =>
      topicMatches(topic, other) || topicMatches(other, topic) || (isWildcard(topic) && isWildcard(other));
    const others = isWildcard(topic) ? subscriptions.values() : [subscriptions.get(topic), ...wildcards];
    return [...others].filter((each) => each && !each.group && overlaps(each.topic));
  };

  /**
   * Returns the earliest cursor of all subscribers that receive a topic. For a wildcard, returns one cursor for each
   * matching topic.
   */
  const earliestCursor = (subscription) => {
    const subscribers = overlapping(subscription).flatMap(subscribersWithCursor);
    const earliestOf = (topic) => {
      const matching = subscribers.filter((each) => topicMatches(each.topic, topic));
      const cursors = matching.map((each) => each.offsetsOf(topic));
      const partitions = [...new Set(cursors.flatMap(Object.keys))];
      const lowest = partitions.map((key) => [key, Math.min(...cursors.map((each) => offsetIn(each, key)))]);
      return Object.fromEntries(lowest.filter(([, offset]) => offset > 0));
    };
    if (!isWildcard(subscription.topic)) return earliestOf(subscription.topic);
    const topics = new Set(subscribers.flatMap((each) => [...each.cursors.keys()]));
    const names = [...topics].filter((each) => topicMatches(subscription.topic, each));
    return Object.fromEntries(names.map((each) => [each, earliestOf(each)]));
  };

  /**
   * Handles `CURSOR_TOO_OLD`. Removes the partitions that the error names from the subscribers' cursors, and reports a
   * gap for each partition. Returns whether any partition was removed.
   */
  const dropExpiredOffsets = (subscription, { code, message }) => {
    let isFound = false;
    for (const subscriber of overlapping(subscription).flatMap(subscribersWithCursor)) {
      for (const [topic, offsets] of subscriber.cursors) {
        for (const partition in offsets) {
          if (!message.includes(partition)) continue;
          isFound = delete offsets[partition];
          deliverGap(subscriber, { topic, partition, reason: code });
        }
      }
    }
    return isFound;
  };

  // Presence

  /**
   * Stores this client's presence state for a topic. Returns true if the subscription is not active yet. In that case,
   * the state is sent when the subscription becomes active.
   */
  const storePresence = (topic, state) => {
    const subscription = subscriptions.get(normalized(topic));
    if (subscription) subscription.presence.state = state;
    return subscription && !isLive(subscription);
  };

  /**
   * Sends this client's presence state, and requests the member list. Both are needed after each subscribe: a node
   * treats a new connection as a new member, and the list may have changed in the meantime.
   */
  const syncPresence = (subscription) => {
    const { topic: topicName, presence } = subscription;
    const { state } = presence;
    const retryIfTransient = (error) => TRANSIENT_ERRORS.includes(error?.code) && presenceRetries.add(subscription);
    presenceRetries.delete(subscription);
    if (presence.typists.size) deliverToAll(subscription, "onTyping", []);
    presence.typists.clear();
    if (state !== undefined) sendInternal("set-presence", { topicName, state }, retryIfTransient);
    const listRequest = (presence.listRequest = {});
    sendInternal("presence", { topicName }, (error, list) => {
      if (presence.listRequest !== listRequest) return;
      presence.listRequest = undefined;
      if (error) retryIfTransient(error);
      else deliverToAll(subscription, "onPresence", presence.replace(list));
    });
  };

  const deliverToAll = (subscription, name, value) => {
    if (!value) return;
    for (const subscriber of subscribersOf(subscription)) if (subscriber.live) deliver(subscriber, name, value);
  };

  return {
    add,
    remove,
    sendQueuedSubscribes,
    disconnected,
    retryResumes,
    onEvent,
    frames,
    storePresence,
    endAll: () => [...subscriptions.values()].forEach((subscription) => end(subscription)),
    hasPendingRetries: () => queuedResumes.size + presenceRetries.size > 0,
  };
}

/**
 * React hooks for a Roost client.
 *
 *     const { events, error } = useTopic(roost, "chat/lobby", { since: { last: 50 } });
 *     const { members, typists } = usePresence(roost, "chat/lobby", { name: "Ann" });
 */
import { useEffect, useRef, useState } from "react";

const NOTHING = { events: [], isLive: false, error: null };
const NOBODY = { members: [], count: 0, typists: [], isLive: false, error: null };
/** The errors after which `usePresence` sends its state again. */
const BUSY_ERRORS = ["INTERNAL_ERROR", "RATE_LIMIT_EXCEEDED", "TIMEOUT", "OUTBOX_FULL"];
const RETRY_DELAY_MS = 500;

/** Subscribes to a topic while the component is mounted. Resubscribes when the topic, `since` or `filters` change. */
export function useTopic(roost, topic, { limit = 1_000, onEvent, ...options } = {}) {
  const listener = useRef(onEvent);
  listener.current = onEvent;
  const listeners = (update) => ({
    ...options,
    onEvent(event, subscription) {
      update(({ events }) => ({ events: [...events, event].slice(-limit) }));
      listener.current?.(event, subscription);
    },
  });
  return useSubscription(roost, topic, NOTHING, listeners, JSON.stringify([options, limit]));
}

/** Joins a topic as a member while the component is mounted. Other members can see `state`. */
export function usePresence(roost, topic, state) {
  const subscription = useRef(null);
  const listeners = (update) => ({
    onPresence: ({ members, count }) => update(() => ({ members, count })),
    onTyping: (typists) => update(() => ({ typists })),
  });
  const value = useSubscription(roost, topic, NOBODY, listeners, "", subscription);
  const text = JSON.stringify(state);
  const live = value.isLive && subscription.current;
  useEffect(() => {
    if (!live || text === undefined) return undefined;
    let isCurrent = true;
    const send = () => isCurrent && live.setPresence(JSON.parse(text)).catch(({ code }) => {
      // Ignore other failures: the subscription may have just ended.
      if (BUSY_ERRORS.includes(code)) setTimeout(send, RETRY_DELAY_MS);
    });
    send();
    return () => void (isCurrent = false);
  }, [live, text]);
  // Ignore failures: the next keystroke repeats the call, and the typing indicator expires automatically.
  const [setTyping] = useState(() => (isTyping) => void subscription.current?.typing(isTyping).catch(() => {}));
  return { ...value, setTyping };
}

/**
 * Subscribes with the options that `listeners` returns, and resubscribes when `key` changes. Returns the state that the
 * listeners set through `update`.
 */
function useSubscription(roost, topic, empty, listeners, key, current = { current: null }) {
  const [shown, setShown] = useState({ value: empty });
  useEffect(() => {
    if (!roost || !topic) return undefined; // wait until both are set
    let isMounted = true;
    const update = (change) => {
      if (isMounted) setShown(({ value }) => ({ roost, topic, key, value: { ...value, ...change(value) } }));
    };
    const ended = (error) => update(() => ({ isLive: false, error }));
    update(() => empty);
    const subscribed = roost.subscribe(topic, { ...listeners(update), onEnd: ended, timeout: Infinity });
    subscribed.then((subscription) => {
      if (isMounted) current.current = subscription; // a late reply must not replace the next topic's subscription
      update(() => ({ isLive: true }));
    }, ended);
    return () => {
      isMounted = false;
      subscribed.then((subscription) => subscription.unsubscribe(), () => {});
    };
  }, [roost, topic, key]);
  // After the topic changes, React renders once before the effect runs. Hide the old topic's data in that render.
  return shown.roost === roost && shown.topic === topic && shown.key === key ? shown.value : empty;
}

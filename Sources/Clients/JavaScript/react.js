/**
 * React hooks for a Roost client.
 *
 *     const { events, error } = useTopic(roost, "chat/lobby", { since: { last: 50 } });
 *     const { members, typists } = usePresence(roost, "chat/lobby", { name: "Ann" });
 */
import { useEffect, useRef, useState } from "react";

const NOTHING = { events: [], isLive: false, error: null };
const NOBODY = { members: [], count: 0, typists: [], isLive: false, error: null };

/** Follows a topic while the component is mounted, and anew when the topic, `since` or `filters` say something else. */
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

/** Is a member of a topic while the component is mounted; `state` is what the others see of it. */
export function usePresence(roost, topic, state) {
  const subscription = useRef(null);
  const listeners = (update) => ({
    onPresence: ({ members, count }) => update(() => ({ members, count })),
    onTyping: (typists) => update(() => ({ typists })),
  });
  const value = useSubscription(roost, topic, NOBODY, listeners, "", subscription);
  const text = JSON.stringify(state);
  useEffect(() => {
    // After it has ended there is nobody to say it to.
    if (value.isLive && text !== undefined) subscription.current?.setPresence(JSON.parse(text)).catch(() => {});
  }, [value.isLive, text]);
  // A failure does not matter: the next key repeats the call, and typing ends by itself.
  const [setTyping] = useState(() => (isTyping) => void subscription.current?.typing(isTyping).catch(() => {}));
  return { ...value, setTyping };
}

/** Subscribes with the options that `listeners` makes, and anew when `key` is another. Returns what they `update`. */
function useSubscription(roost, topic, empty, listeners, key, current = { current: null }) {
  const [shown, setShown] = useState({ value: empty });
  useEffect(() => {
    if (!roost || !topic) return undefined; // not known yet
    let isMounted = true;
    const update = (change) => {
      if (isMounted) setShown(({ value }) => ({ roost, topic, key, value: { ...value, ...change(value) } }));
    };
    const ended = (error) => update(() => ({ isLive: false, error }));
    update(() => empty);
    const subscribed = roost.subscribe(topic, { ...listeners(update), onEnd: ended, timeout: Infinity });
    subscribed.then((subscription) => {
      current.current = subscription;
      update(() => ({ isLive: true }));
    }, ended);
    return () => {
      isMounted = false;
      subscribed.then((subscription) => subscription.unsubscribe(), () => {});
    };
  }, [roost, topic, key]);
  // The first render with another topic comes before its effect: it is not to show what the last one left.
  return shown.roost === roost && shown.topic === topic && shown.key === key ? shown.value : empty;
}

import type { Member, Roost, RoostEvent, Since, Subscription } from "./roost.js";

/**
 * Subscribes to a topic while the component is mounted. Resubscribes when the topic, `since` or `filters` change. Waits
 * while `roost` or `topic` is null or undefined.
 */
export function useTopic<Data = any>(
  roost: Roost | null | undefined,
  topic: string | null | undefined,
  options?: {
    since?: Since;
    filters?: Record<string, unknown>;
    /** How many of the newest events to keep. Default: 1,000. */
    limit?: number;
    onEvent?(event: RoostEvent<Data>, subscription: Subscription): void;
  },
): { events: RoostEvent<Data>[]; isLive: boolean; error: Error | null };

/** Joins a topic as a member while the component is mounted. Other members can see `state`. */
export function usePresence<State = any>(
  roost: Roost | null | undefined,
  topic: string | null | undefined,
  state?: State,
): {
  members: Member<State>[];
  count: number;
  typists: Member[];
  /** Tells the other members that the user has started or stopped typing. */
  setTyping(isTyping: boolean): void;
  isLive: boolean;
  error: Error | null;
};

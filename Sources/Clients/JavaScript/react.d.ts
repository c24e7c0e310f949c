import type { Member, Roost, RoostEvent, Since, Subscription } from "./roost.js";

/**
 * Follows a topic while the component is mounted, and anew when the topic, `since` or `filters` say something else.
 * Without a client or a topic it waits.
 */
export function useTopic<Data = any>(
  roost: Roost | null | undefined,
  topic: string | null | undefined,
  options?: {
    since?: Since;
    filters?: Record<string, unknown>;
    /** How many events are kept: the newest 1,000 unless given. */
    limit?: number;
    onEvent?(event: RoostEvent<Data>, subscription: Subscription): void;
  },
): { events: RoostEvent<Data>[]; isLive: boolean; error: Error | null };

/** Is a member of a topic while the component is mounted; `state` is what the others see of it. */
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

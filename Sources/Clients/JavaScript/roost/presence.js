/** Tracks a topic's members and who is typing. Hides this client's `previousSessions` in the member list. */
export function createPresenceTracker(previousSessions) {
  let byConnection = new Map(); // connection → {user, node, connection, state}
  let total = 0;

  const setMembers = (next, count) => {
    const before = byConnection;
    byConnection = next;
    total = count;
    const members = [...next.values()];
    const stateOf = (each) => JSON.stringify(each.state);
    return {
      members,
      count,
      joined: members.filter((each) => !before.has(each.connection)),
      left: [...before.values()].filter((each) => !next.has(each.connection)),
      changed: members.filter((each) => stateOf(before.get(each.connection) ?? each) !== stateOf(each)),
    };
  };

  return {
    typists: new Map(),
    // subscriptions.js sets two more properties:
    // - `state`: this client's presence state.
    // - `listRequest`: identifies the in-flight request for the member list. Updates that arrive before the response
    //   are ignored, because the list in the response includes them.

    /** Whether only the number of members is known, because there are too many. */
    isCountOnly: () => total > byConnection.size,

    /**
     * Replaces the member list with the list from the node, and returns the changes. For a topic with many members, the
     * node sends only their number.
     */
    replace({ members, count }) {
      const others = members?.filter((each) => !previousSessions.has(each.connection));
      return setMembers(new Map(others?.map((each) => [each.connection, each])), others?.length ?? count);
    },

    /** Applies one presence update. Returns the changes, or undefined if the update is ignored. */
    update({ event, data }) {
      const { connection, members: count } = data;
      if (event === "count") {
        byConnection.clear(); // so that the members are not reported as having left
        return setMembers(byConnection, count);
      }
      const next = new Map(byConnection);
      if (event === "leave" ? !next.delete(connection) : previousSessions.has(connection)) return undefined;
      if (event !== "leave") next.set(connection, data);
      return setMembers(next, next.size);
    },
  };
}

/** Tracks a topic's members and who is typing. `isFormer` identifies this client's previous connections. */
export function createPresence(isFormer) {
  let present = new Map(); // connection → {user, node, connection, state}
  let total = 0;

  const update = (next, count) => {
    const before = present;
    present = next;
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
    // Two properties are set later. `state` is the state that this client has set. `asked` identifies the request for
    // the list that is in flight. Changes that arrive before the response are ignored, because the list includes them.

    /** Whether only the number of members is known, because there are too many. */
    isCrowd: () => total > present.size,

    /** Replaces the list with the node's, and returns the changes. Large topics have only a count. */
    replace({ members, count }) {
      const others = members?.filter((each) => !isFormer(each.connection));
      return update(new Map(others?.map((each) => [each.connection, each])), others?.length ?? count);
    },

    /** Applies a change to one member. Returns the change, or undefined if it was already known. */
    told({ event, data }) {
      const { connection, members: count } = data;
      if (event === "count") {
        present.clear(); // nobody has left, but the node now sends only the count
        return update(present, count);
      }
      const next = new Map(present);
      if (event === "leave" ? !next.delete(connection) : isFormer(connection)) return undefined;
      if (event !== "leave") next.set(connection, data);
      return update(next, next.size);
    },
  };
}

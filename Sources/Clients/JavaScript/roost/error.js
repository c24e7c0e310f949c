/** An error from a node or from the client. `code` is for programs, and `message` is for people. */
export class RoostError extends Error {
  name = "RoostError";

  /** @param {string} [messageId] The id of a message that was not published. Use it to publish the message again. */
  constructor(code, message, messageId) {
    super(message);
    this.code = code;
    if (messageId) this.messageId = messageId;
  }
}

/** The error for calls on a subscription that has ended. */
export const subscriptionEnded = () => new RoostError("CLOSED", "The subscription has ended.");

/** The error for a wrong argument. */
export const invalid = (message) => new RoostError("INVALID_MESSAGE", message);

/** The error for a call that was interrupted by a disconnect. */
export const disconnectedBefore = (what) => new RoostError("DISCONNECTED", `Disconnected before the ${what}.`);

/** Refuses a name with a comma. The node would read it as a list, so `user/${name}` could reach any topic. */
export const commaError = (topic) => (topic?.includes?.(",") ? invalid("Topics cannot contain commas.") : null);

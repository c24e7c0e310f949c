/** Texts about who is in a room and who is typing. */

/** The maximum number of names that are listed; the rest are counted. */
const NAMES_SHOWN = 12;

/** The displayed name of a member. Logged-in users cannot choose another one. */
const nameOf = ({ user, state }) => String(user || Object(state).name || "someone");

/** @param {{members: object[], count: number}} presence @param {string} own  The id of this page's connection. */
export function hereWords({ members, count }, own) {
  if (count > members.length) return `${count} are here`;
  const names = members.filter((each) => each.connection !== own).map(nameOf).sort((a, b) => a.localeCompare(b));
  const more = names.length - NAMES_SHOWN;
  return `Here: ${["you", ...names.slice(0, NAMES_SHOWN), ...(more > 0 ? [`${more} more`] : [])].join(", ")}`;
}

/** @param {object[]} typists  The members who are typing. @param {object[]} members  The members with their names. */
export function typingWords(typists, members) {
  if (!typists.length) return "";
  if (typists.length > 3) return "Several people are typing…";
  const memberOf = (typist) => members.find((each) => each.connection === typist.connection) ?? typist;
  const names = typists.map((typist) => nameOf(memberOf(typist)));
  return `${names.join(" and ")} ${names.length > 1 ? "are" : "is"} typing…`;
}

/**
 * Parses JSON. Numbers that JavaScript would round or reformat keep their original text, so that a message can be shown
 * and published again unchanged. Browsers without `JSON.rawJSON` (before 2025) round them.
 */
export const parse = (text) => JSON.parse(text, JSON.rawJSON && asSent);

const asSent = (_, value, { source }) =>
  typeof value === "number" && String(value) !== source ? JSON.rawJSON(source) : value;

/** The numeric value of a parsed number, also if it kept its original text. */
export const numberOf = (value) => (typeof value === "number" ? value : Number(JSON.stringify(value)));

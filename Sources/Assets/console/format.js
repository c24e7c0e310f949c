/** Formats numbers, sizes and times. */

const whole = new Intl.NumberFormat(undefined, { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat(undefined, { notation: "compact", maximumFractionDigits: 1 });
const unknown = "–";

export const count = (number) => (Number.isFinite(number) ? whole.format(number) : unknown);

/** `1 topic`, `2 topics`. */
export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

/** A rate or an axis label: `12`, `3.4K`. */
export const brief = (number) => (number >= 1_000 ? short.format(number) : count(number));

export function bytes(number) {
  if (!Number.isFinite(number)) return unknown;
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, number)) / 10));
  const size = number / 1024 ** power;
  const digits = { maximumFractionDigits: size < 10 && power ? 1 : 0 };
  return `${size.toLocaleString(undefined, digits)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** The time, with the date unless it is today. */
export function time(text, withMilliseconds = false) {
  const date = new Date(text);
  if (Number.isNaN(date.getTime())) return unknown;
  const digits = { hour: "2-digit", minute: "2-digit", second: "2-digit" };
  if (withMilliseconds) digits.fractionalSecondDigits = 3;
  const clock = date.toLocaleTimeString([], digits).replaceAll(" ", "\u00a0"); // keeps “PM” on the same line
  return date.toDateString() === new Date().toDateString() ? clock : `${date.toLocaleDateString()} ${clock}`;
}

const UNITS = [["day", 86_400], ["hour", 3_600], ["minute", 60], ["second", 1]];

/** The duration in the largest unit that gives a whole number: `7 days`, `90 seconds`. */
export function duration(seconds) {
  const [unit, size] = UNITS.find(([, size]) => seconds % size === 0) ?? UNITS.at(-1);
  return counted(seconds / size, unit);
}

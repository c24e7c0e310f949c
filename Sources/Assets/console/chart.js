/** A chart of one rate over the last hour, with the current value above it. */
import { element, fill } from "./elements.js";
import { brief, count, counted } from "./format.js";

const [WIDTH, HEIGHT] = [600, 120];
/** A gap between samples that is longer than this, in seconds, interrupts the line. */
const GAP = 25;
/** How far an arrow key moves the mark, in seconds. */
const KEY_STEP = 30;

export class Chart {
  #value = element("strong");
  #when = element("span", { class: "when" });
  #top = element("span", { class: "top" });
  #area = shape("path", { class: "area" });
  #line = shape("path", { class: "line" });
  #mark = shape("line", { class: "mark", y1: 0, y2: HEIGHT });
  #picture = shape("svg", {
    viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", tabindex: 0,
  });
  #points = [];
  #pointed; // the position of the mark from 0 to 1; undefined if there is none

  /** @param {string} title @param {number} span  The length of the time axis in seconds. */
  constructor(title, span) {
    this.title = title;
    this.span = span;
    this.#picture.append(this.#area, this.#line, this.#mark);
    const point = (position) => {
      this.#pointed = position;
      this.#showValue();
    };
    this.#picture.addEventListener("pointermove", (event) => point(event.offsetX / event.currentTarget.clientWidth));
    for (const name of ["pointerleave", "blur"]) this.#picture.addEventListener(name, () => point(undefined));
    this.#picture.addEventListener("keydown", ({ key }) => {
      const steps = { ArrowLeft: -1, ArrowRight: 1 }[key];
      if (steps) point(Math.max(0, Math.min(1, (this.#pointed ?? 1) + (steps * KEY_STEP) / span)));
    });
    this.element = element("figure", { class: "chart panel" },
      element("figcaption", {}, element("span", {}, title), element("span", { class: "now" }, this.#value, this.#when)),
      element("div", { class: "plot" }, this.#top, this.#picture),
      element("div", { class: "axis" }, element("span", {}, `${span / 60} minutes ago`), element("span", {}, "now")));
  }

  /** @param {{at: number, value: number}[]} points  Sorted by time `at`, in seconds. */
  draw(points) {
    this.#points = points;
    const end = points.at(-1)?.at ?? 0;
    const top = roundedUp(Math.max(...points.map((point) => point.value), 1));
    const x = (point) => ((point.at - end) / this.span + 1) * WIDTH;
    const y = (point) => HEIGHT - (point.value / top) * (HEIGHT - 4);
    let [line, area] = ["", ""];
    points.forEach((point, index) => {
      const place = `${x(point).toFixed(1)} ${y(point).toFixed(1)}`;
      const isFirst = !index || point.at - points[index - 1].at > GAP;
      const isLast = index === points.length - 1 || points[index + 1].at - point.at > GAP;
      line += `${isFirst ? "M" : "L"}${place}`;
      area += `${isFirst ? `M${x(point).toFixed(1)} ${HEIGHT}` : ""}L${place}${isLast ? `V${HEIGHT}Z` : ""}`;
    });
    this.#line.setAttribute("d", line);
    this.#area.setAttribute("d", area);
    fill(this.#top, brief(top));
    this.#showValue();
  }

  /** Shows the current value, or the one at the mark. */
  #showValue() {
    const newest = this.#points.at(-1);
    const wanted = newest && this.#pointed !== undefined ? newest.at - (1 - this.#pointed) * this.span : undefined;
    const shown = wanted === undefined
      ? newest
      : this.#points.reduce((near, each) => (Math.abs(each.at - wanted) < Math.abs(near.at - wanted) ? each : near));
    fill(this.#value, count(shown?.value));
    const ago = shown && Math.round(newest.at - shown.at);
    const when = ago < 120 ? `${ago} s` : counted(Math.round(ago / 60), "minute");
    fill(this.#when, wanted === undefined ? " a second" : ` a second, ${when} ago`);
    const place = shown ? ((shown.at - newest.at) / this.span + 1) * WIDTH : 0;
    for (const name of ["x1", "x2"]) this.#mark.setAttribute(name, place);
    this.#mark.toggleAttribute("hidden", wanted === undefined);
    this.#picture.setAttribute("aria-label", `${this.title}: ${count(newest?.value)} a second`);
  }
}

/** Rounds up to the next of 1, 2, 5, 10, 20, … */
function roundedUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find((step) => step * power >= value) * power;
}

function shape(name, attributes) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  return made;
}

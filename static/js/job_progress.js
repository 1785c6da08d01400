// The progress of a job's latest attempt.

import { h, setText } from "./dom.js";
import { count, plural } from "./format.js";
import { readable } from "./json.js";

/** The newest values that the page keeps, and the characters that it keeps of each. */
const VALUES = 1000;
const VALUE_CHARACTERS = 1000;

/** @type {(raw: string) => HTMLElement} */
function valueLine(raw) {
  const isText = raw.startsWith('"');
  const text = isText ? JSON.parse(raw) : readable(raw);
  return h("li", { class: isText && "text" }, VALUE_CHARACTERS < text.length ? `${text.slice(0, VALUE_CHARACTERS)}…` : text);
}

/**
 * A bar for a value that tells a share: a number from 0 to 100, or an object with `percent`, or with `done` and `total`.
 * @param {any} value
 * @returns {HTMLElement | undefined}
 */
export function progressBar(value) {
  const isFraction = [value?.done, value?.total].every(Number.isFinite);
  const percent = isFraction ? (100 * value.done) / value.total : value?.percent ?? value;
  if (!Number.isFinite(percent) || percent < 0 || 100 < percent) return undefined;
  return h("span", { class: "progress job-bar" },
    h("progress", { max: 100, value: percent, "aria-label": "Progress" }),
    h("span", { class: "progress-text" }, isFraction ? `${count(value.done)} of ${count(value.total)}` : `${Math.floor(percent)} %`));
}

/** A card that takes a job's events. It scrolls along, unless its reader has scrolled up. */
export function progressCard() {
  const heading = h("h2", {}, "Progress");
  const list = h("ol", { class: "code value progress-values", tabindex: "0", "aria-label": "Progress, oldest first", hidden: true });
  const join = h("input", { type: "checkbox", name: "join", onchange: () => list.classList.toggle("joined", join.checked) });
  const joining = h("label", { class: "check", hidden: true }, join, "Join the texts");
  const summary = h("p", { class: "hint" }, "Loading");
  let [total, hasEnded] = [0, false];

  /** @param {import("./job_api.js").JobEvent[]} events */
  function add(events) {
    const isAtEnd = list.scrollHeight - list.scrollTop - list.clientHeight < 8;
    const start = events.findLastIndex(({ name }) => name === "start");
    if (start !== -1) {
      setText(heading, `Progress of attempt ${count(JSON.parse(events[start].data).attempt)}`);
      list.replaceChildren();
      total = 0;
    }
    const values = events.slice(start + 1).filter(({ name }) => name === "progress");
    total += values.length;
    list.append(...values.slice(-VALUES).map(({ data }) => valueLine(data)));
    for (let excess = list.childElementCount - VALUES; 0 < excess; excess--) list.firstChild.remove();
    hasEnded ||= events.some(({ name }) => name === "end");

    list.hidden = total === 0;
    joining.hidden = list.querySelector(".text + .text") === null;
    const none = hasEnded ? "No progress is stored." : "No progress has been reported yet.";
    setText(summary, total === 0 ? none : `${VALUES < total ? `The newest ${count(VALUES)} of ` : ""}${plural(total, "value")}.`);
    if (isAtEnd) list.scrollTop = list.scrollHeight;
  }
  return { element: h("section", { class: "card section job-progress" }, h("div", { class: "card-head wrap" }, heading, joining), list, summary), add };
}

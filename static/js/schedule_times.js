// The next due times of a schedule, as the node has computed them.

import { dryRun } from "./api.js";
import { h, sentence } from "./dom.js";

const WALL_CLOCK = new Intl.DateTimeFormat("en-GB", { dateStyle: "full", timeStyle: "medium", timeZone: "UTC" });

/**
 * Lists times as the clocks of the schedule's zone show them. The browser need not know that zone.
 * @param {string[]} times In RFC 3339, with the zone's offset.
 */
export function timesList(times) {
  return h("ol", { class: "due-times" }, times.map((time) => {
    const [clock, offset] = [time.slice(0, -6), time.slice(-6)];
    return h("li", {}, h("time", { datetime: time }, `${WALL_CLOCK.format(Date.parse(`${clock}Z`))} (UTC${offset})`));
  }));
}

/**
 * The times of a form's timing, or why it has none. `update` requests them again.
 * @param {() => object} readTiming Throws the form's mistakes.
 */
export function forecast(readTiming) {
  const element = h("div", { class: "forecast hint", "aria-live": "polite" });
  let latest = 0;

  async function load() {
    const { next_times: times, refusal } = await dryRun({ action: "forecast", kind: "schedule", name: "", settings: readTiming() });
    return refusal ? [sentence(refusal.detail)] : ["Next runs", timesList(times)];
  }

  async function update() {
    const own = ++latest;
    const parts = await load().catch((/** @type {Error} */ error) => [error.message]);
    if (own === latest) element.replaceChildren(...parts);
  }
  return { element, update };
}

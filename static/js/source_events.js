// The latest events that a source has stored in its topic.

import { partitions } from "./api.js";
import { failure, h } from "./dom.js";
import { newestFirst } from "./newest.js";
import { recordHead, recordLine } from "./record.js";
import { may } from "./session.js";

const [SEARCHED, SHOWN] = [100, 20];
const MIN_INTERVAL_MS = 5000;

/**
 * @param {string} name
 * @param {string} topic
 * @param {AbortSignal} signal
 */
async function latestEvents(name, topic, signal) {
  /** @type {{ partition: number, log_start: number, high_watermark: number }[]} */
  const all = await partitions(topic, signal);
  const ranges = new Map(all.map((one) => [one.partition, { start: one.log_start, end: one.high_watermark }]));
  const { found } = await newestFirst(topic, ranges, { decode: true }).take(SEARCHED, signal);
  const isOwn = (/** @type {any} */ { headers }) => headers.some((/** @type {string[]} */ [header, value]) => header === "source" && value === name);
  return found.filter(isOwn).slice(0, SHOWN);
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
export function eventsCard(name, signal) {
  const list = h("ol", { class: "records", "aria-label": "Accepted events, newest first" });
  const errors = h("div", {});
  const card = h("div", { class: "card flush" }, recordHead(), list);
  const element = h("section", { class: "section accepted-events", hidden: true }, h("h2", {}, "Latest accepted events"), errors, card,
    h("p", { class: "hint" }, `These are among the newest ${SEARCHED} records of the topic, which other writers may share.`));
  let [shown, readAt] = ["", -Infinity];
  /** @type {number | undefined} */
  let newest;

  /**
   * Reads the events again if the source has accepted more, unless one of them is open or has the focus.
   * @param {import("./sources.js").Source} source
   * @returns {Promise<number | undefined>} When the newest was stored.
   */
  async function update({ topic, last_accepted_at: last }) {
    const wanted = `${topic} ${last}`;
    const isInUse = list.querySelector("[aria-expanded=true], :focus") !== null;
    if (wanted === shown || isInUse || performance.now() - readAt < MIN_INTERVAL_MS || !may("read", "topic", topic)) return newest;
    readAt = performance.now();
    try {
      const events = await latestEvents(name, topic, signal);
      [shown, newest] = [wanted, events[0]?.timestamp];
      list.replaceChildren(...events.map(recordLine));
      errors.replaceChildren();
    } catch (error) {
      errors.replaceChildren(failure("The events could not be read", error));
    }
    card.hidden = newest === undefined;
    element.hidden = card.hidden && last === undefined && !errors.hasChildNodes();
    return newest;
  }
  return { element, update };
}

// The keys that wait in a fair queue or subscription, and why.

import { json } from "./api.js";
import { failure, h, notice, sentence, table } from "./dom.js";
import { hasQueueLimits, isFair, limitLabel } from "./fairness.js";
import { count } from "./format.js";
import { keyLink, traceHref } from "./links.js";
import { binaryKey } from "./record.js";
import { may } from "./session.js";
import { pathOf } from "./single_messages.js";
import { messageState } from "./states.js";

/** @typedef {{ key?: string, key_base64?: string, waiting: number, in_flight: number, limit?: string }} KeyBacklog */

const KEYS_SHOWN = 25;
/** The node reads a record for each key, so this is slower than the page's own polling. */
const POLL_MS = 5000;

/** @param {KeyBacklog & { topics: string[] }} row */
function keyOf({ key, key_base64: binary, topics }) {
  if (key === undefined) return keyLink(binary === undefined ? "(no known key)" : binaryKey(binary), null);
  if (topics.length === 1 || key === "") return keyLink(key, topics[0]);
  // A trace covers one topic, and the key may wait in any.
  const traces = topics.map((topic, index) => [index !== 0 && ", ", h("a", { href: traceHref(topic, { key }) }, topic)]);
  return h("div", { class: "key-traces" }, keyLink(key, null), h("p", { class: "hint" }, "Trace in ", traces));
}

/**
 * A table of the keys with the most waiting messages. It is hidden while no key waits.
 * @param {import("./single_messages.js").Kind} kind
 * @param {string} name
 * @param {AbortSignal} signal
 */
export function waitingKeysCard(kind, name, signal) {
  let [wanted, readAt, isReading, isPaused] = ["", -Infinity, false, false];
  const list = table("Waiting keys", [
    { label: "Key", align: "main", node: keyOf },
    { label: messageState("ready").text, align: "end", text: (/** @type {KeyBacklog} */ row) => count(row.waiting) },
    { label: messageState("in_flight").text, align: "end", text: (/** @type {KeyBacklog} */ row) => count(row.in_flight) },
    { label: "Held back by", text: reasonOf },
  ], ({ rank, key, key_base64: binary, topics }) => JSON.stringify([rank, key, binary, topics]));
  const card = h("div", { class: "card flush" }, list.element);
  const notes = h("div", {});
  const element = h("section", { class: "section waiting-keys", hidden: true }, h("h2", {}, "Waiting keys"), card, notes);

  /** @param {KeyBacklog} row */
  function reasonOf({ limit }) {
    if (isPaused) return "The pause";
    return limit === undefined ? "Nothing: it waits for its turn" : limitLabel(limit);
  }

  /**
   * @param {KeyBacklog[]} keys
   * @param {HTMLElement[]} notices
   * @param {string[]} [topics]
   */
  function show(keys, notices, topics) {
    // Several rows can lack a key, so their rank tells them apart.
    list.update(keys.slice(0, KEYS_SHOWN).map((row, rank) => ({ ...row, rank, topics })));
    notes.replaceChildren(KEYS_SHOWN < keys.length ? h("p", { class: "hint" }, `The ${KEYS_SHOWN} keys with the most waiting messages.`) : "", ...notices);
    card.hidden = keys.length === 0;
    element.hidden = card.hidden && notices.length === 0;
  }

  /**
   * @param {import("./fairness.js").Fairness & { topics: string[] }} settings
   * @param {boolean} paused
   * @param {import("./fairness.js").QueueLimits} [queue] The further settings of a queue.
   */
  async function update(settings, paused, queue = {}) {
    const state = JSON.stringify([settings.fair, settings.key_concurrency, settings.key_rate, queue.concurrency, queue.rate, settings.topics, paused]);
    if (state !== wanted) [wanted, readAt, isPaused] = [state, -Infinity, paused];
    if (!(isFair(settings) || hasQueueLimits(queue)) || !settings.topics.every((topic) => may("read", "topic", topic))) {
      show([], []);
      return;
    }
    if (isReading || performance.now() - readAt < POLL_MS) return;
    [isReading, readAt] = [true, performance.now()];
    try {
      /** @type {{ keys: KeyBacklog[], warnings?: string[] }} */
      const { keys, warnings = [] } = (await json("GET", `${pathOf(kind, name)}/keys`, { signal })).body;
      const notices = warnings.map((text) => notice("warning", sentence(text)));
      if (state === wanted) show(keys.filter(({ waiting }) => waiting !== 0), notices, settings.topics);
    } catch (error) {
      if (state === wanted) show([], [failure("The keys could not be read", error)]);
    } finally {
      isReading = false;
    }
  }
  return { element, update };
}

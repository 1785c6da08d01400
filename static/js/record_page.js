// The page that a link to one record opens.

import { failure, h, notice } from "./dom.js";
import { traceHref } from "./links.js";
import { recordAt } from "./read.js";
import { recordFacts } from "./record.js";
import { topicHref } from "./topics.js";

/**
 * Fills the Messages tab with one record. `partition` and `offset` come from the URL.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {string} topic
 * @param {string[]} position
 */
export async function recordPage(root, signal, topic, [partition, offset]) {
  const back = h("a", { class: "button plain", href: topicHref(topic) }, "All messages");
  const missing = (/** @type {string} */ why) => root.replaceChildren(notice("empty", "Record not found", why, back));
  if (![partition, offset].every((text) => /^(0|[1-9]\d*)$/.test(text))) {
    missing("The partition and the offset in the link must be whole numbers.");
    return;
  }
  root.replaceChildren(notice("loading", "Loading the record"));
  try {
    const record = await recordAt({ topic, partition, offset }, signal);
    if (record === null) {
      missing(`Partition ${partition} has no record at offset ${offset}.`);
      return;
    }
    const trace = h("a", { class: "button plain", href: traceHref(topic, { position: `${partition}:${offset}` }) }, "Trace this record");
    root.replaceChildren(h("section", { class: "card" },
      h("div", { class: "card-head wrap" }, h("h2", {}, `Partition ${partition}, offset ${offset}`), h("div", { class: "row" }, trace, back)),
      recordFacts(record)));
  } catch (cause) {
    if (signal.aborted) return;
    const error = /** @type {import("./api.js").ApiError} */ (cause);
    if (error.notFound || [410, 416].includes(error.status)) missing(error.message);
    else root.replaceChildren(failure("The record could not be read", error, back));
  }
}

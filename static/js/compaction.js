// The tab of a compacted topic: looking up a key, what compaction has saved, and running it now.

import { pageActions } from "./actions.js";
import * as api from "./api.js";
import { failure, field, h, notice, poll, toast } from "./dom.js";
import { bytes, count, exactSpan, plural, time } from "./format.js";
import { partitionChoice } from "./partition.js";
import { decode, recordFacts } from "./record.js";
import { may } from "./session.js";
import { facts } from "./settings.js";

/**
 * @typedef {{saved_bytes: number, removed_records: number, last_run: ?string, last_run_ms: number, unknown_partitions: number}} Status
 * @typedef {{name: string, partitions: number, compaction?: Status}} Topic
 */

const POLL_MS = 5000;

/**
 * The latest record of a key, or null if it has no value.
 * @param {string} topic
 * @param {string} key
 * @param {?number} partition
 * @param {AbortSignal} signal
 */
async function latestRecord(topic, key, partition, signal) {
  // Compaction can remove the record between the two requests, once the key has a newer one.
  for (let attempt = 0; attempt < 3; attempt += 1) {
    const at = await api.keyPosition(topic, key, partition, signal);
    if (at === null) return null;
    const [raw] = (await api.records(topic, at.partition, { from: at.offset, limit: 1, decode: true }, signal)).records;
    const record = raw === undefined ? null : decode(raw);
    if (record?.offset === at.offset) return { ...record, topic };
  }
  throw new Error("The key keeps changing. Try again.");
}

/**
 * @param {AbortSignal} signal
 * @param {Topic} topic
 */
function lookupCard(signal, topic) {
  const key = h("input", { type: "search", name: "key", autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const partition = partitionChoice(topic.partitions);
  const result = h("div", { class: "key-result", "aria-live": "polite" });
  let latest = 0;
  async function lookUp(/** @type {Event} */ event) {
    event.preventDefault();
    const [own, wanted] = [++latest, key.value];
    const show = (/** @type {Node} */ node) => own === latest && !signal.aborted && result.replaceChildren(node);
    show(notice("loading", "Looking up the key"));
    try {
      const record = await latestRecord(topic.name, wanted, partition.value(), signal);
      show(record ? recordFacts(record) : notice("empty", "No value", `The key “${wanted}” was never written, or was deleted by a tombstone.`));
    } catch (error) {
      show(failure("The key could not be looked up", error));
    }
  }
  return h("section", { class: "card" },
    h("div", { class: "card-head" }, h("h2", {}, "Latest value of a key")),
    h("form", { class: "filters key-lookup", novalidate: true, onsubmit: lookUp },
      field("Key", key),
      1 < topic.partitions && field("Partition", partition.control),
      h("button", { type: "submit", class: "button primary" }, h("span", {}, "Look up"))),
    result);
}

/** @param {Status} status */
function statusFacts(status) {
  const unknown = status.unknown_partitions === 0 ? "" : " + ?";
  const lastRun = status.last_run === null ? "None yet" : `${time(Date.parse(status.last_run)).slice(0, 19)}, in ${exactSpan(status.last_run_ms)}`;
  return facts([
    ["Space saved", bytes(status.saved_bytes) + unknown, "saved_bytes"],
    ["Records removed", count(status.removed_records) + unknown, "removed_records"],
    ["Last run", lastRun, "last_run"],
  ]);
}

/**
 * Fills the tab.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {Topic} topic
 */
export function compactionTab(root, signal, topic) {
  if (!topic.compaction) {
    root.append(notice("empty", "This topic is not compacted", "Change its cleanup policy in the settings to keep only the latest record of each key."));
    return;
  }
  const status = h("div", {}, statusFacts(topic.compaction));
  async function refresh() {
    // The page reports a node that fails, since it polls the partitions too.
    /** @type {?Topic} */
    const found = await api.topic(topic.name, signal).catch(() => null);
    const next = found?.compaction && statusFacts(found.compaction);
    if (next && next.textContent !== status.textContent) status.replaceChildren(next);
  }
  const { action, outcome } = pageActions(refresh);
  const run = action("Compact now", "play", async () => {
    outcome.replaceChildren(notice("loading", "Compacting"));
    const done = await api.compactTopic(topic.name);
    outcome.replaceChildren();
    toast(`Compacted ${topic.name}: ${plural(done.removed_records, "record")} removed, ${bytes(done.saved_bytes)} saved.`);
  });
  root.append(h("div", { class: "compaction" },
    may("read", "topic", topic.name) && lookupCard(signal, topic),
    h("section", { class: "card" }, h("div", { class: "card-head" }, h("h2", {}, "Compaction"), may("alter", "topic", topic.name) && run), outcome, status)));
  poll(signal, POLL_MS, refresh);
}

// The Kafka transactions that hold readers back, with the dialog that aborts one.

import { json } from "./api.js";
import { button, h, table, toast } from "./dom.js";
import { span } from "./format.js";
import { previewDialog } from "./preview.js";
import { may } from "./session.js";

/** @typedef {{id: string, state: string, age_ms: number, timeout_ms: number, partitions: Record<string, number[]>}} Transaction */

/** Younger transactions are gone before anybody could read their row. */
const SHOWN_FROM_MS = 2000;

/** @param {string} id */
function abortDialog(id) {
  previewDialog({
    title: "Abort this transaction?",
    intro: `If “${id}” belongs to a Flink job that is recovering from a checkpoint, its records are not written again.`,
    action: "Abort transaction",
    kind: "danger",
    step: () => ({ action: "abort", kind: "transaction", name: id }),
    async send(query) {
      await json("POST", "/v1/kafka/transactions/abort", { query, body: JSON.stringify({ id }) });
      toast("Transaction aborted.");
    },
  });
}

/**
 * The section is hidden unless `load` has found a transaction.
 * @param {AbortSignal} signal
 * @param {string} [topic] Shows only those that write to this topic.
 */
export function transactionsSection(signal, topic) {
  /** @type {import("./security.js").Column<Transaction>[]} */
  const columns = [
    { label: "Transactional id", align: "main", text: (it) => it.id },
    { label: "State", text: (it) => it.state },
    { label: "Age", align: "end", text: (it) => span(it.age_ms) },
    { label: "Timeout", align: "end", text: (it) => span(it.timeout_ms) },
    { label: "Topics", align: "wrap", text: (it) => Object.keys(it.partitions).join(", ") },
    { label: "Action", align: "end", node: (it) => button("Abort", { hidden: !may("write", "transaction", it.id), onclick: () => abortDialog(it.id) }) },
  ];
  const list = table("Open Kafka transactions", columns, (/** @type {Transaction} */ it) => it.id);
  const element = h("section", { class: "section", hidden: true },
    h("h2", {}, "Open Kafka transactions"),
    h("p", { class: "subtitle" }, "In each partition, readers wait in front of the first record of an open transaction."),
    h("div", { class: "card flush scroll" }, list.element));

  return {
    element,
    async load() {
      // The page reports a node that fails, since it makes other requests too.
      /** @type {Transaction[]} */
      const all = await json("GET", "/v1/kafka/transactions", { signal }).then(({ body }) => body.transactions, () => []);
      const shown = all.filter((it) => SHOWN_FROM_MS <= it.age_ms && (topic === undefined || Object.hasOwn(it.partitions, topic)));
      list.update(shown);
      element.hidden = shown.length === 0;
    },
  };
}

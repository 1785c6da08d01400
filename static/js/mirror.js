// What the page of a topic shows if that copies a Kafka topic.

import { json } from "./api.js";
import { command, failure, h, notice, pagedTable, poll, sentence } from "./dom.js";
import { count, span } from "./format.js";

/** @typedef {{ topic: string, origin: { cluster_id: string, topic_id: string }, moved_at?: number[] }} Mirror */
/** @typedef {{ state: string, lag?: number, idle_ms?: number, cause?: string, index: number }} Partition */
/** @typedef {{ partition: number, kind: keyof typeof CHANGES, first: number, last: number }} Change */
/** @typedef {{ state?: string, problem?: string, partitions: Partition[], changes?: Change[] }} Report */

const CHANGES = {
  deleted: "Missing: Kafka had deleted them",
  unstorable: "Missing: they could not be stored",
  timestamp: "Bad timestamps became 0",
};

/** The settings that a mirror takes from Kafka, and refuses to change. */
export const SET_BY_KAFKA = ["partitions", "timestamp_type"];

/**
 * Undefined if the topic never was a mirror. A failure counts as that too, since the rest of the page is still of use.
 * @param {string} topic
 * @param {AbortSignal} signal
 * @returns {Promise<Mirror | undefined>}
 */
export async function mirrorOf(topic, signal) {
  /** @type {Mirror[]} */
  const mirrors = await json("GET", "/v1/mirrors", { signal }).then(({ body }) => body.mirrors, () => []);
  return mirrors.find((mirror) => mirror.topic === topic);
}

/** @param {Mirror} mirror */
function originNotice({ topic, origin }) {
  const id = origin.topic_id === "" ? "" : ` (topic ID ${origin.topic_id})`;
  return notice("plain mirror", "This topic is a mirror",
    `It copies a topic of the Kafka cluster ${origin.cluster_id}${id}, and refuses other writes until you move it:`,
    command(`pilgrimage mirror move --topic ${topic}`));
}

/**
 * The origin, and how the copy of each partition is doing. After the move, only the differences from Kafka remain.
 * @param {Mirror} mirror
 * @param {AbortSignal} signal
 */
export function mirrorSection(mirror, signal) {
  const problem = h("div", {});
  const partitions = pagedTable("The copy of each partition", [
    { label: "Partition", text: (/** @type {Partition} */ it) => String(it.index) },
    { label: "Copy", text: (/** @type {Partition} */ it) => it.state },
    { label: "Lag when reported", align: "end", text: (/** @type {Partition} */ it) => it.lag === undefined ? "Unknown" : count(it.lag) },
    { label: "Last progress", text: (/** @type {Partition} */ it) => it.idle_ms === undefined ? "None yet" : `${span(it.idle_ms)} ago` },
    { label: "Cause", text: (/** @type {Partition} */ it) => it.cause ?? "" },
  ], (/** @type {Partition} */ it) => it.index, "copy-sort");
  const changes = pagedTable("Where this topic differs from Kafka's", [
    { label: "Partition", text: (/** @type {Change} */ it) => String(it.partition) },
    { label: "Offsets", text: (/** @type {Change} */ it) => it.first === it.last ? String(it.first) : `${it.first} to ${it.last}` },
    { label: "Difference from Kafka", text: (/** @type {Change} */ it) => CHANGES[it.kind] },
  ], (/** @type {Change} */ it) => JSON.stringify(it), "change-sort");
  const copies = h("details", { class: "mirror-copy", hidden: true }, h("summary", {}, "The copy of each partition"), partitions.element);
  const differences = h("details", { class: "mirror-changes", hidden: true }, h("summary", {}, "Differences from Kafka"), changes.element);
  const section = h("div", { class: "mirror-report" }, mirror.moved_at === undefined && originNotice(mirror), problem, copies, differences);

  /** @param {Report} report */
  function show(report) {
    const text = report.problem === undefined ? "" : sentence(report.problem);
    if (text === "") problem.replaceChildren();
    else if (!problem.textContent?.includes(text)) problem.replaceChildren(notice("error", "This mirror is not being copied", text));
    // Those with a cause come first.
    const rows = report.partitions.map((it, index) => ({ ...it, index }));
    partitions.update(rows.sort((a, b) => Number(b.cause !== undefined) - Number(a.cause !== undefined)));
    changes.update(report.changes ?? []);
    copies.hidden = rows.length === 0;
    differences.hidden = report.changes === undefined;
  }
  async function refresh() {
    try {
      const { body } = await json("GET", `/v1/mirror-reports?topic=${encodeURIComponent(mirror.topic)}`, { signal });
      show(body.reports[0] ?? { partitions: [] });
    } catch (error) {
      if (!signal.aborted) problem.replaceChildren(failure("The state of the copy is unknown", error));
    }
  }
  poll(signal, 2000, refresh);
  return section;
}

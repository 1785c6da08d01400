// The route that traces records through their consumers.

import { objectPath, request } from "./api.js";
import { elements, members } from "./json.js";
import { mapInTurns } from "./newest.js";
import { recordAt } from "./read.js";
import { decode } from "./record.js";

/**
 * @typedef {{ timestamp: number, attempt: number, duration_ms: number, status?: number, error?: string }} Attempt
 * @typedef {{ kind: string, name: string, state: string, due?: number, deliveries?: number, limit?: string, detail?: string, attempts?: Attempt[] }} Consumer
 * @typedef {{ partition: number, before?: number }} Unsearched
 * @typedef {{ since?: number, attempts_since?: number, unsearched: Unsearched[] }} Search
 * @typedef {{ record: any, consumers: Consumer[], excluded: number }} Traced
 */

/** Whether a subscription has finished a record, and so can send it again. */
export const canResend = (/** @type {Consumer} */ { kind, state }) => kind === "subscription" && ["done", "dead"].includes(state);

/**
 * @param {string} topic
 * @param {string} raw The JSON text of a traced record.
 * @param {AbortSignal} signal
 * @returns {Promise<Traced>}
 */
async function tracedOf(topic, raw, signal) {
  const found = members(raw);
  const stored = { ...decode(found.get("record")), topic };
  // A trace has a record as it is stored, which still serves if retention has deleted it since.
  const decoded = stored.kind === "bytes" || stored.hasBinaryKey ? await recordAt(stored, signal).catch(() => null) : null;
  return { record: decoded ?? stored, consumers: JSON.parse(found.get("consumers")), excluded: Number(found.get("excluded") ?? 0) };
}

/**
 * @param {string} topic
 * @param {object} query A key, or a partition and an offset.
 * @param {AbortSignal} signal
 * @returns {Promise<{ records: Traced[], search: Search, warnings: string[] }>}
 */
export async function readTrace(topic, query, signal) {
  const found = members(await (await request("GET", `${objectPath("topic", topic)}/trace`, { query, signal })).text());
  const records = await mapInTurns(elements(found.get("records")), (/** @type {string} */ raw) => tracedOf(topic, raw, signal));
  signal.throwIfAborted();
  return { records, search: JSON.parse(found.get("search")), warnings: JSON.parse(found.get("warnings")) };
}

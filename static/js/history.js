// Charts of load, groups and queues: the hour that the nodes remember, continued with what the page polls.

import { json } from "./api.js";

/**
 * @typedef {Record<string, number>} Load Rates per second, by name.
 * @typedef {{ now: number, nodes: { node: string, points: Load[] }[] }} History
 * @typedef {Record<string, number | null>} Values
 * @typedef {Values & { at: number }} Sample
 * @typedef {{ update: (samples: any[], now: number) => void }[]} Charts
 */

/** The options of a chart of such samples. Stored points are 10 seconds apart. */
export const HOUR = { windowMs: 3_600_000, gapMs: 25_000 };
const RATES = ["records_in", "records_out", "bytes_in", "bytes_out", "copied_bytes", "fsyncs", "cpu"];

/**
 * @param {Load[]} loads
 * @returns {Load}
 */
export function totalLoad(loads) {
  return Object.fromEntries(RATES.map((name) => [name, loads.reduce((sum, load) => sum + load[name], 0)]));
}

/**
 * The summed points of the chosen nodes, on the browser's clock.
 * @param {History} history
 * @param {string | null} only
 * @returns {Load[]}
 */
function storedSamples({ now, nodes }, only) {
  /** @type {Map<number, Load>} */
  const totals = new Map();
  for (const point of nodes.filter(({ node }) => only === null || node === only).flatMap(({ points }) => points)) {
    const before = totals.get(point.at);
    totals.set(point.at, before ? totalLoad([before, point]) : point);
  }
  const shift = Date.now() - now;
  // Some nodes may not have added their newest point yet.
  return [...totals].filter(([at]) => at < now - 1000).sort(([a], [b]) => a - b).map(([at, load]) => ({ ...load, at: at + shift }));
}

/**
 * Returns a function that adds the current values to `charts`; `null` if they are unknown. The stored samples are
 * read first, and again after a pause, such as that of a hidden tab.
 * @param {Charts} charts
 * @param {() => Promise<any[]>} stored
 * @returns {(values: Values | null) => Promise<void>}
 */
function recorder(charts, stored) {
  /** @type {Sample[]} */
  let samples = [];
  let last = 0;
  return async (values) => {
    const paused = HOUR.gapMs < Date.now() - last;
    last = Date.now();
    if (paused) {
      try {
        samples = await stored();
      } catch {
        // The charts then start with the current values. The page reports a node that does not respond.
      }
    }
    const now = Date.now();
    samples = samples.filter(({ at }) => now - HOUR.windowMs <= at && at < now);
    if (values !== null) samples.push({ ...values, at: now });
    for (const chart of charts) chart.update(samples, now);
  };
}

/**
 * Records the load of nodes.
 * @param {Charts} charts
 * @param {AbortSignal} signal
 * @param {string | null} only The name of one node, or `null` for the sum of all.
 */
export function loadRecorder(charts, signal, only = null) {
  return recorder(charts, async () => storedSamples((await json("GET", "/v1/cluster/history", { signal })).body, only));
}

/**
 * The stored points of a group or queue, on the browser's clock.
 * @param {"groups" | "queues"} kind
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Record<string, number>[]>}
 */
async function pointsOf(kind, name, signal) {
  const { now, points } = (await json("GET", `/v1/${kind}/${encodeURIComponent(name)}/history`, { signal })).body;
  const shift = Date.now() - now;
  return points.map((/** @type {{ at: number }} */ point) => ({ ...point, at: point.at + shift }));
}

/**
 * Records a group's `lag`, and the rates at which records have `arrived` and were `finished`.
 * @param {Charts} charts
 * @param {AbortSignal} signal
 * @param {string} name
 */
export function groupRecorder(charts, signal, name) {
  return recorder(charts, async () => (await pointsOf("groups", name, signal)).map(({ at, lag, end, partitions }, n, all) => {
    const before = all[n - 1];
    // The records of a topic that the group starts to read have not just arrived.
    if (before?.partitions !== partitions) return { at, lag, arrived: null, finished: null };
    const rate = (/** @type {number} */ records) => (records < 0 ? null : (1000 * records) / (at - before.at));
    return { at, lag, arrived: rate(end - before.end), finished: rate(end - lag - (before.end - before.lag)) };
  }));
}

/**
 * Records a queue's counts.
 * @param {Charts} charts
 * @param {AbortSignal} signal
 * @param {string} name
 */
export function queueRecorder(charts, signal, name) {
  return recorder(charts, () => pointsOf("queues", name, signal));
}

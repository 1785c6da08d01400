// Charts of load: the hour that the nodes remember, continued with what the page polls.

import { json } from "./api.js";

/**
 * @typedef {Record<string, number>} Load Rates per second, by name.
 * @typedef {{ now: number, nodes: { node: string, points: Load[] }[] }} History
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
 * Returns a function that adds the current load to `charts`; `null` if it is unknown. The stored history is read
 * first, and again after a pause, such as that of a hidden tab.
 * @param {{ update: (samples: Load[], now: number) => void }[]} charts
 * @param {AbortSignal} signal
 * @param {string | null} only The name of one node, or `null` for the sum of all.
 * @returns {(load: Load | null) => Promise<void>}
 */
export function loadRecorder(charts, signal, only = null) {
  /** @type {Load[]} */
  let samples = [];
  let last = 0;
  return async (load) => {
    const paused = HOUR.gapMs < Date.now() - last;
    last = Date.now();
    if (paused) {
      try {
        samples = storedSamples((await json("GET", "/v1/cluster/history", { signal })).body, only);
      } catch {
        // The charts then start with the current load. The page reports a node that does not respond.
      }
    }
    const now = Date.now();
    samples = samples.filter(({ at }) => now - HOUR.windowMs <= at && at < now);
    if (load !== null) samples.push({ ...load, at: now });
    for (const chart of charts) chart.update(samples, now);
  };
}

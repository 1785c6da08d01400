// Watches the node's counters once a second for as long as the page is open, so that the charts
// have a past whichever page is shown.

import { cluster, isReady, node } from "./api.js";
import { poll } from "./dom.js";

/** How far back the charts reach, in milliseconds. */
export const WINDOW_MS = 120_000;

const COUNTERS = ["records_in", "records_out", "bytes_in", "bytes_out", "fsyncs", "fsync_seconds", "requests", "cpu_seconds"];
const TIMEOUT_MS = 5000;
/** The node asks every other one for its report, so this is slower. */
const FINDINGS_POLL_MS = 4000;
const listeners = new Set();
/**
 * `now` is the moment of the last attempt, on the clock of the samples' `at`. `denial` is set for a
 * user who may not describe the cluster: there is no `node` then, only whether it is `ready`.
 * `heardAt` is the time of the last response. `cluster` is undefined until it is read, and null while that fails.
 */
const initial = () => ({ node: null, ready: null, denial: null, error: null, samples: [], now: 0, heardAt: null, cluster: undefined });
let state = initial();
let previous = null;

/** Calls `listener` with the state now and after each answer, until the signal is aborted. */
export function watch(signal, listener) {
  listeners.add(listener);
  signal.addEventListener("abort", () => listeners.delete(listener));
  listener(state);
}

/** Per second rates since the last answer; none if the node was started anew in between. */
function rates(now, at) {
  if (!previous || now.started_at !== previous.node.started_at) return null;
  const seconds = (at - previous.at) / 1000;
  const sample = { at, memory: now.memory };
  for (const name of COUNTERS) {
    const grown = now[name] - previous.node[name];
    if (grown < 0 || seconds <= 0) return null;
    sample[name] = grown / seconds;
  }
  // Seconds spent in fdatasync over the number of calls.
  sample.fsync_ms = sample.fsyncs === 0 ? 0 : (1000 * sample.fsync_seconds) / sample.fsyncs;
  return sample;
}

/** Whether the node has denied the user a description of the cluster. */
export const isDenied = () => state.denial !== null;

async function measure(signal) {
  if (state.denial === null) {
    try {
      const now = await node(signal);
      const at = performance.now();
      const sample = rates(now, at);
      if (sample) state.samples.push(sample);
      previous = { node: now, at };
      Object.assign(state, { node: now, ready: now.state === "ready" });
      return;
    } catch (error) {
      if (!error.denied) throw error;
      Object.assign(state, { node: null, denial: error });
    }
  }
  state.ready = await isReady(signal);
}

async function step(signal) {
  try {
    await measure(AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]));
    Object.assign(state, { error: null, heardAt: Date.now() });
  } catch (error) {
    if (signal.aborted) return;
    state.error = error;
  }
  state.now = performance.now();
  // One more than the charts show, so that their line begins at the edge.
  while (1 < state.samples.length && state.samples[1].at < state.now - WINDOW_MS) state.samples.shift();
  for (const listener of listeners) listener(state);
}

async function readCluster(signal) {
  const found = await cluster(AbortSignal.any([signal, AbortSignal.timeout(2 * TIMEOUT_MS)])).catch(() => null);
  if (signal.aborted) return;
  state.cluster = found;
  for (const listener of listeners) listener(state);
}

/** Starts watching, with no history, until the signal is aborted. */
export function start(signal) {
  state = initial();
  previous = null;
  let readsCluster = false;
  poll(signal, 1000, async () => {
    await step(signal);
    // Only a user who may describe the node may describe the cluster.
    if (readsCluster || state.node === null) return;
    readsCluster = true;
    poll(signal, FINDINGS_POLL_MS, () => readCluster(signal));
  });
}

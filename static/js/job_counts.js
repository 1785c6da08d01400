// Reads the counts of the tabs of jobs, and the errors of the dead ones.

import { changeCount } from "./api.js";
import { countJobs, readFailures } from "./job_api.js";
import { mayListJobs, mayReadLetters } from "./job_filters.js";

/**
 * @typedef {import("./job_filters.js").Queue} Queue
 * @typedef {import("./job_filters.js").Tab} Tab
 * @typedef {import("./job_api.js").Failures} Failures
 */

/** Handled letters pile up, and few people need their exact number. */
const HANDLED_COUNTED = 1000;

/**
 * Returns a function that reads the figures for a filter. A figure whose request has failed has no count.
 * @param {AbortSignal} signal
 */
export function countReader(signal) {
  /** @type {Map<string, { version: string, failures: Failures }>} */
  const known = new Map();

  /** @type {(queue: Queue, query: { letters: string, task: string, key: string, limit?: number }) => Promise<Failures | undefined>} */
  async function summary({ queue, counts, pending_dead_letters: pending }, query) {
    // The node reads the letters for it, so it is repeated only if they may have changed.
    const version = JSON.stringify([query, counts.dead, pending, changeCount()]);
    if (known.get(query.letters)?.version === version) return known.get(query.letters)?.failures;
    const failures = await readFailures(queue, query, signal).catch(() => undefined);
    if (failures !== undefined) known.set(query.letters, { version, failures });
    return failures;
  }

  /** @type {(queue: Queue, filter: { task: string, key: string }, shown: Tab) => Promise<{ figureOf: (tab: Tab) => import("./job_filters.js").Figure | undefined, errors?: Failures }>} */
  return async (queue, { task, key }, shown) => {
    const [isFiltered, hasLetters] = [task !== "" || key !== "", mayReadLetters(queue)];
    const [states, pending, handled] = await Promise.all([
      mayListJobs(queue) ? countJobs(queue.queue, { task, key }, signal).catch(() => undefined) : undefined,
      hasLetters && (isFiltered || shown.query.letters === "pending") ? summary(queue, { letters: "pending", task, key }) : undefined,
      hasLetters ? summary(queue, { letters: "handled", task, key, limit: HANDLED_COUNTED }) : undefined,
    ]);
    const failuresOf = (/** @type {Tab} */ { query }) => ({ pending, handled })[query.letters ?? ""];
    /** @param {Tab} tab */
    function figureOf(tab) {
      const { state, letters } = tab.query;
      if (state !== undefined) return { count: states?.[state], isPartial: states?.at_least.includes(state) };
      if (letters === "pending" && !isFiltered) return { count: queue.pending_dead_letters };
      return letters === undefined ? undefined : { count: failuresOf(tab)?.count, isPartial: failuresOf(tab)?.partial };
    }
    return { figureOf, errors: failuresOf(shown) };
  };
}

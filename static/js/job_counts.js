// Reads the counts of the tabs of jobs, and the errors of the dead ones.

import { changeCount } from "./api.js";
import { countJobs, readFailures } from "./job_api.js";
import { mayListJobs, mayReadLetters, tabsOf } from "./job_filters.js";

/**
 * @typedef {import("./job_filters.js").Queue} Queue
 * @typedef {import("./job_filters.js").Tab} Tab
 * @typedef {import("./job_api.js").Failures} Failures
 * @typedef {Record<string, import("./job_filters.js").Figure>} Figures By the id of their tab. One whose request has failed has no count.
 * @typedef {{ task: string, key: string }} Scope
 */

/** Handled letters pile up, and few people need their exact number. */
const HANDLED_COUNTED = 1000;

/** @type {(queue: Queue, scope: Scope, signal: AbortSignal) => Promise<Figures>} */
export async function stateCounts(queue, { task, key }, signal) {
  if (!mayListJobs(queue)) return {};
  const counts = await countJobs(queue.queue, { task, key }, signal).catch(() => undefined);
  const states = tabsOf(queue).flatMap(({ query }) => query.state ?? []);
  return Object.fromEntries(states.map((state) => [state, { count: counts?.[state], isPartial: counts?.at_least.includes(state) }]));
}

/**
 * Returns a function that counts the pending and the handled failures, and groups those of the shown tab.
 * @param {AbortSignal} signal
 */
export function failureCounter(signal) {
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

  /** @type {(queue: Queue, scope: Scope, shown: Tab) => Promise<{ figures: Figures, errors?: Failures }>} */
  return async (queue, { task, key }, { query: { letters = "" } }) => {
    if (!mayReadLetters(queue)) return { figures: {} };
    const isFiltered = task !== "" || key !== "";
    const [pending, handled] = await Promise.all([
      isFiltered || letters === "pending" ? summary(queue, { letters: "pending", task, key }) : undefined,
      summary(queue, { letters: "handled", task, key, limit: HANDLED_COUNTED }),
    ]);
    const figure = (/** @type {Failures | undefined} */ failures) => ({ count: failures?.count, isPartial: failures?.partial });
    const dead = isFiltered ? figure(pending) : { count: queue.pending_dead_letters };
    return { figures: { dead, handled: figure(handled) }, errors: { pending, handled }[letters] };
  };
}

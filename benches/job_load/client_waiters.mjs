// Lets callers in one process each submit a job and wait for it with the client, then runs the jobs, and prints how many callers had each outcome.
// usage: node client_waiters.mjs PROJECT URL CALLERS

import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const [project, url, callers] = process.argv.slice(2);
// The package is installed outside the checkout.
const { Client } = createRequire(`${project}/`)("pilgrimage-client");

const QUEUE = "jobs";
/** Callers that begin at once. */
const WAVE = 200;
/** The time for the node to take in the last callers, before any job ends. */
const SETTLE_TIME = 2000;

let retried = 0;
// The client reports a refusal that outlasts its retries, and then goes on waiting.
const jobs = new Client(url, { onError: () => retried++ }).jobs(QUEUE);

/** @param {number} number */
const valueOf = (number) => String(number).padEnd(100, "x");

/**
 * @param {string} id
 * @param {number} number
 * @returns {Promise<string>}
 */
async function outcomeOf(id, number) {
  try {
    const { state, result } = await jobs.get(id, { wait: "10m" });
    return state === "done" && result !== valueOf(number) ? "a wrong result" : state;
  } catch (error) {
    return String(error).replace(id, "ID");
  }
}

/** @type {Promise<string>[]} */
const outcomes = [];
for (let first = 0; first < Number(callers); first += WAVE) {
  const numbers = Array.from({ length: Math.min(WAVE, Number(callers) - first) }, (_, index) => first + index);
  await Promise.all(numbers.map(async (number) => outcomes.push(outcomeOf(await jobs.submit(valueOf(number)), number))));
}
await sleep(SETTLE_TIME);

const began = performance.now();
void new Client(url).jobs(QUEUE).work((/** @type {{ value: string }} */ job) => job.value, { concurrency: 1000 });

/** @type {Record<string, number>} */
const counts = {};
for (const outcome of await Promise.all(outcomes)) counts[outcome] = (counts[outcome] ?? 0) + 1;
const figures = { counts, retried, seconds: (performance.now() - began) / 1000, mebibytes: process.resourceUsage().maxRSS / 1024 };
process.stdout.write(`${JSON.stringify(figures)}\n`, () => process.exit());

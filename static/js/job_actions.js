// What can be done with one job or with a selection: who may, and the dialog that asks first.

import { formDialog } from "./dialog.js";
import { toast } from "./dom.js";
import { plural } from "./format.js";
import { changeJob, changeLettersOf, hasEnded, parseId } from "./job_api.js";
import { mayOpenJobs } from "./links.js";
import { may } from "./session.js";

/**
 * @typedef {import("./job_api.js").Job} Job
 * @typedef {object} Action
 * @property {string} label
 * @property {string} outcome What has become of the jobs afterwards.
 * @property {string} effect
 * @property {boolean} [isFinal] Whether it cannot be undone.
 * @property {(queue: string, job: Job, topic: string) => boolean} fits
 * @property {(queue: string, jobs: Job[]) => Promise<{ changed: number, last?: Job }>} send `last` is the last job that the node returned.
 */

/** @type {(job: Job) => boolean} */
const hasPendingLetter = ({ letter, isHandled }) => letter !== undefined && !isHandled;

/** @type {(route: "retry" | "run" | "cancel", hasChanged?: (job: Job) => boolean) => Action["send"]} */
const oneByOne = (route, hasChanged = () => true) => async (queue, jobs) => {
  const results = [];
  // Lists have the newest first.
  for (const { id } of jobs.toReversed()) results.push(await changeJob(queue, id, route));
  return { changed: results.filter(hasChanged).length, last: results.at(-1) };
};

/** @type {Action} */
export const RETRY = {
  label: "Retry",
  outcome: "retried",
  effect: "A retry is a new job with the same key and input, and is due at once.",
  fits: (queue, job, topic) => may("write", "topic", topic) && (job.letter === undefined
    ? ["dead", "cancelled"].includes(job.state) && job.retried_as === undefined && mayOpenJobs(queue, topic)
    : hasPendingLetter(job)),
  send: (queue, jobs) => (jobs.every(hasPendingLetter) ? changeLettersOf(queue, jobs, "redrive") : oneByOne("retry")(queue, jobs)),
};

/** @type {Action} */
export const RUN_NOW = {
  label: "Run now",
  outcome: "made due",
  effect: "This ends the delay or the backoff. The queue's limits and the order of keys still apply.",
  fits: (queue, job, topic) => job.due !== undefined && Date.now() < job.due && mayOpenJobs(queue, topic),
  send: oneByOne("run"),
};

/** @type {Action} */
export const DISCARD = {
  label: "Discard",
  outcome: "discarded",
  effect: "A discarded job counts as handled, and cannot be retried.",
  isFinal: true,
  fits: (_, job) => hasPendingLetter(job),
  send: (queue, jobs) => changeLettersOf(queue, jobs, "discard"),
};

/** @type {Action} */
const CANCEL = {
  label: "Cancel",
  outcome: "cancelled",
  effect: "A cancelled job is not delivered again, and neither are its children. A worker that runs it is told to stop.",
  isFinal: true,
  fits: (queue, job, topic) => !hasEnded(job) && mayOpenJobs(queue, topic),
  send: oneByOne("cancel", ({ state }) => state === "cancelled"),
};

export const ACTIONS = [RETRY, RUN_NOW, DISCARD, CANCEL];

/** @type {(action: Action, queue: string, job: Job) => boolean} Whether it fits the job's state and the user's rights. */
export const mayApply = (action, queue, job) => may("alter", "group", queue) && action.fits(queue, job, parseId(job.id)?.topic ?? "");

/**
 * Asks, and applies an action. The node makes each of them safe to repeat.
 * @param {Action} action
 * @param {string} queue
 * @param {Job[]} jobs
 * @param {(last?: Job) => unknown} done
 * @returns {HTMLDialogElement}
 */
export const actionDialog = ({ label, outcome, effect, isFinal, send }, queue, jobs, done) => formDialog({
  title: `${label}: ${jobs.length === 1 ? `job ${jobs[0].id}` : plural(jobs.length, "job")}?`,
  intro: effect,
  content: [],
  action: label,
  dismiss: "Back",
  kind: isFinal ? "danger" : "primary",
  async submit() {
    const { changed, last } = await send(queue, jobs);
    await done(last);
    toast(`${plural(changed, "job")} ${outcome}.`);
  },
});

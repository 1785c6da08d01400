// Retrying a dead or cancelled job, from its page or from a list.

import { formDialog } from "./dialog.js";
import { toast } from "./dom.js";
import { retryJob } from "./job_api.js";
import { may } from "./session.js";

/** @typedef {import("./job_api.js").Job} Job */

/** @type {(queue: string, topic: string, job: Job) => boolean} */
export const mayRetry = (queue, topic, job) => ["dead", "cancelled"].includes(job.state) && job.retried_as === undefined
  && may("alter", "group", queue) && may("write", "topic", topic);

/** @type {(queue: string, id: string, done: (copy: Job) => unknown) => HTMLDialogElement} */
export const retryDialog = (queue, id, done) => formDialog({
  title: "Retry this job?",
  intro: `Queue ${queue} gets a new job with the key and the input of ${id}.`,
  content: [],
  action: "Retry",
  async submit() {
    await done(await retryJob(queue, id));
    toast("Job retried.");
  },
});

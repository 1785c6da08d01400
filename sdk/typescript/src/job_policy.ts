// What differs from job to job in one worker. The process that holds the locks consults it.

import type { Reject, Retry } from "./outcomes.js";

/** What a policy knows of a delivery. */
export interface JobFacts {
  /** The header `task`. */
  task: string | undefined;
  /** The earlier attempts that have failed, without snoozes and expired locks. */
  failures: number;
}

/** Times are milliseconds, and `Infinity` is no limit. */
export interface JobPolicy {
  /** No job has a longer timeout. The node's deadline follows from it. */
  longestTimeout: number;
  timeout(job: JobFacts): number;
  /** Whether a failure is final, even if the queue would deliver the job again. */
  isLastAttempt(job: JobFacts): boolean;
  /** Whether an error ends the job as done, in place of a result. */
  isExpected(job: JobFacts, error: unknown): boolean;
  /** The verdict after an error, a `Retry`, a timeout or a crashed process. `retry` has the reason, and the worker keeps the stack. */
  onFailure(job: JobFacts, retry: Retry): Retry | Reject;
}

/** The policy of `jobs.work`, which leaves retries to the queue. */
export const plainPolicy = (timeout: number): JobPolicy => ({
  longestTimeout: timeout,
  timeout: () => timeout,
  isLastAttempt: () => false,
  isExpected: () => false,
  onFailure: (_, retry) => retry,
});

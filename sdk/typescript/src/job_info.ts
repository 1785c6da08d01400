// A job's id, and what the node says about the job.

import type { Priority } from "./job_options.js";
import { keyOf, type Position } from "./records.js";
import type * as wire from "./wire.js";

/** A `JobStatus` as the HTTP API spells it. */
export type JobState = wire.MessageState;

/** A job's state, in the words of the command, the console and the manual. */
export type JobStatus = Exclude<JobState, "not_reached" | "in_flight"> | "waiting" | "running";

/** Adds `status`. It is not enumerable, so that a job's JSON has the fields of the HTTP API. */
export function withStatus<Job extends { state: JobState }>(job: Job): Job & { readonly status: JobStatus } {
  const { state } = job;
  const value = state === "not_reached" ? "waiting" : state === "in_flight" ? "running" : state;
  return Object.defineProperty(job, "status", { value, configurable: true }) as Job & { status: JobStatus };
}

/** The details of a job. Any of them may be missing. Times are milliseconds since the epoch. */
interface JobDetails {
  /** The name of its task, which is its header `task`. */
  task?: string | undefined;
  /** JSON, a string or a `Uint8Array`. Only in a list by state or key, and from `get` with `input`. */
  input?: unknown;
  submittedAt?: number | undefined;
  /** The start of its latest attempt. */
  startedAt?: number | undefined;
  endedAt?: number | undefined;
  /** The stack trace of `lastError`. Lists leave it out. */
  stack?: string | undefined;
  /** True if it had a result, which retention has deleted. */
  resultExpired?: boolean | undefined;
  /** Why it is done without a result: what its handler returned could not be stored. */
  resultError?: string | undefined;
  /** The id of the job that retries it. */
  retriedAs?: string | undefined;
  unique?: string | undefined;
  /** Missing for `normal`. */
  priority?: Priority | undefined;
  /** When it expires unless it has begun. */
  expiresAt?: number | undefined;
  /** The id of the job that has replaced it, or of its `then`. Except in lists, the task, the state and the result are that job's. */
  successor?: string | undefined;
  /** The id of the job that has spawned it. */
  parent?: string | undefined;
  /** Set for a job that has spawned, and for its `then`. */
  children?: { total: number; ended: number } | undefined;
}

/** A job as its callers see it. `Result` and `Progress` are what you expect; they are not checked. */
export interface JobInfo<Result = unknown, Progress = unknown> extends JobDetails {
  id: string;
  /** Bytes only if it is not UTF-8. */
  key: string | Uint8Array | undefined;
  /** Its state, such as `waiting`, `running`, `done` or `dead`. */
  readonly status: JobStatus;
  state: JobState;
  /** Whether the state is final. */
  ended: boolean;
  /** The number of its latest delivery, snoozed ones included. */
  attempt: number | undefined;
  /** When a delayed or retrying job is due, in milliseconds since the epoch. */
  due: number | undefined;
  /** The last value that its latest attempt has reported. */
  progress: Progress | undefined;
  /** `undefined` if none is stored. A handler that returns nothing stores `null`. */
  result: Result | undefined;
  lastError: string | undefined;
}

const UNFINISHED: readonly JobState[] = ["not_reached", "delayed", "in_flight", "retrying"];

export const jobId = (topic: string, { partition, offset, timestamp }: Position): string => `${topic}:${partition}:${offset}:${timestamp}`;

export function checkedId(id: string): string {
  // These characters need no escaping in a URL.
  if (typeof id === "string" && /^[\w.-]+:\d+:\d+:-?\d+$/.test(id.trim())) return id.trim();
  const given = typeof id === "string" ? JSON.stringify(id.slice(0, 300)) : `a value of the type ${typeof id}`;
  throw new TypeError(`${given} is not a job's id, which is TOPIC:PARTITION:OFFSET:TIMESTAMP`);
}

/** The job's last error, or why it is done without a result. */
export function errorOf(job: JobInfo): string | undefined {
  if (job.state !== "done") return job.lastError;
  return job.result !== undefined ? undefined : (job.resultError ?? (job.resultExpired ? "retention has deleted its result" : "it has no result"));
}

/** The details are enumerable only on request, because older programs compare whole jobs, or send them to browsers. */
export function jobInfo<Result, Progress>(job: wire.Job, enumerable = false): JobInfo<Result, Progress> {
  const info = {
    id: job.id,
    key: keyOf(job),
    state: job.state,
    ended: !UNFINISHED.includes(job.state),
    attempt: job.attempt ?? undefined,
    due: job.due ?? undefined,
    progress: job.progress as Progress | undefined,
    result: job.result as Result | undefined,
    lastError: job.last_error ?? undefined,
  };
  const details: JobDetails = {
    task: job.task ?? undefined,
    input: job.input_base64 == null ? job.input : Uint8Array.fromBase64(job.input_base64),
    submittedAt: job.submitted_at ?? undefined,
    startedAt: job.started_at ?? undefined,
    endedAt: job.ended_at ?? undefined,
    stack: job.stack ?? undefined,
    resultExpired: job.result_expired ?? undefined,
    resultError: job.result_error ?? undefined,
    retriedAs: job.retried_as ?? undefined,
    unique: job.unique ?? undefined,
    priority: job.priority ?? undefined,
    expiresAt: job.expires_at ?? undefined,
    successor: job.successor ?? undefined,
    parent: job.parent ?? undefined,
    children: job.children ?? undefined,
  };
  for (const [name, value] of Object.entries(details)) {
    if (value !== undefined) Object.defineProperty(info, name, { value, enumerable, writable: true, configurable: true });
  }
  return withStatus(info);
}

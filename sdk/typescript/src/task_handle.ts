// The job of a task, as its caller follows it.

import { NotFoundError, shareClasses } from "./errors.js";
import type { ChildJob } from "./job_children.js";
import { errorOf, type JobInfo, type JobState, type JobStatus } from "./job_info.js";
import type { EventsUrlOptions, GetJobOptions, Jobs } from "./jobs.js";
import { onlyOptions } from "./options.js";

/** Where the jobs of a queue are: in the cluster, or in the memory of a test. */
export type JobStore = Pick<Jobs, "submit" | "submitMany" | "get" | "cancel" | "children" | "eventsUrl">;

/** A job has no result to return. The stack trace of its last failure follows that of this error. */
export class TaskError extends Error {
  override name = "TaskError";
  readonly status: JobStatus;
  readonly state: JobState;
  /** The job's last error, or why a job that is done has no result. */
  readonly error: string | undefined;

  constructor(
    task: string,
    readonly job: JobInfo,
  ) {
    const error = errorOf(job);
    super(`task ${task}: the job ${job.id} ${job.ended ? "is" : "has not ended, and is"} ${job.status}${error ? `: ${error}` : ""}`);
    this.status = job.status;
    this.state = job.state;
    this.error = error;
    if (job.stack) this.stack += `\nIn the worker: ${job.stack}`;
  }
}

/** The job is dead, cancelled or expired, its task has thrown an error that it `throws`, or its result was not stored or has expired. */
export class TaskFailedError extends TaskError {
  override name = "TaskFailedError";
}

/** The job has not ended yet. */
export class TaskPendingError extends TaskError {
  override name = "TaskPendingError";
}

shareClasses({ TaskError, TaskFailedError, TaskPendingError });

export const jobNotFound = (message: string): NotFoundError => new NotFoundError(message, { code: "record_not_found", status: 404, outcome: "refused", retryable: false });

export class TaskHandle<Result = unknown> {
  /** Keep it to get this handle again from `task.handle(id)`. */
  readonly id: string;
  readonly #jobs: JobStore;
  readonly #task: string;

  /** @internal */
  constructor(jobs: JobStore, task: string, id: string) {
    this.id = id;
    this.#jobs = jobs;
    this.#task = task;
  }

  /** The job's state, progress and result, as from `jobs.get`. The job of another task is not found. */
  async get<Progress = unknown>(options: GetJobOptions = {}): Promise<JobInfo<Result, Progress>> {
    return this.#own(await this.#jobs.get<Result, Progress>(this.id, options));
  }

  #own<Job extends JobInfo>(job: Job): Job {
    // The node cannot name the task once retention has deleted the job's record, and for a parent it names that of its `then`.
    if ((job.task ?? this.#task) === this.#task || (job.successor && job.parent)) return job;
    throw jobNotFound(`the job ${this.id} is not one of the task ${this.#task}`);
  }

  /** What the handler has returned. Throws a `TaskFailedError` if the job has ended without that, and a `TaskPendingError` if it outlasts `wait` (default: 0). */
  async result(options: Omit<GetJobOptions, "input"> = {}): Promise<Result> {
    onlyOptions(options, ["wait", "signal"]);
    const job = this.#own(await this.#jobs.get<Result>(this.id, options));
    if (!job.ended) throw new TaskPendingError(this.#task, job);
    if (job.result === undefined) throw new TaskFailedError(this.#task, job);
    return job.result;
  }

  /** Cancels the job in any state, with its children and its `then`, and returns it. One that has ended stays as it is. */
  async cancel(): Promise<JobInfo<Result>> {
    await this.get();
    return this.#jobs.cancel(this.id);
  }

  /** The jobs that it has spawned, in their order. If it has not spawned, that is a `NotFoundError`. */
  async *children<ChildResult = unknown, Input = unknown>(options: Pick<GetJobOptions, "signal"> = {}): AsyncGenerator<ChildJob<ChildResult, Input>, void> {
    onlyOptions(options, ["signal"]);
    await this.get(options);
    yield* this.#jobs.children(this.id, options);
  }

  /** The URL for a page's `EventSource`. Ids can be guessed, so check first that the job is the user's. */
  eventsUrl(options: EventsUrlOptions = {}): Promise<string> {
    return this.#jobs.eventsUrl(this.id, options);
  }
}

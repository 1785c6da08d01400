// Jobs in memory, for tests without a node. They are encoded and retried by the code that does so in production.

import { NotFoundError } from "./errors.js";
import type { RunningJob, StopReason } from "./job_attempt.js";
import { submitInBulk } from "./job_bulk.js";
import { checkedId, jobId, type JobInfo } from "./job_info.js";
import type { SubmitOptions } from "./jobs.js";
import { parse, stringifyOutput } from "./json.js";
import { Write } from "./lane.js";
import { onlyOptions } from "./options.js";
import { described, isFailure, outcomeOf, Reject, Retry, shortened, Snooze, withReason } from "./outcomes.js";
import { deserialise, type StoredRecord } from "./records.js";
import { stackTrace } from "./stack_trace.js";
import type { JobStore } from "./task_handle.js";
import { type DeclaredTask, type Registry, runTask } from "./task_registry.js";
import { SNOOZES_MAX } from "./task_rules.js";
import { after } from "./time.js";
import type * as wire from "./wire.js";

/** The most jobs that may be submitted during one drain. */
const NEW_JOBS_MAX = 100_000;

interface Entry {
  /** Parsed again for each use, so that no handler changes what a retry or a test sees. */
  record(): StoredRecord;
  task: DeclaredTask;
  job: JobInfo;
  failures: number;
  /** Set while its handler runs. */
  stop: ((reason: StopReason, error: Error) => void) | undefined;
}

/** The jobs that an app submits during a test. */
export class TestJobs {
  readonly #registry: Registry;
  readonly #report: (error: unknown) => void;
  readonly #onClose: () => void;
  readonly #entries = new Map<string, Entry>();
  /** In the order in which they run. */
  readonly #waiting = new Set<Entry>();
  readonly #idsByKey = new Map<string, string[]>();
  #draining: Promise<void> | undefined;

  /** @internal */
  constructor(registry: Registry, report: (error: unknown) => void, onClose: () => void) {
    this.#registry = registry;
    this.#report = report;
    this.#onClose = onClose;
  }

  /** The jobs as they are now, oldest first, with their `input`. */
  list(options: { task?: string | undefined } = {}): JobInfo[] {
    onlyOptions(options, ["task"]);
    return [...this.#entries.values()].filter(({ task }) => task.name === (options.task ?? task.name)).map((entry) => this.#info(entry, true));
  }

  /**
   * Runs the jobs one at a time and without delays until all have ended, with their retries and the jobs that they submit.
   * A failed job is reported to `onError`, as in a worker. It rejects if an `onDead` hook throws, or if the jobs would never end.
   */
  drain(): Promise<void> {
    return (this.#draining ??= this.#runAll().finally(() => (this.#draining = undefined)));
  }

  /** Lets the app use the cluster again. The handles of these jobs keep working. */
  close(): void {
    this.#onClose();
  }

  /** @internal */
  store(queue: string): JobStore {
    const get = async <Result, Progress>(id: string, options: { input?: boolean | undefined } = {}) => this.#info(this.#find(id), options.input) as JobInfo<Result, Progress>;
    return {
      submit: async (value, options = {}) => {
        const write = new Write(value, options);
        return this.#add(queue, [write.text], options, write.key)[0]!;
      },
      submitMany: (values, options = {}) => submitInBulk(values, options, async ({ records, headers }) => this.#add(queue, records, options, headers["idempotency-key"])),
      get,
      cancel: async (id) => {
        this.#cancel(this.#find(id));
        return get(id);
      },
      eventsUrl: async (id, { baseUrl = "http://pilgrimage.invalid" } = {}) => `${baseUrl}/v1/queues/${queue}/jobs/${id}`,
    };
  }

  #add(queue: string, texts: string[], { topic = queue }: SubmitOptions, idempotencyKey: string | undefined): string[] {
    const key = idempotencyKey && `${topic} ${idempotencyKey}`;
    const ids = (key && this.#idsByKey.get(key)) || texts.map((text) => this.#addOne(topic, text));
    if (key) this.#idsByKey.set(key, ids);
    return ids;
  }

  #addOne(topic: string, text: string): string {
    const position = { partition: 0, offset: this.#entries.size, timestamp: Date.now() };
    const record = () => deserialise(topic, { ...(parse(text) as wire.Record), ...position });
    const { key, headers } = record();
    const task = this.#registry.get(headers.task as string)!;
    const id = jobId(topic, position);
    const state = "deliver-after" in headers || "deliver-at" in headers ? "delayed" : "not_reached";
    const unset = { attempt: undefined, due: undefined, progress: undefined, result: undefined, lastError: undefined };
    const job: JobInfo = { id, task: task.name, key, state, ended: false, submittedAt: position.timestamp, ...unset };
    const entry: Entry = { record, task, job, failures: 0, stop: undefined };
    this.#entries.set(id, entry);
    this.#waiting.add(entry);
    return id;
  }

  #find(id: string): Entry {
    const entry = this.#entries.get(checkedId(id));
    if (entry) return entry;
    throw new NotFoundError(`this test has no job ${id}`, { code: "record_not_found", status: 404, outcome: "refused", retryable: false });
  }

  #info({ job, record }: Entry, withInput = false): JobInfo {
    return withInput ? { ...job, input: record().value } : { ...job };
  }

  #cancel(entry: Entry): void {
    if (entry.job.ended) return;
    this.#end(entry, { state: "cancelled" });
    entry.stop?.("cancelled", new Error(`the job ${entry.job.id} was cancelled`));
  }

  #end(entry: Entry, ending: Partial<JobInfo>): void {
    this.#waiting.delete(entry);
    Object.assign(entry.job, ending, { ended: true, endedAt: Date.now() });
  }

  async #runAll(): Promise<void> {
    const limit = this.#entries.size + NEW_JOBS_MAX;
    // The iterator also visits what is added meanwhile.
    for (const entry of this.#waiting) {
      const { task, job, failures } = entry;
      if (SNOOZES_MAX <= (job.attempt ?? 0) - failures) throw new Error(`task ${task.name}: the job ${job.id} was snoozed ${SNOOZES_MAX} times, so drain gives up`);
      if (limit < this.#entries.size) throw new Error(`task ${task.name}: jobs have submitted more than ${NEW_JOBS_MAX} further jobs, so drain gives up`);
      this.#waiting.delete(entry);
      await this.#deliver(entry);
    }
  }

  async #deliver(entry: Entry): Promise<void> {
    const { task, job } = entry;
    Object.assign(job, { state: "in_flight", attempt: (job.attempt ?? 0) + 1, progress: undefined, startedAt: Date.now() });
    let value: unknown;
    try {
      value = await this.#attempt(entry);
    } catch (error) {
      if (!job.ended) await this.#onThrown(entry, error);
      return;
    }
    try {
      this.#end(entry, { state: "done", result: parse(stringifyOutput(value)) });
    } catch (cause) {
      const resultError = `the result cannot be stored: ${described(cause)}`;
      this.#report(new Error(`task ${task.name}: the job ${job.id} has succeeded, but ${resultError}`, { cause }));
      this.#end(entry, { state: "done", resultError });
    }
  }

  /** Rejects as soon as the handler is told to stop, because a test should not hang on one that ignores that. */
  #attempt(entry: Entry): Promise<unknown> {
    const { task, job, failures } = entry;
    const controller = new AbortController();
    const { signal } = controller;
    const facts = { task: task.name, failures };
    const progress = (value: unknown) => {
      const stored = parse(stringifyOutput(value));
      if (!signal.aborted) job.progress = stored;
      const outcome = signal.aborted ? Promise.reject(signal.reason) : Promise.resolve();
      // A handler need not await its progress.
      outcome.catch(() => {});
      return outcome;
    };
    const own = { id: job.id, attempt: job.attempt!, token: String(job.attempt), isLastAttempt: this.#registry.policy.isLastAttempt(facts), signal, progress };
    const running: RunningJob = { ...entry.record(), ...facts, ...own };
    const onTimeout = () => entry.stop?.("timeout", Object.assign(new Error(`the job ran longer than its timeout of ${task.timeout} ms`), { name: "TimeoutError" }));
    const cancel = task.timeout === Infinity ? undefined : after(task.timeout, onTimeout);
    return new Promise((resolve, reject) => {
      entry.stop = (reason, error) => {
        running.stopReason = reason;
        reject(error);
        controller.abort(error);
      };
      Promise.resolve(runTask(task, running)).then(resolve, reject);
    }).finally(() => {
      cancel?.();
      entry.stop = undefined;
    });
  }

  async #onThrown(entry: Entry, thrown: unknown): Promise<void> {
    const { task, job } = entry;
    if (isFailure(thrown)) this.#report(thrown);
    let verdict = withReason(outcomeOf(thrown));
    if (verdict instanceof Retry) verdict = this.#registry.policy.onFailure({ task: task.name, failures: entry.failures++ }, verdict);
    if (!(verdict instanceof Snooze)) Object.assign(job, { lastError: shortened(verdict instanceof Retry ? verdict.reason : verdict.message), stack: stackTrace(thrown) });
    if (!(verdict instanceof Reject)) {
      job.state = "retrying";
      this.#waiting.add(entry);
      return;
    }
    this.#end(entry, { state: "dead" });
    await task.onDead?.({ id: job.id, task: task.name, key: job.key, arguments: entry.record().value, error: job.lastError!, stack: job.stack, attempts: job.attempt! });
  }
}

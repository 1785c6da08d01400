// Jobs in memory, for tests without a node. They are encoded and retried by the code that does so in production.

import { toBytes } from "./bytes.js";
import { InvalidError, lockLost, timeoutError } from "./errors.js";
import { Execution } from "./job_attempt.js";
import { submitInBulk } from "./job_bulk.js";
import { type Conclusion, Handling, type HandlingHost, resultError } from "./job_handling.js";
import { jobId, type JobInfo } from "./job_info.js";
import type { GetJobOptions, SubmitOptions } from "./jobs.js";
import { parse, stringify } from "./json.js";
import { Write } from "./lane.js";
import { integer, onlyOptions } from "./options.js";
import { outcomeOf, Retry, shortened, Snooze } from "./outcomes.js";
import { deserialise } from "./records.js";
import { jobNotFound, type JobStore } from "./task_handle.js";
import { type DeclaredTask, type Registry, runTask } from "./task_registry.js";
import { after, milliseconds, settlesWithin } from "./time.js";
import type * as wire from "./wire.js";

const ADDITIONS_MAX = 10_000;
/** The default `max_record_bytes` of a topic. */
const RECORD_BYTES_MAX = 4 << 20;

const refusal = (status: number, code: wire.Code, message: string): InvalidError => new InvalidError(message, { code, status, outcome: "refused", retryable: false });

/** Counts what a node counts: the key, the value and the headers. */
function checkSize(topic: string, text: string): void {
  const { key = "", value, rawHeaders } = deserialise(topic, parse(text) as wire.Record);
  const parts = [key, typeof value === "string" ? value : stringify(value), ...rawHeaders.flat()];
  const size = parts.reduce((sum, part) => sum + toBytes(part).length, 0);
  if (RECORD_BYTES_MAX < size) throw refusal(413, "too_large", `the job has ${size} bytes, and a topic takes at most ${RECORD_BYTES_MAX} by default`);
}

class TestExecution extends Execution {
  readonly reported: unknown[] = [];
  #refusal: Promise<never> | undefined;

  progress(text: string): Promise<void> {
    if (!this.#refusal) this.reported.push(parse(text));
    return this.#refusal ?? Promise.resolve();
  }

  abort(reason: unknown): void {
    this.#refusal = Promise.reject(reason);
    // A handler need not await its progress.
    this.#refusal.catch(() => {});
  }
}

interface Entry {
  /** Parsed again for each use, so that no handler changes what a retry or a test sees. */
  record(): wire.Record & { topic: string };
  task: DeclaredTask;
  job: JobInfo;
  failures: number;
  /** That of its latest attempt. */
  execution: TestExecution | undefined;
  /** Resolves when its latest attempt has its verdict. */
  delivery: Promise<unknown>;
}

const inputOf = ({ record }: Entry): unknown => record().value;

/** The jobs that an app submits during a test. */
export class TestJobs {
  readonly #registry: Registry;
  readonly #report: (error: unknown) => void;
  readonly #onClose: () => void;
  readonly #entries = new Map<string, Entry>();
  /** In the order in which they run. */
  readonly #waiting = new Set<Entry>();
  readonly #submitsByKey = new Map<string, { request: string; ids: string[] }>();
  /** Counts the submits and snoozes, of which a task can cause any number. */
  #additions = 0;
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

  /** All that the latest attempt of a job has reported. */
  progress(id: string): unknown[] {
    return [...(this.#find(id).execution?.reported ?? [])];
  }

  /**
   * Runs the jobs one at a time and without delays until all have ended, with their retries and the jobs that they submit.
   * A failed job is reported to `onError`, as in a worker. It rejects if an `onDead` hook throws, or after `limit` snoozes and new jobs (default: 10,000).
   */
  async drain(options: { limit?: number | undefined } = {}): Promise<void> {
    onlyOptions(options, ["limit"]);
    const limit = integer("limit", options.limit ?? ADDITIONS_MAX, 0, Number.MAX_SAFE_INTEGER);
    await (this.#draining ??= this.#runUntil(() => false, limit).finally(() => (this.#draining = undefined)));
  }

  /** Lets the app use the cluster again. The handles of these jobs keep working. */
  close(): void {
    this.#onClose();
  }

  /** @internal */
  store(queue: string): JobStore {
    const get = async <Result, Progress>(id: string, options: GetJobOptions = {}) => {
      onlyOptions(options, ["wait", "input", "signal"]);
      const entry = this.#find(id);
      await this.#waitFor(entry, milliseconds("wait", options.wait ?? 0));
      return this.#info(entry, options.input) as JobInfo<Result, Progress>;
    };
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
    for (const text of texts) checkSize(topic, text);
    const [request, earlier] = [texts.join(), key ? this.#submitsByKey.get(key) : undefined];
    if (earlier && earlier.request !== request) throw refusal(422, "idempotency_key_reuse", `the idempotency key ${idempotencyKey} was used for another argument or other options`);
    const ids = earlier?.ids ?? texts.map((text) => this.#addOne(topic, text));
    if (key) this.#submitsByKey.set(key, { request, ids });
    return ids;
  }

  #addOne(topic: string, text: string): string {
    const position = { partition: 0, offset: this.#entries.size, timestamp: Date.now() };
    const record = () => ({ ...(parse(text) as wire.Record), ...position, topic });
    const { key, headers } = deserialise(topic, record());
    const task = this.#registry.get(headers.task as string)!;
    const id = jobId(topic, position);
    const state = "deliver-after" in headers || "deliver-at" in headers ? "delayed" : "not_reached";
    const unset = { attempt: undefined, due: undefined, progress: undefined, result: undefined, lastError: undefined };
    const job: JobInfo = { id, task: task.name, key, state, ended: false, submittedAt: position.timestamp, ...unset };
    const entry: Entry = { record, task, job, failures: 0, execution: undefined, delivery: Promise.resolve() };
    this.#additions++;
    this.#entries.set(id, entry);
    this.#waiting.add(entry);
    return id;
  }

  #find(id: string): Entry {
    const entry = this.#entries.get(id);
    if (entry) return entry;
    throw jobNotFound(`this test has no job ${id}`);
  }

  #info(entry: Entry, withInput = false): JobInfo {
    return { ...entry.job, progress: entry.execution?.reported.at(-1), ...(withInput && { input: inputOf(entry) }) };
  }

  #cancel(entry: Entry): void {
    if (entry.job.ended) return;
    this.#end(entry, { state: "cancelled" });
    entry.execution?.interrupt(lockLost(`the job ${entry.job.id} was cancelled`), "cancelled");
  }

  #end(entry: Entry, ending: Partial<JobInfo>): void {
    this.#waiting.delete(entry);
    Object.assign(entry.job, ending, { ended: true, endedAt: Date.now() });
  }

  /** Code that waits for a result would otherwise wait in vain, because a test has no worker. */
  async #waitFor(entry: Entry, wait: number): Promise<void> {
    const deadline = performance.now() + wait;
    while (!entry.job.ended && performance.now() < deadline) {
      await (this.#waiting.has(entry) ? this.#runUntil(() => entry.job.ended, ADDITIONS_MAX) : settlesWithin(entry.delivery, deadline - performance.now()));
    }
  }

  async #runUntil(isEnough: () => boolean, limit: number): Promise<void> {
    const most = this.#additions + limit;
    // The iterator also visits what is added meanwhile.
    for (const entry of this.#waiting) {
      if (isEnough()) return;
      if (most < this.#additions) throw new Error(`jobs have snoozed or submitted over ${limit} times, and the task ${entry.task.name} still waits; drain({ limit }) allows more`);
      this.#waiting.delete(entry);
      const delivery = this.#deliver(entry);
      entry.delivery = delivery.catch(() => {});
      await delivery;
    }
  }

  async #deliver(entry: Entry): Promise<void> {
    const { task, job } = entry;
    const attempt = (job.attempt ?? 0) + 1;
    Object.assign(job, { state: "in_flight", attempt, startedAt: Date.now() });
    const message = { ...entry.record(), attempt, token: String(attempt), lock_ms: 0 };
    const execution = (entry.execution = new TestExecution(message, entry.failures, this.#registry.policy.isLastAttempt, new AbortController()));
    const cancel = task.timeout === Infinity ? undefined : after(task.timeout, () => execution.interrupt(timeoutError(task.timeout), "timeout"));
    const host: HandlingHost<TestExecution> = {
      report: this.#report,
      afterInterruption: ({ controller }) => {
        if (!job.ended) this.#report(execution.labelled(controller.signal.reason));
        return outcomeOf(controller.signal.reason);
      },
      withoutValue: (_, cause) => resultError(this.#report, execution, cause),
    };
    const conclusion = await new Handling(async () => runTask(task, execution.job), undefined, host).run(execution);
    cancel?.();
    if (!job.ended) await this.#settle(entry, conclusion);
  }

  async #settle(entry: Entry, { result, stack }: Conclusion): Promise<void> {
    const { task, job } = entry;
    if (typeof result === "string") {
      const { value, error } = parse(`{${result}}`) as { value?: unknown; error?: string };
      return this.#end(entry, { state: "done", result: value, resultError: error, lastError: undefined, stack: undefined });
    }
    const verdict = result instanceof Retry ? this.#registry.policy.onFailure({ task: task.name, failures: entry.failures++ }, result) : result;
    if (verdict instanceof Snooze) this.#additions++;
    else Object.assign(job, { lastError: shortened(verdict instanceof Retry ? verdict.reason : verdict.message), stack });
    if (verdict instanceof Retry || verdict instanceof Snooze) {
      job.state = "retrying";
      this.#waiting.add(entry);
      return;
    }
    this.#end(entry, { state: "dead" });
    await task.onDead?.({ id: job.id, task: task.name, key: job.key, arguments: inputOf(entry), error: job.lastError!, stack, attempts: job.attempt! });
  }
}

// Jobs in memory, for tests without a node. They are encoded and retried by the code that does so in production.

import { toBytes } from "./bytes.js";
import { InvalidError, lockLost, timeoutError } from "./errors.js";
import { Execution, type JobSite } from "./job_attempt.js";
import { submitInBulk } from "./job_bulk.js";
import { type ChildJob, childOf } from "./job_children.js";
import { type Conclusion, Handling, type HandlingHost, resultError } from "./job_handling.js";
import { jobId, type JobInfo, withStatus } from "./job_info.js";
import { type JobRoute, routeOf, withJobHeaders } from "./job_options.js";
import { isSpawn } from "./job_spawn.js";
import type { GetJobOptions } from "./jobs.js";
import { parse, stringify } from "./json.js";
import { Write } from "./lane.js";
import { integer, onlyOptions } from "./options.js";
import { outcomeOf, Reject, Retry, shortened, Snooze } from "./outcomes.js";
import { deserialise, serialise } from "./records.js";
import { jobNotFound, type JobStore } from "./task_handle.js";
import { Ledger, type Listed } from "./task_ledger.js";
import { type DeclaredTask, type Registry, runTask } from "./task_registry.js";
import { after, Condition, type Duration, milliseconds } from "./time.js";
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

interface Entry extends Listed {
  route: JobRoute;
  /** Parsed again for each use, so that no handler changes what a retry or a test sees. */
  record(): wire.Record & { topic: string };
  task: DeclaredTask;
  failures: number;
  /** That of its latest attempt. */
  execution: TestExecution | undefined;
}

interface Spawned {
  value: unknown;
  headers: Record<string, string>;
}

const inputOf = ({ record }: Entry): unknown => record().value;

/** The jobs that an app submits during a test. */
export class TestJobs {
  readonly #registry: Registry;
  readonly #report: (error: unknown) => void;
  readonly #onClose: () => void;
  readonly #entries = new Map<string, Entry>();
  readonly #ledger = new Ledger<Entry>();
  /** Notified when a job may have ended. */
  readonly #changed = new Condition();
  readonly #submitsByKey = new Map<string, { request: string; ids: string[] }>();
  /** Counts the submits, spawns and snoozes, of which a task can cause any number. */
  #additions = 0;
  #draining: Promise<void> | undefined;

  /** @internal */
  constructor(registry: Registry, report: (error: unknown) => void, onClose: () => void) {
    this.#registry = registry;
    this.#report = report;
    this.#onClose = onClose;
  }

  /** The jobs as they are now, oldest first, with their `input`. As on a node, a list shows a replaced job and a parent as they have ended themselves. */
  list(options: { task?: string | undefined } = {}): JobInfo[] {
    onlyOptions(options, ["task"]);
    return [...this.#entries.values()].filter(({ task }) => task.name === (options.task ?? task.name)).map((entry) => this.#info(entry, true));
  }

  /** All that the latest attempt of a job has reported. */
  progress(id: string): unknown[] {
    return [...(this.#ledger.follow(this.#find(id)).execution?.reported ?? [])];
  }

  /**
   * Runs the jobs one at a time, by priority and without delays, until all have ended, with their retries and the jobs that they submit or spawn.
   * A failed job is reported to `onError`, as in a worker. It rejects if an `onDead` hook throws, or after `limit` snoozes, spawns and submitted jobs (default: 10,000).
   */
  async drain(options: { limit?: number | undefined } = {}): Promise<void> {
    onlyOptions(options, ["limit"]);
    const limit = integer("limit", options.limit ?? ADDITIONS_MAX, 0, Number.MAX_SAFE_INTEGER);
    await (this.#draining ??= this.#drain(limit).finally(() => (this.#draining = undefined)));
  }

  /** Lets time pass without a worker, so that the waiting jobs whose `expires` runs out end as `expired`. Nothing else expires a job in a test. */
  advance(time: Duration): void {
    this.#ledger.advance(milliseconds("time", time));
    this.#changed.notify();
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
      return this.#followedInfo(entry, options.input) as JobInfo<Result, Progress>;
    };
    return {
      submit: async (value, options = {}) => {
        const route = routeOf(queue, options);
        const write = new Write(value, withJobHeaders(options, options.unique));
        return this.#add(queue, route, [write.text.toString()], write.key)[0]!;
      },
      submitMany: async (values, options = {}) => {
        const route = routeOf(queue, options);
        return submitInBulk(values, options, async ({ records, headers }) => this.#add(queue, route, records.map(String), headers["idempotency-key"]));
      },
      get,
      cancel: async (id) => {
        for (const { job, execution } of this.#ledger.cancel(this.#find(id))) execution?.interrupt(lockLost(`the job ${job.id} was cancelled`), "cancelled");
        this.#changed.notify();
        return get(id);
      },
      children: <Result, Input>(id: string) => this.#children(id) as AsyncGenerator<ChildJob<Result, Input>, void>,
      eventsUrl: async (id, { baseUrl = "http://pilgrimage.invalid" } = {}) => `${baseUrl}/v1/queues/${queue}/jobs/${id}`,
    };
  }

  #add(queue: string, route: JobRoute, texts: string[], idempotencyKey: string | undefined): string[] {
    const key = idempotencyKey && `${route.topic} ${idempotencyKey}`;
    for (const text of texts) checkSize(route.topic, text);
    const [request, earlier] = [texts.join(), key ? this.#submitsByKey.get(key) : undefined];
    if (earlier && earlier.request !== request) throw refusal(422, "idempotency_key_reuse", `the idempotency key ${idempotencyKey} was used for another argument or other options`);
    if (earlier) return earlier.ids;
    const entries = texts.map((text) => this.#newEntry(queue, route, text));
    for (const entry of entries) this.#ledger.add(entry);
    this.#additions += entries.length;
    const ids = entries.map(({ job }) => job.id);
    if (key) this.#submitsByKey.set(key, { request, ids });
    return ids;
  }

  #newEntry(queue: string, route: JobRoute, text: string): Entry {
    const { topic, priority = "normal" } = route;
    const position = { partition: 0, offset: this.#entries.size, timestamp: Date.now() };
    const record = () => ({ ...(parse(text) as wire.Record), ...position, topic });
    const { key, headers } = deserialise(topic, record());
    const task = this.#registry.get(headers.task as string)!;
    const id = jobId(topic, position);
    const state = "deliver-after" in headers || "deliver-at" in headers ? "delayed" : "not_reached";
    const unset = { attempt: undefined, due: undefined, progress: undefined, result: undefined, lastError: undefined };
    const job: Entry["job"] = { id, task: task.name, key, state, ended: false, submittedAt: position.timestamp, ...unset };
    if (priority !== "normal") job.priority = priority;
    if ("job-unique" in headers) job.unique = headers["job-unique"] as string;
    if ("job-parent" in headers) job.parent = headers["job-parent"] as string;
    const entry: Entry = { queue, route, headers, record, task, job, failures: 0, execution: undefined };
    this.#entries.set(id, entry);
    return entry;
  }

  /** Returns the verdict if a node would refuse the spawn. */
  #spawn(parent: Entry, fields: string): Reject | undefined {
    const { queue, route, job } = parent;
    const { children, then } = parse(`{${fields}}`) as { children: Spawned[]; then: Spawned };
    const textOf = ({ value, headers }: Spawned, more?: Spawned["headers"]) => {
      if ("job-unique" in headers || "job-parent" in headers) throw new Error("a spawned job has neither job-unique nor job-parent");
      if (!this.#registry.get(headers.task!)) throw new Error(`this app has no task ${headers.task}`);
      const text = serialise(value, { key: job.key, headers: { ...headers, "job-parent": job.id, ...more } }, false, {}).toString();
      checkSize(route.topic, text);
      return text;
    };
    let texts: string[];
    try {
      if (job.parent !== undefined && !job.children) throw new Error("a child cannot spawn; let its parent's then do that");
      texts = [...children.map((child) => textOf(child)), textOf(then, { "job-children": String(children.length) })];
    } catch (error) {
      return new Reject(`the children cannot be stored: ${(error as Error).message}`);
    }
    const entries = texts.map((text) => this.#newEntry(queue, route, text));
    this.#ledger.spawn(parent, entries.slice(0, -1), entries.at(-1)!);
    this.#additions++;
    return undefined;
  }

  async *#children(id: string): AsyncGenerator<ChildJob, void> {
    const children = this.#ledger.childrenOf(this.#find(id));
    if (!children) throw jobNotFound(`the job ${id} has not spawned`);
    for (const child of children) yield childOf(this.#info(child, true));
  }

  #find(id: string): Entry {
    const entry = this.#entries.get(id);
    if (entry) return entry;
    throw jobNotFound(`this test has no job ${id}`);
  }

  #info(entry: Entry, withInput = false): JobInfo {
    return withStatus({ ...entry.job, progress: entry.execution?.reported.at(-1), ...(withInput && { input: inputOf(entry) }) });
  }

  #followedInfo(entry: Entry, withInput = false): JobInfo {
    const last = this.#ledger.follow(entry);
    return withStatus({ ...this.#info(last, withInput), ...(last !== entry && { id: entry.job.id, successor: last.job.id }) });
  }

  /** Code that waits for a result would otherwise wait in vain, because a test has no worker. */
  async #waitFor(entry: Entry, wait: number): Promise<void> {
    const deadline = performance.now() + wait;
    const runNext = this.#runner(ADDITIONS_MAX);
    while (performance.now() < deadline) {
      const { job } = (entry = this.#ledger.follow(entry));
      if (job.ended) return;
      await ((job.state !== "in_flight" && runNext()) || this.#changed.wait(deadline - performance.now()));
    }
  }

  async #drain(limit: number): Promise<void> {
    const runNext = this.#runner(limit);
    // A job that cannot run yet waits for one of its name, which a wait for a result is running.
    while (this.#ledger.hasWaiting) await (runNext() ?? this.#changed.wait());
  }

  /** Returns a function that runs the next job, if one can run. */
  #runner(limit: number): () => Promise<void> | undefined {
    const most = this.#additions + limit;
    return () => {
      const entry = this.#ledger.next();
      if (!entry) return undefined;
      if (most < this.#additions) throw new Error(`jobs have snoozed, spawned or submitted over ${limit} times, and the task ${entry.task.name} still waits; drain({ limit }) allows more`);
      return this.#deliver(entry).finally(() => this.#changed.notify());
    };
  }

  async #deliver(entry: Entry): Promise<void> {
    this.#ledger.begin(entry);
    const { task, job } = entry;
    const attempt = (job.attempt ?? 0) + 1;
    Object.assign(job, { state: "in_flight", attempt, startedAt: Date.now() });
    const message = { ...entry.record(), attempt, token: String(attempt), lock_ms: 0 };
    const site: JobSite = { queue: entry.queue, runsTasks: true, children: (parent) => this.#children(parent) };
    const execution = (entry.execution = new TestExecution(message, entry.failures, this.#registry.policy.isLastAttempt, new AbortController(), site));
    const cancel = task.timeout === Infinity ? undefined : after(task.timeout, () => execution.interrupt(timeoutError(task.timeout), "timeout"));
    const host: HandlingHost<TestExecution> = {
      report: this.#report,
      isExpected: this.#registry.policy.isExpected,
      afterInterruption: ({ controller }) => {
        if (!job.ended) this.#report(execution.labelled(controller.signal.reason));
        return outcomeOf(controller.signal.reason);
      },
      withoutValue: (_, cause) => resultError(this.#report, execution, cause),
    };
    const conclusion = await new Handling(async () => runTask(task, execution.job), undefined, host).run(execution);
    cancel?.();
    this.#ledger.release(entry);
    if (!job.ended) await this.#settle(entry, conclusion);
  }

  async #settle(entry: Entry, { result: ending, stack }: Conclusion): Promise<void> {
    const { task, job } = entry;
    const result = typeof ending === "string" && isSpawn(ending) ? this.#spawn(entry, ending) : ending;
    if (result === undefined) return;
    if (typeof result === "string") {
      const { value, error } = parse(`{${result}}`) as { value?: unknown; error?: string };
      return this.#ledger.end(entry, { state: "done", result: value, resultError: error, lastError: undefined, stack: undefined });
    }
    const verdict = result instanceof Retry ? this.#registry.policy.onFailure({ task: task.name, failures: entry.failures++ }, result) : result;
    if (verdict instanceof Snooze && verdict.reason) Object.assign(job, { lastError: shortened(verdict.reason), stack: undefined });
    if (verdict instanceof Snooze) this.#additions++;
    else Object.assign(job, { lastError: shortened(verdict instanceof Retry ? verdict.reason : verdict.message), stack });
    if (verdict instanceof Retry || verdict instanceof Snooze) {
      job.state = "retrying";
      return this.#ledger.addAgain(entry);
    }
    this.#ledger.end(entry, { state: "dead" });
    await task.onDead?.({ id: job.id, task: task.name, key: job.key, arguments: inputOf(entry), error: job.lastError!, stack, attempts: job.attempt! });
  }
}

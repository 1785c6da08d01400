import { type Completion, type Held, Result, type Verdict } from "./acknowledgements.js";
import { byteLength } from "./bytes.js";
import { AuthError, hasCode, lockLost, PilgrimageError, timeoutError } from "./errors.js";
import { Gate } from "./gate.js";
import { processIsolation } from "./isolation.js";
import { Attempt, type JobSite, type PlainJob, STOP_TIMEOUT } from "./job_attempt.js";
import { checkJobs } from "./job_check.js";
import { readChildren } from "./job_children.js";
import { type Conclusion, detailOf, Handling, type JobHook, resultError } from "./job_handling.js";
import { type JobPolicy, plainPolicy } from "./job_policy.js";
import type { JobProcess, JobProcesses } from "./job_processes.js";
import { isSpawn } from "./job_spawn.js";
import { pathOf } from "./options.js";
import { described, Reject, Retry, Snooze } from "./outcomes.js";
import type { Standby } from "./standby.js";
import { after, type Duration, milliseconds, sleep } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";
import { ACQUIRE_WAIT, type JobTerms, Worker, type WorkOptions } from "./worker.js";

export type { JobHook };

export interface JobWorkOptions<T = unknown> extends WorkOptions {
  /** How long a handler may run. Then it is told to stop, and its attempt has failed. The job is not retried while the handler still runs, unless that blocks the event loop. Default: no limit. */
  timeout?: Duration | undefined;
  /** How long running handlers may continue at a shutdown. Then they are told to stop, and their jobs are snoozed. Default: 20 s. */
  grace?: Duration | undefined;
  /** Wraps the handler and the report of its error, within the job's trace and `timeout`. It can fail a job, but not make it succeed. */
  around?: JobHook<T> | undefined;
  /** Begins the shutdown. `client.close()` does so too. */
  signal?: AbortSignal | undefined;
}

/** Kubernetes kills a process after 30 seconds. */
const GRACE = 20_000;
/** A worker learns of a cancellation when it renews the lock. */
const RENEWAL_INTERVAL_MAX = 2000;
/** The cluster level that stores why a job has no result. */
const RESULT_ERROR_LEVEL = 10;
/** The node's deadline is this much later than the handlers need, so that a healthy worker reports a timeout first. */
const DEADLINE_MARGIN = 5000;
const DEADLINE_MAX = 7 * 864e5;
/** A job that starts later than this after its acquire was sent has too little of that margin left. */
const LATE_START = ACQUIRE_WAIT + 1000;
/** A larger result gets a request of its own, which may be compressed. */
const SHARED_RESULT_BYTES = 32 << 10;
/** The length of the larger results in flight. A small node refuses more, and sending them again and again delays renewals. */
const RESULTS_LENGTH = 8 << 20;
/** How long a job keeps its lock for a handler that has ignored its timeout, unless the timeout is longer. */
const ABANDONED_WAIT_MIN = 60_000;
/** Suspects are rare, and what they wait for also changes with time alone. */
const ISOLATION_POLL_INTERVAL = 20;

/** How long each worker's handlers can block this thread, one after another and each within its timeout. No renewal leaves meanwhile. */
const busyTimes = new Map<Worker, number>();

const abandonedWait = (timeout: number): number => (timeout === Infinity ? ABANDONED_WAIT_MIN : Math.max(timeout, ABANDONED_WAIT_MIN));

const concernsEveryJob = (error: unknown): error is PilgrimageError =>
  error instanceof AuthError || hasCode(error, "topic_not_found", "limit_reached", "conflict");

/** What tasks and the command add to a worker. */
export interface JobWorkerParts {
  /** Replaces the option `timeout`. */
  policy?: JobPolicy | undefined;
  /** They run the handler and its hook, and replace the option `concurrency`. */
  processes?: JobProcesses | undefined;
  /** Keeps the locks while a handler blocks the event loop. */
  standby?: Standby | undefined;
  /** Called at the end of each attempt, before the node knows of it. */
  onEnding?: ((attempt: Attempt, result: string | Verdict) => void) | undefined;
}

const isField = (result: string | Verdict): result is string => typeof result === "string" && result !== "accept";

/** The worker of `jobs.work`. It stores what a handler returns, and stops handlers that may not continue. A job whose handler has succeeded is done, even if nothing can be stored. */
export class JobWorker<T> extends Worker {
  /** A shutdown snoozes what it has acquired, so every acquire can wait. */
  protected readonly drainsFirst = false;
  readonly #attempts = new Map<Held, Attempt>();
  readonly #site: JobSite;
  readonly #largeResults = new Gate(RESULTS_LENGTH);
  readonly #stopping = new AbortController();
  readonly #shutdown = Object.assign(new Error("the worker is shutting down"), { name: "AbortError" });
  #policy = plainPolicy(Infinity);
  readonly #isolation = processIsolation<Held>();
  /** Each ends the wait for an abandoned handler. */
  readonly #outlasting = new Map<Held, () => void>();
  #isPastGrace = false;
  #recheck: (() => void) | undefined;
  #handling: Handling<T, Attempt<T>> | undefined;
  /** A refusal or a crash that every job would meet. It ends the worker, so that no further results are lost. */
  #fatal: Error | undefined;

  constructor(
    transport: Transport,
    queue: string,
    private readonly handler: (job: PlainJob<T>) => unknown,
    private readonly parts: JobWorkerParts = {},
  ) {
    super(transport, pathOf("queues", queue));
    this.#site = { queue, runsTasks: parts.policy !== undefined, children: (parent, signal) => readChildren(transport, `${this.path}/jobs/${parent}`, signal) };
  }

  override async run({ timeout = Infinity, grace = GRACE, around, signal, ...options }: JobWorkOptions<T>): Promise<void> {
    if (around !== undefined && typeof around !== "function") throw new TypeError("around must be a function");
    this.#handling = new Handling((attempt) => this.#runHere(attempt), around, {
      report: (error) => this.transport.report(error),
      isExpected: (job, error) => this.#policy.isExpected(job, error),
      afterInterruption: (attempt) => this.#verdictAfter(attempt.controller.signal.reason, attempt),
      withoutValue: (attempt, cause) => this.#withoutValue(attempt, cause),
    });
    this.#policy = this.parts.policy ?? plainPolicy(milliseconds("timeout", timeout));
    if (this.#policy.longestTimeout === 0) throw new RangeError("timeout must be greater than 0; Infinity turns it off");
    const gracePeriod = milliseconds("grace", grace);
    let cancel: (() => void) | undefined;
    const endGrace = () => {
      this.#isPastGrace = true;
      for (const giveUp of this.#outlasting.values()) giveUp();
      for (const attempt of this.#attempts.values()) attempt.interrupt(this.#shutdown, "shutdown");
      // The results of handlers that have returned get a little longer.
      cancel = after(STOP_TIMEOUT, () => this.#attempts.forEach((attempt) => attempt.abort(this.#shutdown)));
    };
    this.#stopping.signal.addEventListener("abort", () => (cancel = after(gracePeriod, endGrace)));
    const stop = () => this.#stopping.abort();
    if (signal?.aborted) stop();
    signal?.addEventListener("abort", stop);
    try {
      if (!this.parts.processes) busyTimes.set(this, this.#policy.longestTimeout * (options.concurrency ?? 1));
      await super.run({ ...options, signal: this.#stopping.signal });
    } finally {
      busyTimes.delete(this);
      signal?.removeEventListener("abort", stop);
      cancel?.();
      this.#recheck?.();
      await this.parts.processes?.close();
    }
    if (this.#fatal) throw this.#fatal;
  }

  protected override async prepare(signal: AbortSignal | undefined): Promise<void> {
    while (!signal?.aborted) {
      try {
        await checkJobs(this.transport, this.path, signal, this.noteLevel);
        break;
      } catch (error) {
        await this.transport.survive(error, signal);
      }
    }
    await this.parts.processes?.start(this.#stopping.signal, () => this.schedule(), (error) => this.#end(error));
  }

  protected override terms(): JobTerms {
    const own = this.parts.processes ? this.#policy.longestTimeout : 0;
    const timeout = [...busyTimes.values()].reduce((sum, time) => sum + time, own + DEADLINE_MARGIN);
    return { last_attempts: true, timeout: timeout <= DEADLINE_MAX ? `${timeout}ms` : undefined };
  }

  protected renewalInterval(lock: number): number {
    return Math.min(lock / 3, RENEWAL_INTERVAL_MAX);
  }

  protected onLost(held: Held): void {
    this.#outlasting.get(held)?.();
    const attempt = this.#attempts.get(held);
    attempt?.interrupt(held.loss === "timeout" ? timeoutError(attempt.timeout) : lockLost(`the job ${attempt.id} was cancelled, or its lock was lost`), held.loss);
  }

  protected override onFinished(held: Held): void {
    this.#attempts.delete(held);
    this.parts.standby?.release(held);
    this.#isolation.onConfirmed(held);
  }

  protected override places(concurrency: number): number {
    if (this.#isolation.mayAcquire(performance.now())) return this.parts.processes?.capacity() ?? concurrency;
    this.#recheck ??= after(ISOLATION_POLL_INTERVAL, () => {
      this.#recheck = undefined;
      this.schedule();
    });
    return 0;
  }

  protected override gathers(isAcquiring: boolean): boolean {
    return this.parts.processes?.isStocked(isAcquiring) ?? false;
  }

  protected override onAcquiring(change: 1 | -1): void {
    this.#isolation.onAcquiring(change);
  }

  protected override screen(arrivals: Held[]): Map<Held, number> {
    for (const held of arrivals) this.parts.standby?.hold(this.path, held);
    return this.#isolation.onArrival(arrivals, performance.now(), Math.random);
  }

  protected async handle(message: wire.Message, held: Held): Promise<Verdict | Result | Completion> {
    const { signal } = this.#stopping;
    while (!this.#isolation.mayBegin(held, performance.now())) {
      held.movesDeadline = true;
      await sleep(ISOLATION_POLL_INTERVAL);
      if (held.loss || signal.aborted) return new Snooze();
    }
    // Another handler may have blocked the event loop for so long that this job has gone to another worker, or soon would.
    const lateAfter = held.timeout ? LATE_START : Math.max(LATE_START, held.lock);
    for (let since = held.askedAt; performance.now() - since > lateAfter; ) {
      held.movesDeadline = true;
      since = await this.renewals.check(held);
      if (held.loss || signal.aborted) return new Snooze();
    }
    const { processes, standby } = this.parts;
    const child = processes && (await processes.take());
    if (processes && !child) return new Snooze();
    // With a standby, a handler can get more time than the deadline allows, and this process enforces the timeout even if it is blocked.
    held.movesDeadline = standby !== undefined;
    const attempt: Attempt<T> = new Attempt(this.transport, this.path, message, held, this.#policy, this.#site, signal, (error) => this.#onProgressFailure(attempt, error));
    this.#attempts.set(held, attempt);
    this.#isolation.onBegin(held, attempt.startedAt);
    standby?.onBegin(held, attempt.timeout + STOP_TIMEOUT + abandonedWait(attempt.timeout));
    const cancel = attempt.timeout === Infinity ? undefined : this.#enforceTimeout(attempt);
    const { result, stack } = await (child ? this.#runIn(child, attempt) : this.#handling!.run(attempt));
    cancel?.();
    held.stack = stack;
    // The timeout covers neither the storing of the output nor the wait for an abandoned handler.
    held.movesDeadline = true;
    const { abandoned } = attempt;
    if (abandoned && result instanceof Retry && !held.loss) return async () => this.#final(attempt, await this.#outlast(attempt, abandoned, result));
    const final = this.#final(attempt, result);
    if (attempt.hasOutput && !attempt.isInterrupted) return () => this.#afterProgress(attempt, final);
    return isField(final) ? this.#toStore(attempt, final) : final;
  }

  #enforceTimeout(attempt: Attempt): () => void {
    const onDue = () => {
      const excused = this.parts.standby?.excused(attempt.held);
      const left = excused ? attempt.startedAt + attempt.timeout + excused - performance.now() : 0;
      if (left > 0) cancel = after(left, onDue);
      else attempt.interrupt(timeoutError(attempt.timeout), "timeout");
    };
    let cancel = after(attempt.timeout, onDue);
    return () => cancel();
  }

  async #runHere(attempt: Attempt<T>): Promise<unknown> {
    const [{ standby }, { held, job }] = [this.parts, attempt];
    try {
      return await (standby ? standby.call(held, () => this.handler(job)) : this.handler(job));
    } finally {
      standby?.onEnd(held);
      // A handler that blocks the event loop ends before its timer can fire. Without a standby, it has failed only if the node has ended its delivery.
      const limit = standby ? attempt.timeout + standby.excused(held) : held.timeout && milliseconds("timeout", held.timeout);
      if (limit && performance.now() - attempt.startedAt > limit) attempt.interrupt(timeoutError(attempt.timeout), "timeout");
    }
  }

  async #runIn(child: JobProcess, attempt: Attempt<T>): Promise<Conclusion> {
    const running = child.run(attempt);
    if (!(await attempt.run(() => running))) child.kill();
    const ending = await running;
    if (attempt.isInterrupted) return { result: this.#verdictAfter(attempt.controller.signal.reason, attempt) };
    return ending instanceof Error ? { result: this.#verdictAfter(ending, attempt), stack: ending.stack } : ending;
  }

  /** Keeps the lock of a job whose handler has ignored its stop, so that no other attempt runs beside it. */
  async #outlast({ held, timeout }: Attempt, abandoned: Promise<unknown>, retry: Retry): Promise<Verdict> {
    const limit = abandonedWait(timeout);
    this.lingering++;
    const verdict = await new Promise<Verdict>((resolve) => {
      const cancel = after(limit, () => resolve(new Reject(`${retry.reason}, and its handler was still running ${limit} ms after it had ignored its signal`)));
      const giveUp = () => {
        cancel();
        resolve(retry);
      };
      this.#outlasting.set(held, giveUp);
      if (this.#isPastGrace) giveUp();
      void abandoned.then(giveUp);
    });
    this.#outlasting.delete(held);
    this.lingering--;
    return verdict;
  }

  /** Applies the policy to how an attempt has ended. */
  #final<R extends string | Verdict>(attempt: Attempt, result: R): R | Verdict {
    this.#isolation.onEnd(attempt.held);
    const final = result instanceof Retry && !attempt.held.loss ? this.#policy.onFailure(attempt.facts, result) : result;
    this.parts.onEnding?.(attempt, final);
    return final;
  }

  /** Reports why a job gets no result, and returns what is stored instead. */
  #withoutValue(attempt: Attempt, cause: unknown): string | "accept" {
    const field = resultError(this.transport.report, attempt, cause);
    return this.level >= RESULT_ERROR_LEVEL ? field : "accept";
  }

  async #onProgressFailure(attempt: Attempt, error: unknown): Promise<void> {
    const isLost = hasCode(error, "lock_lost");
    // Only a renewal tells the cause, with which `onLost` then interrupts the handler.
    if (isLost) await this.renewals.check(attempt.held);
    attempt.interrupt(error, isLost ? "lock_lost" : undefined);
  }

  /** Progress is stored before the job ends. If that fails, the handler's ending still counts. */
  async #afterProgress(attempt: Attempt, result: string | Verdict): Promise<Verdict | Result | undefined> {
    try {
      await attempt.output.close();
    } catch (error) {
      const verdict = this.#verdictAfter(error, attempt);
      if (isField(result) && hasCode(error, "lock_lost")) return verdict;
    }
    if (!isField(result)) return result;
    const toStore = this.#toStore(attempt, result);
    return toStore instanceof Result ? toStore : toStore();
  }

  #toStore(attempt: Attempt, result: string): Result | Completion {
    const { id, held } = attempt;
    const bytes = byteLength(result);
    const gate = bytes > SHARED_RESULT_BYTES ? this.#largeResults : undefined;
    if (isSpawn(result)) return () => this.#storeSpawn(attempt, result, gate);
    const storeAlone = () => this.#storeAlone(attempt, result, gate);
    // What has named no level may be a mock, which expects a request for each result.
    if (bytes > SHARED_RESULT_BYTES || this.level === 0) return storeAlone;
    const entry = `{"token":${JSON.stringify(held.token)},"id":"${id}",${result},"has_progress":${attempt.hasOutput}}`;
    const onLost = () => this.#verdictAfter(lockLost(`the job ${id} has lost its lock, so its result is not stored`), attempt);
    return new Result(entry, bytes + entry.length - result.length, storeAlone, onLost);
  }

  /** Stores the result, or else why it has none, or else only accepts the job. */
  async #storeAlone(attempt: Attempt, result: string, gate?: Gate): Promise<Verdict | undefined> {
    try {
      await attempt.output.store(result, gate);
      return undefined;
    } catch (error) {
      if (attempt.held.loss || hasCode(error, "lock_lost")) return this.#verdictAfter(error, attempt);
      const instead = this.#withoutValue(attempt, error);
      if (concernsEveryJob(error)) this.#end(error);
      const concernsValue = result.startsWith('"value"') && error instanceof PilgrimageError && !error.retryable && !concernsEveryJob(error);
      return concernsValue && isField(instead) ? this.#storeAlone(attempt, instead) : "accept";
    }
  }

  /** Unlike a result, a spawn cannot be left out, so a job whose spawn is not stored is never accepted. */
  async #storeSpawn(attempt: Attempt, fields: string, gate: Gate | undefined): Promise<Verdict | undefined> {
    try {
      await attempt.output.store(fields, gate);
      return undefined;
    } catch (error) {
      if (attempt.held.loss || hasCode(error, "lock_lost") || !(error instanceof PilgrimageError)) return this.#verdictAfter(error, attempt);
      this.transport.report(attempt.labelled(error));
      // Only a shutdown ends the retries in an outage.
      if (error.retryable || error.status === 503) return new Snooze();
      return new Reject(`the children cannot be stored: ${error.problem?.detail ?? `a proxy has responded with status ${error.status}`}`);
    }
  }

  #end(error: Error): void {
    this.#fatal ??= error;
    this.#stopping.abort();
  }

  /** The verdict on a job whose handler was interrupted, or whose lock is lost. */
  #verdictAfter(cause: unknown, attempt: Attempt): Retry | Snooze | Reject {
    const { held } = attempt;
    if (cause === this.#shutdown) return new Snooze();
    if (hasCode(cause, "lock_lost")) {
      // A lock that ends early was cancelled, which is no failure.
      if (held.loss === "timeout" || (held.loss !== "cancelled" && held.expiresAt <= performance.now())) this.transport.report(attempt.labelled(cause));
      return new Retry();
    }
    if (concernsEveryJob(cause)) {
      this.#end(cause);
      // The job must outlast any number of restarts of such a worker.
      return new Snooze();
    }
    this.transport.report(attempt.labelled(cause));
    if (!(cause instanceof PilgrimageError)) return new Retry(undefined, { reason: described(cause) });
    const reason = `the progress cannot be stored: ${detailOf(cause)}`;
    return cause.status === 413 || cause.code === "invalid_record" ? new Reject(reason) : new Retry(undefined, { reason });
  }
}

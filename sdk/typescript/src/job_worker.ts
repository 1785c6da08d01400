import { type Completion, type Held, Result, type Verdict } from "./acknowledgements.js";
import { byteLength } from "./bytes.js";
import { AuthError, hasCode, lockLost, PilgrimageError } from "./errors.js";
import { Gate } from "./gate.js";
import { Attempt, type Ending, type RunningJob, STOP_TIMEOUT } from "./job_attempt.js";
import { checkJobs } from "./job_check.js";
import { type JobPolicy, plainPolicy } from "./job_policy.js";
import { stringifyOutput } from "./json.js";
import { described, isFailure, outcomeOf, Reject, Retry, shortened, Snooze, withReason } from "./outcomes.js";
import { stackTrace } from "./stack_trace.js";
import { after, type Duration, milliseconds } from "./time.js";
import { inTraceOf } from "./trace.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";
import { ACQUIRE_WAIT, type JobTerms, Worker, type WorkOptions } from "./worker.js";

/** Calls `run` once. That runs the handler, and rejects after its error has gone to `onError`, or with the reason of the job's signal. */
export type JobHook<T = unknown> = (job: RunningJob<T>, run: () => Promise<unknown>) => unknown;

export interface JobWorkOptions<T = unknown> extends WorkOptions {
  /** How long a handler may run. Then it is told to stop, and its attempt has failed. Default: no limit. */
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

/** How long each worker's handlers can block this thread, one after another and each within its timeout. No renewal leaves meanwhile. */
const busyTimes = new Map<Worker, number>();

const named = (name: string, message: string): Error => Object.assign(new Error(message), { name });

const concernsEveryJob = (error: unknown): error is PilgrimageError =>
  error instanceof AuthError || hasCode(error, "topic_not_found", "limit_reached", "conflict");

/** Callers see it, and the message of a request's error has the node's address. */
const detailOf = (error: unknown): string => (error instanceof PilgrimageError ? (error.problem?.detail ?? error.code) : described(error));

/** How a handler has ended: with the field `value` or `error` of its result as JSON text, or else with a verdict. */
type Outcome = { value: unknown; result: string | Verdict } | { error: unknown; result: Verdict };

const isField = (result: string | Verdict): result is string => typeof result === "string" && result !== "accept";

/** The worker of `jobs.work`. It stores what a handler returns, and stops handlers that may not continue. A job whose handler has succeeded is done, even if nothing can be stored. */
export class JobWorker<T> extends Worker {
  /** A shutdown snoozes what it has acquired, so every acquire can wait. */
  protected readonly drainsFirst = false;
  protected override readonly snoozesLast = true;
  readonly #attempts = new Map<Held, Attempt>();
  readonly #largeResults = new Gate(RESULTS_LENGTH);
  readonly #stopping = new AbortController();
  readonly #shutdown = named("AbortError", "the worker is shutting down");
  #policy = plainPolicy(Infinity);
  #around: JobHook<T> | undefined;
  /** A refusal that every job would meet. It ends the worker, so that no further results are lost. */
  #fatal: PilgrimageError | undefined;

  constructor(
    transport: Transport,
    path: string,
    private readonly handler: (job: RunningJob<T>) => unknown,
    /** Replaces the option `timeout`. */
    private readonly policy?: JobPolicy,
  ) {
    super(transport, path);
  }

  override async run({ timeout = Infinity, grace = GRACE, around, signal, ...options }: JobWorkOptions<T>): Promise<void> {
    if (around !== undefined && typeof around !== "function") throw new TypeError("around must be a function");
    this.#around = around;
    this.#policy = this.policy ?? plainPolicy(milliseconds("timeout", timeout));
    if (this.#policy.longestTimeout === 0) throw new RangeError("timeout must be greater than 0; Infinity turns it off");
    const gracePeriod = milliseconds("grace", grace);
    let cancel: (() => void) | undefined;
    const endGrace = () => {
      for (const attempt of this.#attempts.values()) attempt.interrupt(this.#shutdown, "shutdown");
      // The results of handlers that have returned get a little longer.
      cancel = after(STOP_TIMEOUT, () => this.#attempts.forEach((attempt) => attempt.abort(this.#shutdown)));
    };
    this.#stopping.signal.addEventListener("abort", () => (cancel = after(gracePeriod, endGrace)));
    const stop = () => this.#stopping.abort();
    if (signal?.aborted) stop();
    signal?.addEventListener("abort", stop);
    try {
      busyTimes.set(this, this.#policy.longestTimeout * (options.concurrency ?? 1));
      await super.run({ ...options, signal: this.#stopping.signal });
    } finally {
      busyTimes.delete(this);
      signal?.removeEventListener("abort", stop);
      cancel?.();
    }
    if (this.#fatal) throw this.#fatal;
  }

  protected override async prepare(signal: AbortSignal | undefined): Promise<void> {
    while (!signal?.aborted) {
      try {
        return await checkJobs(this.transport, this.path, signal, this.noteLevel);
      } catch (error) {
        await this.transport.survive(error, signal);
      }
    }
  }

  protected override terms(): JobTerms {
    const timeout = [...busyTimes.values()].reduce((sum, time) => sum + time, DEADLINE_MARGIN);
    return { last_attempts: true, timeout: timeout <= DEADLINE_MAX ? `${timeout}ms` : undefined };
  }

  protected renewalInterval(lock: number): number {
    return Math.min(lock / 3, RENEWAL_INTERVAL_MAX);
  }

  protected onLost(held: Held): void {
    const attempt = this.#attempts.get(held);
    attempt?.interrupt(held.loss === "timeout" ? this.#timeoutError(attempt) : lockLost(`the job ${attempt.id} was cancelled, or its lock was lost`), held.loss);
  }

  protected override onFinished(held: Held): void {
    this.#attempts.delete(held);
  }

  protected async handle(message: wire.Message, held: Held): Promise<Verdict | Result | Completion> {
    // Another handler may have blocked the event loop for so long that this job has gone to another worker, or soon would.
    const lateAfter = held.timeout ? LATE_START : Math.max(LATE_START, held.lock);
    for (let since = held.askedAt; performance.now() - since > lateAfter; ) {
      held.movesDeadline = true;
      since = await this.renewals.check(held);
      if (held.loss || this.#stopping.signal.aborted) return new Snooze();
    }
    held.movesDeadline = false;
    const attempt: Attempt<T> = new Attempt(this.transport, this.path, message, held, this.#policy, this.#stopping.signal, (error) => this.#onProgressFailure(attempt, error));
    this.#attempts.set(held, attempt);
    const cancel = attempt.timeout === Infinity ? undefined : after(attempt.timeout, () => attempt.interrupt(this.#timeoutError(attempt), "timeout"));
    const outcome = await inTraceOf(attempt.job, () => (this.#around ? this.#runHook(attempt, this.#around) : this.#runHandler(attempt)));
    cancel?.();
    const result = outcome.result instanceof Retry && !held.loss ? this.#policy.onFailure(attempt.facts, outcome.result) : outcome.result;
    // The timeout does not cover the storing of the output.
    held.movesDeadline = true;
    if (attempt.hasOutput && !attempt.isInterrupted) return () => this.#afterProgress(attempt, result);
    return isField(result) ? this.#toStore(attempt, result) : result;
  }

  async #runHandler(attempt: Attempt<T>): Promise<Outcome> {
    const ending = await attempt.run(async () => {
      try {
        return attempt.isInterrupted ? undefined : await this.handler(attempt.job);
      } finally {
        // A handler that blocks the event loop ends before its timer can fire, although the node has ended its delivery.
        const { timeout } = attempt.held;
        if (timeout && performance.now() - attempt.startedAt > milliseconds("timeout", timeout)) attempt.interrupt(this.#timeoutError(attempt), "timeout");
      }
    });
    return this.#conclude(attempt, ending);
  }

  async #runHook(attempt: Attempt<T>, around: JobHook<T>): Promise<Outcome> {
    let handling: Promise<Outcome> | undefined;
    let mayRun = true;
    const runOnce = async () => {
      if (!mayRun) throw new Error("around may call run only once, and only before it has ended");
      mayRun = false;
      const outcome = await (handling = this.#runHandler(attempt));
      if ("error" in outcome) throw outcome.error;
      return outcome.value;
    };
    const run = () => {
      const running = runOnce();
      // A failed job must not end a process whose hook does not await it.
      running.catch(() => {});
      return running;
    };
    const ending = await attempt.run(() => around(attempt.job, run));
    mayRun = false;
    const thrown = ending && "error" in ending ? ending : undefined;
    const outcome = await handling;
    if (!outcome) return this.#conclude(attempt, ending && (thrown ?? { error: new Error("around has ended without calling run") }));
    if (!("error" in outcome)) return thrown || attempt.isInterrupted ? this.#conclude(attempt, ending) : outcome;
    if (!thrown || Object.is(thrown.error, outcome.error) || attempt.isInterrupted) return outcome;
    // A hook may choose the verdict on the handler's error, but a failure of its own must not hide that error.
    if (!isFailure(thrown.error)) return { ...outcome, result: this.#verdictOn(thrown.error) };
    this.transport.report(thrown.error);
    return outcome;
  }

  /** Reports a failure in the caller's context, which is that of the job. */
  #conclude({ id, held, isInterrupted }: Attempt, ending: Ending | undefined): Outcome {
    if (!ending) this.transport.report(new Error(`the handler of the job ${id} ignores its signal, and may still be running`));
    if (!ending || isInterrupted) {
      const error: unknown = held.controller.signal.reason;
      return { error, result: this.#verdictAfter(error, held) };
    }
    if ("error" in ending) {
      if (isFailure(ending.error)) this.transport.report(ending.error);
      held.stack = stackTrace(ending.error);
      return { error: ending.error, result: this.#verdictOn(ending.error) };
    }
    try {
      return { value: ending.value, result: `"value":${stringifyOutput(ending.value)}` };
    } catch (error) {
      return { value: ending.value, result: this.#withoutValue(id, error) };
    }
  }

  /** Reports why a job gets no result, and returns what is stored instead. */
  #withoutValue(id: string, cause: unknown): string | "accept" {
    const reason = `the result cannot be stored: ${detailOf(cause)}`;
    this.transport.report(new Error(`the job ${id} has succeeded, but ${reason}`, { cause }));
    return this.level >= RESULT_ERROR_LEVEL ? `"error":${JSON.stringify(shortened(reason))}` : "accept";
  }

  /** A node stores a stack only with a reason. */
  #verdictOn(thrown: unknown): Retry | Snooze | Reject {
    return withReason(outcomeOf(thrown));
  }

  #timeoutError({ timeout }: Attempt): Error {
    return named("TimeoutError", `the job ran longer than its timeout of ${timeout} ms`);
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
      const verdict = this.#verdictAfter(error, attempt.held);
      if (isField(result) && hasCode(error, "lock_lost")) return verdict;
    }
    if (!isField(result)) return result;
    const toStore = this.#toStore(attempt, result);
    return toStore instanceof Result ? toStore : toStore();
  }

  #toStore(attempt: Attempt, result: string): Result | Completion {
    const { id, held } = attempt;
    const bytes = byteLength(result);
    const storeAlone = () => this.#storeAlone(attempt, result, bytes > SHARED_RESULT_BYTES ? this.#largeResults : undefined);
    // What has named no level may be a mock, which expects a request for each result.
    if (bytes > SHARED_RESULT_BYTES || this.level === 0) return storeAlone;
    const entry = `{"token":${JSON.stringify(held.token)},"id":"${id}",${result},"has_progress":${attempt.hasOutput}}`;
    const onLost = () => this.#verdictAfter(lockLost(`the job ${id} has lost its lock, so its result is not stored`), held);
    return new Result(entry, bytes + entry.length - result.length, storeAlone, onLost);
  }

  /** Stores the result, or else why it has none, or else only accepts the job. */
  async #storeAlone(attempt: Attempt, result: string, gate?: Gate): Promise<Verdict | undefined> {
    try {
      await attempt.output.store(result, gate);
      return undefined;
    } catch (error) {
      if (attempt.held.loss || hasCode(error, "lock_lost")) return this.#verdictAfter(error, attempt.held);
      const instead = this.#withoutValue(attempt.id, error);
      if (concernsEveryJob(error)) this.#end(error);
      const concernsValue = result.startsWith('"value"') && error instanceof PilgrimageError && !error.retryable && !concernsEveryJob(error);
      return concernsValue && isField(instead) ? this.#storeAlone(attempt, instead) : "accept";
    }
  }

  #end(error: PilgrimageError): void {
    this.#fatal ??= error;
    this.#stopping.abort();
  }

  /** The verdict on a job whose handler was interrupted, or whose lock is lost. */
  #verdictAfter(cause: unknown, held: Held): Retry | Snooze | Reject {
    if (cause === this.#shutdown) return new Snooze();
    if (hasCode(cause, "lock_lost")) {
      // A lock that ends early was cancelled, which is no failure.
      if (held.loss === "timeout" || (held.loss !== "cancelled" && held.expiresAt <= performance.now())) this.transport.report(cause);
      return new Retry();
    }
    if (concernsEveryJob(cause)) {
      this.#end(cause);
      // The job must outlast any number of restarts of such a worker.
      return new Snooze();
    }
    this.transport.report(cause);
    if (!(cause instanceof PilgrimageError)) return new Retry(undefined, { reason: described(cause) });
    const reason = `the progress cannot be stored: ${detailOf(cause)}`;
    return cause.status === 413 || cause.code === "invalid_record" ? new Reject(reason) : new Retry(undefined, { reason });
  }
}

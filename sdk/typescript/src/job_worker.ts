import { type Completion, type Held, Result, type Verdict } from "./acknowledgements.js";
import { byteLength } from "./bytes.js";
import { AuthError, hasCode, lockLost, PilgrimageError } from "./errors.js";
import { checkJobs } from "./job_check.js";
import { jobId } from "./job_info.js";
import { JobOutput, wellFormed } from "./job_output.js";
import { stringify } from "./json.js";
import { described, isFailure, outcomeOf, Reject, Retry, Snooze } from "./outcomes.js";
import { withSignal } from "./signals.js";
import { after, type Duration, milliseconds } from "./time.js";
import { inTraceOf } from "./trace.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";
import { type AcquiredMessage, acquiredMessage, Worker, type WorkOptions } from "./worker.js";

export interface JobWorkOptions extends WorkOptions {
  /** How long a handler may run. Then it is told to stop, and its attempt has failed. Default: no limit. */
  timeout?: Duration | undefined;
  /** How long running handlers may continue at a shutdown. Then they are told to stop, and their jobs are snoozed. Default: 20 s. */
  grace?: Duration | undefined;
  /** Begins the shutdown. `client.close()` does so too. */
  signal?: AbortSignal | undefined;
}

export interface RunningJob<T = unknown> extends AcquiredMessage<T> {
  id: string;
  /** Aborts if the job is cancelled, loses its lock, or outlasts `timeout` or `grace`. What the handler then returns or throws is ignored. */
  signal: AbortSignal;
  /** Reports a JSON value. It waits while 1 MiB is not stored yet, and rejects once `signal` has aborted. */
  progress(value: unknown): Promise<void>;
}

/** Kubernetes kills a process after 30 seconds. */
const GRACE = 20_000;
/** A worker learns of a cancellation when it renews the lock. */
const RENEWAL_INTERVAL_MAX = 2000;
/** How long a handler that was told to stop may clean up. Nothing can end it, so the worker then goes on without it. */
const STOP_TIMEOUT = 2000;
/** A larger result gets a request of its own, which may be compressed. */
const SHARED_RESULT_BYTES = 32 << 10;

const named = (name: string, message: string): Error => Object.assign(new Error(message), { name });

type Ending = { value: unknown } | { error: unknown };

/** One delivery of a job, until it has a result or a verdict. */
class Attempt {
  isInterrupted = false;
  /** Set while the handler runs. */
  #onInterrupt: (() => void) | undefined;
  #output: JobOutput | undefined;
  #aborted: { reason: unknown } | undefined;

  constructor(
    private readonly transport: Transport,
    private readonly queuePath: string,
    readonly id: string,
    readonly held: Held,
  ) {}

  /** Created on first use, because most jobs need no request of their own. */
  get output(): JobOutput {
    if (!this.#output) {
      this.#output = new JobOutput(this.transport, `${this.queuePath}/jobs/${this.id}`, this.held.token, (error) => this.interrupt(error));
      if (this.#aborted) this.#output.abort(this.#aborted.reason);
    }
    return this.#output;
  }

  get hasOutput(): boolean {
    return this.#output !== undefined;
  }

  progress(value: unknown): Promise<void> {
    // Closing takes effect at once, so that progress after the handler's end is refused.
    if (!this.#onInterrupt && !this.#output) this.output.close().catch(() => {});
    return this.output.progress(value);
  }

  /** Resolves with nothing if the handler has ignored an interruption. */
  run(handler: () => unknown): Promise<Ending | undefined> {
    return new Promise((resolve) => {
      let cancel: (() => void) | undefined;
      const end = (ending?: Ending) => {
        this.#onInterrupt = undefined;
        cancel?.();
        resolve(ending);
      };
      this.#onInterrupt = () => (cancel ??= after(STOP_TIMEOUT, end));
      try {
        Promise.resolve(handler()).then((value) => end({ value }), (error) => end({ error }));
      } catch (error) {
        end({ error });
      }
    });
  }

  /** Ends the requests of its output, also future ones. */
  abort(reason: unknown): void {
    this.#aborted ??= { reason };
    this.#output?.abort(reason);
  }

  /** Tells the handler to stop, unless it has ended: a job also loses its lock when its own result is stored. */
  interrupt(reason: unknown): void {
    if (!this.#onInterrupt) return;
    this.isInterrupted = true;
    this.#onInterrupt();
    this.abort(reason);
    this.held.controller.abort(reason);
  }
}

/** The worker of `jobs.work`. It stores what a handler returns, and stops handlers that may not continue. */
export class JobWorker<T> extends Worker {
  /** A shutdown snoozes what it has acquired, so every acquire can wait. */
  protected readonly drainsFirst = false;
  readonly #attempts = new Map<Held, Attempt>();
  readonly #stopping = new AbortController();
  readonly #shutdown = named("AbortError", "the worker is shutting down");
  #timeout = Infinity;
  /** A refusal that every job would meet. It ends the worker, which would otherwise turn them all into dead letters. */
  #fatal: PilgrimageError | undefined;

  constructor(
    transport: Transport,
    path: string,
    private readonly handler: (job: RunningJob<T>) => unknown,
  ) {
    super(transport, path);
  }

  override async run({ timeout = Infinity, grace = GRACE, signal, ...options }: JobWorkOptions): Promise<void> {
    this.#timeout = milliseconds("timeout", timeout);
    if (this.#timeout === 0) throw new RangeError("timeout must be greater than 0; Infinity turns it off");
    const gracePeriod = milliseconds("grace", grace);
    let cancel: (() => void) | undefined;
    const endGrace = () => {
      for (const attempt of this.#attempts.values()) attempt.interrupt(this.#shutdown);
      // The results of handlers that have returned get a little longer.
      cancel = after(STOP_TIMEOUT, () => this.#attempts.forEach((attempt) => attempt.abort(this.#shutdown)));
    };
    this.#stopping.signal.addEventListener("abort", () => (cancel = after(gracePeriod, endGrace)));
    const stop = () => this.#stopping.abort();
    if (signal?.aborted) stop();
    signal?.addEventListener("abort", stop);
    try {
      await super.run({ ...options, signal: this.#stopping.signal });
    } finally {
      signal?.removeEventListener("abort", stop);
      cancel?.();
    }
    if (this.#fatal) throw this.#fatal;
  }

  protected override async prepare(signal: AbortSignal | undefined): Promise<void> {
    while (!signal?.aborted) {
      try {
        return await checkJobs(this.transport, this.path, signal);
      } catch (error) {
        await this.transport.survive(error, signal);
      }
    }
  }

  protected renewalInterval(lock: number): number {
    return Math.min(lock / 3, RENEWAL_INTERVAL_MAX);
  }

  protected async turnAway(messages: wire.Message[]): Promise<Verdict[]> {
    return messages.map(() => new Snooze());
  }

  protected onLost(held: Held): void {
    const attempt = this.#attempts.get(held);
    attempt?.interrupt(lockLost(`the job ${attempt.id} was cancelled, or its lock was lost`));
  }

  protected override onFinished(held: Held): void {
    this.#attempts.delete(held);
  }

  protected async handle(message: wire.Message, held: Held): Promise<Verdict | Result | Completion> {
    const id = jobId(message.topic, message);
    const attempt = new Attempt(this.transport, this.path, id, held);
    this.#attempts.set(held, attempt);
    const timeOut = () => attempt.interrupt(named("TimeoutError", `the job ran longer than its timeout of ${this.#timeout} ms`));
    const cancel = this.#timeout === Infinity ? undefined : after(this.#timeout, timeOut);
    const ending = await attempt.run(() => {
      const job: RunningJob<T> = withSignal(Object.assign(acquiredMessage<T>(message), { id, progress: (value: unknown) => attempt.progress(value) }), held.controller);
      return inTraceOf(job, () => this.handler(job));
    });
    cancel?.();
    if (!ending) this.transport.report(new Error(`the handler of the job ${id} ignores its signal, and may still be running`));
    if (!ending || attempt.isInterrupted) return this.#verdictAfter(held.controller.signal.reason, held);
    const result = this.#resultOf(ending);
    if (attempt.hasOutput) return () => this.#afterProgress(attempt, result);
    return typeof result === "string" ? this.#toStore(attempt, result) : result;
  }

  /** Progress is stored before the job ends. */
  async #afterProgress(attempt: Attempt, result: string | Retry | Snooze | Reject): Promise<Verdict | Result | undefined> {
    try {
      await attempt.output.close();
    } catch (error) {
      const verdict = this.#verdictAfter(error, attempt.held);
      return typeof result === "string" ? verdict : result;
    }
    if (typeof result !== "string") return result;
    const toStore = this.#toStore(attempt, result);
    return toStore instanceof Result ? toStore : toStore();
  }

  #toStore(attempt: Attempt, result: string): Result | Completion {
    const { id, held } = attempt;
    const storeAlone = () => attempt.output.store(result).then(() => undefined, (error) => this.#verdictAfter(error, held));
    const bytes = byteLength(result);
    if (bytes > SHARED_RESULT_BYTES) return storeAlone;
    const entry = `{"token":${JSON.stringify(held.token)},"id":"${id}","value":${result},"has_progress":${attempt.hasOutput}}`;
    const onLost = () => this.#verdictAfter(lockLost(`the job ${id} has lost its lock, so its result is not stored`), held);
    return new Result(entry, bytes + entry.length - result.length, storeAlone, onLost);
  }

  /** The result as JSON text, or else the verdict. */
  #resultOf(ending: Ending): string | Retry | Snooze | Reject {
    if ("error" in ending) {
      if (isFailure(ending.error)) this.transport.report(ending.error);
      return outcomeOf(ending.error);
    }
    try {
      return wellFormed(stringify(ending.value ?? null));
    } catch (error) {
      this.transport.report(error);
      return new Reject(`the result cannot be stored: ${described(error)}`);
    }
  }

  /** The verdict on a job whose handler was interrupted, or whose output was not stored. */
  #verdictAfter(cause: unknown, held: Held): Verdict {
    if (cause === this.#shutdown) return new Snooze();
    if (hasCode(cause, "lock_lost")) {
      // A lock that ends early was cancelled, which is no failure.
      if (held.expiresAt <= performance.now()) this.transport.report(cause);
      return new Retry();
    }
    if (cause instanceof AuthError || hasCode(cause, "topic_not_found", "conflict", "route_not_found")) {
      this.#fatal ??= cause;
      this.#stopping.abort();
      // The job must outlast any number of restarts of such a worker. A cluster below level 8 cannot snooze it.
      if (cause.code !== "conflict" && cause.code !== "route_not_found") return new Snooze();
    } else this.transport.report(cause);
    if (!(cause instanceof PilgrimageError)) return new Retry(undefined, { reason: described(cause) });
    // Callers see the reason, and the error's own message has the node's address.
    const reason = `the progress or result cannot be stored: ${cause.problem?.detail ?? cause.code}`;
    return cause.status === 413 || cause.code === "invalid_record" ? new Reject(reason) : new Retry(undefined, { reason });
  }
}

import { AuthError, hasCode, lockLost, PilgrimageError } from "./errors.js";
import { checkJobs } from "./job_check.js";
import { jobId } from "./job_info.js";
import { JobOutput } from "./job_output.js";
import { stringify } from "./json.js";
import { described, isFailure, outcomeOf, Reject, Retry, Snooze } from "./outcomes.js";
import { after, type Duration, milliseconds } from "./time.js";
import { inTraceOf } from "./trace.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";
import { ACQUIRE_WAIT, type AcquiredMessage, acquiredMessage, type Completion, type Held, type Verdict, Worker, type WorkOptions } from "./worker.js";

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

const named = (name: string, message: string): Error => Object.assign(new Error(message), { name });

type Ending = { value: unknown } | { error: unknown };

/** One delivery of a job, until it has a result or a verdict. */
class Attempt {
  /** Set while the handler runs. */
  #onInterrupt: (() => void) | undefined;

  constructor(
    readonly id: string,
    readonly held: Held,
    readonly output: JobOutput,
  ) {}

  /** Returns nothing if the handler has ignored an interruption. */
  async run(handler: () => Promise<unknown>): Promise<Ending | undefined> {
    let cancel: (() => void) | undefined;
    const ending = await new Promise<Ending | undefined>((resolve) => {
      this.#onInterrupt = () => (cancel ??= after(STOP_TIMEOUT, () => resolve(undefined)));
      handler().then((value) => resolve({ value }), (error) => resolve({ error }));
    });
    this.#onInterrupt = undefined;
    cancel?.();
    return ending;
  }

  /** Tells the handler to stop, unless it has ended: a job also loses its lock when its own result is stored. */
  interrupt(reason: unknown): void {
    if (!this.#onInterrupt) return;
    this.#onInterrupt();
    this.output.abort(reason);
    this.held.controller.abort(reason);
  }
}

/** The worker of `jobs.work`. It stores what a handler returns, and stops handlers that may not continue. */
export class JobWorker<T> extends Worker {
  /** A shutdown snoozes what it has acquired, so every acquire can wait. */
  protected readonly backlogWait = ACQUIRE_WAIT;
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
      cancel = after(STOP_TIMEOUT, () => this.#attempts.forEach(({ output }) => output.abort(this.#shutdown)));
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

  protected async handle(message: wire.Message, held: Held): Promise<Completion> {
    const id = jobId(message.topic, message);
    const output = new JobOutput(this.transport, `${this.path}/jobs/${id}`, held.token, (error) => attempt.interrupt(error));
    const attempt: Attempt = new Attempt(id, held, output);
    this.#attempts.set(held, attempt);
    const timeOut = () => attempt.interrupt(named("TimeoutError", `the job ran longer than its timeout of ${this.#timeout} ms`));
    const cancel = this.#timeout === Infinity ? undefined : after(this.#timeout, timeOut);
    const ending = await attempt.run(async () => {
      const job: RunningJob<T> = { ...acquiredMessage<T>(message), id, signal: held.controller.signal, progress: (value) => output.progress(value) };
      return inTraceOf(job, () => this.handler(job));
    });
    cancel?.();
    if (!ending) this.transport.report(new Error(`the handler of the job ${id} ignores its signal, and may still be running`));
    return () => this.#complete(attempt, ending).finally(() => this.#attempts.delete(held));
  }

  async #complete(attempt: Attempt, ending: Ending | undefined): Promise<Verdict | undefined> {
    const { held, output } = attempt;
    const { signal } = held.controller;
    if (!ending || signal.aborted) return this.#verdictAfter(signal.reason, held);
    const result = this.#resultOf(ending);
    try {
      await output.close();
      if (typeof result !== "string") return result;
      await output.store(result);
      return undefined;
    } catch (error) {
      const verdict = this.#verdictAfter(error, held);
      return typeof result === "string" ? verdict : result;
    }
  }

  /** The result as JSON text, or else the verdict. */
  #resultOf(ending: Ending): string | Retry | Snooze | Reject {
    if ("error" in ending) {
      if (isFailure(ending.error)) this.transport.report(ending.error);
      return outcomeOf(ending.error);
    }
    try {
      return stringify(ending.value ?? null);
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

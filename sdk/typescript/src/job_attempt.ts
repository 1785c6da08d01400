// One delivery of a job, until it has a result or a verdict.

import type { Held } from "./acknowledgements.js";
import { jobId } from "./job_info.js";
import { JobOutput } from "./job_output.js";
import type { JobFacts, JobPolicy } from "./job_policy.js";
import { withSignal } from "./signals.js";
import { after } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";
import { type AcquiredMessage, acquiredMessage } from "./worker.js";

export type StopReason = "cancelled" | "timeout" | "shutdown" | "lock_lost";

export interface RunningJob<T = unknown> extends AcquiredMessage<T> {
  id: string;
  /** Aborts if the job is cancelled, loses its lock, or outlasts `timeout` or `grace`. What the handler then returns or throws is ignored. */
  signal: AbortSignal;
  /** Why `signal` has aborted, unless its progress was refused. */
  stopReason?: StopReason | undefined;
  /** Whether the job is dead if this attempt fails. */
  isLastAttempt?: boolean | undefined;
  /** How many earlier attempts have failed. Unlike `attempt`, it leaves out snoozes and deploys. Always 0 below cluster level 10. */
  failures?: number | undefined;
  /** The name of its task, which is its header `task`. */
  task?: string | undefined;
  /** Reports a value of the types that a result can have. It waits while 1 MiB is not stored yet, and rejects once `signal` has aborted. */
  progress(value: unknown): Promise<void>;
}

/** How long a handler that was told to stop may clean up. Nothing can end it, so the worker then goes on without it. */
export const STOP_TIMEOUT = 2000;

export type Ending = { value: unknown } | { error: unknown };

export class Attempt<T = unknown> {
  readonly job: RunningJob<T>;
  readonly id: string;
  readonly facts: JobFacts;
  readonly timeout: number;
  readonly startedAt = performance.now();
  isInterrupted = false;
  /** Each ends the wait for code that is running: the handler, or the hook around it. */
  readonly #running = new Set<() => void>();
  #cancelStop: (() => void) | undefined;
  #output: JobOutput | undefined;
  #aborted: { reason: unknown } | undefined;

  constructor(
    private readonly transport: Transport,
    private readonly queuePath: string,
    message: wire.Message,
    readonly held: Held,
    policy: JobPolicy,
    private readonly stopping: AbortSignal,
    private readonly onProgressFailure: (error: unknown) => Promise<void>,
  ) {
    this.id = jobId(message.topic, message);
    const acquired = acquiredMessage<T>(message);
    const { task } = acquired.headers;
    this.facts = { task: typeof task === "string" ? task : undefined, failures: held.failures };
    this.timeout = policy.timeout(this.facts);
    const own = { id: this.id, isLastAttempt: held.isLastAttempt || policy.isLastAttempt(this.facts), progress: (value: unknown) => this.#progress(value) };
    this.job = withSignal(Object.assign(acquired, own, this.facts), held.controller);
  }

  /** Created on first use, because most jobs need no request of their own. */
  get output(): JobOutput {
    if (!this.#output) {
      this.#output = new JobOutput(this.transport, `${this.queuePath}/jobs/${this.id}`, this.held, this.stopping, this.onProgressFailure);
      if (this.#aborted) this.#output.abort(this.#aborted.reason);
    }
    return this.#output;
  }

  get hasOutput(): boolean {
    return this.#output !== undefined;
  }

  #progress(value: unknown): Promise<void> {
    // Closing takes effect at once, so that progress after the handler's end is refused.
    if (this.#running.size === 0 && !this.#output) this.output.close().catch(() => {});
    return this.output.progress(value);
  }

  /** Resolves with nothing if the code has ignored an interruption. */
  run(code: () => unknown): Promise<Ending | undefined> {
    return new Promise((resolve) => {
      const end = (ending?: Ending) => {
        this.#running.delete(end);
        if (this.#running.size === 0) this.#cancelStop?.();
        resolve(ending);
      };
      this.#running.add(end);
      try {
        Promise.resolve(code()).then((value) => end({ value }), (error) => end({ error }));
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
  interrupt(error: unknown, reason: StopReason | undefined): void {
    if (this.#running.size === 0 || this.isInterrupted) return;
    this.isInterrupted = true;
    // The handler may have frozen its job, for which an assignment would throw.
    Reflect.set(this.job, "stopReason", reason);
    this.#cancelStop = after(STOP_TIMEOUT, () => this.#running.forEach((end) => end()));
    this.abort(error);
    this.held.controller.abort(error);
  }
}

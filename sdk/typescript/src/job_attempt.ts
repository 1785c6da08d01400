// One delivery of a job, until it has a result or a verdict.

import type { Held } from "./acknowledgements.js";
import type { ChildJob } from "./job_children.js";
import { checkedId, jobId } from "./job_info.js";
import { JobOutput } from "./job_output.js";
import type { JobFacts, JobPolicy } from "./job_policy.js";
import { type Spawn, spawnOf, type SpawnSite } from "./job_spawn.js";
import { stringifyOutput } from "./json.js";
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

/** What a handler of `jobs.work` gets. */
export interface PlainJob<T = unknown> extends RunningJob<T> {
  /**
   * Return its result to end the job with these children, each a JSON value or from `jobs.call`. `then` runs once all have ended in any way,
   * and its result becomes this job's. It throws `Reject` for more than 100,000 children or 10 MiB.
   */
  spawn(children: Iterable<unknown> | AsyncIterable<unknown>, options: { then: unknown }): Promise<Spawn>;
  /** In a `then`, the outcomes of the children, in the order of the spawn. */
  children<Result = unknown, Input = unknown>(): AsyncGenerator<ChildJob<Result, Input>, void>;
}

/** Where a job runs: in a worker, in its child process, or in a test. */
export interface JobSite extends SpawnSite {
  children(parent: string, signal: AbortSignal): AsyncIterable<ChildJob>;
}

/** How long a handler that was told to stop may clean up. The worker then goes on without it, or kills its process. */
export const STOP_TIMEOUT = 2000;

export type Ending = { value: unknown } | { error: unknown };

/** The code that runs for a delivery, and how it is told to stop. A child process has this part of an attempt. */
export abstract class Execution<T = unknown> {
  readonly job: PlainJob<T>;
  readonly id: string;
  readonly facts: JobFacts;
  isInterrupted = false;
  /** The calls of `spawn` that have not failed. */
  spawns = 0;
  /** Set if the handler has ignored an interruption. It resolves when the handler has ended after all. */
  abandoned: Promise<unknown> | undefined;
  /** Each ends the wait for code that is running: the handler, or the hook around it. */
  readonly #running = new Set<() => void>();
  #cancelStop: (() => void) | undefined;

  constructor(
    message: wire.Message,
    failures: number,
    isLastAttempt: (facts: JobFacts) => boolean,
    readonly controller: AbortController,
    private readonly site: JobSite,
  ) {
    this.id = jobId(message.topic, message);
    const acquired = acquiredMessage<T>(message);
    const { task } = acquired.headers;
    this.facts = { task: typeof task === "string" ? task : undefined, failures };
    const own: Pick<PlainJob, "id" | "isLastAttempt" | "progress" | "spawn" | "children"> = {
      id: this.id,
      isLastAttempt: isLastAttempt(this.facts),
      progress: (value) => this.progress(stringifyOutput(value)),
      spawn: (children, options) => this.#spawn(children, options),
      children: <Result, Input>(task?: { name: string }) => this.#children(task) as AsyncGenerator<ChildJob<Result, Input>, void>,
    };
    this.job = withSignal(Object.assign(acquired, own, this.facts), controller);
  }

  #spawn(...[children, options]: Parameters<PlainJob["spawn"]>): Promise<Spawn> {
    this.spawns++;
    const spawn = spawnOf(children, options, this.site);
    spawn.catch(() => this.spawns--);
    return spawn;
  }

  async *#children(task: { name: string } | undefined): AsyncGenerator<ChildJob, void> {
    const { headers } = this.job;
    if (!("job-children" in headers)) throw new TypeError(`the job ${this.id} is not the then of a spawn, so it has no children to read`);
    if (task !== undefined && typeof task?.name !== "string") throw new TypeError("children takes a task, or nothing");
    for await (const child of this.site.children(checkedId(headers["job-parent"] as string), this.controller.signal)) {
      if (!task || (child.task ?? task.name) === task.name) yield child;
    }
  }

  /** Reports a value, which is JSON text. */
  abstract progress(text: string): Promise<void>;

  /** Makes the calls of `progress` reject. */
  abstract abort(reason: unknown): void;

  /** Adds `task` and `jobId` to an error of a task's job. Unlike a wrapper, they leave its class and message as they are. */
  labelled(error: unknown): unknown {
    const { task } = this.facts;
    if (task === undefined || !(error instanceof Error)) return error;
    for (const [name, value] of Object.entries({ task, jobId: this.id })) if (!(name in error)) Reflect.set(error, name, value);
    return error;
  }

  protected get isRunning(): boolean {
    return this.#running.size > 0;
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

  /** Tells the handler to stop, unless it has ended: a job also loses its lock when its own result is stored. */
  interrupt(error: unknown, reason: StopReason | undefined): void {
    if (!this.isRunning || this.isInterrupted) return;
    this.isInterrupted = true;
    // The handler may have frozen its job, for which an assignment would throw.
    Reflect.set(this.job, "stopReason", reason);
    this.#cancelStop = after(STOP_TIMEOUT, () => this.#running.forEach((end) => end()));
    this.abort(error);
    this.controller.abort(error);
  }
}

export class Attempt<T = unknown> extends Execution<T> {
  readonly timeout: number;
  readonly startedAt = performance.now();
  /** Passes an interruption on to the process that runs the handler. */
  onInterrupt: ((error: unknown, reason: StopReason | undefined) => void) | undefined;
  #output: JobOutput | undefined;
  #aborted: { reason: unknown } | undefined;

  constructor(
    private readonly transport: Transport,
    private readonly queuePath: string,
    readonly message: wire.Message,
    readonly held: Held,
    policy: JobPolicy,
    site: JobSite,
    private readonly stopping: AbortSignal,
    private readonly onProgressFailure: (error: unknown) => Promise<void>,
  ) {
    super(message, held.failures, (facts) => held.isLastAttempt || policy.isLastAttempt(facts), held.controller, site);
    this.timeout = policy.timeout(this.facts);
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

  progress(text: string): Promise<void> {
    // Closing takes effect at once, so that progress after the handler's end is refused.
    if (!this.isRunning && !this.#output) this.output.close().catch(() => {});
    return this.output.progress(text);
  }

  /** Ends the requests of its output, also future ones. */
  abort(reason: unknown): void {
    this.#aborted ??= { reason };
    this.#output?.abort(reason);
  }

  override interrupt(error: unknown, reason: StopReason | undefined): void {
    if (this.isRunning && !this.isInterrupted) this.onInterrupt?.(error, reason);
    super.interrupt(error, reason);
  }
}

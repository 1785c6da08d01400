// The child processes of one queue. Jobs that are taken ahead wait here and not in a child, so any child can take them, and they can go back.

import type { JobProcesses } from "../job_processes.js";
import { after, settlesWithin, sleep } from "../time.js";
import { ChildHandle } from "./child_handle.js";
import { log } from "./log.js";
import { UsageError } from "./options.js";
import { Pace } from "./pace.js";
import type { ChildTerms } from "./protocol.js";

/** Jobs go back if one has waited so long for a process, because another worker may be idle. */
const WAIT_MAX = 100;
const RESTART_BACKOFF = 1000;
/** How long a child on trial must last without a job. */
const TRIAL = 2000;

const brokenApp = (what: string): UsageError => new UsageError(`a child process ${what}; each child imports the app's file again, so that file must not start a server`);

export class Pool implements JobProcesses {
  /** Every child that has not ended. */
  readonly #all = new Set<ChildHandle>();
  /** Those that take jobs, with how many more each may finish. */
  readonly #serving = new Map<ChildHandle, number>();
  readonly #idle = new Set<ChildHandle>();
  readonly #waiting: Array<{ since: number; resolve: (child: ChildHandle | undefined) => void }> = [];
  readonly #pace = new Pace();
  readonly #closed = new AbortController();
  #cancelCheck: (() => void) | undefined;
  #stopping: AbortSignal | undefined;
  #onChange = () => {};
  #onBroken: ((error: Error) => void) | undefined;

  constructor(
    private readonly terms: ChildTerms,
    private readonly size: number,
    private readonly maxJobs: number,
  ) {}

  async start(stopping: AbortSignal, onChange: () => void, onBroken: (error: Error) => void): Promise<void> {
    if (stopping.aborted) return;
    this.#stopping = stopping;
    this.#onBroken = onBroken;
    const children = Array.from({ length: this.size }, () => this.#spawn());
    stopping.addEventListener("abort", () => {
      this.#giveBack();
      for (const child of this.#all) if (!this.#serving.has(child)) child.end();
      this.#onChange();
    });
    for (const child of children) {
      if (!(await child.ready) && !stopping.aborted) throw brokenApp(`${await child.ended} while it loaded the app`);
    }
    this.#onChange = onChange;
  }

  capacity(): number {
    let left = 0;
    for (const jobs of this.#serving.values()) left += jobs;
    return Math.min(this.#serving.size + this.#ahead(), left);
  }

  isStocked(isAcquiring: boolean): boolean {
    return this.#waiting.length > (isAcquiring ? 0 : this.#ahead() / 2);
  }

  take(): Promise<ChildHandle | undefined> {
    return new Promise((resolve) => {
      if (this.#stopping?.aborted) return resolve(undefined);
      this.#waiting.push({ since: performance.now(), resolve });
      const [child] = this.#idle;
      if (child) this.#offer(child);
      else this.#cancelCheck ??= after(WAIT_MAX, () => this.#check());
    });
  }

  async close(): Promise<void> {
    this.#closed.abort();
    this.#cancelCheck?.();
    for (const child of this.#all) child.end();
    await Promise.all([...this.#all].map((child) => child.ended));
  }

  #ahead(): number {
    return this.#pace.ahead(this.#serving.size, performance.now());
  }

  #check(): void {
    const waited = performance.now() - (this.#waiting[0]?.since ?? NaN);
    this.#cancelCheck = waited < WAIT_MAX ? after(WAIT_MAX - waited, () => this.#check()) : undefined;
    if (waited >= WAIT_MAX) this.#giveBack();
  }

  #giveBack(): void {
    this.#pace.onStall();
    for (const { resolve } of this.#waiting.splice(0)) resolve(undefined);
  }

  #offer(child: ChildHandle): void {
    const next = this.#waiting.shift();
    if (!next) return void this.#idle.add(child);
    this.#idle.delete(child);
    next.resolve(child);
  }

  #spawn(isOnTrial = false): ChildHandle {
    const child: ChildHandle = new ChildHandle(this.terms, isOnTrial, (duration) => this.#onFree(child, duration));
    this.#all.add(child);
    void child.ended.then(() => this.#all.delete(child));
    void this.#supervise(child);
    return child;
  }

  async #supervise(child: ChildHandle): Promise<void> {
    const isReady = (await child.ready) && !(child.isOnTrial && (await settlesWithin(child.ended, TRIAL)));
    if (isReady) {
      this.#serving.set(child, this.maxJobs);
      this.#offer(child);
      this.#onChange();
    }
    const how = await child.ended;
    this.#idle.delete(child);
    const isRetired = isReady && !this.#serving.delete(child);
    if (isRetired || this.#isEnding()) return;
    if (child.isOnTrial && !isReady && child.isEndedByApp) return this.#onBroken?.(brokenApp(`${how} before its first job`));
    // A job's failure says how its process has ended.
    if (!child.isBusy) {
      log(`a child process without a job ${how}`);
      await sleep(RESTART_BACKOFF, this.#closed.signal);
    }
    if (!this.#isEnding()) this.#spawn(child.isEndedByApp);
  }

  #onFree(child: ChildHandle, duration: number): void {
    this.#pace.onEnd(duration, performance.now());
    const left = this.#serving.get(child)! - 1;
    if (left > 0) {
      this.#serving.set(child, left);
      return this.#offer(child);
    }
    this.#serving.delete(child);
    child.end();
    if (!this.#isEnding()) this.#spawn();
  }

  #isEnding(): boolean {
    return this.#closed.signal.aborted || this.#stopping!.aborted;
  }
}

// Keeps the locks of a task worker while a handler blocks its event loop. A thread finds them in shared memory, so a job costs no message.

import { ACKNOWLEDGEMENTS_MAX, type Held } from "./acknowledgements.js";
import { IN_WORKERD } from "./host.js";
import { builtinLoader, type Thread } from "./node_builtins.js";
import { LENGTH, LIMIT, PROGRAM, type Slot, STARTING, STEPS, TICK, TURNS } from "./standby_thread.js";
import { every } from "./time.js";
import type { Transport } from "./transport.js";

/** The names of a queue and a topic fit, with room to spare. */
const SLOT_BYTES = 1024;
const SLOTS_PER_PAGE = 32;
/** How long locks are kept if no handler runs, so that other code blocks the event loop. */
const IDLE_LIMIT = 60_000;
/** The thread cannot call a `token` function, so it gets a new token this often. */
const ACCESS_INTERVAL = 2000;

const ticks = (time: number): number => Math.min(Math.ceil(time / TICK), 2 ** 31 - 1);

export class Standby {
  readonly #encoder = new TextEncoder();
  readonly #pulse = new Int32Array(new SharedArrayBuffer(12));
  readonly #free: Slot[] = [];
  readonly #jobs = new Map<Held, { slot: Slot; excused: number }>();
  readonly #thread: Thread;
  readonly #timers: Array<() => void> = [];

  /** Returns nothing on a host without threads, or if requests must pass through the program's own `fetch`. */
  static async start(transport: Transport, endsProcess: boolean): Promise<Standby | undefined> {
    if (IN_WORKERD || !builtinLoader() || transport.hasOwnFetch) return undefined;
    const report = (cause: unknown) => transport.report(new Error("the standby thread has failed, so no lock is renewed while the event loop is blocked", { cause }));
    try {
      const standby = new Standby(endsProcess, report);
      // The worker's own requests report the errors of a `token` function.
      const shareAccess = () => transport.access().then((access) => standby.#thread.postMessage(access), () => {});
      standby.#timers.push(every(TICK, () => Atomics.add(standby.#pulse, TURNS, 1)), every(ACCESS_INTERVAL, shareAccess));
      await shareAccess();
      return standby;
    } catch (error) {
      return void report(error);
    }
  }

  private constructor(endsProcess: boolean, onError: (error: unknown) => void) {
    const load = builtinLoader()!;
    const workerData = { pulse: this.#pulse, endsProcess, batchMax: ACKNOWLEDGEMENTS_MAX, idleLimit: ticks(IDLE_LIMIT) };
    // The program's loaders and instrumentations must not start again in the thread.
    const env = { ...load("node:process").env, NODE_OPTIONS: "" };
    this.#thread = new (load("node:worker_threads").Worker)(PROGRAM, { eval: true, execArgv: [], env, workerData }).on("error", onError);
    this.#thread.unref();
  }

  hold(path: string, held: Held): void {
    const slot = this.#free.pop() ?? this.#addPage();
    this.#jobs.set(held, { slot, excused: 0 });
    slot.cells[LIMIT] = 0;
    Atomics.store(slot.cells, LENGTH, this.#encoder.encodeInto(`${path} ${held.token} ${held.lock} ${held.timeout ?? ""}`, slot.text).written);
  }

  /** `limit` is how long the job's handler may block the event loop. */
  onBegin(held: Held, limit: number): void {
    const job = this.#jobs.get(held)!;
    job.slot.cells[LIMIT] = ticks(limit);
    job.excused = 0;
  }

  /** Calls a handler. Only until its first `await` is it known to be the one that blocks. */
  call(held: Held, handler: () => unknown): unknown {
    const [own, calledAt] = [this.#jobs.get(held), performance.now()];
    this.#step(own?.slot.cells[LIMIT]);
    try {
      return handler();
    } finally {
      this.#step();
      const took = performance.now() - calledAt;
      if (took > TICK) for (const job of this.#jobs.values()) if (job !== own) job.excused += took;
    }
  }

  /** The time that other handlers are known to have taken from this one. */
  excused(held: Held): number {
    return this.#jobs.get(held)?.excused ?? 0;
  }

  onEnd(held: Held): void {
    const job = this.#jobs.get(held);
    if (job) job.slot.cells[LIMIT] = 0;
    this.#step();
  }

  release(held: Held): void {
    const job = this.#jobs.get(held);
    if (!job) return;
    this.#jobs.delete(held);
    Atomics.store(job.slot.cells, LENGTH, 0);
    this.#step();
    this.#free.push(job.slot);
  }

  close(): void {
    for (const stop of this.#timers) stop();
    void this.#thread.terminate();
  }

  #step(startingLimit = 0): void {
    Atomics.add(this.#pulse, STEPS, 1);
    Atomics.store(this.#pulse, STARTING, startingLimit);
  }

  #addPage(): Slot {
    const page = new SharedArrayBuffer(SLOTS_PER_PAGE * SLOT_BYTES);
    for (let at = 0; at < page.byteLength; at += SLOT_BYTES) this.#free.push({ cells: new Int32Array(page, at, 2), text: new Uint8Array(page, at + 8, SLOT_BYTES - 8) });
    this.#thread.postMessage(this.#free);
    return this.#free.pop()!;
  }
}

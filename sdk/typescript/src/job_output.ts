// Sends the progress of one attempt in batches, and then its result.

import type { Held } from "./acknowledgements.js";
import { byteLength, randomId } from "./bytes.js";
import { PilgrimageError } from "./errors.js";
import type { Gate } from "./gate.js";
import { isSpawn } from "./job_spawn.js";
import { Condition, sleep } from "./time.js";
import type { Call, Transport } from "./transport.js";

const BUFFER_BYTES = 1 << 20;
/** Well below what a node takes in a request. A larger value is sent alone. */
const BATCH_BYTES = 256 << 10;
const BATCH_VALUES = 1000;
/** The pause after a batch, so that a stream of words does not cost a write for each. */
const LINGER = 50;
/** How long a handler that awaits only its progress can keep requests and renewals from running. */
const YIELD_INTERVAL = 20;
/** How long a result that a busy node has refused keeps its turn, because the next one would be refused too. */
const OVERLOAD_PAUSE = 500;
const OFFLINE_BACKOFF = 1000;

export const lateProgress = (): Error => new Error("the job's handler has ended, so the job takes no more progress");

interface Batch {
  values: string[];
  bytes: number;
}

/** One request is in flight at a time, so retries cannot reorder the values. */
export class JobOutput {
  /** Those that are not sent yet, oldest first. */
  readonly #batches: Batch[] = [];
  readonly #drained = new Condition();
  readonly #due = new Condition();
  readonly #aborted = new AbortController();
  /** Includes the batch in flight. */
  #bytes = 0;
  #sending: Promise<void> | undefined;
  #isClosed = false;
  /** Why progress was not stored after the handler's end. The result can still follow. */
  #lateFailure: { error: unknown } | undefined;
  #yieldedAt = performance.now();

  constructor(
    private readonly transport: Transport,
    private readonly path: string,
    private readonly held: Held,
    /** Aborts when the worker's shutdown begins. */
    private readonly stopping: AbortSignal,
    /** Called if progress cannot be stored, and awaited before any call rejects. */
    private readonly onFailure: (error: unknown) => Promise<void>,
  ) {}

  /** Buffers the JSON text of a value at once, so that calls keep their order even if they are not awaited. */
  progress(text: string): Promise<void> {
    const room = this.#add(text);
    // A cancellation must not end a process whose handler does not await its progress.
    room.catch(() => {});
    return room;
  }

  /** Stores the buffered progress, and takes no more. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#due.notify();
    await this.#sending;
    if (this.#lateFailure) throw this.#lateFailure.error;
    this.#aborted.signal.throwIfAborted();
  }

  /** Stores the result or the spawn, whose fields are JSON text, and so accepts the job. A retry is safe, because it has the same bytes. */
  async store(result: string, gate: Gate | undefined): Promise<void> {
    const { signal } = this.#aborted;
    const paced: NonNullable<Call["inTurn"]> = async (attempt) => {
      const reply = await attempt();
      if (reply.status === 429) await sleep(OVERLOAD_PAUSE, signal);
      return reply;
    };
    await this.#post(isSpawn(result) ? "spawn" : "result", result, gate && { inTurn: (attempt) => gate.pass(() => paced(attempt), signal, result.length) });
  }

  /** Ends the requests. All calls then reject with `reason`. */
  abort(reason: unknown): void {
    this.#aborted.abort(reason);
    this.#drained.notify();
    this.#due.notify();
  }

  async #add(text: string): Promise<void> {
    const { signal } = this.#aborted;
    signal.throwIfAborted();
    if (this.#isClosed) throw lateProgress();
    const bytes = byteLength(text) + 1;
    let batch = this.#batches.at(-1);
    if (!batch || batch.bytes + bytes > BATCH_BYTES || batch.values.length === BATCH_VALUES) this.#batches.push((batch = { values: [], bytes: 0 }));
    batch.values.push(text);
    batch.bytes += bytes;
    this.#bytes += bytes;
    if (this.#isDue()) this.#due.notify();
    this.#sending ??= this.#send();
    if (this.#yieldedAt + YIELD_INTERVAL < performance.now()) {
      await sleep(0);
      this.#yieldedAt = performance.now();
    }
    await this.#drained.until(() => this.#bytes <= BUFFER_BYTES || signal.aborted);
    signal.throwIfAborted();
  }

  #isDue(): boolean {
    return this.#isClosed || this.#batches.length > 1 || this.#bytes >= BATCH_BYTES;
  }

  async #send(): Promise<void> {
    try {
      for (let batch; (batch = this.#batches.shift()); ) {
        await this.#post("progress", `"values":[${batch.values.join(",")}]`, { headers: { "idempotency-key": randomId() } });
        this.#bytes -= batch.bytes;
        this.#drained.notify();
        if (!this.#isDue()) await this.#due.wait(LINGER);
      }
    } catch (error) {
      if (!this.#aborted.signal.aborted) await this.onFailure(error);
      if (this.#isClosed) {
        this.#lateFailure = { error };
        this.#batches.length = this.#bytes = 0;
        this.#drained.notify();
      } else this.abort(error);
    }
    this.#sending = undefined;
  }

  /** Outlasts `retryFor` until the node reports the lock as lost, because the job would otherwise run again. */
  async #post(action: string, field: string, call?: Call): Promise<unknown> {
    const { signal } = this.#aborted;
    const body = `{"token":${JSON.stringify(this.held.token)},${field}}`;
    for (;;) {
      // A shutdown must end even if `grace` is unlimited.
      const isLast = this.stopping.aborted;
      try {
        return await this.transport.send("POST", `${this.path}/${action}`, { ...call, body, hasRecords: true, signal });
      } catch (error) {
        if (isLast || this.held.loss || signal.aborted) throw error;
        // A partition that is offline can return, and the job's work would be lost.
        if (error instanceof PilgrimageError && error.status === 503 && !error.retryable) {
          this.transport.report(error);
          await sleep(OFFLINE_BACKOFF, signal);
        } else await this.transport.survive(error, signal);
      }
    }
  }
}

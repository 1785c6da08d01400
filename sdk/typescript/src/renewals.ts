import { ACKNOWLEDGEMENTS_MAX, type Held, lossOf, timeoutFor } from "./acknowledgements.js";
import { after } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** Renews a worker's locks, with one timer and one regular request at a time. */
export class Renewals {
  readonly #held = new Set<Held>();
  /** When the timer fires. It is left running when its message is finished, because most are before their first renewal. */
  #dueAt = Infinity;
  #cancel: (() => void) | undefined;
  #sending: Promise<void> | undefined;
  #urgent: { batch: Held[]; sent: Promise<number> } | undefined;
  readonly #stopped = new AbortController();

  constructor(
    private readonly transport: Transport,
    private readonly path: string,
    private readonly interval: (lock: number) => number,
    private readonly onLost: (held: Held) => void,
  ) {}

  add(held: Held): void {
    this.#held.add(held);
    this.#wakeAt(held.renewAt);
  }

  delete(held: Held): void {
    this.#held.delete(held);
  }

  /** Renews a lock at once, to learn whether it holds. Calls that come together share a request, and get the time of its end. */
  check(held: Held): Promise<number> {
    if (!this.#urgent || this.#urgent.batch.length === ACKNOWLEDGEMENTS_MAX) {
      const batch: Held[] = [];
      const sent = Promise.resolve().then(async () => {
        this.#urgent = undefined;
        await this.#send(batch, performance.now());
        return performance.now();
      });
      this.#urgent = { batch, sent };
    }
    this.#urgent.batch.push(held);
    return this.#urgent.sent;
  }

  /** For a worker that holds nothing any more. */
  async stop(): Promise<void> {
    this.#cancel?.();
    this.#stopped.abort();
    await this.#sending;
  }

  #wakeAt(time: number): void {
    if (time >= this.#dueAt || this.#sending) return;
    this.#cancel?.();
    this.#dueAt = time;
    this.#cancel = after(time - performance.now(), () => {
      this.#dueAt = Infinity;
      this.#sending = this.#renew(Math.max(time, performance.now())).then(() => {
        this.#sending = undefined;
        this.#wakeAt([...this.#held].reduce((first, { renewAt }) => Math.min(first, renewAt), Infinity));
      });
    });
  }

  async #renew(now: number): Promise<void> {
    const batch = [...this.#held].filter(({ renewAt }) => renewAt <= now).sort((a, b) => a.renewAt - b.renewAt).slice(0, ACKNOWLEDGEMENTS_MAX);
    if (batch.length > 0) await this.#send(batch, now);
  }

  async #send(batch: Held[], now: number): Promise<void> {
    const renew = batch.map(({ token, lock, timeout, movesDeadline }) => ({ token, lock: `${lock}ms`, timeout: movesDeadline ? timeout : undefined }));
    const body: wire.AcknowledgeRequest = { renew };
    const { signal } = this.#stopped;
    try {
      const response = await this.transport.json<wire.Acknowledged>("POST", `${this.path}/acknowledge`, { body, timeout: timeoutFor(batch), signal });
      const lost = new Set(response.lost);
      for (const held of batch) {
        if (lost.has(held.token)) {
          // The verdict is still sent, because a cancelled job keeps its place under the queue's limits until then.
          held.renewAt = Infinity;
          held.loss ??= lossOf(held, response);
          // A verdict that has overtaken this request ends the lock too.
          if (this.#held.has(held)) this.onLost(held);
        } else {
          held.renewAt = now + this.interval(held.lock);
          held.expiresAt = now + held.lock;
        }
      }
    } catch (error) {
      if (!signal.aborted) this.transport.report(error);
      for (const held of batch) held.renewAt = performance.now() + this.interval(held.lock);
    }
  }
}

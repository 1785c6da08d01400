import { ACKNOWLEDGEMENTS_MAX, type Held, timeoutFor } from "./acknowledgements.js";
import { after } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** Renews a worker's locks, with one timer and one request at a time. */
export class Renewals {
  readonly #held = new Set<Held>();
  /** When the timer fires. It is left running when its message is finished, because most are before their first renewal. */
  #dueAt = Infinity;
  #cancel: (() => void) | undefined;
  #sending: Promise<void> | undefined;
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
    if (batch.length === 0) return;
    const body: wire.AcknowledgeRequest = { renew: batch.map(({ token, lock }) => ({ token, lock: `${lock}ms` })) };
    const { signal } = this.#stopped;
    try {
      const lost = new Set((await this.transport.json<wire.Acknowledged>("POST", `${this.path}/acknowledge`, { body, timeout: timeoutFor(batch), signal })).lost);
      for (const held of batch) {
        if (lost.has(held.token)) {
          // The verdict is still sent, because a cancelled job keeps its place under the queue's limits until then.
          held.renewAt = Infinity;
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

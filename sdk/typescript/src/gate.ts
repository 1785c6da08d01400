import { PilgrimageError } from "./errors.js";
import { onAbort } from "./signals.js";
import { after } from "./time.js";

/** How much longer a request may wait for its turn, and the error that it then gets. */
export interface WaitLimit {
  timeout(): number;
  error(capacity: number): Error;
}

/** Lets requests pass in turn, while the weights of the open ones add up to less than its capacity. */
export class Gate {
  #open = 0;
  readonly #queued = new Set<{ enter(): void; fail(error: unknown): void }>();

  constructor(private readonly capacity: number) {}

  async pass<T>(request: () => Promise<T>, signal: AbortSignal | undefined, weight = 1, limit?: WaitLimit): Promise<T> {
    if (this.#open < this.capacity) this.#open += weight;
    else await this.#queue(signal, weight, limit);
    try {
      return await request();
    } catch (error) {
      // In an outage, the others must not use up their retries one after another. Those with a limit count their wait themselves.
      if (!limit && error instanceof PilgrimageError && error.retryable) for (const caller of this.#queued) caller.fail(error);
      throw error;
    } finally {
      this.#open -= weight;
      for (const next of this.#queued) {
        if (this.#open >= this.capacity) break;
        next.enter();
      }
    }
  }

  #queue(signal: AbortSignal | undefined, weight: number, limit: WaitLimit | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      let cancel: (() => void) | undefined;
      const leave = () => (this.#queued.delete(caller), unfollow?.(), cancel?.());
      const caller = { enter: () => (leave(), (this.#open += weight), resolve()), fail: (error: unknown) => (leave(), reject(error)) };
      const unfollow = signal && onAbort(signal, () => caller.fail(signal.reason));
      // A timer also counts the time in which the process is frozen, so the limit is asked again.
      const watch = (own: WaitLimit): void => {
        cancel = after(own.timeout(), () => (own.timeout() > 0 ? watch(own) : caller.fail(own.error(this.capacity))));
      };
      if (limit) watch(limit);
      this.#queued.add(caller);
    });
  }
}

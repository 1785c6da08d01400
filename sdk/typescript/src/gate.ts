import { PilgrimageError } from "./errors.js";
import { onAbort } from "./signals.js";

/** Lets requests pass in turn, while the weights of the open ones add up to less than its capacity. */
export class Gate {
  #open = 0;
  readonly #queued = new Set<{ enter(): void; fail(error: unknown): void }>();

  constructor(private readonly capacity: number) {}

  async pass<T>(request: () => Promise<T>, signal: AbortSignal | undefined, weight = 1): Promise<T> {
    if (this.#open < this.capacity) this.#open += weight;
    else await this.#queue(signal, weight);
    try {
      return await request();
    } catch (error) {
      // In an outage, the others must not use up their retries one after another.
      if (error instanceof PilgrimageError && error.retryable) for (const caller of this.#queued) caller.fail(error);
      throw error;
    } finally {
      this.#open -= weight;
      for (const next of this.#queued) {
        if (this.#open >= this.capacity) break;
        next.enter();
      }
    }
  }

  #queue(signal: AbortSignal | undefined, weight: number): Promise<void> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const leave = () => (this.#queued.delete(caller), unfollow?.());
      const caller = { enter: () => (leave(), (this.#open += weight), resolve()), fail: (error: unknown) => (leave(), reject(error)) };
      const unfollow = signal && onAbort(signal, () => caller.fail(signal.reason));
      this.#queued.add(caller);
    });
  }
}

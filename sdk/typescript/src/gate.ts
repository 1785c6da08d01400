import { PilgrimageError } from "./errors.js";
import { onAbort } from "./signals.js";

const OPEN_MAX = 64;

/** Bounds the requests of callers whose waits run out together, which would otherwise need a connection each. */
export class Gate {
  #open = 0;
  readonly #queued = new Set<{ enter(): void; fail(error: unknown): void }>();

  async pass<T>(request: () => Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    if (this.#open < OPEN_MAX) this.#open++;
    else await this.#queue(signal);
    try {
      return await request();
    } catch (error) {
      // In an outage, the others must not use up their retries one after another.
      if (error instanceof PilgrimageError && error.retryable) for (const caller of this.#queued) caller.fail(error);
      throw error;
    } finally {
      const [next] = this.#queued;
      if (next) next.enter();
      else this.#open--;
    }
  }

  #queue(signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const leave = () => (this.#queued.delete(caller), unfollow?.());
      const caller = { enter: () => (leave(), resolve()), fail: (error: unknown) => (leave(), reject(error)) };
      const unfollow = signal && onAbort(signal, () => caller.fail(signal.reason));
      this.#queued.add(caller);
    });
  }
}

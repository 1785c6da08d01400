// The calls for which `close` waits, because their callers may not: publishes, submits and acknowledgements.

import { IN_WORKERD } from "./host.js";
import { settlesWithin } from "./time.js";

export class PendingWrites {
  readonly #writes = new Set<Promise<unknown>>();

  async track<T>(write: Promise<T>): Promise<T> {
    // In workerd, a call belongs to its request, and others cannot await it.
    if (!IN_WORKERD) this.#writes.add(write);
    try {
      return await write;
    } finally {
      this.#writes.delete(write);
    }
  }

  /** Whether those that have begun end within `timeout`. Their errors are for their callers. */
  async endWithin(timeout: number): Promise<boolean> {
    return this.#writes.size === 0 || settlesWithin(Promise.allSettled(this.#writes), timeout);
  }
}

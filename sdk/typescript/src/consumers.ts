// The running workers and group members of a client: how their handlers are called, and how they stop together.

import { IN_WORKERD } from "./host.js";
import { onAbort } from "./signals.js";

interface AsyncStorage {
  run<T>(store: Consumers, action: () => T): T;
  getStore(): Consumers | undefined;
}

type Host = { process?: { getBuiltinModule?(name: string): { AsyncLocalStorage: new () => AsyncStorage } | undefined } };

const hooks = IN_WORKERD ? undefined : (globalThis as Host).process?.getBuiltinModule?.("node:async_hooks");
/** Tells whose handler the current code belongs to, where the host can. */
const caller = hooks && new hooks.AsyncLocalStorage();

const isGenerator = (value: unknown): boolean => /^\[object (Async)?Generator(Function)?]$/.test(Object.prototype.toString.call(value));

/** Each resolves once those consumers have finished their work. */
export interface Stopped {
  withGrace: Promise<unknown>;
  others: Promise<unknown>;
}

export class Consumers {
  readonly #running = new Map<AbortController, { consuming: Promise<void>; hasGrace: boolean }>();

  /** Runs `consume` with a checked form of the handler, and with a signal that `stop` aborts too. One that `hasGrace` limits its own shutdown. */
  async run<Arguments extends unknown[]>(
    handler: (...values: Arguments) => unknown,
    signal: AbortSignal | undefined,
    consume: (handler: (...values: Arguments) => Promise<unknown>, signal: AbortSignal) => Promise<void>,
    hasGrace = false,
  ): Promise<void> {
    if (typeof handler !== "function" || isGenerator(handler)) throw new TypeError("the handler must be a function, and not a generator");
    const checked = async (...values: Arguments): Promise<unknown> => {
      const result = await (caller ? caller.run(this, () => handler(...values)) : handler(...values));
      if (isGenerator(result)) throw new TypeError("the handler returned a generator, whose code has not run");
      return result;
    };
    const controller = new AbortController();
    if (signal?.aborted) controller.abort(signal.reason);
    const unfollow = signal && onAbort(signal, () => controller.abort(signal.reason));
    try {
      const consuming = consume(checked, controller.signal);
      // In workerd, a consumer belongs to its request, and others can neither stop nor await it.
      if (!IN_WORKERD) this.#running.set(controller, { consuming, hasGrace });
      await consuming;
    } finally {
      this.#running.delete(controller);
      unfollow?.();
    }
  }

  /** Stops the running consumers. Returns nothing if none runs. */
  stop(): Stopped | undefined {
    for (const controller of this.#running.keys()) controller.abort();
    const ended = (hasGrace: boolean) => Promise.allSettled([...this.#running.values()].filter((it) => it.hasGrace === hasGrace).map((it) => it.consuming));
    return this.#running.size > 0 ? { withGrace: ended(true), others: ended(false) } : undefined;
  }

  /** A handler that awaited `stop` would wait for itself. */
  mayBeCalledByHandler(): boolean {
    return !caller || caller.getStore() === this;
  }
}

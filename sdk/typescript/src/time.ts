import { typeOf } from "./bytes.js";

/** Milliseconds, or a text such as `"500ms"`, `"90s"` or `"1h30m"`. */
export type Duration = number | string;

const UNITS: Record<string, number> = { ms: 1, s: 1e3, m: 6e4, h: 36e5, d: 864e5, w: 6048e5 };
/** Timers fire at once if their delay is greater. */
const TIMER_MAX = 2 ** 31 - 1;
const STOPWATCH_TICK = 250;

export const isDate = (value: unknown): value is Date => typeOf(value) === "Date";

export function milliseconds(name: string, duration: Duration): number {
  let total = typeof duration === "number" ? duration : NaN;
  if (typeof duration === "string" && duration.trim()) {
    total = 0;
    const rest = duration.replace(/(\d+(?:\.\d+)?) ?(ms|[smhdw])/g, (_, count: string, unit: string) => {
      total += Number(count) * UNITS[unit]!;
      return "";
    });
    if (rest.trim()) total = NaN;
  }
  if (!(total >= 0)) throw new RangeError(`${name} must be milliseconds or a duration such as "90s" or "1h30m", not ${duration}`);
  return Math.ceil(total);
}

/** A duration as the API takes it. */
export function durationText(name: string, duration: Duration | undefined): string | undefined {
  return duration === undefined ? undefined : `${milliseconds(name, duration)}ms`;
}

/** Where a consumer starts, as the API takes it. */
export function startText(start: string | number | Date | undefined): string | undefined {
  return isDate(start) ? start.toISOString() : start?.toString();
}

/** Calls `action` later, unless the returned function is called first. */
export function after(delay: number, action: () => void): () => void {
  const timer = setTimeout(action, Math.min(Math.max(delay, 0), TIMER_MAX));
  return () => clearTimeout(timer);
}

/** Whether a promise that never rejects has resolved in time. */
export function settlesWithin(promise: Promise<unknown>, timeout: number): Promise<boolean> {
  return new Promise((resolve) => {
    const cancel = after(timeout, () => resolve(false));
    void promise.then(cancel).then(() => resolve(true));
  });
}

const RESOLVED = Promise.resolve();
const SETTLING_STEPS = 32;

/** Calls `action` after the code that is ready to run. Fake timers would hold up `queueMicrotask`. */
export function soon(action: () => void): void {
  void RESOLVED.then(action);
}

/** Calls `action` once the callers whose promises were just settled have gone on, unless they are over `SETTLING_STEPS` awaits away. */
export function afterCallers(action: () => void, steps = SETTLING_STEPS): void {
  soon(steps > 0 ? () => afterCallers(action, steps - 1) : action);
}

/** Calls `action` repeatedly, until the returned function is called. */
export function every(interval: number, action: () => void): () => void {
  const timer = setInterval(action, interval);
  return () => clearInterval(timer);
}

/** Measures time, except that in which the process is frozen, as a serverless one is between invocations. */
export class Stopwatch {
  readonly stop = every(STOPWATCH_TICK, () => this.elapsed());
  #last = performance.now();
  #elapsed = 0;

  elapsed(): number {
    const now = performance.now();
    this.#elapsed += now - this.#last > 4 * STOPWATCH_TICK ? STOPWATCH_TICK : now - this.#last;
    this.#last = now;
    return this.#elapsed;
  }
}

/** Resolves after `delay`, or as soon as `signal` aborts. */
export function sleep(delay: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve();
    const done = () => {
      cancel();
      signal?.removeEventListener("abort", done);
      resolve();
    };
    const cancel = after(delay, done);
    signal?.addEventListener("abort", done);
  });
}

/** A condition variable: waiters check their condition again after each `notify`. */
export class Condition {
  #waiters: Array<() => void> = [];

  notify(): void {
    for (const wake of this.#waiters.splice(0)) wake();
  }

  async wait(timeout?: number): Promise<void> {
    const cancel = timeout === undefined ? undefined : after(timeout, () => this.notify());
    await new Promise<void>((wake) => this.#waiters.push(wake));
    cancel?.();
  }

  async until(holds: () => boolean): Promise<void> {
    while (!holds()) await this.wait();
  }
}

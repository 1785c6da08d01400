// Abort signals, at a low cost for each call.

/** The followers of a signal share one listener, because Node.js warns of a leak at the eleventh. */
const followers = new WeakMap<AbortSignal, { actions: Set<() => void>; listener: () => void }>();

/** Calls `action` when `signal` aborts, unless the returned function is called first. */
export function onAbort(signal: AbortSignal, action: () => void): () => void {
  if (!followers.has(signal)) {
    const actions = new Set<() => void>();
    const listener = () => actions.forEach((each) => each());
    followers.set(signal, { actions, listener });
    signal.addEventListener("abort", listener);
  }
  const { actions, listener } = followers.get(signal)!;
  actions.add(action);
  return () => {
    if (!actions.delete(action) || actions.size > 0) return;
    signal.removeEventListener("abort", listener);
    followers.delete(signal);
  };
}

/** Adds the controller's `signal` as a getter. Node.js creates a signal on first use, which costs more than the rest of a message. */
export function withSignal<T extends object>(target: T, controller: AbortController): T & { signal: AbortSignal } {
  let own: AbortSignal | undefined;
  const signal = { enumerable: true, configurable: true, get: () => own ?? controller.signal, set: (value: AbortSignal) => (own = value) };
  return Object.defineProperty(target, "signal", signal) as T & { signal: AbortSignal };
}

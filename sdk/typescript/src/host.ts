// What differs between hosts. In workerd, requests share module state, but a timer or a `fetch` belongs to the request that
// started it, and is dropped without notice when that request ends. Other requests can neither cancel nor safely await it.

import { sleep } from "./time.js";

const { WebSocketPair } = globalThis as { WebSocketPair?: new () => { 0: { readyState: number } } };

export const IN_WORKERD = WebSocketPair !== undefined;
export const IN_BROWSER = "XMLHttpRequest" in globalThis || "importScripts" in globalThis;
/** How often a request in workerd checks state that other requests change. */
export const POLL_INTERVAL = 5;

/** The owner of timers and fetches: a request in workerd, and elsewhere the whole process. */
export interface Context {
  isCurrent(): boolean;
}

let latest: Context | undefined = IN_WORKERD ? undefined : { isCurrent: () => true };

/** One request can get several contexts, so compare with `isCurrent`. Throws outside a request in workerd. */
export function currentContext(): Context {
  if (latest?.isCurrent()) return latest;
  // Requests have no identity, but workerd throws if one touches an I/O object of another. This socket is never opened.
  const socket = new WebSocketPair!()[0];
  return (latest = {
    isCurrent() {
      try {
        return socket.readyState >= 0;
      } catch {
        return false;
      }
    },
  });
}

let poll: { context: Context; elapsed: Promise<void> } | undefined;

/** Waits for `POLL_INTERVAL`. The waiters of a request share a timer, because workerd allows it only 10,000. */
export function nextPoll(): Promise<void> {
  const context = currentContext();
  if (poll?.context !== context) {
    const elapsed: Promise<void> = sleep(POLL_INTERVAL).then(() => {
      if (poll?.elapsed === elapsed) poll = undefined;
    });
    poll = { context, elapsed };
  }
  return poll.elapsed;
}

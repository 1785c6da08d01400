// Keeps long polls from using up the six connections that a browser has for a host, or a Cloudflare Worker for a request.

import { type Context, currentContext, IN_BROWSER, IN_WORKERD } from "./host.js";
import { sleep } from "./time.js";

export const FEW_CONNECTIONS = IN_WORKERD || IN_BROWSER;
const LONG_POLLS_MAX = 4;
const SHORT_POLL_INTERVAL = 500;

/** They expire, because a request in workerd can end in the middle of one. */
const running = new Set<{ context: Context; expires: number }>();

/** Calls `poll` with `wait`, or with 0 if too many wait already. `count` gives the number of records in a response. */
export async function longPoll<T>(wait: number, signal: AbortSignal | undefined, poll: (wait: number) => Promise<T>, count: (page: T) => number): Promise<T> {
  if (!FEW_CONNECTIONS || wait === 0) return poll(wait);
  const now = performance.now();
  for (const other of running) if (other.expires < now) running.delete(other);
  if ([...running].filter(({ context }) => context.isCurrent()).length >= LONG_POLLS_MAX) {
    const page = await poll(0);
    if (count(page) === 0) await sleep(Math.min(wait, SHORT_POLL_INTERVAL), signal);
    return page;
  }
  const own = { context: currentContext(), expires: now + 2 * wait };
  running.add(own);
  try {
    return await poll(wait);
  } finally {
    running.delete(own);
  }
}

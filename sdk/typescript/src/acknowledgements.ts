// The messages that a worker holds, and the bodies in which it acknowledges them.

import { byteLength } from "./bytes.js";
import { Reject, release, Retry, shortened, Snooze, snooze } from "./outcomes.js";
import type * as wire from "./wire.js";

/** Both together keep a request below the node's limit of 1 MiB. */
export const ACKNOWLEDGEMENTS_MAX = 500;
const TEXTS_BYTES = 256 << 10;

export type Verdict = "accept" | Retry | Snooze | Reject;

/** Finishes a message by other means than an acknowledgement, while its lock is still renewed. Returns what remains to be sent. */
export type Completion = () => Promise<Verdict | Result | undefined>;

/** A job's result, which accepts the job. It gets one attempt in a shared request. */
export class Result {
  constructor(
    /** Its entry of the list `complete`, as JSON. */
    readonly entry: string,
    readonly bytes: number,
    /** Stores it by the job's own route, which has retries, and an error for this job alone. */
    readonly storeAlone: Completion,
    /** Returns the verdict that is sent instead, because a cancelled job may keep its place until then. */
    readonly onLost: () => Verdict,
  ) {}
}

export interface Held {
  token: string;
  lock: number;
  renewAt: number;
  /** When the lock ends unless it is renewed. */
  expiresAt: number;
  /** Tells the handler to stop. */
  controller: AbortController;
  /** Set from the end of the handler until the node has responded. */
  verdict: Verdict | Result | undefined;
  /** When its acquire was sent. */
  askedAt: number;
  /** Set if the node ends this delivery after that time, whatever renewals follow. */
  timeout: string | undefined;
  /** While this is set, each renewal starts `timeout` again. */
  movesDeadline?: boolean;
  attempt: number;
  isLastAttempt: boolean;
  /** Set if it may have killed its last worker. */
  isSuspect: boolean;
  /** The earlier deliveries that count. */
  failures: number;
  /** Why the node has reported the lock as lost. */
  loss?: "cancelled" | "timeout" | "lock_lost";
  /** Sent with the verdict's reason. */
  stack?: string | undefined;
}

export function lossOf({ token }: Held, response: Pick<wire.Acknowledged, "cancelled" | "timed_out">): Held["loss"] {
  return response.cancelled?.includes(token) ? "cancelled" : response.timed_out?.includes(token) ? "timeout" : "lock_lost";
}

/** An entry of `release` or `reject`. The node refuses a stack without a reason. */
function failure({ token, stack }: Held, verdict: Retry | Reject): wire.Release {
  const entry = verdict instanceof Retry ? release(token, verdict) : { token, reason: shortened(verdict.message) };
  return entry.reason ? { ...entry, stack } : entry;
}

/** Removes from `ready` as many as fit into a request. */
export function takeBatch(ready: Set<Held>, isWanted: (held: Held) => boolean): Held[] {
  const batch: Held[] = [];
  let bytes = 0;
  for (const held of ready) {
    if (!isWanted(held)) continue;
    if (held.verdict instanceof Result) bytes += held.verdict.bytes;
    else if (held.verdict instanceof Retry || held.verdict instanceof Reject) bytes += byteLength(JSON.stringify(failure(held, held.verdict)));
    if (bytes > TEXTS_BYTES || batch.length === ACKNOWLEDGEMENTS_MAX) break;
    ready.delete(held);
    batch.push(held);
  }
  return batch;
}

/** The verdicts and results as JSON. */
export function acknowledgements(batch: Held[]): string {
  const request: wire.AcknowledgeRequest = {};
  const results: string[] = [];
  for (const held of batch) {
    const { token, verdict } = held;
    if (verdict instanceof Result) results.push(verdict.entry);
    else if (verdict === "accept") (request.accept ??= []).push(token);
    else if (verdict instanceof Retry) (request.release ??= []).push(failure(held, verdict));
    else if (verdict instanceof Snooze) (request.snooze ??= []).push(snooze(token, verdict));
    else if (verdict) (request.reject ??= []).push(failure(held, verdict) as wire.Reject);
  }
  const text = JSON.stringify(request);
  return results.length === 0 ? text : `{"complete":[${results.join(",")}]${text === "{}" ? "" : ","}${text.slice(1)}`;
}

/** A node that hangs must be given up while the locks still hold. */
export const timeoutFor = (batch: Held[]): number => Math.max(batch.reduce((least, { lock }) => Math.min(least, lock), Infinity) / 3, 1000);

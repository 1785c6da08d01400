// What becomes of a message whose handler throws. `sdk/outcomes.json` has the cases that all clients share.

import { toBytes, toText } from "./bytes.js";
import { shareClasses } from "./errors.js";
import { integer, onlyOptions } from "./options.js";
import { type Duration, durationText, isDate, milliseconds } from "./time.js";
import type * as wire from "./wire.js";

const REASON_BYTES = 1000;

function checkedDelay(delay: Duration | Date): number {
  if (isDate(delay)) delay = Math.max(delay.getTime() - Date.now(), 0);
  // The node would refuse all acknowledgements of a request for one invalid delay.
  return integer("delay", milliseconds("delay", delay), 0, 7 * 864e5);
}

/** Thrown by a handler to make its message a dead letter. The error's message is the reason. */
export class Reject extends Error {
  override name = "Reject";
}

/**
 * Thrown by a handler to get its message again after `delay` (up to 7 days), or else after the queue's backoff.
 * A `Date` is the time of that delivery, by this machine's clock.
 */
export class Retry extends Error {
  override name = "Retry";
  readonly delay: number | undefined;
  /** What the dead letter shows if this was the last delivery. */
  readonly reason?: string | undefined;

  constructor(delay?: Duration | Date, options: { reason?: string | undefined; cause?: unknown } = {}) {
    super("deliver the message again", options);
    onlyOptions(options, ["reason", "cause"]);
    this.reason = options.reason?.toString();
    this.delay = delay === undefined ? undefined : checkedDelay(delay);
  }
}

/** Thrown by a handler to put its message off for `delay` (up to 7 days) without spending a delivery. */
export class Snooze extends Error {
  override name = "Snooze";
  readonly delay: number;
  /** Whether the other messages of its key wait too, for at most an hour. That needs a fair queue. */
  readonly wholeKey: boolean;
  /** What its job shows as `lastError`. Nodes before 0.9.0 refuse it. */
  readonly reason?: string | undefined;

  constructor(delay: Duration | Date = 0, options: { wholeKey?: boolean | undefined; reason?: string | undefined } = {}) {
    super("put the message off");
    onlyOptions(options, ["wholeKey", "reason"]);
    this.reason = options.reason?.toString();
    this.delay = checkedDelay(delay);
    this.wholeKey = options.wholeKey ?? false;
    if (typeof this.wholeKey !== "boolean") throw new TypeError("wholeKey must be true or false");
  }
}

shareClasses({ Reject, Retry, Snooze });

/** A handler can throw anything, even a value that has no text. */
export function described(error: unknown): string {
  try {
    const { message, toString } = Object(error) as Partial<Error>;
    const hasNoText = !toString || String(error) === "[object Object]";
    return hasNoText && message && typeof message === "string" ? message : String(error);
  } catch {
    return "the handler threw a value that cannot be converted to text";
  }
}

export const shortened = (reason: unknown): string => toText(toBytes(described(reason)).subarray(0, REASON_BYTES));

export function release(token: string, { delay, reason }: Retry): wire.Release {
  return { token, delay: durationText("delay", delay), reason: reason && shortened(reason) };
}

export function snooze(token: string, { delay, wholeKey, reason }: Snooze): wire.Snooze {
  return { token, delay: durationText("delay", delay), whole_key: wholeKey, reason: reason ? shortened(reason) : undefined };
}

function leaves(error: unknown): unknown[] {
  return error instanceof AggregateError && Array.isArray(error.errors) && error.errors.length > 0 ? error.errors.flatMap(leaves) : [error];
}

const isPostponement = (error: unknown): error is Retry | Snooze => error instanceof Retry || error instanceof Snooze;

/** Whether the handler threw anything besides `Retry`, `Snooze` and `Reject`. */
export const isFailure = (error: unknown): boolean => !leaves(error).every((leaf) => isPostponement(leaf) || leaf instanceof Reject);

export type ErrorClass = abstract new (...parameters: never[]) => Error;

/** Whether the handler threw nothing but errors of these classes. `Retry`, `Snooze` and `Reject` keep their meaning. */
export const isExpected = (error: unknown, throws: readonly ErrorClass[]): boolean => leaves(error).every((leaf) => isFailure(leaf) && throws.some((kind) => leaf instanceof kind));

/** The text of an error, or of the first in an `AggregateError`. */
export const firstReason = (error: unknown): string => described(leaves(error)[0]);

/** Gives a `Retry` or `Reject` without a reason that of its cause, or else its name. The thrown error is left as it is. */
export function withReason(verdict: Retry | Snooze | Reject): Retry | Snooze | Reject {
  try {
    if (verdict instanceof Snooze || (verdict instanceof Retry ? verdict.reason : verdict.message)) return verdict;
    const reason = described(verdict.cause ?? "") || verdict.name;
    return verdict instanceof Retry ? new Retry(verdict.delay, { reason }) : new Reject(reason);
  } catch {
    // A getter has thrown, which must not cost the job its verdict.
    return verdict;
  }
}

/** In an `AggregateError`, a `Reject` wins, and then the longest `Retry` or `Snooze`. */
export function outcomeOf(error: unknown): Retry | Snooze | Reject {
  const all = leaves(error);
  const retries = all.filter(isPostponement).sort((a, b) => (b.delay ?? 0) - (a.delay ?? 0));
  return all.find((leaf) => leaf instanceof Reject) ?? retries[0] ?? new Retry(undefined, { reason: firstReason(error) });
}

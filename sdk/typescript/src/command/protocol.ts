// The messages between a worker and its child processes. Their key tells them from those that an app may send.

import type { Verdict } from "../acknowledgements.js";
import type { StopReason } from "../job_attempt.js";
import { Reject, Retry, shortened, Snooze } from "../outcomes.js";
import type * as wire from "../wire.js";

/** The argument of a child process, as JSON. */
export interface ChildTerms {
  target: string;
  queues: string[] | undefined;
  /** The one whose jobs it runs. */
  queue: string;
  parent: number;
}

export type ToChild =
  | { pilgrimage: "run"; message: wire.Message; failures: number; isLastAttempt: boolean }
  | { pilgrimage: "stop"; reason: StopReason | undefined; name: string; message: string }
  /** The progress of that number has found room in the buffer. */
  | { pilgrimage: "buffered"; number: number }
  | { pilgrimage: "end" };

export type FromChild =
  | { pilgrimage: "ready" }
  | { pilgrimage: "progress"; number: number; text: string }
  | { pilgrimage: "ended"; result: PlainResult; stack: string | undefined; duration: number }
  | LastWords;

/** What a child sends as it exits. One that is killed sends nothing. */
export interface LastWords {
  pilgrimage: "exiting";
  /** Whose code has thrown the uncaught error, or has called `process.exit`. The app's is what no job has started. */
  culprit: "running job" | "earlier job" | "app";
  error?: string;
  stack?: string | undefined;
}

type PlainResult = string | { retry: number | undefined; reason: string } | { snooze: number; wholeKey: boolean; reason: string } | { reject: string };

export function toPlain(result: string | Verdict): PlainResult {
  if (typeof result === "string") return result;
  if (result instanceof Retry) return { retry: result.delay, reason: shortened(result.reason) };
  if (result instanceof Snooze) return { snooze: result.delay, wholeKey: result.wholeKey, reason: shortened(result.reason ?? "") };
  return { reject: shortened(result.message) };
}

export function fromPlain(result: PlainResult): string | Verdict {
  if (typeof result === "string") return result;
  if ("retry" in result) return new Retry(result.retry, { reason: result.reason });
  return "snooze" in result ? new Snooze(result.snooze, { wholeKey: result.wholeKey, reason: result.reason }) : new Reject(result.reject);
}

/** Windows has no process groups. There, a child ends with its parent unless it is detached. */
export const HAS_GROUPS = process.platform !== "win32";

// The stack trace that is stored with a failed job.

import { toBytes, toText } from "./bytes.js";
import { described } from "./outcomes.js";

/** What a node keeps. */
const STACK_BYTES = 8 << 10;
/** Leaves room for the gap, and for the replacements of characters that are cut. */
const HALF_BYTES = STACK_BYTES / 2 - 16;
const ERRORS_MAX = 16;

/** The stacks of an error, its causes and the members of an `AggregateError`. A thrown value without a stack has none. */
export function stackTrace(thrown: unknown): string | undefined {
  const parts: string[] = [];
  // The causes are added while the set is iterated, so a cycle ends.
  const all = new Set([thrown]);
  try {
    for (const error of all) {
      const { stack, message, cause, errors } = Object(error) as Partial<AggregateError>;
      if (typeof stack !== "string" && error === thrown) break;
      // Only V8 begins a stack with the message.
      parts.push(typeof stack !== "string" ? described(error) : stack.includes(message ?? "") ? stack : `${described(error)}\n${stack}`);
      for (const next of [cause, ...(Array.isArray(errors) ? errors.slice(0, ERRORS_MAX) : [])]) if (next != null && all.size < ERRORS_MAX) all.add(next);
    }
  } catch {
    // A getter has thrown, which must not cost the job its verdict.
  }
  const bytes = toBytes(parts.join("\nCaused by: "));
  if (bytes.length <= STACK_BYTES) return toText(bytes) || undefined;
  return `${toText(bytes.subarray(0, HALF_BYTES))}\n…\n${toText(bytes.subarray(-HALF_BYTES))}`;
}

// The command's log, on the standard error stream.

import type { Verdict } from "../acknowledgements.js";
import type { Attempt } from "../job_attempt.js";
import { isSpawn } from "../job_spawn.js";
import { Reject, Retry, shortened, Snooze } from "../outcomes.js";

export function log(text: string): void {
  console.error(`${new Date().toISOString()} ${text}`);
}

/** Anyone who submits a job chooses its task and may cause its error, so neither may forge a line. */
const quoted = (text: unknown): string => JSON.stringify(shortened(text));

function summary({ job, held }: Attempt, result: string | Verdict): string {
  if (held.loss) return held.loss === "cancelled" ? "was cancelled" : "has lost its lock";
  if (result instanceof Snooze) return `is snoozed for ${result.delay} ms`;
  if (result instanceof Reject) return `is dead: ${quoted(result.message)}`;
  if (result instanceof Retry) return `${job.isLastAttempt ? "is dead" : "will be retried"}: ${quoted(result.reason)}`;
  return isSpawn(result) ? "has spawned" : "is done";
}

export function logEnding(attempt: Attempt, result: string | Verdict, verbose: boolean): void {
  if (!verbose && !(result instanceof Retry || result instanceof Reject)) return;
  const took = Math.round(performance.now() - attempt.startedAt);
  log(`job ${attempt.id} of ${quoted(attempt.facts.task ?? "")} ran for ${took} ms and ${summary(attempt, result)}`);
}

// The check before a worker's first acquire. A worker that cannot store results would use up the deliveries of its jobs.

import { AuthError, hasCode, PilgrimageError } from "./errors.js";
import type { Call, Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** Empty progress for a partition that no topic has. It needs only a worker's rights, and changes nothing. */
const NO_POSITION = "2147483647:0:0";
const NO_PROGRESS = { token: "0000000000", values: [] };

const isRefusal = (error: unknown): boolean => error instanceof PilgrimageError && !error.retryable;

/** Throws the refusal that every result would meet, or the error of an outage. */
export async function checkJobs(transport: Transport, path: string, signal: AbortSignal | undefined, onResponse: Call["onResponse"]): Promise<void> {
  // A missing queue is created with the topic of its name.
  let topic = path.slice(path.lastIndexOf("/") + 1);
  try {
    topic = (await transport.json<wire.Queue>("GET", path, { signal })).topics[0] ?? topic;
  } catch (error) {
    if (!isRefusal(error)) throw error;
  }
  try {
    await transport.send("POST", `${path}/jobs/${topic}:${NO_POSITION}/progress`, { body: NO_PROGRESS, signal, onResponse });
  } catch (error) {
    if (!isRefusal(error) || error instanceof AuthError || hasCode(error, "conflict", "topic_not_found")) throw error;
  }
}

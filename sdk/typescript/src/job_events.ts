// Follows the events of a job through lost connections and failovers.

import { toText } from "./bytes.js";
import { responseError } from "./errors.js";
import { events } from "./event_stream.js";
import { type JobInfo, jobInfo } from "./job_info.js";
import { parse } from "./json.js";
import { sleep } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** `start` begins an attempt, and voids all earlier progress. `end` is the last event. */
export type JobEvent<Result = unknown, Progress = unknown> =
  | { type: "start"; attempt: number }
  | { type: "progress"; value: Progress }
  | { type: "end"; job: JobInfo<Result, Progress> };

/** `retrying`: the attempt has failed, was snoozed or has lost its lock, and the next is `due`. `resumed`: its worker has renewed an expired lock. */
export type JobStateEvent = { type: "retrying"; attempt: number; due: number } | { type: "resumed"; attempt: number };

const RECONNECT_BACKOFF = 250;
/** The node computes a due time for each response, so it varies a little. */
const DUE_TOLERANCE = 1000;

/** A new connection repeats that the job waits for a retry. */
function isRepeat(last: JobStateEvent | undefined, next: JobStateEvent): boolean {
  return last?.type === "retrying" && next.type === "retrying" && last.attempt === next.attempt && Math.abs(last.due - next.due) < DUE_TOLERANCE;
}

export async function* jobEvents<Result, Progress>(
  transport: Transport,
  path: string,
  states: boolean,
  signal: AbortSignal | undefined,
): AsyncGenerator<JobEvent<Result, Progress> | JobStateEvent, void> {
  let lastState: JobStateEvent | undefined;
  const headers: Record<string, string> = { accept: "text/event-stream" };
  while (!signal?.aborted) {
    try {
      for await (const fields of connection(transport, path, headers, signal)) {
        const [type, id, data] = [fields.get("event"), fields.get("id"), fields.get("data")!];
        if (id) headers["last-event-id"] = id;
        if (type === "start") yield { type, attempt: (parse(data) as { attempt: number }).attempt };
        if (type === "progress") yield { type, value: parse(data) as Progress };
        if (states && (type === "retrying" || type === "resumed")) {
          const { attempt, due } = parse(data) as { attempt: number; due: number };
          const state: JobStateEvent = type === "retrying" ? { type, attempt, due } : { type, attempt };
          if (!isRepeat(lastState, state)) yield (lastState = state);
        }
        if (type === "end") return yield { type, job: jobInfo(parse(data) as wire.Job) };
      }
      await sleep(RECONNECT_BACKOFF, signal);
    } catch (error) {
      await transport.survive(error, signal);
    }
  }
}

/** The events of one request. It throws that of a problem. */
async function* connection(transport: Transport, path: string, headers: Record<string, string>, signal: AbortSignal | undefined): AsyncGenerator<Map<string, string>, void> {
  const { what, status, body, stream } = await transport.send("GET", path, { headers, signal, streams: "events" });
  if (!stream) throw responseError(what, status, toText(body));
  signal?.addEventListener("abort", stream.abort);
  try {
    signal?.throwIfAborted();
    for await (const fields of events(stream.body, stream.abort)) {
      signal?.throwIfAborted();
      const data = fields.get("data")!;
      if (fields.get("event") === "problem") throw responseError(what, (parse(data) as wire.Problem).status, data);
      yield fields;
    }
  } finally {
    signal?.removeEventListener("abort", stream.abort);
    stream.abort();
  }
}

// The outcomes of a job's children.

import { errorOf, type JobInfo, jobInfo, type JobState, type JobStatus, withStatus } from "./job_info.js";
import { PAGE_MAX } from "./messages.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** `Result` and `Input` are what you expect; they are not checked. */
export interface ChildJob<Result = unknown, Input = unknown> {
  id: string;
  task: string | undefined;
  readonly status: JobStatus;
  state: JobState;
  /** `undefined` if it has none, as when it is dead. */
  result: Result | undefined;
  /** Its last error, or why it is done without a result. */
  error: string | undefined;
  input: Input;
}

export function childOf(job: JobInfo): ChildJob {
  const { id, task, state, result, input } = job;
  return withStatus({ id, task, state, result, error: errorOf(job), input });
}

/** In the order of the spawn. A page is read when the one before it is used up. */
export async function* readChildren(transport: Transport, jobPath: string, signal: AbortSignal | undefined): AsyncGenerator<ChildJob, void> {
  let token: string | undefined;
  do {
    const page: wire.JobList = await transport.json("GET", `${jobPath}/children`, { query: { limit: PAGE_MAX, page_token: token }, signal });
    for (const job of page.jobs) yield childOf(jobInfo(job, true));
    token = page.next_page_token ?? undefined;
  } while (token);
}

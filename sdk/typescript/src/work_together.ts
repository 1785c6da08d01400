// Runs the workers of several queues as one.

import type { Consumers } from "./consumers.js";
import type { PlainJob } from "./job_attempt.js";
import type { JobPolicy } from "./job_policy.js";
import { type JobHook, JobWorker, type JobWorkerParts, type JobWorkOptions } from "./job_worker.js";
import { onlyOptions } from "./options.js";
import { onAbort } from "./signals.js";
import { Standby } from "./standby.js";
import type { Transport } from "./transport.js";

export interface QueueWork {
  queue: string;
  handler: (job: PlainJob) => unknown;
  /** Default: no timeout, and the queue's retries. */
  policy?: JobPolicy | undefined;
  /** Set for a queue that has few jobs. It gets one handler or process, whatever the options say. */
  isSerial?: boolean | undefined;
}

/** Every child process makes the same plan, and uses only its handlers. So all requests belong in its functions. */
export interface WorkPlan {
  workers: QueueWork[];
  /** Runs before the first job is taken. It must end when `signal` aborts. */
  prepare?: ((signal: AbortSignal) => Promise<void>) | undefined;
  /** Runs beside the workers. It must end when `signal` aborts, which it does once they have ended. */
  beside?: ((signal: AbortSignal) => Promise<void>) | undefined;
}

/** The key of the command's option. The app may have loaded another copy of this package than the command has. */
export const COMMAND: unique symbol = Symbol.for("pilgrimage.command");

/** What the command does in a worker's process, or else in one of its children. */
export type CommandPart =
  | { partsFor(work: QueueWork): JobWorkerParts }
  | { serve(workers: QueueWork[], around: JobHook | undefined, report: (error: unknown) => void): Promise<void> };

/** The command adds an option under a symbol, so pass these on by spreading them. */
export type SharedWorkOptions = Pick<JobWorkOptions, "concurrency" | "grace" | "around" | "lock" | "signal">;

/** Works until `signal` aborts or the client closes. The first error stops all, and is thrown when they have ended. */
export async function workTogether(transport: Transport, consumers: Consumers, plan: WorkPlan, options: SharedWorkOptions): Promise<void> {
  onlyOptions(options, ["concurrency", "grace", "around", "lock", "signal"]);
  const command = (options as { [COMMAND]?: CommandPart })[COMMAND];
  const callHandler = ({ handler }: QueueWork, job: PlainJob) => handler(job);
  await consumers.run(callHandler, options.signal, async (call, outer) => {
    const workers = plan.workers.map((each) => ({ ...each, handler: (job: PlainJob) => call(each, job) }));
    if (command && "serve" in command) return command.serve(workers, options.around, transport.report);
    const [stop, ended] = [new AbortController(), new AbortController()];
    const { signal } = stop;
    const errors: unknown[] = [];
    const fail = (error: unknown) => {
      if (!(signal.aborted && error === signal.reason) && !(ended.signal.aborted && error === ended.signal.reason)) errors.push(error);
      stop.abort();
    };
    const work = async (each: QueueWork, parts: JobWorkerParts) => {
      const worker = new JobWorker(transport, each.queue, each.handler, { policy: each.policy, ...parts });
      await worker.run({ ...options, concurrency: each.isSerial ? 1 : options.concurrency, signal });
    };
    if (outer.aborted) return;
    onAbort(outer, () => stop.abort());
    await plan.prepare?.(signal).catch(fail);
    if (!signal.aborted) {
      const parts = workers.map((each) => command?.partsFor(each));
      const standby = parts.some((each) => each?.processes) ? undefined : await Standby.start(transport, command !== undefined);
      const beside = plan.beside?.(ended.signal).catch(fail);
      await Promise.all(workers.map((each, index) => work(each, { ...parts[index], standby }).catch(fail)));
      standby?.close();
      ended.abort();
      await beside;
    }
    if (errors.length > 0) throw errors[0];
  }, true);
}

// The program of a child process. It loads the app, and runs the jobs that its parent sends, one at a time.

import { AsyncLocalStorage } from "node:async_hooks";
import { Worker as Thread } from "node:worker_threads";
import { lockLost } from "../errors.js";
import { Execution, type JobSite } from "../job_attempt.js";
import { Handling, type JobHook, resultError } from "../job_handling.js";
import { lateProgress } from "../job_output.js";
import { shortened, Snooze } from "../outcomes.js";
import { stackTrace } from "../stack_trace.js";
import { COMMAND, type QueueWork } from "../work_together.js";
import { loadApp } from "./app.js";
import { type ChildTerms, type FromChild, HAS_GROUPS, type LastWords, type ToChild, toPlain } from "./protocol.js";
import { exit, STOP_SIGNALS } from "./stops.js";

/** A thread notices that the parent has died even while a handler blocks the event loop. */
const WATCHDOG = `const { workerData: parent } = require("node:worker_threads");
setInterval(() => process.ppid === parent || process.kill(-process.pid, "SIGKILL"), 250);`;

const terms = JSON.parse(process.argv[2]!) as ChildTerms;

function send(message: FromChild): void {
  // The callback takes the error of a parent that has died.
  process.send!(message, undefined, undefined, () => {});
}

/** The calls of `progress` that wait for the parent, by their numbers. */
const unbuffered = new Map<number, { resolve: () => void; reject: (reason: unknown) => void }>();
let progressCount = 0;

class ChildExecution extends Execution {
  progress(text: string): Promise<void> {
    const room = new Promise<void>((resolve, reject) => {
      this.controller.signal.throwIfAborted();
      if (!this.isRunning) throw lateProgress();
      unbuffered.set(++progressCount, { resolve, reject });
      send({ pilgrimage: "progress", number: progressCount, text });
    });
    // A cancellation must not end a process whose handler does not await its progress.
    room.catch(() => {});
    return room;
  }

  abort(reason: unknown): void {
    for (const { reject } of unbuffered.values()) reject(reason);
    unbuffered.clear();
  }
}

/** The job that has started the current code, which may have outlived it. */
const origin = new AsyncLocalStorage<ChildExecution>();
let current: ChildExecution | undefined;

/** Tells the parent why this process exits, so that no job fails for another's error. A monitor leaves the app's own listeners in charge. */
function explainExit(): void {
  let uncaught: { error: unknown; job: ChildExecution | undefined } | undefined;
  process.on("uncaughtExceptionMonitor", (error) => (uncaught = { error, job: origin.getStore() }));
  process.on("exit", () => {
    const job = uncaught ? uncaught.job : origin.getStore();
    const culprit: LastWords["culprit"] = !job ? "app" : job === current ? "running job" : "earlier job";
    send({ pilgrimage: "exiting", culprit, ...(uncaught && { error: shortened(uncaught.error), stack: stackTrace(uncaught.error) }) });
  });
}

/** The reason of the job's signal, as a handler gets it without processes. */
function errorOf({ reason, name, message }: ToChild & { pilgrimage: "stop" }): Error {
  return reason === "cancelled" || reason === "lock_lost" ? lockLost(message) : Object.assign(new Error(message), { name });
}

function serve(workers: QueueWork[], around: JobHook | undefined, report: (error: unknown) => void): Promise<void> {
  const work = workers.find(({ queue }) => queue === terms.queue);
  if (!work) throw new Error(`the app no longer has the queue ${terms.queue}`);
  const handling = new Handling<unknown, ChildExecution>(async ({ job }) => work.handler(job), around, {
    report,
    isExpected: (job, error) => work.policy?.isExpected(job, error) ?? false,
    // The parent knows the cause, and chooses the verdict.
    afterInterruption: () => new Snooze(),
    withoutValue: (execution, cause) => resultError(report, execution, cause),
  });
  const site: JobSite = { queue: terms.queue, runsTasks: true, children: (parent, signal) => app.client.jobs(terms.queue).children(parent, { signal }) };
  const run = async (execution: ChildExecution) => {
    const began = performance.now();
    current = execution;
    const { result, stack } = await origin.run(execution, () => handling.run(execution));
    // The next job must not run beside a handler that goes on. The parent kills this process instead.
    await execution.abandoned;
    current = undefined;
    send({ pilgrimage: "ended", result: toPlain(result), stack, duration: performance.now() - began });
  };
  return new Promise((resolve) => {
    process.on("message", (order: ToChild) => {
      if (order.pilgrimage === "run") void run(new ChildExecution(order.message, order.failures, () => order.isLastAttempt, new AbortController(), site));
      else if (order.pilgrimage === "stop") current?.interrupt(errorOf(order), order.reason);
      else if (order.pilgrimage === "end") resolve();
      else {
        unbuffered.get(order.number)?.resolve();
        unbuffered.delete(order.number);
      }
    });
    send({ pilgrimage: "ready" });
  });
}

// A service manager may signal all processes, but the parent decides when a job stops.
for (const name of STOP_SIGNALS) process.on(name, () => {});
// The app's loaders and preloads are of no use to the thread.
if (HAS_GROUPS) new Thread(WATCHDOG, { eval: true, workerData: terms.parent, execArgv: [], env: {} });
explainExit();
const app = await loadApp(terms.target);
await app.work({ queues: terms.queues, [COMMAND]: { serve } });
await app.client.close();
await exit(0);

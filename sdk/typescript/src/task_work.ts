// The handlers with which job workers run an app's tasks and their `onDead` hooks.

import { NotFoundError } from "./errors.js";
import type { PlainJob, RunningJob } from "./job_attempt.js";
import { plainPolicy } from "./job_policy.js";
import { pathOf } from "./options.js";
import { Reject } from "./outcomes.js";
import { type Registry, runTask } from "./task_registry.js";
import { awaitsHook, type DeadJob, verdictOnUnknown } from "./task_rules.js";
import { onDeadQueue, TaskSetup } from "./task_setup.js";
import type { Transport } from "./transport.js";
import type { QueueWork, WorkPlan } from "./work_together.js";

const WARNING_INTERVAL = 60_000;
/** Hooks run one at a time, so one that hangs would hold up all others. */
const HOOK_TIMEOUT = 300_000;

function deadJobOf(letter: RunningJob, task: string): DeadJob {
  const header = (name: string) => {
    const value = letter.headers[`dead-letter-${name}`];
    return typeof value === "string" ? value : undefined;
  };
  return {
    id: ["topic", "partition", "offset", "timestamp"].map(header).join(":"),
    task,
    key: letter.key,
    arguments: typeof letter.value === "symbol" ? {} : (letter.value ?? {}),
    error: header("lapse") ?? header("reason") ?? "",
    stack: header("stack"),
    attempts: Number(header("attempts")),
  };
}

class TaskHandlers {
  #warnsFrom = 0;

  constructor(
    private readonly transport: Transport,
    private readonly registry: Registry,
  ) {}

  runJob(job: PlainJob): unknown {
    if (job.task === undefined) throw new Reject("the job has no header task, so it names nothing to run");
    const task = this.registry.get(job.task);
    return task ? runTask(task, job) : this.#onUnknownJob(job, job.task);
  }

  /** Several queues can share a dead-letter topic, so only the letters of `queue` count. */
  async runHook(queue: string, letter: RunningJob): Promise<void> {
    if (letter.headers["dead-letter-queue"] !== queue || letter.task === undefined) return;
    const task = this.registry.get(letter.task) ?? this.#putOff(letter, letter.task);
    if (!task.onDead && awaitsHook(letter.headers, letter.attempt)) throw verdictOnUnknown(task.name, letter.attempt, 0);
    await task.onDead?.(deadJobOf(letter, task.name));
  }

  /** A removed schedule may have written a last job, which no worker will ever know. */
  async #onUnknownJob(job: RunningJob, task: string): Promise<void> {
    const schedule = job.headers["schedule-name"];
    if (typeof schedule !== "string" || !(await this.#isRemoved(schedule, job.signal))) this.#putOff(job, task);
  }

  async #isRemoved(schedule: string, signal: AbortSignal): Promise<boolean> {
    try {
      await this.transport.send("GET", pathOf("schedules", schedule), { signal, retryFor: 0 });
      return false;
    } catch (error) {
      return error instanceof NotFoundError;
    }
  }

  #putOff({ attempt, failures = 0 }: RunningJob, task: string): never {
    if (this.#warnsFrom <= performance.now()) {
      this.#warnsFrom = performance.now() + WARNING_INTERVAL;
      this.transport.report(new Error(`this worker does not know the task ${JSON.stringify(task.slice(0, 128))}, so its jobs wait for one that does`));
    }
    throw verdictOnUnknown(task, attempt, failures);
  }
}

function chosenQueues({ queues }: Registry, chosen: readonly string[] = queues): string[] {
  if (!Array.isArray(chosen) || chosen.length === 0) throw new TypeError("queues must be an array with at least one name");
  const foreign = chosen.findIndex((queue) => !queues.includes(queue));
  if (foreign !== -1) throw new TypeError(`the app has no queue ${chosen[foreign]}; its queues are ${queues.join(", ")}`);
  return [...new Set(chosen)];
}

export function workPlan(transport: Transport, registry: Registry, chosen: readonly string[] | undefined): WorkPlan {
  const queues = chosenQueues(registry, chosen);
  const [handlers, setup] = [new TaskHandlers(transport, registry), new TaskSetup(transport, registry)];
  const hasHooks = (queue: string) => registry.tasks.some((task) => task.queue === queue && task.onDead);
  const jobsOf = (queue: string): QueueWork => ({ queue, handler: (job) => handlers.runJob(job), policy: registry.policy });
  const lettersOf = (queue: string): QueueWork => ({ queue: onDeadQueue(queue), handler: (letter) => handlers.runHook(queue, letter), policy: plainPolicy(HOOK_TIMEOUT), isSerial: true });
  return {
    workers: [...queues.map(jobsOf), ...queues.filter(hasHooks).map(lettersOf)],
    prepare: (signal) => setup.prepare(queues, signal),
    beside: (signal) => setup.renewSchedules(signal),
  };
}

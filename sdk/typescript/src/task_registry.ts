// The tasks of an app by their names. A job can run nothing else.

import type { PlainJob } from "./job_attempt.js";
import { isExpected, isFailure } from "./outcomes.js";
import { type TaskRules, taskPolicy } from "./task_rules.js";
import { isPending } from "./task_values.js";
import { inSpan } from "./trace.js";

export interface DeclaredTask extends TaskRules {
  handler(argument: unknown, job: PlainJob): unknown;
}

export class Registry {
  readonly #tasks = new Map<string, DeclaredTask>();
  readonly policy = taskPolicy(this.#tasks);

  /** `queue` is the app's, which also names its schedules. */
  constructor(readonly queue: string) {}

  add(task: DeclaredTask): void {
    if (this.#tasks.has(task.name)) throw new TypeError(`task ${task.name}: the app already has a task of this name`);
    this.#tasks.set(task.name, task);
  }

  get(name: string): DeclaredTask | undefined {
    return this.#tasks.get(name);
  }

  get tasks(): DeclaredTask[] {
    return [...this.#tasks.values()];
  }

  get queues(): string[] {
    return [...new Set([this.queue, ...this.tasks.map(({ queue }) => queue)])];
  }
}

export function runTask({ name, argument, throws, handler }: DeclaredTask, job: PlainJob): unknown {
  const run = () => {
    const decoded = argument.decode(job.value);
    return isPending(decoded) ? decoded.then(({ value }) => handler(value, job)) : handler(decoded.value, job);
  };
  return inSpan(name, { "messaging.system": "pilgrimage", "messaging.message.id": job.id }, run, (error) => isFailure(error) && !isExpected(error, throws));
}

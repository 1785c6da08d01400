// An app: named tasks on shared queues.

import type { Client } from "./client.js";
import type { Spawn } from "./job_spawn.js";
import type { JobHook } from "./job_worker.js";
import type { Jobs } from "./jobs.js";
import { onlyOptions, timeLimit } from "./options.js";
import { Task, type TaskJob } from "./task.js";
import { Registry } from "./task_registry.js";
import { checkedQueue, type TaskOptions, taskRules } from "./task_rules.js";
import { TestJobs } from "./task_testing.js";
import type { AsJson, OnlyJson, StandardSchema } from "./task_values.js";
import { workPlan } from "./task_work.js";
import type { Duration } from "./time.js";
import { type SharedWorkOptions, workTogether } from "./work_together.js";

export interface TasksOptions {
  /** The queue of the tasks that name none. It also identifies the app's schedules, so give each app its own. Default: `default`. */
  queue?: string | undefined;
  /** How long all attempts of a submit may take together. Default: 20 s. */
  deadline?: Duration | undefined;
  /** Wraps each job and `onDead` hook in a worker, as in `jobs.work`. */
  around?: JobHook | undefined;
}

export interface TaskWorkOptions extends SharedWorkOptions {
  /** Default: all the queues of the app. `concurrency` applies to each. */
  queues?: readonly string[] | undefined;
}

export type TaskHandler<Argument, Result> = (argument: Argument, job: TaskJob) => Result;

/** What callers get from a handler that returns `Returned`. For a spawn, that is the result of its `then`. */
export type TaskResult<Returned> = Returned extends Spawn<infer Result> ? Result : AsJson<Returned>;

/** The argument of a handler that declares none. */
export type NoArgument = Record<string, never>;

/** A schedule submits the empty object. */
type CronFor<Input> = Record<never, never> extends Input ? unknown : { cron?: undefined };

/** What can be submitted to a handler without a schema. `undefined` arrives as the empty object, so that must fit too. */
type InputFor<Argument> = OnlyJson<Record<never, never> extends Argument ? Argument : Exclude<Argument, undefined>>;

/** Below the 30 seconds after which many servers and proxies give up a request. */
const DEADLINE = 20_000;

/** The tasks of an app. It makes no request until a job is submitted or `work` is called. */
export class Tasks {
  readonly client: Client;
  readonly #jobs: Jobs;
  readonly #registry: Registry;
  readonly #deadline: number;
  readonly #around: JobHook | undefined;
  #test: TestJobs | undefined;

  constructor(client: Client, options: TasksOptions = {}) {
    if (typeof client?.jobs !== "function") throw new TypeError("Tasks needs a Client");
    onlyOptions(options, ["queue", "deadline", "around"]);
    const { queue = "default", deadline = DEADLINE, around } = options;
    if (around !== undefined && typeof around !== "function") throw new TypeError("around must be a function");
    this.client = client;
    this.#registry = new Registry(checkedQueue(queue));
    this.#jobs = client.jobs(queue);
    this.#deadline = timeLimit("deadline", deadline);
    this.#around = around;
  }

  /** Declares a task whose argument `input` checks and converts, both at the caller and in the worker. */
  task<Input, Argument, Result>(
    name: string,
    options: TaskOptions<AsJson<Input>> & { input: StandardSchema<Input, Argument> } & CronFor<Input>,
    handler: TaskHandler<Argument, Result>,
  ): Task<Input, TaskResult<Awaited<Result>>>;
  /** Declares a task whose argument is plain JSON. Its type is that of the handler's first parameter, and is not checked in the worker. */
  task<Argument = NoArgument, Result = unknown>(
    name: string,
    options: TaskOptions & { input?: undefined } & CronFor<Argument>,
    handler: TaskHandler<Argument, Result>,
  ): Task<InputFor<Argument>, TaskResult<Awaited<Result>>>;
  /** Declares a task with the default options. */
  task<Argument = NoArgument, Result = unknown>(name: string, handler: TaskHandler<Argument, Result>): Task<InputFor<Argument>, TaskResult<Awaited<Result>>>;
  task(name: string, ...rest: [TaskOptions, TaskHandler<never, unknown>] | [TaskHandler<never, unknown>]): unknown {
    const [options, handler] = rest.length === 1 ? [{}, ...rest] : rest;
    const rules = taskRules(name, options, this.#registry.queue);
    if (typeof handler !== "function" || /Generator/.test(Object.prototype.toString.call(handler))) throw new TypeError(`task ${name}: the handler must be a function, and not a generator`);
    this.#registry.add({ ...rules, handler });
    const jobs = this.client.jobs(rules.queue);
    return new Task(rules, () => this.#test?.store(rules.queue) ?? jobs, { deadline: this.#deadline });
  }

  /** Runs the app's jobs and declares its schedules, until `signal` aborts or the client closes. */
  async work(options: TaskWorkOptions = {}): Promise<void> {
    if ("processes" in Object(options)) throw new TypeError("child processes must import the app, so run it with: npx pilgrimage-client work FILE --processes N");
    onlyOptions(options, ["queues", "concurrency", "grace", "around", "lock", "signal"]);
    if (this.#test) throw new Error("the app is in a test, whose jobs drain() runs; close the test before you start a worker");
    const { queues, around = this.#around, ...shared } = options;
    const { transport, consumers } = this.#jobs.internals;
    await workTogether(transport, consumers, workPlan(transport, this.#registry, queues), { ...shared, around });
  }

  /** Collects the app's jobs in memory from now on, until the result is closed or the next call replaces it. */
  testing(): TestJobs {
    const test: TestJobs = new TestJobs(this.#registry, this.#jobs.internals.transport.report, () => {
      if (this.#test === test) this.#test = undefined;
    });
    return (this.#test = test);
  }
}

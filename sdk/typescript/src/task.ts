// A declared task, through which its jobs are submitted.

import type { RunningJob } from "./job_attempt.js";
import { checkIterable, checkUniqueForEach } from "./job_bulk.js";
import type { ChildJob } from "./job_children.js";
import { checkedId } from "./job_info.js";
import { checkedUnique, checkJobOptions, JOB_OPTIONS, type UniqueName } from "./job_options.js";
import { type CallTerms, callTerms, JobCall, type Spawn } from "./job_spawn.js";
import type { SubmitOptions } from "./jobs.js";
import { stringify } from "./json.js";
import { onlyOptions } from "./options.js";
import { headerPairs } from "./records.js";
import { jobNotFound, type JobStore, TaskHandle } from "./task_handle.js";
import { HOOK_HEADER, type TaskRules } from "./task_rules.js";
import { type AsJson, isPending } from "./task_values.js";

export type TaskSubmitOptions<Input = unknown> = Pick<SubmitOptions<string | UniqueName<Input>>, (typeof OPTIONS)[number]>;

/** What the handler of a task gets. */
export interface TaskJob extends RunningJob {
  /**
   * Return its result to end the job with these children, which are calls of tasks in its queue. `then` runs once all have ended in any way,
   * and its result becomes this job's. It throws `Reject` for more than 100,000 children or 10 MiB.
   */
  spawn<Result>(children: Iterable<JobCall> | AsyncIterable<JobCall>, options: { then: JobCall<Result> }): Promise<Spawn<Result>>;
  /** In a `then`, the outcomes of the children of one task, with its types. */
  children<Input, Result>(task: Task<Input, Result>): AsyncGenerator<ChildJob<Result, AsJson<Input>>, void>;
  /** In a `then`, the outcomes of all children, in the order of the spawn. */
  children<Result = unknown, Input = unknown>(): AsyncGenerator<ChildJob<Result, Input>, void>;
}

/** The argument may be left out if the empty object fits, which the handler then gets. */
type SubmitParameters<Input> = Record<never, never> extends Input ? [argument?: Input] : [argument: Input];

const OPTIONS = ["key", "delay", "headers", "idempotencyKey", "deadline", "topic", ...JOB_OPTIONS] as const;
const NOT_FOR_CALLS = ["key", "topic", "priority", "unique", "maxDelay", "idempotencyKey"] as const;

const nameOf = <Input>(unique: UniqueName<Input>, argument: Input | undefined, index: number): string => checkedUnique(unique((argument ?? {}) as Input, index));

export class Task<Input = unknown, Result = unknown> {
  readonly name: string;
  readonly queue: string;
  readonly #rules: TaskRules;
  /** Called for each use, because a test can replace the store at any time. */
  readonly #store: () => JobStore;
  readonly #options: TaskSubmitOptions<Input>;
  /** The options with the task's defaults, and the header that names it. */
  readonly #sent: TaskSubmitOptions<Input>;
  #callTerms: CallTerms | undefined;

  /** @internal */
  constructor(rules: TaskRules, store: () => JobStore, options: TaskSubmitOptions<Input>) {
    this.name = rules.name;
    this.queue = rules.queue;
    this.#rules = rules;
    this.#store = store;
    this.#options = options;
    const pairs = headerPairs(options.headers);
    if (pairs.some(([name]) => name === "task")) throw new TypeError(`task ${this.name}: the header task is reserved for the task's name`);
    const { expires = rules.expires, priority = options.topic === undefined ? rules.priority : undefined } = options;
    this.#sent = { ...options, expires, priority, headers: [["task", this.name], ...(rules.onDead ? [[HOOK_HEADER, "true"] as const] : []), ...pairs] };
  }

  /** The same task with options for its submits and calls. They add to those of an earlier call, or replace them. */
  options(options: TaskSubmitOptions<Input>): Task<Input, Result> {
    onlyOptions(options, OPTIONS);
    checkJobOptions(options);
    return new Task(this.#rules, this.#store, { ...this.#options, ...options, deadline: options.deadline ?? this.#options.deadline });
  }

  /** Stores a job. An argument that would not arrive as it is sent, or does not fit `input`, gets a `TypeError` instead. */
  async submit(...parameters: SubmitParameters<Input>): Promise<TaskHandle<Result>> {
    const jobs = this.#store();
    const encoded = this.#encode("submit", parameters);
    const { value } = isPending(encoded) ? await encoded : encoded;
    const { unique } = this.#sent;
    const options = typeof unique === "function" ? { ...this.#sent, unique: nameOf(unique, parameters[0], 0) } : (this.#sent as SubmitOptions);
    return new TaskHandle(jobs, this.name, await jobs.submit(value, options));
  }

  /** A job for `job.spawn`. It checks the argument as `submit` does, and makes no request. */
  call(...parameters: SubmitParameters<Input>): JobCall<Result> {
    this.#callTerms ??= this.#checkedCallTerms();
    const encoded = this.#encode("call", parameters);
    return new JobCall(this.#callTerms, isPending(encoded) ? encoded.then(({ value }) => stringify(value)) : stringify(encoded.value));
  }

  /**
   * Stores a job for each argument in full requests, and returns the handles in order. An array is checked before anything is sent, and
   * any other iterable as it is read. If the call fails, the error has the `handles` of the jobs that are known to be stored.
   */
  async submitMany(all: Iterable<Input> | AsyncIterable<Input>): Promise<Array<TaskHandle<Result>>> {
    checkIterable("submitMany", all);
    checkUniqueForEach(this.#sent.unique);
    const jobs = this.#store();
    // The store sees only the encoded arguments, so the names are made as they are encoded.
    const names: string[] = [];
    const unique = this.#sent.unique === undefined ? undefined : (_: unknown, index: number) => names[index]!;
    const handlesOf = (ids: string[]) => ids.map((id) => new TaskHandle<Result>(jobs, this.name, id));
    try {
      return handlesOf(await jobs.submitMany(this.#encodeEach(all, names), { ...this.#sent, unique }));
    } catch (error) {
      const { ids = [] } = Object(error) as { ids?: string[] };
      Reflect.set(Object(error), "handles", handlesOf(ids));
      throw error;
    }
  }

  /** The handle of a job that was submitted earlier. It makes no request. Ids often come from URLs, so a text that is no id gets a `NotFoundError`, as an unknown id does later. */
  handle(id: string): TaskHandle<Result> {
    try {
      return new TaskHandle(this.#store(), this.name, checkedId(id));
    } catch (error) {
      throw typeof id === "string" ? jobNotFound((error as Error).message) : error;
    }
  }

  #encode(method: "submit" | "call", parameters: unknown[]): { value: unknown } | Promise<{ value: unknown }> {
    if (1 < parameters.length) throw new TypeError(`task ${this.name}: ${method} takes one argument; give options as in task.options({ delay: "1m" }).${method}(argument)`);
    return this.#rules.argument.encode(parameters[0]);
  }

  #checkedCallTerms(): CallTerms {
    const refused = NOT_FOR_CALLS.find((name) => this.#options[name] !== undefined);
    if (refused) throw new TypeError(`task ${this.name}: a call cannot have ${refused}; a spawned job has its parent's key, topic and priority, and is stored exactly once`);
    return callTerms(this.queue, { headers: this.#sent.headers, delay: this.#options.delay, expires: this.#options.expires }, this.#rules.expires);
  }

  async *#encodeEach(all: Iterable<Input> | AsyncIterable<Input>, names: string[]): AsyncGenerator<unknown, void> {
    const { unique } = this.#sent;
    const checked: unknown[] = [];
    let index = 0;
    for await (const argument of all) {
      let value: unknown;
      try {
        ({ value } = await this.#rules.argument.encode(argument));
        if (typeof unique === "function") names.push(nameOf(unique, argument, index));
      } catch (error) {
        throw error instanceof TypeError ? new TypeError(`item ${index}: ${error.message}`) : error;
      }
      index++;
      if (Array.isArray(all)) checked.push(value);
      else yield value;
    }
    yield* checked;
  }
}

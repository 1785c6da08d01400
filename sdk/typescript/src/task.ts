// A declared task, through which its jobs are submitted.

import { checkIterable } from "./job_bulk.js";
import { checkedId } from "./job_info.js";
import type { SubmitOptions } from "./jobs.js";
import { onlyOptions } from "./options.js";
import { jobNotFound, type JobStore, TaskHandle } from "./task_handle.js";
import { HOOK_HEADER, type TaskRules } from "./task_rules.js";
import { isPending } from "./task_values.js";

export type TaskSubmitOptions = Pick<SubmitOptions, "key" | "delay" | "headers" | "idempotencyKey" | "deadline" | "topic">;

/** The argument may be left out if the empty object fits, which the handler then gets. */
type SubmitParameters<Input> = Record<never, never> extends Input ? [argument?: Input] : [argument: Input];

const OPTIONS = ["key", "delay", "headers", "idempotencyKey", "deadline", "topic"] as const;

export class Task<Input = unknown, Result = unknown> {
  readonly name: string;
  readonly queue: string;
  readonly #rules: TaskRules;
  /** Called for each use, because a test can replace the store at any time. */
  readonly #store: () => JobStore;
  readonly #options: TaskSubmitOptions;
  /** The options with the header that names the task. */
  readonly #sent: SubmitOptions;

  /** @internal */
  constructor(rules: TaskRules, store: () => JobStore, options: TaskSubmitOptions) {
    this.name = rules.name;
    this.queue = rules.queue;
    this.#rules = rules;
    this.#store = store;
    this.#options = options;
    const headers = options.headers ?? [];
    const pairs = Symbol.iterator in headers ? [...headers] : Object.entries(headers);
    if (pairs.some(([name]) => name === "task")) throw new TypeError(`task ${this.name}: the header task is reserved for the task's name`);
    this.#sent = { ...options, headers: [["task", this.name], ...(rules.onDead ? [[HOOK_HEADER, "true"] as const] : []), ...pairs] };
  }

  /** The same task with options for its submits. They add to those of an earlier call, or replace them. */
  options(options: TaskSubmitOptions): Task<Input, Result> {
    onlyOptions(options, OPTIONS);
    return new Task(this.#rules, this.#store, { ...this.#options, ...options, deadline: options.deadline ?? this.#options.deadline });
  }

  /** Stores a job. An argument that would not arrive as it is sent, or does not fit `input`, gets a `TypeError` instead. */
  async submit(...parameters: SubmitParameters<Input>): Promise<TaskHandle<Result>> {
    if (1 < parameters.length) throw new TypeError(`task ${this.name}: submit takes one argument; give options as in task.options({ delay: "1m" }).submit(argument)`);
    const jobs = this.#store();
    const encoded = this.#rules.argument.encode(parameters[0]);
    const { value } = isPending(encoded) ? await encoded : encoded;
    return new TaskHandle(jobs, this.name, await jobs.submit(value, this.#sent));
  }

  /**
   * Stores a job for each argument in full requests, and returns the handles in order. An array is checked before anything is sent, and
   * any other iterable as it is read. If the call fails, the error has the `handles` of the jobs that are known to be stored.
   */
  async submitMany(all: Iterable<Input> | AsyncIterable<Input>): Promise<Array<TaskHandle<Result>>> {
    checkIterable(all);
    const jobs = this.#store();
    const handlesOf = (ids: string[]) => ids.map((id) => new TaskHandle<Result>(jobs, this.name, id));
    try {
      return handlesOf(await jobs.submitMany(this.#encodeEach(all), this.#sent));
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

  async *#encodeEach(all: Iterable<Input> | AsyncIterable<Input>): AsyncGenerator<unknown, void> {
    const checked: unknown[] = [];
    let index = 0;
    for await (const argument of all) {
      let value: unknown;
      try {
        ({ value } = await this.#rules.argument.encode(argument));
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

// A task's options, and what becomes of its failures. `sdk/tasks.json` has the cases that all clients share.

import { checkJobOptions, type Priority } from "./job_options.js";
import type { JobPolicy } from "./job_policy.js";
import { integer, onlyOptions, timeLimit } from "./options.js";
import { type ErrorClass, isExpected, Reject, Retry, Snooze } from "./outcomes.js";
import { Argument, type StandardSchema } from "./task_values.js";
import { type Duration, milliseconds } from "./time.js";

/** A job that has failed for good, as `onDead` gets it. */
export interface DeadJob<Arguments = unknown> {
  id: string;
  task: string;
  key: string | Uint8Array | undefined;
  /** The JSON that was submitted. No schema has checked it, because the job may have died of that check. */
  arguments: Arguments;
  error: string;
  stack: string | undefined;
  /** Its deliveries, snoozed ones included. */
  attempts: number;
}

export interface TaskOptions<Arguments = unknown> {
  /** How often a failed job runs again, up to 998. Default: 3. */
  retries?: number | undefined;
  /** The classes of expected errors. The job is done, with the error in place of a result, and is neither retried nor reported. */
  throws?: readonly ErrorClass[] | undefined;
  /** The delay before the first retry, which doubles for each further one. Default: 1 s. */
  backoff?: Duration | undefined;
  /** The longest such delay, up to 7 days. Default: 10 minutes. */
  maxBackoff?: Duration | undefined;
  /** Whether each delay is shortened at random by up to a half. Default: yes. */
  jitter?: boolean | undefined;
  /** How long an attempt may run. Default: no limit. */
  timeout?: Duration | undefined;
  /** Default: the app's. */
  queue?: string | undefined;
  /** That of its submits, unless they give `priority` or `topic`. Ticks of `cron` are `normal`, and spawned jobs have their parent's. */
  priority?: Priority | undefined;
  /** That of its submits and of its calls as a child, unless they give their own. Ticks of `cron` and a `then` never expire. */
  expires?: Duration | undefined;
  /** Runs the task without an argument at these times: five fields, or a name such as `@daily`. */
  cron?: string | undefined;
  /** The IANA time zone of `cron`. Default: UTC. */
  timezone?: string | undefined;
  /** Runs in a worker, at least once for each job that has failed for good, even if its last worker was killed. */
  onDead?(job: DeadJob<Arguments>): unknown;
}

/** The checked options of a task. Times are milliseconds. */
export interface TaskRules {
  name: string;
  queue: string;
  retries: number;
  throws: readonly ErrorClass[];
  backoff: number;
  maxBackoff: number;
  jitter: boolean;
  timeout: number;
  priority: Priority | undefined;
  expires: Duration | undefined;
  cron: string | undefined;
  timezone: string | undefined;
  onDead: ((job: DeadJob) => unknown) | undefined;
  argument: Argument;
}

const OPTIONS = ["retries", "throws", "backoff", "maxBackoff", "jitter", "timeout", "queue", "priority", "expires", "cron", "timezone", "onDead", "input"] as const;
/** A queue allows 1,000 deliveries, of which the first attempt takes one, and one is kept for a crash. */
const RETRIES_MAX = 998;
const BACKOFF_MAX = 7 * 864e5;
/** After this many, the node counts each snooze as a delivery. */
const SNOOZES_MAX = 1000;
const UNKNOWN_STEP = 500;
/** For its first minute, an unknown job comes back often, because idle old workers take it before a busy new one. */
const UNKNOWN_QUICK_ATTEMPTS = 120;
const HOOK_ATTEMPTS_MAX = 240;
const UNKNOWN_DELAY_MAX = 300_000;

export function checkedQueue(queue: string): string {
  if (typeof queue === "string" && /^(?!\.\.?$)[\w.-]+$/.test(queue)) return queue;
  throw new TypeError(`queue must be a name of letters, digits, "_", "." and "-", not ${JSON.stringify(queue)}`);
}

function checkedBackoff(name: string, duration: Duration): number {
  const delay = milliseconds(name, duration);
  if (BACKOFF_MAX < delay) throw new RangeError(`${name} must be at most 7 days, not ${duration}`);
  return delay;
}

function checkedOptions(name: string, options: TaskOptions & { input?: StandardSchema }, appQueue: string): TaskRules {
  onlyOptions(options, OPTIONS);
  const { retries = 3, throws = [], backoff = "1s", maxBackoff = "10m", jitter = true, timeout = Infinity, queue = appQueue, priority, expires, cron, timezone, onDead, input } = options;
  checkJobOptions({ priority, expires });
  if (!Array.isArray(throws) || !throws.every((kind) => typeof kind === "function" && kind.prototype)) throw new TypeError("throws must be an array of error classes");
  if (typeof jitter !== "boolean") throw new TypeError("jitter must be true or false");
  if (cron !== undefined && (typeof cron !== "string" || !cron.trim())) throw new TypeError('cron must be a text such as "0 3 * * *"');
  if (timezone !== undefined && (typeof timezone !== "string" || cron === undefined)) throw new TypeError('timezone must be a name such as "Europe/Berlin", and needs cron');
  if (onDead !== undefined && typeof onDead !== "function") throw new TypeError("onDead must be a function");
  if (input !== undefined && typeof input?.["~standard"]?.validate !== "function") throw new TypeError("input must be a Standard Schema, such as one of Zod, Valibot or ArkType");
  const argument = new Argument(name, input);
  if (cron !== undefined) argument.checkOptional();
  return {
    name,
    queue: checkedQueue(queue),
    retries: integer("retries", retries, 0, RETRIES_MAX),
    throws: [...throws],
    backoff: checkedBackoff("backoff", backoff),
    maxBackoff: checkedBackoff("maxBackoff", maxBackoff),
    jitter,
    timeout: timeLimit("timeout", timeout),
    priority,
    expires,
    cron,
    timezone,
    onDead,
    argument,
  };
}

export function taskRules(name: string, options: TaskOptions & { input?: StandardSchema }, appQueue: string): TaskRules {
  if (typeof name !== "string" || !/^[\w.-]{1,128}$/.test(name)) {
    throw new TypeError(`a task's name must have 1 to 128 letters, digits, "_", "." and "-", not ${typeof name === "string" ? JSON.stringify(name) : `a ${typeof name}`}`);
  }
  try {
    return checkedOptions(name, options, appQueue);
  } catch (error) {
    const Kind = error instanceof RangeError ? RangeError : TypeError;
    throw new Kind(`task ${name}: ${(error as Error).message}`);
  }
}

/** `retry` has the reason of the failure, and a delay if the handler has chosen one. `random` is from 0 to 1. */
export function verdictOnFailure(task: TaskRules, failures: number, retry: Retry, random: number): Retry | Reject {
  if (task.retries <= failures) return new Reject(retry.reason);
  if (retry.delay !== undefined) return retry;
  const delay = Math.min(task.backoff * 2 ** failures, task.maxBackoff);
  return new Retry(task.jitter ? (delay * (1 + random)) / 2 : delay, { reason: retry.reason });
}

/** Old workers meet new tasks in every deploy, so such a job waits for another worker without using up a delivery. */
export function verdictOnUnknown(task: string, attempt: number, failures: number): Snooze | Retry {
  if (SNOOZES_MAX <= attempt - 1 - failures) return new Retry(undefined, { reason: `no worker knows the task ${task}` });
  const delay = Math.min(Math.max(attempt - UNKNOWN_QUICK_ATTEMPTS, 1) * UNKNOWN_STEP, UNKNOWN_DELAY_MAX);
  return new Snooze(delay, { reason: `the last worker did not know the task ${task}` });
}

/** Marks the jobs of a task with `onDead`, so that a worker of an earlier release leaves their letters to one that has the hook. */
export const HOOK_HEADER = "task-on-dead";

/** Whether a worker without the hook leaves a letter to others. After about an hour, the hook is taken to be removed. */
export const awaitsHook = (headers: object, attempt: number): boolean => HOOK_HEADER in headers && attempt <= HOOK_ATTEMPTS_MAX;

export const deliveriesFor = (task: TaskRules): number => task.retries + 2;

/** A job runs on whichever of the app's queues it arrives, so one policy serves all. */
export function taskPolicy(tasks: ReadonlyMap<string | undefined, TaskRules>): JobPolicy {
  return {
    get longestTimeout() {
      return Math.max(0, ...Array.from(tasks.values(), ({ timeout }) => timeout)) || Infinity;
    },
    timeout: ({ task }) => tasks.get(task)?.timeout ?? Infinity,
    isLastAttempt: ({ task, failures }) => (tasks.get(task)?.retries ?? Infinity) <= failures,
    isExpected: ({ task }, error) => isExpected(error, tasks.get(task)?.throws ?? []),
    onFailure({ task, failures }, retry) {
      const rules = tasks.get(task);
      return rules ? verdictOnFailure(rules, failures, retry, Math.random()) : retry;
    },
  };
}

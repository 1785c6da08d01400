// The options that only jobs have: a unique name, a bound on debouncing, an expiry and a priority.

import { byteLength, exact } from "./bytes.js";
import { timeLimit } from "./options.js";
import { headerPairs, type RecordOptions } from "./records.js";
import { type Duration, milliseconds } from "./time.js";

/** The best comes first. */
export const PRIORITIES = ["critical", "high", "normal", "low"] as const;
export type Priority = (typeof PRIORITIES)[number];

export interface JobOptions<Unique = string> {
  /** A name of up to 1,024 bytes, which has at most one waiting and one running job. The waiting one has the newest value and the oldest place. */
  unique?: Unique | undefined;
  /** With `unique`, a `delay` moves the due time by at most this much from the first submit that waits. Default: no limit. */
  maxDelay?: Duration | undefined;
  /** The job ends as `expired` if its first attempt has not begun this long after it was due. Default: no limit. */
  expires?: Duration | undefined;
  /** It chooses the job's topic, so it excludes `topic`. Default: `normal`. */
  priority?: Priority | undefined;
}

/** Gives each job of `submitMany` its unique name. */
export type UniqueName<T> = (value: T, index: number) => string;

/** Where a job is submitted. With a `priority`, the node chooses the topic, and creates it on first use. */
export interface JobRoute {
  topic: string;
  priority: Priority | undefined;
}

export const JOB_OPTIONS = ["unique", "maxDelay", "expires", "priority"] as const;
const UNIQUE_BYTES_MAX = 1024;

export function checkedUnique(name: unknown): string {
  if (typeof name !== "string") throw new TypeError(`unique must be a string, not ${name == null ? name : `a value of the type ${typeof name}`}`);
  const bytes = byteLength(exact("the unique name", name));
  if (bytes === 0 || UNIQUE_BYTES_MAX < bytes) throw new RangeError(`unique must have 1 to ${UNIQUE_BYTES_MAX} bytes, not ${bytes}`);
  return name;
}

/** Checks each option by itself. A function's names are checked when it returns them. */
export function checkJobOptions(options: JobOptions<unknown>): void {
  const { unique, maxDelay, expires, priority } = options;
  if (unique !== undefined && typeof unique !== "function") checkedUnique(unique);
  if (maxDelay !== undefined) milliseconds("maxDelay", maxDelay);
  if (expires !== undefined) timeLimit("expires", expires);
  if (priority !== undefined && !PRIORITIES.includes(priority)) {
    throw new TypeError(`priority must be one of ${PRIORITIES.join(", ")}, not ${typeof priority === "string" ? JSON.stringify(priority) : `a value of the type ${typeof priority}`}`);
  }
}

export const hasJobOptions = ({ unique, maxDelay, expires, priority }: JobOptions<unknown>): boolean =>
  unique !== undefined || maxDelay !== undefined || expires !== undefined || priority !== undefined;

/** Checks the options, also against each other. */
export function routeOf(queue: string, options: JobOptions<unknown> & { topic?: string | undefined }): JobRoute {
  const { topic, priority = "normal" } = options;
  if (!hasJobOptions(options)) return { topic: topic ?? queue, priority: undefined };
  checkJobOptions(options);
  if (options.maxDelay !== undefined && options.unique === undefined) throw new TypeError("maxDelay needs unique, because only the submits of one name delay each other");
  // An older node would ignore the headers, but it refuses the parameter `priority`.
  if (topic === undefined) return { topic: priority === "normal" ? queue : `${queue}.${priority}`, priority };
  if (options.priority !== undefined) throw new TypeError("give either priority or topic, because a priority chooses the topic");
  return { topic, priority: undefined };
}

/** The header of a time limit. `Infinity` has none. */
function limitHeader(name: string, duration: Duration | undefined): Array<[string, string]> {
  return duration === undefined || duration === Infinity ? [] : [[name, `${milliseconds(name, duration)}ms`]];
}

/** Adds the headers that stand for the options. `unique` is the name of this job. */
export function withJobHeaders<Options extends RecordOptions & JobOptions<unknown>>(options: Options, unique: unknown): Options {
  if (options.unique === undefined && options.expires === undefined) return options;
  const headers = [...headerPairs(options.headers), ...limitHeader("job-max-delay", options.maxDelay), ...limitHeader("job-expires", options.expires)];
  if (options.unique !== undefined) headers.push(["job-unique", checkedUnique(unique)]);
  return { ...options, headers };
}

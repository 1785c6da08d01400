// The children of a job and the step that follows them, as a handler describes them. Nothing here sends a request.

import { byteLength } from "./bytes.js";
import { shareClasses } from "./errors.js";
import { checkIterable } from "./job_bulk.js";
import { checkJobOptions, type JobOptions, withJobHeaders } from "./job_options.js";
import { stringify } from "./json.js";
import { onlyOptions } from "./options.js";
import { Reject } from "./outcomes.js";
import { dueHeader, headerPairs, type RecordOptions } from "./records.js";

/** A child has its parent's queue, priority and key, and no unique name. */
export type CallOptions = Pick<RecordOptions, "delay" | "headers"> & Pick<JobOptions, "expires">;

/** What the calls with the same options have in common. */
export interface CallTerms {
  queue: string;
  /** The headers of a child, as JSON. */
  asChild: string;
  /** Those of a `then`, unless the options forbid that. */
  asThen: string | undefined;
}

export const CALL_OPTIONS = ["delay", "headers", "expires"] as const;
/** Both are the node's limits. The bytes leave room for the lock's token. */
const CHILDREN_MAX = 100_000;
const BYTES_MAX = (10 << 20) - 1024;

function headersText(options: CallOptions): string {
  const pairs = [...headerPairs(withJobHeaders(options, undefined).headers), ...(options.delay === undefined ? [] : [dueHeader(options.delay)])];
  for (const [name, value] of pairs) if (typeof value !== "string") throw new TypeError(`the header ${name} must be a string in a call`);
  const headers = Object.fromEntries(pairs);
  if (Object.keys(headers).length < pairs.length) throw new TypeError("a header's name must not repeat in a call");
  return JSON.stringify(headers);
}

/** `defaultExpiry` is for a child, because a `then` cannot expire. */
export function callTerms(queue: string, options: CallOptions, defaultExpiry?: CallOptions["expires"]): CallTerms {
  checkJobOptions(options);
  const asChild = headersText({ ...options, expires: options.expires ?? defaultExpiry });
  return { queue, asChild, asThen: (options.expires ?? Infinity) === Infinity ? headersText(options) : undefined };
}

/** A job for `job.spawn`, which is not submitted yet. `Result` is what it will return. */
export class JobCall<Result = unknown> {
  /** Only a type. */
  declare protected readonly result: Result;
  /** @internal */
  readonly terms: CallTerms;
  /** @internal JSON text, for which an asynchronous schema gives a promise. */
  readonly value: string | Promise<string>;

  /** @internal */
  constructor(terms: CallTerms, value: string | Promise<string>) {
    this.terms = terms;
    this.value = value;
    // The error is for `spawn`, which may never see this call.
    if (typeof value !== "string") value.catch(() => {});
  }
}

/** What a handler returns to end its job by spawning. `Result` is that of `then`, which becomes the job's. */
export class Spawn<Result = unknown> {
  /** Only a type. */
  declare protected readonly result: Result;
  /** @internal The fields `children` and `then` of the request, as JSON text. */
  readonly fields: string;

  /** @internal */
  constructor(fields: string) {
    this.fields = fields;
  }
}

shareClasses({ JobCall, Spawn });

/** Whether the fields in which a handler's ending travels are those of a spawn, and not of a result. */
export const isSpawn = (fields: string): boolean => fields.startsWith('"children"');

/** The queue of a running job, and whether its worker runs only tasks. */
export interface SpawnSite {
  queue: string;
  runsTasks: boolean;
}

function entryOf(job: unknown, role: "child" | "then", { queue, runsTasks }: SpawnSite): string | Promise<string> {
  const what = role === "child" ? "a child" : "then";
  if (!(job instanceof JobCall)) {
    if (runsTasks) throw new TypeError(`${what} must name its task, as in task.call(argument)`);
    return `{"value":${stringify(job)}}`;
  }
  const { terms, value } = job;
  if (terms.queue !== queue) {
    throw new TypeError(`${what} must be in its parent's queue ${queue}, not in ${terms.queue}; spawn a job of ${queue} that submits it with the option idempotencyKey: job.id`);
  }
  const headers = role === "child" ? terms.asChild : terms.asThen;
  if (headers === undefined) throw new TypeError("then cannot have expires, because it must run once the children have ended");
  const entry = (text: string) => `{"value":${text},"headers":${headers}}`;
  return typeof value === "string" ? entry(value) : value.then(entry);
}

/** Stops reading at a limit, so `children` may be endless. No retry would help then, so it throws `Reject`. */
export async function spawnOf(children: Iterable<unknown> | AsyncIterable<unknown>, options: { then: unknown }, site: SpawnSite): Promise<Spawn> {
  checkIterable("spawn", children);
  if (options?.then === undefined) throw new TypeError("spawn needs the job that follows the children, as in job.spawn(children, { then })");
  onlyOptions(options, ["then"]);
  let bytes = 0;
  const counted = (entry: string) => {
    if (BYTES_MAX < (bytes += byteLength(entry) + 1)) throw new Reject("a job can spawn at most 10 MiB of values and headers; pass references, or let then spawn the rest");
    return entry;
  };
  const then = counted(await entryOf(options.then, "then", site));
  const entries: string[] = [];
  for await (const child of children) {
    if (entries.length === CHILDREN_MAX) throw new Reject("a job can spawn at most 100,000 children; give each more work, or let then spawn the rest");
    const entry = entryOf(child, "child", site);
    entries.push(counted(typeof entry === "string" ? entry : await entry));
  }
  return new Spawn(`"children":[${entries.join(",")}],"then":${then}`);
}

import { exact, isBytes } from "./bytes.js";
import type { Client, PublishOptions } from "./client.js";
import type { Consumers } from "./consumers.js";
import { hasCode } from "./errors.js";
import { IN_WORKERD } from "./host.js";
import type { PlainJob } from "./job_attempt.js";
import { type ChildJob, readChildren } from "./job_children.js";
import { type JobEvent, jobEvents, type JobStateEvent } from "./job_events.js";
import { checkedId, jobId, type JobInfo, jobInfo } from "./job_info.js";
import { submitInBulk } from "./job_bulk.js";
import { LONG_WAIT } from "./job_feeds.js";
import { hasJobOptions, JOB_OPTIONS, type JobOptions, type JobRoute, routeOf, type UniqueName, withJobHeaders } from "./job_options.js";
import { CALL_OPTIONS, type CallOptions, callTerms, JobCall } from "./job_spawn.js";
import { JobWorker, type JobWorkOptions } from "./job_worker.js";
import { stringify } from "./json.js";
import { PAGE_MAX } from "./messages.js";
import { integer, onlyOptions, pathOf, timeLimit } from "./options.js";
import { longPoll } from "./polls.js";
import { RECORD_OPTIONS } from "./records.js";
import { Write } from "./lane.js";
import type { JobTarget, Sharing } from "./sharing.js";
import { type Duration, durationText, milliseconds, sleep } from "./time.js";
import { baseUrls, type Call, queryString, type Transport } from "./transport.js";
import type * as wire from "./wire.js";

export interface SubmitOptions<Unique = string> extends Omit<PublishOptions, "expectedOffset">, JobOptions<Unique> {
  /** One of the queue's topics. Default: that of the queue's name. */
  topic?: string | undefined;
  /** How long all attempts to store the job may take together. Default: only the client's `timeout` and `retryFor` limit them. */
  deadline?: Duration | undefined;
}

export interface GetJobOptions {
  /** How long to wait for the job to end. It may be `Infinity`. Default: 0. */
  wait?: Duration | undefined;
  /** Also returns the job's `input`, which takes another request after a wait. */
  input?: boolean | undefined;
  /** Ends the wait, which then rejects with the signal's reason. */
  signal?: AbortSignal | undefined;
}

/** A retry is also `waiting` once it is due, and `delayed` before that. */
export type JobFilter = "all" | "waiting" | "delayed" | "running" | "retrying" | "done" | "dead" | "cancelled" | "expired" | "not_reached" | "in_flight";

interface ListOptions {
  state?: JobFilter | readonly JobFilter[] | undefined;
  /** Leave it out to list the jobs of all keys. `undefined` and `null` are refused. */
  key?: string | Uint8Array;
  /** The name of a task. */
  task?: string | undefined;
  /** Default: 100. */
  limit?: number | undefined;
  /** The `nextPageToken` of a page with the same filters. */
  pageToken?: string | undefined;
}

/** At least one of `state`, `key` and `task` must have a value. */
export type ListJobsOptions = ListOptions & ({ state: ListOptions["state"] } | { key: string | Uint8Array } | { task: ListOptions["task"] });

export interface JobPage {
  jobs: JobInfo[];
  /** Set if more jobs may follow. */
  nextPageToken: string | undefined;
}

export interface EventsUrlOptions {
  /** How long the URL's token is valid, from a second to a day. Default: 15 minutes. */
  expiresIn?: Duration | undefined;
  /** The URL at which browsers reach the cluster. Default: that of the node in use. */
  baseUrl?: string | undefined;
}

const SUBMIT_OPTIONS = [...RECORD_OPTIONS, ...JOB_OPTIONS, "topic", "encode", "idempotencyKey", "deadline"] as const;
/** A node that is shutting down responds at once, and must not be polled in a tight loop. */
const POLL_BACKOFF = 100;

/** The messages of a queue as jobs. */
export class Jobs {
  readonly #transport: Transport;
  readonly #sharing: Sharing;
  readonly #consumers: Consumers;
  readonly #queue: string;
  readonly #path: string;
  /** The client's `publish` if a subclass or a spy has replaced it. */
  readonly #replacedPublish: () => Client["publish"] | undefined;

  /** @internal */
  constructor(transport: Transport, sharing: Sharing, consumers: Consumers, queue: string, replacedPublish: () => Client["publish"] | undefined) {
    this.#transport = transport;
    this.#sharing = sharing;
    this.#consumers = consumers;
    this.#queue = queue;
    this.#path = pathOf("queues", queue);
    this.#replacedPublish = replacedPublish;
  }

  /** @internal For `Tasks`, which may come from another copy of this package than its client. */
  get internals(): { transport: Transport; consumers: Consumers } {
    return { transport: this.#transport, consumers: this.#consumers };
  }

  /** Stores a job as `client.publish` stores a record, and returns its id. It creates a missing queue, and refuses a topic that the queue does not read. */
  submit(value: unknown, options: SubmitOptions = {}): Promise<string> {
    return this.#transport.writes.track(this.#submit(value, options));
  }

  async #submit(value: unknown, options: SubmitOptions): Promise<string> {
    onlyOptions(options, SUBMIT_OPTIONS);
    const route = routeOf(this.#queue, options);
    const publish = options.deadline === undefined && !hasJobOptions(options) && this.#replacedPublish();
    if (publish) {
      const record = { ...options };
      for (const name of [...JOB_OPTIONS, "topic", "deadline"] as const) delete record[name];
      return jobId(route.topic, await publish(route.topic, value, record));
    }
    const write = new Write(value, withJobHeaders(options, options.unique));
    const token = this.#transport.callerToken();
    return await this.#sharing.submits(this.#target(route, options, token && (await token))).add(write);
  }

  /**
   * Stores a job for each value in full requests, one after another, and returns the ids in order. `deadline` is for each request.
   * If it fails, the error has the `ids` of the earlier requests, whose jobs are stored.
   */
  submitMany<T>(values: Iterable<T> | AsyncIterable<T>, options: SubmitOptions<UniqueName<T>> = {}): Promise<string[]> {
    return this.#transport.writes.track(this.#submitMany(values, options));
  }

  async #submitMany<T>(values: Iterable<T> | AsyncIterable<T>, options: SubmitOptions<UniqueName<T>>): Promise<string[]> {
    onlyOptions(options, SUBMIT_OPTIONS);
    const route = routeOf(this.#queue, options);
    return submitInBulk(values, options, async ({ records, headers }) => {
      const to = this.#target(route, options, await this.#transport.callerToken());
      return this.#sharing.appendJobs(to, records, { headers, deadline: performance.now() + to.deadline }, false);
    });
  }

  #target({ topic, priority }: JobRoute, { encode = false, deadline = Infinity }: SubmitOptions<unknown>, token: string | undefined): JobTarget {
    return { queuePath: this.#path, topic, priority, encode, token, deadline: timeLimit("deadline", deadline) };
  }

  /** A job with options for `job.spawn`, which also takes plain values. It makes no request. */
  call(value: unknown, options: CallOptions = {}): JobCall {
    onlyOptions(options, CALL_OPTIONS);
    return new JobCall(callTerms(this.#queue, options), stringify(value));
  }

  /** The children of a job, in the order of its spawn. A job that has not spawned gets a `NotFoundError`. */
  children<Result = unknown, Input = unknown>(id: string, options: { signal?: AbortSignal | undefined } = {}): AsyncGenerator<ChildJob<Result, Input>, void> {
    onlyOptions(options, ["signal"]);
    return readChildren(this.#transport, this.#pathOf(id), options.signal) as AsyncGenerator<ChildJob<Result, Input>, void>;
  }

  /** Returns a job as soon as it has ended, or else as it is after `wait`. The wait outlasts outages, which only `signal` keeps from prolonging it. */
  async get<Result = unknown, Progress = unknown>(id: string, options: GetJobOptions = {}): Promise<JobInfo<Result, Progress>> {
    onlyOptions(options, ["wait", "input", "signal"]);
    const { signal } = options;
    if (options.input) {
      if (options.wait !== undefined) await this.get(id, { wait: options.wait, signal });
      const read = () => this.#transport.json<wire.Job>("GET", this.#pathOf(id), { query: { input: true }, signal });
      return jobInfo(await (IN_WORKERD ? read() : this.#sharing.gate.pass(read, signal)), true);
    }
    id = checkedId(id);
    const wait = milliseconds("wait", options.wait === undefined ? 0 : options.wait);
    const deadline = performance.now() + wait;
    if (wait === 0) return this.#poll(id, deadline, signal);
    const token = this.#transport.callerToken();
    const update = await this.#sharing.waits(this.#path, id.slice(0, id.indexOf(":")), token && (await token)).wait(id, wait, signal);
    if (typeof update === "object") return jobInfo(update);
    // Shared requests tell only of endings.
    return update === "alone" ? this.#poll(id, deadline, signal) : this.#sharing.gate.pass(() => this.#poll(id, deadline, signal), signal);
  }

  /** Waits for one job in requests of its own. */
  async #poll<Result, Progress>(id: string, deadline: number, signal: AbortSignal | undefined): Promise<JobInfo<Result, Progress>> {
    const path = this.#pathOf(id);
    const left = (most: number) => Math.min(Math.max(Math.ceil(deadline - performance.now()), 0), most);
    const poll = async (most: number) => {
      // Each retry waits only for the rest of the time.
      const call: Call = {
        signal,
        get wait() {
          return left(most);
        },
        get query() {
          return { wait: `${left(most)}ms` };
        },
      };
      return jobInfo<Result, Progress>(await this.#transport.json<wire.Job>("GET", path, call));
    };
    for (;;) {
      try {
        const job = await longPoll(left(LONG_WAIT), signal, poll, (job) => Number(job.ended));
        if (job.ended || left(LONG_WAIT) === 0) return job;
        await sleep(left(POLL_BACKOFF), signal);
      } catch (error) {
        if (left(LONG_WAIT) === 0) throw error;
        await this.#transport.survive(error, signal);
      }
      signal?.throwIfAborted();
    }
  }

  /** Cancels a job in any state, and returns it. One that has ended stays as it is. */
  async cancel<Result = unknown, Progress = unknown>(id: string): Promise<JobInfo<Result, Progress>> {
    return jobInfo(await this.#transport.json<wire.Job>("POST", `${this.#pathOf(id)}/cancel`));
  }

  /** Submits a dead or cancelled job again, and returns the new job, also if the call is repeated. Any other gets a `ConflictError`. */
  async retry<Result = unknown, Progress = unknown>(id: string): Promise<JobInfo<Result, Progress>> {
    return jobInfo(await this.#transport.json<wire.Job>("POST", `${this.#pathOf(id)}/retry`), true);
  }

  /** Ends the delay or the backoff of a job, and returns it. In any other state, it stays as it is. */
  async runNow<Result = unknown, Progress = unknown>(id: string): Promise<JobInfo<Result, Progress>> {
    return jobInfo(await this.#transport.json<wire.Job>("POST", `${this.#pathOf(id)}/run`));
  }

  /** A page of the jobs in a `state`, with a `key` or of a `task`, newest first. It may be short although more follow, but only the last can be empty. */
  list(options: ListJobsOptions): Promise<JobPage>;
  /** The first `limit` running and retrying jobs (default: 100), without their progress. */
  list(options?: { limit?: number | undefined }): Promise<JobInfo[]>;
  async list(options: ListOptions = {}): Promise<JobPage | JobInfo[]> {
    onlyOptions(options, ["state", "key", "task", "limit", "pageToken"]);
    const limit = integer("limit", options.limit ?? 100, 1, Number.MAX_SAFE_INTEGER);
    const [state, key, task] = [options.state?.toString(), exact("the key", options.key), options.task];
    // A key that is missing by mistake must not list the jobs of all users.
    if ("key" in options && typeof key !== "string" && !isBytes(key)) throw new TypeError("the key must be a string or a Uint8Array; leave it out to list the jobs of all keys");
    // The names decide, as in the overloads.
    const isFiltered = "state" in options || "key" in options || "task" in options || "pageToken" in options;
    if (isFiltered && state === undefined && key === undefined && task === undefined) throw new TypeError('state, key and task are all undefined; to list every job, pass state: "all"');
    const found: JobInfo[] = [];
    let token = options.pageToken || undefined;
    do {
      const query = { state, key, task, limit: Math.min(limit - found.length, PAGE_MAX), page_token: token };
      const page: wire.JobList = await this.#transport.json("GET", `${this.#path}/jobs`, { query });
      found.push(...page.jobs.map((job) => jobInfo(job, isFiltered)));
      token = page.next_page_token ?? undefined;
    } while (token && found.length < (isFiltered ? 1 : limit));
    return isFiltered ? { jobs: found, nextPageToken: token } : found;
  }

  /** With `states`, the events also tell when the job waits for a retry. */
  events<Result = unknown, Progress = unknown>(
    id: string,
    options: { states: boolean; signal?: AbortSignal | undefined },
  ): AsyncGenerator<JobEvent<Result, Progress> | JobStateEvent, void>;
  /** The events of a job, stored ones first, until it ends or `signal` aborts. Each comes once, through any outage. */
  events<Result = unknown, Progress = unknown>(id: string, options?: { signal?: AbortSignal | undefined }): AsyncGenerator<JobEvent<Result, Progress>, void>;
  events(id: string, options: { states?: boolean; signal?: AbortSignal | undefined } = {}): AsyncGenerator<JobEvent | JobStateEvent, void> {
    onlyOptions(options, ["states", "signal"]);
    return jobEvents(this.#transport, this.#pathOf(id), options.states ?? false, options.signal);
  }

  /** The URL for a page's `EventSource`, with a token for this job alone. Ids can be guessed, so check first that the job is the user's. */
  async eventsUrl(id: string, options: EventsUrlOptions = {}): Promise<string> {
    onlyOptions(options, ["expiresIn", "baseUrl"]);
    const base = options.baseUrl === undefined ? undefined : baseUrls([options.baseUrl])[0];
    const body: wire.NewToken = { topic: `${this.#queue}.results`, key: checkedId(id), expires_in: durationText("expiresIn", options.expiresIn) };
    let token: string | undefined;
    try {
      ({ token } = await this.#transport.json<wire.IssuedToken>("POST", "/v1/tokens", { body }));
    } catch (error) {
      // A node without authentication issues no tokens, and needs none.
      if (!hasCode(error, "conflict")) throw error;
    }
    return (base ?? this.#transport.url) + this.#pathOf(id) + queryString({ access_token: token });
  }

  /**
   * Runs `handler` for each job until `signal` aborts. What it returns is stored as the job's result, in JSON. If it throws,
   * the job is delivered again; see also `Reject`, `Retry` and `Snooze`.
   */
  async work<T = unknown>(handler: (job: PlainJob<T>) => unknown, options: JobWorkOptions<T> = {}): Promise<void> {
    onlyOptions(options, ["concurrency", "timeout", "grace", "around", "lock", "decode", "signal"]);
    await this.#consumers.run(handler, options.signal, (handler, signal) => new JobWorker(this.#transport, this.#queue, handler).run({ ...options, signal }), true);
  }

  #pathOf(id: string): string {
    return `${this.#path}/jobs/${checkedId(id)}`;
  }
}

// Waits for the jobs of one topic: in the responses that submitted them, and then in shared requests that list their ids.

import { Buffering } from "./buffering.js";
import { PilgrimageError } from "./errors.js";
import { type JobResponse, postJobs } from "./job_route.js";
import { parse } from "./json.js";
import type { Lines } from "./lines.js";
import { FEW_CONNECTIONS } from "./polls.js";
import { onAbort } from "./signals.js";
import { after, soon } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** The longest wait of one request. Many proxies end a request that is silent for a minute. */
export const LONG_WAIT = 30_000;
/** The wait of a request that a buffering proxy could hold back to the harm of a submit, or of other jobs. */
const SHORT_WAIT = 1000;
/** How soon after its submit a job must be awaited to be found in that response, which is otherwise closed. */
const CLAIM_TIME = 50;
/** Closing a response costs its connection, so submits then open none for this time. */
const WASTE_BACKOFF = 5000;
/** The most open responses of submits, and the most in which no job is awaited yet. */
const SUBMIT_FEEDS = 32;
const UNCLAIMED_SUBMIT_FEEDS = 2;
/** At this many small requests, the smaller half is merged. Large ones are left alone, so an id is sent only a few times. */
const REQUESTS_MAX = 16;
const MERGE_DELAY = 25;
const FEED_IDS = 10_000;
const FEED_BYTES = 900_000;
const BACKOFF_MIN = 100;
const BACKOFF_MAX = 2000;
/** An id as the node writes it. Any other would not be found in a response, or could spoil a shared request. */
const CANONICAL = /^[\w.-]{1,249}:(0|[1-9]\d{0,8}):(0|[1-9]\d{0,15}):(0|-?[1-9]\d{0,15})$/;

/** With `"alone"`, the caller must ask for its job itself, and so gets its own error if there is one. */
export type Update = wire.Job | "timeout" | "alone";

interface Line {
  job?: wire.Job;
  id?: string;
  problem?: wire.Problem;
}

interface Followed {
  id: string;
  waiters: Array<(update: Update) => void>;
  feed: Feed | undefined;
  /** Set if it has ended before anyone waited for it. */
  ending: wire.Job | undefined;
}

/** The jobs of one request, or those that wait for the next. */
class Feed {
  readonly jobs = new Set<Followed>();
  /** Set once it has lost a job that has not ended, for which the node would keep the response open. */
  isAbandoned = false;
  isClaimed = false;

  constructor(readonly close: () => void = () => {}) {}

  add(job: Followed): void {
    job.feed?.jobs.delete(job);
    job.feed = this;
    this.jobs.add(job);
  }

  remove(job: Followed, hasLine: boolean): void {
    this.jobs.delete(job);
    job.feed = undefined;
    this.isAbandoned ||= !hasLine;
    if (this.isAbandoned && this.jobs.size === 0) this.close();
  }
}

export class Feeds {
  readonly #jobs = new Map<string, Followed>();
  /** The jobs that were just submitted and are not awaited yet, with the times at which they are forgotten. */
  readonly #unclaimed = new Map<Followed, number>();
  #cancelExpiry: (() => void) | undefined;
  readonly #submits = new Set<Feed>();
  readonly #requests = new Set<Feed>();
  readonly #pending = new Feed();
  #isScheduled = false;
  #resting: Feed | undefined;
  #backoff = BACKOFF_MIN;
  readonly #buffering = new Buffering();
  /** Whether the program waits for its jobs as soon as it has submitted them. */
  #waitsAtOnce = false;
  #followsFrom = 0;
  #lastSubmit = { ids: [] as string[], at: 0 };

  constructor(
    private readonly transport: Transport,
    private readonly path: string,
    private readonly topic: string,
  ) {}

  /** How long the response to a submit should follow its jobs. */
  submitWait(): number {
    const now = performance.now();
    if (!this.#waitsAtOnce || now < this.#followsFrom || this.#submits.size >= SUBMIT_FEEDS || this.#buffering.isSuspected(now)) return 0;
    let unclaimed = 0;
    for (const feed of this.#submits) if (!feed.isClaimed) unclaimed++;
    return unclaimed < UNCLAIMED_SUBMIT_FEEDS ? SHORT_WAIT : 0;
  }

  /** Takes over the response to a submit. */
  onSubmitted({ ids, lines }: JobResponse, sentAt: number, wait: number): void {
    const now = performance.now();
    this.#lastSubmit = { ids, at: now };
    if (wait === 0) return;
    const feed = new Feed(() => {
      this.#followsFrom = performance.now() + WASTE_BACKOFF;
      lines.abort();
    });
    for (const id of ids) {
      // A repeated idempotency key returns a job that may be followed already.
      if (this.#jobs.has(id)) feed.isAbandoned = true;
      else this.#unclaimed.set(this.#follow(id, feed), now + CLAIM_TIME);
    }
    if (feed.jobs.size === 0) return lines.abort();
    this.#cancelExpiry ??= after(CLAIM_TIME, () => this.#expire());
    this.#submits.add(feed);
    void this.#listen(feed, lines, sentAt, wait);
  }

  /** Resolves when the job has ended, or after `timeout`. It outlasts outages. */
  wait(id: string, timeout: number, signal: AbortSignal | undefined): Update | Promise<Update> {
    signal?.throwIfAborted();
    if (FEW_CONNECTIONS) return "alone";
    let found = this.#jobs.get(id);
    if (found) this.#claim(found);
    else {
      this.#waitsAtOnce ||= performance.now() - this.#lastSubmit.at < CLAIM_TIME && this.#lastSubmit.ids.includes(id);
      // A short wait is likely to run out, and would then take two requests.
      if (timeout <= SHORT_WAIT || !this.transport.mayShare() || !CANONICAL.test(id)) return "alone";
      found = this.#follow(id, this.#pending);
      this.#schedule();
    }
    const job = found;
    if (job.ending) {
      this.#forget(job, true);
      return job.ending;
    }
    return new Promise((resolve, reject) => {
      const waiter = (update: Update) => {
        cancel?.();
        unfollow?.();
        resolve(update);
      };
      const leave = () => {
        job.waiters.splice(job.waiters.indexOf(waiter), 1);
        if (job.waiters.length === 0) this.#forget(job, false);
        waiter("timeout");
      };
      const cancel = timeout === Infinity ? undefined : after(timeout, leave);
      const unfollow = signal && onAbort(signal, () => (reject(signal.reason), leave()));
      job.waiters.push(waiter);
    });
  }

  #follow(id: string, feed: Feed): Followed {
    const job: Followed = { id, waiters: [], feed: undefined, ending: undefined };
    this.#jobs.set(id, job);
    feed.add(job);
    return job;
  }

  #claim(job: Followed): void {
    if (!this.#dropUnclaimed(job)) return;
    this.#waitsAtOnce = true;
    if (job.feed) job.feed.isClaimed = true;
  }

  #dropUnclaimed(job: Followed): boolean {
    if (!this.#unclaimed.delete(job)) return false;
    if (this.#unclaimed.size > 0) return true;
    this.#cancelExpiry?.();
    this.#cancelExpiry = undefined;
    return true;
  }

  #expire(): void {
    const now = performance.now();
    for (const [job, expires] of this.#unclaimed) {
      if (expires > now) return void (this.#cancelExpiry = after(expires - now, () => this.#expire()));
      this.#waitsAtOnce = false;
      this.#forget(job, false);
    }
  }

  #forget(job: Followed, hasLine: boolean): void {
    this.#jobs.delete(job.id);
    this.#dropUnclaimed(job);
    job.feed?.remove(job, hasLine);
  }

  #leaveAlone(job: Followed): void {
    this.#forget(job, true);
    for (const waiter of job.waiters) waiter("alone");
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    soon(() => {
      if (this.#smallRequests().length < REQUESTS_MAX) return this.#flush();
      after(MERGE_DELAY, () => {
        for (const feed of this.#smallRequests().sort((a, b) => a.jobs.size - b.jobs.size).slice(0, -REQUESTS_MAX / 2)) {
          for (const job of feed.jobs) this.#pending.add(job);
          feed.isAbandoned = true;
          feed.close();
        }
        this.#flush();
      });
    });
  }

  #idsMax(): number {
    return Math.min(FEED_IDS, Math.floor(FEED_BYTES / (this.topic.length + 50)));
  }

  #smallRequests(): Feed[] {
    return [...this.#requests].filter(({ jobs }) => jobs.size < this.#idsMax() / 2);
  }

  #flush(): void {
    this.#isScheduled = false;
    const jobs = [...this.#pending.jobs];
    while (jobs.length > 0) void this.#ask(jobs.splice(0, this.#idsMax()));
  }

  async #ask(jobs: Followed[]): Promise<void> {
    const controller = new AbortController();
    let lines: Lines | undefined;
    const feed: Feed = new Feed(() => {
      this.#requests.delete(feed);
      if (lines) lines.abort();
      else controller.abort();
    });
    for (const job of jobs) feed.add(job);
    this.#requests.add(feed);
    const wait = jobs.length === 1 || this.#buffering.isRuledOut ? LONG_WAIT : SHORT_WAIT;
    const call = { query: { wait: `${wait}ms` }, body: JSON.stringify({ ids: jobs.map(({ id }) => id) }), wait, signal: controller.signal };
    const sentAt = performance.now();
    try {
      ({ lines } = await postJobs(this.transport, this.path, call));
      if (controller.signal.aborted) lines.abort();
      return await this.#listen(feed, lines, sentAt, wait);
    } catch (error) {
      if (error instanceof PilgrimageError && error.retryable) {
        this.transport.report(error);
        for (const job of feed.jobs) this.#rest(job);
      }
    }
    this.#requests.delete(feed);
    for (const job of feed.jobs) this.#leaveAlone(job);
  }

  async #listen(feed: Feed, lines: Lines, sentAt: number, wait: number): Promise<void> {
    const firstLineAt = performance.now();
    lines.listen((line) => this.#onLine(feed, line));
    await lines.ended;
    this.#submits.delete(feed);
    this.#requests.delete(feed);
    const now = performance.now();
    // The end of a response that was closed here says nothing about a proxy.
    if (!feed.isAbandoned) this.#buffering.observe(sentAt, firstLineAt, now);
    // A node that is shutting down responds at once, and must not be asked in a tight loop.
    const isEarly = now - sentAt < wait / 2;
    if (!isEarly) this.#backoff = BACKOFF_MIN;
    for (const job of feed.jobs) {
      if (job.waiters.length === 0) this.#forget(job, true);
      else if (isEarly) this.#rest(job);
      else this.#pending.add(job);
    }
    if (this.#pending.jobs.size > 0) this.#schedule();
  }

  #onLine(feed: Feed, text: string): void {
    let line: Line | null;
    try {
      line = parse(text) as Line | null;
    } catch {
      // Its job is asked for again when the response ends.
      return;
    }
    const job = this.#jobs.get(line?.job?.id ?? line?.id ?? "");
    if (!line || job?.feed !== feed) return;
    if (!line.job) {
      if (job.waiters.length === 0 || !line.problem?.retryable) return this.#leaveAlone(job);
      feed.remove(job, true);
      return this.#rest(job);
    }
    if (job.waiters.length === 0) {
      job.ending = line.job;
      return feed.remove(job, true);
    }
    this.#forget(job, true);
    // Each caller gets an object of its own.
    job.waiters.forEach((waiter, index) => waiter(index === 0 ? line.job! : (parse(text) as Line).job!));
  }

  /** Asks for a job again after a pause. */
  #rest(job: Followed): void {
    if (!this.#resting) {
      const cancel = after(this.#backoff, () => {
        for (const job of feed.jobs) this.#pending.add(job);
        this.#resting = undefined;
        this.#schedule();
      });
      const feed: Feed = (this.#resting = new Feed(() => {
        cancel();
        [this.#resting, this.#backoff] = [undefined, BACKOFF_MIN];
      }));
      this.#backoff = Math.min(2 * this.#backoff, BACKOFF_MAX);
    }
    this.#resting.add(job);
  }
}

import { acknowledgements, type Completion, type Held, lossOf, Result, takeBatch, timeoutFor, type Verdict } from "./acknowledgements.js";
import { hasCode, PilgrimageError, withNeededVersion } from "./errors.js";
import { integer } from "./options.js";
import { Retry, Snooze } from "./outcomes.js";
import { FEW_CONNECTIONS, longPoll } from "./polls.js";
import { deserialise, type StoredRecord } from "./records.js";
import { Renewals } from "./renewals.js";
import { after, type Duration, durationText, soon } from "./time.js";
import type { Call, Transport } from "./transport.js";
import type * as wire from "./wire.js";

export interface WorkOptions {
  /** How many handlers run at once. Default: 1. */
  concurrency?: number | undefined;
  /** How long a message stays locked if this worker dies. Default: the queue's setting. */
  lock?: Duration | undefined;
  /** Returns Avro and Protobuf records as JSON. */
  decode?: boolean | undefined;
  /** Stops the worker, once it has finished and acknowledged its running jobs. `client.close()` does so too. */
  signal?: AbortSignal | undefined;
}

export interface AcquiredMessage<T = unknown> extends StoredRecord<T> {
  /** The number of this delivery, from 1. */
  attempt: number;
  /** A fencing token: that of a later delivery is greater. */
  token: string;
}

export interface Message<T = unknown> extends AcquiredMessage<T> {
  /** Aborts if the lock is lost, so that another worker may have the message. */
  signal: AbortSignal;
}

/** Short, because a shutdown waits for the acquires: cancelling one could lose messages, which uses up an attempt. */
export const ACQUIRE_WAIT = 2000;
/** An acquire that is open for so long may hang for longer than the process has left. */
const ACQUIRE_OVERDUE = 2 * ACQUIRE_WAIT;
/** The most acquires that wait at once. One more may carry verdicts without waiting. */
const WAITING_MAX = 4;
/** An acquire that follows a full one, and is answered within this time, has found a backlog. */
const PROMPT = 100;
/** An acquire carries verdicts only if their locks leave time to send them to another node when it hangs. */
const CARRIED_LOCK_MIN = 10_000;
/** How long verdicts are sent separately after an acquire with some has failed. */
const CARRY_BACKOFF = 2000;

export function acquiredMessage<T>(message: wire.Message): AcquiredMessage<T> {
  return Object.assign(deserialise<T>(message.topic, message), { token: message.token, attempt: message.attempt });
}

/** The fields of an acquire that only the workers of jobs send. */
export interface JobTerms {
  last_attempts: true;
  timeout: string | undefined;
}

const isResult = (held: Held): boolean => held.verdict instanceof Result;
const comesBack = ({ verdict }: Held): boolean => verdict instanceof Snooze || verdict instanceof Retry;

/**
 * Verdicts travel with an acquire for the places that no other acquire covers, so several acquires can wait at once.
 * Every change of state ends in `#dispatch`, which decides what to send.
 */
export abstract class Worker {
  protected readonly renewals: Renewals;
  /** Those whose verdicts are not sent yet. */
  readonly #ready = new Set<Held>();
  #held = 0;
  #running = 0;
  /** Those of the held messages that only wait for a handler that has lost its place. */
  protected lingering = 0;
  /** The acquires in flight, those of them that wait, and the messages that they may bring. */
  #acquires = 0;
  #waiting = 0;
  #covered = 0;
  #lastAcquireAt = 0;
  #cancelOverdue: (() => void) | undefined;
  #isAcknowledging = false;
  #isScheduled = false;
  /** Whether the last acquire was full, and whether all have been. */
  #wasFull = false;
  #wereAllFull = true;
  #carriesFrom = 0;
  #concurrency = 0;
  #options: Omit<WorkOptions, "lock"> & { lock?: string | undefined } = {};
  #failure: { error: unknown } | undefined;
  #onEnd = () => {};
  /** The highest cluster level that a response has named. A mock names none, and a proxy may drop the header. */
  protected level = 0;
  protected readonly noteLevel: Call["onResponse"] = (headers) => {
    this.level = Math.max(this.level, Number(headers.get("pilgrimage-cluster-level")) || 0);
  };

  constructor(
    protected readonly transport: Transport,
    protected readonly path: string,
  ) {
    this.renewals = new Renewals(transport, path, (lock) => this.renewalInterval(lock), (held) => this.onLost(held));
  }

  /** Whether acquires do not wait until the backlog that the worker finds at its start has ended. A shutdown then handles a backlog's messages. */
  protected abstract readonly drainsFirst: boolean;

  protected abstract renewalInterval(lock: number): number;

  /** Runs the handler. It never rejects. */
  protected abstract handle(message: wire.Message, held: Held): Promise<Verdict | Result | Completion>;

  /** Called when the node reports a lock as lost, for a renewal and again for the verdict. */
  protected abstract onLost(held: Held): void;

  /** Called when nothing more is sent for a message. */
  protected onFinished?(held: Held): void;

  protected terms?(): JobTerms;

  /** How many messages may be with `handle` now. Call `schedule` when it rises. */
  protected places(concurrency: number): number {
    return concurrency;
  }

  /** Whether requests are put off, so that they can carry more. Some handler must then be about to end. */
  protected gathers?(isAcquiring: boolean): boolean;

  /** Called with 1 before an acquire, and with -1 after its messages have gone to `screen`. */
  protected onAcquiring?(change: 1 | -1): void;

  /** Returns the messages that are snoozed instead of handled, with their delays. */
  protected screen?(arrivals: Held[]): Map<Held, number>;

  /** Runs before the first acquire. */
  protected prepare?(signal: AbortSignal | undefined): Promise<void>;

  async run({ concurrency = 1, lock, ...options }: WorkOptions): Promise<void> {
    this.#concurrency = integer("concurrency", concurrency, 1, 10_000);
    this.#options = { ...options, lock: durationText("lock", lock) };
    if (this.prepare) await this.prepare(options.signal);
    await new Promise<void>((resolve) => {
      this.#onEnd = resolve;
      this.schedule();
    });
    this.#cancelOverdue?.();
    await this.renewals.stop();
    if (this.#failure) throw this.#failure.error;
  }

  /** Lets handlers that end together share a request. */
  protected schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    soon(() => {
      this.#isScheduled = false;
      this.#dispatch();
    });
  }

  #isStopping(): boolean {
    return this.#options.signal?.aborted || this.#failure !== undefined;
  }

  #dispatch(): void {
    const isStopping = this.#isStopping();
    if (isStopping && this.#held === 0 && this.#acquires === 0) return this.#onEnd();
    if (this.gathers?.(this.#acquires > 0)) return;
    const now = performance.now();
    const places = isStopping ? 0 : this.places(this.#concurrency);
    // No message is fetched without a place. Unconfirmed verdicts are bounded too.
    const free = Math.min(places - this.#running, 2 * places - this.#held + this.lingering) - this.#covered;
    const canCarry = ({ lock }: Held) => free > 0 && lock >= CARRIED_LOCK_MIN && this.#carriesFrom <= now;
    // A program that limits its connections has counted one for each worker to wait on.
    const mayWait = this.#waiting === 0 || (this.#waiting < WAITING_MAX && !FEW_CONNECTIONS && !this.transport.mayLimitConnections());
    const wait = mayWait && !(this.drainsFirst && this.#wereAllFull) ? ACQUIRE_WAIT : 0;
    if (free > 0 && (wait > 0 || this.#acquires === this.#waiting)) {
      const batch = takeBatch(this.#ready, canCarry);
      if (batch.length > 0 || this.#acquires === 0) {
        void this.#acquire(free, wait, batch);
        // What has not fitted must not wait for this acquire.
        if (this.#ready.size > 0) this.schedule();
        return;
      }
    }
    // At a shutdown, the acquires in flight would take what the worker gives back, which only adds an attempt.
    const holdsBackFor = isStopping && this.#acquires > 0 ? this.#lastAcquireAt + ACQUIRE_OVERDUE - now : 0;
    this.#cancelOverdue?.();
    if (holdsBackFor > 0) this.#cancelOverdue = after(holdsBackFor, () => this.schedule());
    // Those that can be carried gather behind the acquire that does not wait.
    const batch = this.#isAcknowledging ? [] : takeBatch(this.#ready, (held) => !canCarry(held) && !(holdsBackFor > 0 && comesBack(held)));
    if (batch.length > 0) void this.#acknowledge(batch);
  }

  async #acquire(max: number, wait: number, batch: Held[]): Promise<void> {
    const { signal } = this.#options;
    const [wasFull, sentAt, terms] = [this.#wasFull, performance.now(), this.terms?.()];
    this.#lastAcquireAt = sentAt;
    this.#count(1, max, wait);
    try {
      const acquired = await longPoll(wait, signal, (wait) => this.#exchange(max, wait, terms, batch), (page) => page.messages.length);
      const { messages } = acquired;
      this.#wasFull = messages.length === max;
      this.#wereAllFull &&= this.#wasFull;
      const held = this.#hold(acquired, sentAt, terms?.timeout);
      const delays = this.screen?.(held);
      const hasWaited = wait > 0 && !(wasFull && performance.now() - sentAt < PROMPT);
      // A snooze uses up no delivery.
      const isTooLate = signal?.aborted && (hasWaited || !this.drainsFirst);
      held.forEach((entry, index) => {
        if (isTooLate || delays?.has(entry)) this.#settle(entry, new Snooze(delays?.get(entry)));
        else void this.#handle(messages[index]!, entry);
      });
    } catch (cause) {
      const error = terms && hasCode(cause, "invalid_body") ? withNeededVersion(cause) : cause;
      await this.transport.survive(error, signal).catch((error) => (this.#failure ??= { error }));
    }
    this.#count(-1, max, wait);
    this.schedule();
  }

  #count(change: 1 | -1, max: number, wait: number): void {
    this.#acquires += change;
    this.#covered += change * max;
    if (wait > 0) this.#waiting += change;
    this.onAcquiring?.(change);
  }

  /** With verdicts, it makes one attempt. After an error, the separate requests retry and report it. */
  async #exchange(max: number, wait: number, terms: JobTerms | undefined, batch: Held[]): Promise<wire.Acquired> {
    const { lock, decode, signal } = this.#options;
    const fields = JSON.stringify({ max, wait: `${wait}ms`, lock, ...terms }).slice(1, -1);
    const call: Call = { body: `{${fields}}`, query: { decode }, headers: this.transport.pageHeaders(), wait, signal, finishAttempt: true, isBounded: true, onResponse: this.noteLevel };
    if (batch.length === 0) return this.transport.json<wire.Acquired>("POST", `${this.path}/acquire`, call);
    // The node commits them before it waits.
    for (const held of batch) this.renewals.delete(held);
    try {
      call.body = `{${fields},"acknowledge":${acknowledgements(batch)}}`;
      [call.timeout, call.retryFor] = [timeoutFor(batch), 0];
      const acquired = await this.transport.json<wire.Acquired>("POST", `${this.path}/acquire`, call);
      this.#onAcknowledged(batch, acquired);
      return acquired;
    } catch {
      this.#carriesFrom = performance.now() + CARRY_BACKOFF;
      for (const held of batch) this.#sendAgain(held);
      return { messages: [] };
    }
  }

  async #acknowledge(batch: Held[]): Promise<void> {
    this.#isAcknowledging = true;
    const hasResults = batch.some(isResult);
    for (const held of batch) if (!isResult(held)) this.renewals.delete(held);
    try {
      const call = { body: acknowledgements(batch), timeout: timeoutFor(batch), retryFor: hasResults ? 0 : Infinity };
      this.#onAcknowledged(batch, await this.transport.json<wire.Acknowledged>("POST", `${this.path}/acknowledge`, call));
    } catch (error) {
      const mayRetry = error instanceof PilgrimageError && error.retryable;
      // Results go to the routes of their jobs, which retry and report the error.
      if (!hasResults && mayRetry) await this.transport.survive(error, this.#options.signal);
      else if (!hasResults) this.transport.report(error);
      for (const held of batch) {
        // A verdict is worth sending for as long as its lock lasts, but must not hold up a shutdown.
        if (hasResults || (mayRetry && !held.loss && performance.now() < held.expiresAt && !this.#isStopping())) this.#sendAgain(held);
        else this.#finish(held);
      }
    }
    this.#isAcknowledging = false;
    this.schedule();
  }

  #onAcknowledged(batch: Held[], response: wire.Acquired | wire.Acknowledged): void {
    const { lost, refused } = response;
    for (const held of batch) {
      const isLost = lost?.includes(held.token);
      if (isLost) held.loss ??= lossOf(held, response);
      if (refused?.some(({ token }) => token === held.token)) this.#sendAgain(held);
      else if (isLost && held.verdict instanceof Result) this.#settle(held, held.verdict.onLost());
      else {
        if (isLost) this.onLost(held);
        this.#finish(held);
      }
    }
  }

  #sendAgain(held: Held): void {
    this.#ready.delete(held);
    this.renewals.add(held);
    this.#settle(held, held.verdict instanceof Result ? held.verdict.storeAlone : held.verdict);
  }

  #hold({ messages, last_attempts, failures, alone }: wire.Acquired, askedAt: number, timeout: string | undefined): Held[] {
    const [now, last, suspects] = [performance.now(), new Set(last_attempts), new Set(alone)];
    return messages.map(({ token, attempt, lock_ms: lock }) => {
      const held: Held = {
        token,
        lock,
        renewAt: now + this.renewalInterval(lock),
        expiresAt: now + lock,
        controller: new AbortController(),
        verdict: undefined,
        askedAt,
        timeout,
        attempt,
        isLastAttempt: last.has(token),
        isSuspect: suspects.has(token),
        failures: failures?.[token] ?? 0,
      };
      this.#held++;
      this.renewals.add(held);
      return held;
    });
  }

  async #handle(message: wire.Message, held: Held): Promise<void> {
    this.#running++;
    const outcome = await this.handle(message, held);
    this.#running--;
    this.#settle(held, outcome);
  }

  #settle(held: Held, outcome: Verdict | Result | Completion | undefined): void {
    if (typeof outcome === "function") void outcome().then((next) => this.#settle(held, next));
    else if (outcome) this.#ready.add(Object.assign(held, { verdict: outcome }));
    else this.#finish(held);
    this.schedule();
  }

  #finish(held: Held): void {
    this.#held--;
    this.renewals.delete(held);
    this.onFinished?.(held);
  }
}

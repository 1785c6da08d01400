import { integer } from "./options.js";
import { type Reject, release, Retry, shortened, Snooze, snooze } from "./outcomes.js";
import { longPoll } from "./polls.js";
import { deserialise, EXACT_VALUES, type StoredRecord } from "./records.js";
import { Condition, type Duration, durationText } from "./time.js";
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

/** Short, because a shutdown waits for the acquire: cancelling it could lose messages, which uses up an attempt. */
export const ACQUIRE_WAIT = 2000;
/** Keeps a request with the longest reasons below the node's limit of 1 MiB. */
const ACKNOWLEDGEMENTS_MAX = 500;
/** An acquire carries verdicts only if their locks leave time to send them to another node when it hangs. */
const CARRIED_LOCK_MIN = 10_000;
/** How long verdicts are sent separately after such an acquire has failed. Older nodes refuse all of them. */
const CARRY_BACKOFF = 60_000;

export function acquiredMessage<T>(message: wire.Message): AcquiredMessage<T> {
  return { ...deserialise<T>(message.topic, message), token: message.token, attempt: message.attempt };
}

export type Verdict = "accept" | Retry | Snooze | Reject;

/** Finishes a message by other means than an acknowledgement, while its lock is still renewed. Returns a verdict only if that fails. */
export type Completion = () => Promise<Verdict | undefined>;

export interface Held {
  token: string;
  lock: number;
  renewAt: number;
  /** When the lock ends unless it is renewed. */
  expiresAt: number;
  /** Tells the handler to stop. */
  controller: AbortController;
  /** Set once the handler has ended. */
  verdict?: Verdict | undefined;
  /** Set while a request for it is under way. */
  sending?: boolean;
}

function acknowledgements(batch: Held[]): wire.AcknowledgeRequest {
  // Older nodes refuse even an empty list of snoozes.
  const request: wire.AcknowledgeRequest & Required<Omit<wire.AcknowledgeRequest, "snooze">> = { accept: [], release: [], reject: [], renew: [] };
  for (const { token, lock, verdict } of batch) {
    if (!verdict) request.renew.push({ token, lock: `${lock}ms` });
    else if (verdict === "accept") request.accept.push(token);
    else if (verdict instanceof Retry) request.release.push(release(token, verdict));
    else if (verdict instanceof Snooze) (request.snooze ??= []).push(snooze(token, verdict));
    else request.reject.push({ token, reason: shortened(verdict.message) });
  }
  return request;
}

/** A node that hangs must be given up while the locks still hold. */
const timeoutFor = (batch: Held[]): number => Math.max(Math.min(...batch.map((held) => held.lock)) / 3, 1000);

/**
 * One loop acquires messages for the free handlers, and takes the verdicts along. Another renews locks, and sends the
 * verdicts that would have to wait for an acquire.
 */
export abstract class Worker {
  readonly #held = new Set<Held>();
  readonly #changed = new Condition();
  #running = 0;
  #drained = false;
  #concurrency = 0;
  /** Whether the next acquire is sent as soon as a handler is free. */
  #awaitsHandler = false;
  #carriesFrom = 0;

  constructor(
    protected readonly transport: Transport,
    protected readonly path: string,
  ) {}

  /** How long an acquire waits if it is the first, or if the last one found a backlog. */
  protected abstract readonly backlogWait: number;

  protected abstract renewalInterval(lock: number): number;

  /** Runs the handler. It never rejects. */
  protected abstract handle(message: wire.Message, held: Held): Promise<Verdict | Completion>;

  /** The verdicts on the messages that an acquire with this wait has returned during a shutdown. One without a verdict is handled. */
  protected abstract turnAway(messages: wire.Message[], wait: number): Promise<Array<Verdict | Completion | undefined>>;

  /** Called when the node reports a lock as lost, for a renewal and again for the verdict. */
  protected abstract onLost(held: Held): void;

  /** Runs before the first acquire. */
  protected prepare?(signal: AbortSignal | undefined): Promise<void>;

  async run(options: WorkOptions): Promise<void> {
    const acknowledging = this.#acknowledge();
    try {
      await this.#acquire(options);
    } finally {
      await this.#changed.until(() => this.#running === 0);
      this.#drained = true;
      this.#changed.notify();
      await acknowledging;
    }
  }

  async #acquire({ concurrency = 1, lock, decode, signal }: WorkOptions): Promise<void> {
    this.#concurrency = integer("concurrency", concurrency, 1, 10_000);
    const acquire = async (wait: number): Promise<wire.Acquired> => {
      const body: wire.AcquireRequest = { max: this.#free(), wait: `${wait}ms`, lock: durationText("lock", lock) };
      const call = { body, query: { decode }, headers: EXACT_VALUES, wait, signal, finishAttempt: true };
      const batch = [...this.#held].filter((held) => this.#canCarry(held)).slice(0, ACKNOWLEDGEMENTS_MAX);
      if (batch.length === 0) return this.transport.json<wire.Acquired>("POST", `${this.path}/acquire`, call);
      body.acknowledge = acknowledgements(batch);
      return this.#exchange(call, batch);
    };
    if (this.prepare) await this.prepare(signal);
    let wait = this.backlogWait;
    for (;;) {
      this.#awaitsHandler = true;
      await this.#changed.until(() => this.#free() > 0);
      this.#awaitsHandler = false;
      this.#changed.notify();
      if (signal?.aborted) return;
      try {
        const wanted = this.#free();
        const { messages } = await longPoll(wait, signal, acquire, (page) => page.messages.length);
        const held = messages.map((message) => [message, this.#hold(message)] as const);
        const verdicts = messages.length > 0 && signal?.aborted ? await this.turnAway(messages, wait) : [];
        for (const [index, [message, entry]] of held.entries()) {
          const verdict = verdicts[index];
          void (verdict ? this.#settle(entry, verdict) : this.#handle(message, entry));
        }
        wait = messages.length === wanted ? this.backlogWait : ACQUIRE_WAIT;
        this.#changed.notify();
      } catch (error) {
        await this.transport.survive(error, signal);
      }
    }
  }

  /** No message is fetched ahead. Unsent verdicts are bounded too. */
  #free(): number {
    return Math.min(this.#concurrency - this.#running, 2 * this.#concurrency - this.#held.size);
  }

  #canCarry({ verdict, sending, lock }: Held): boolean {
    return verdict !== undefined && !sending && lock >= CARRIED_LOCK_MIN && this.#carriesFrom <= performance.now();
  }

  /** Makes one attempt. After an error, the separate requests retry and report it. */
  async #exchange(call: Call, batch: Held[]): Promise<wire.Acquired> {
    for (const held of batch) held.sending = true;
    try {
      const acquired = await this.transport.json<wire.Acquired>("POST", `${this.path}/acquire`, { ...call, timeout: timeoutFor(batch), retryFor: 0 });
      for (const held of batch) {
        this.#held.delete(held);
        if (acquired.lost?.includes(held.token)) this.onLost(held);
      }
      return acquired;
    } catch {
      this.#carriesFrom = performance.now() + CARRY_BACKOFF;
      for (const held of batch) held.sending = false;
      this.#changed.notify();
      return { messages: [] };
    }
  }

  #hold({ token, lock_ms: lock }: wire.Message): Held {
    const now = performance.now();
    const held: Held = { token, lock, renewAt: now + this.renewalInterval(lock), expiresAt: now + lock, controller: new AbortController() };
    this.#held.add(held);
    this.#changed.notify();
    return held;
  }

  async #handle(message: wire.Message, held: Held): Promise<void> {
    this.#running++;
    const outcome = await this.handle(message, held);
    this.#running--;
    await this.#settle(held, outcome);
  }

  async #settle(held: Held, outcome: Verdict | Completion): Promise<void> {
    if (typeof outcome === "function") {
      this.#changed.notify();
      held.verdict = await outcome();
      if (!held.verdict) this.#held.delete(held);
    } else held.verdict = outcome;
    this.#changed.notify();
  }

  async #acknowledge(): Promise<void> {
    while (!this.#drained || this.#held.size > 0) {
      const now = performance.now();
      const isAboutToAcquire = this.#awaitsHandler && this.#free() > 0;
      const held = [...this.#held].filter((held) => !held.sending && !(isAboutToAcquire && this.#canCarry(held))).sort((a, b) => a.renewAt - b.renewAt);
      const batch = held.filter(({ verdict, renewAt }) => verdict || renewAt <= now).slice(0, ACKNOWLEDGEMENTS_MAX);
      if (batch.length > 0) await this.#send(batch);
      else await this.#changed.wait(held[0] && held[0].renewAt - now);
    }
  }

  async #send(batch: Held[]): Promise<void> {
    const finished = batch.filter((held) => held.verdict);
    const timeout = timeoutFor(batch);
    for (const held of batch) held.sending = true;
    const sentAt = performance.now();
    try {
      const { lost } = await this.transport.json<wire.Acknowledged>("POST", `${this.path}/acknowledge`, { body: acknowledgements(batch), timeout });
      for (const held of batch) {
        if (lost.includes(held.token)) {
          // The verdict is still sent, because a cancelled job keeps its place under the queue's limits until then.
          held.renewAt = Infinity;
          this.onLost(held);
        } else {
          held.renewAt = sentAt + this.renewalInterval(held.lock);
          held.expiresAt = sentAt + held.lock;
        }
      }
    } catch (error) {
      // The retries are over. The finished messages are delivered again once their locks expire.
      this.transport.report(error);
      for (const held of batch) held.renewAt = performance.now() + this.renewalInterval(held.lock);
    }
    for (const held of batch) held.sending = false;
    for (const held of finished) this.#held.delete(held);
    this.#changed.notify();
  }
}

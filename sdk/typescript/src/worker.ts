import { toBytes, toText } from "./bytes.js";
import { PilgrimageError, shareClasses } from "./errors.js";
import { integer, onlyOptions } from "./options.js";
import { longPoll } from "./polls.js";
import { deserialise, EXACT_VALUES, type StoredRecord } from "./records.js";
import { Condition, type Duration, durationText, isDate, milliseconds } from "./time.js";
import { inTraceOf } from "./trace.js";
import type { Call, Transport } from "./transport.js";
import type * as wire from "./wire.js";

export interface WorkOptions {
  /** How many handlers run at once. Default: 1. */
  concurrency?: number | undefined;
  /** How long a message stays locked if this worker dies. Default: the queue's setting. */
  lock?: Duration | undefined;
  /** Returns Avro and Protobuf records as JSON. */
  decode?: boolean | undefined;
  /** Stops the worker, once it has finished and acknowledged the messages that it holds. */
  signal?: AbortSignal | undefined;
}

export interface Message<T = unknown> extends StoredRecord<T> {
  /** The number of this delivery, from 1. */
  attempt: number;
  /** A fencing token: that of a later delivery is greater. */
  token: string;
  /** Aborts if the lock is lost, so that another worker may have the message. */
  signal: AbortSignal;
}

/** Thrown by a handler to make its message a dead letter. The error's message is the reason. */
export class Reject extends Error {
  override name = "Reject";
}

/**
 * Thrown by a handler to get its message again after `delay` (up to 7 days), or else after the queue's backoff.
 * A `Date` is the time of that delivery, by this machine's clock.
 */
export class Retry extends Error {
  override name = "Retry";
  readonly delay: number | undefined;
  /** What the dead letter shows if this was the last delivery. */
  readonly reason?: string | undefined;

  constructor(delay?: Duration | Date, options: { reason?: string | undefined } = {}) {
    super("deliver the message again");
    onlyOptions(options, ["reason"]);
    this.reason = options.reason?.toString();
    if (isDate(delay)) delay = Math.max(delay.getTime() - Date.now(), 0);
    // The node would refuse all acknowledgements of a request for one invalid delay.
    this.delay = delay === undefined ? undefined : integer("delay", milliseconds("delay", delay), 0, 7 * 864e5);
  }
}

shareClasses({ Reject, Retry });

/** Short, because a shutdown waits for the acquire: cancelling it could lose messages, which uses up an attempt. */
const ACQUIRE_WAIT = 2000;
/** Keeps a request with the longest reasons below the node's limit of 1 MiB. */
const ACKNOWLEDGEMENTS_MAX = 500;
const REASON_BYTES = 1000;
/** An acquire carries verdicts only if their locks leave time to send them to another node when it hangs. */
const CARRIED_LOCK_MIN = 10_000;
/** How long verdicts are sent separately after such an acquire has failed. Older nodes refuse all of them. */
const CARRY_BACKOFF = 60_000;

interface Held {
  token: string;
  lock: number;
  renewAt: number;
  lost: AbortController;
  /** Set once the handler has ended. */
  verdict?: "accept" | Retry | Reject;
  /** Set while a request for it is under way. */
  sending?: boolean;
}

const shortened = (reason: string): string => toText(toBytes(reason).subarray(0, REASON_BYTES));

/** A handler can throw anything, even a value that has no text. */
function described(error: unknown): string {
  try {
    return String(error);
  } catch {
    return "the handler threw a value that cannot be converted to text";
  }
}

function acknowledgements(batch: Held[]): wire.AcknowledgeRequest {
  const request: Required<wire.AcknowledgeRequest> = { accept: [], release: [], reject: [], renew: [] };
  for (const { token, lock, verdict } of batch) {
    if (!verdict) request.renew.push({ token, lock: `${lock}ms` });
    else if (verdict === "accept") request.accept.push(token);
    else if (verdict instanceof Retry) request.release.push({ token, delay: durationText("delay", verdict.delay), reason: verdict.reason && shortened(verdict.reason) });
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
export class Worker<T> {
  readonly #held = new Set<Held>();
  readonly #changed = new Condition();
  #running = 0;
  #drained = false;
  #concurrency = 0;
  /** Whether the next acquire is sent as soon as a handler is free. */
  #awaitsHandler = false;
  #carriesFrom = 0;

  constructor(
    private readonly transport: Transport,
    private readonly path: string,
    private readonly handler: (message: Message<T>) => unknown,
  ) {}

  async run(options: WorkOptions): Promise<void> {
    onlyOptions(options, ["concurrency", "lock", "decode", "signal"]);
    if (typeof this.handler !== "function") throw new TypeError("the handler must be a function");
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
    for (;;) {
      this.#awaitsHandler = true;
      await this.#changed.until(() => this.#free() > 0);
      this.#awaitsHandler = false;
      this.#changed.notify();
      if (signal?.aborted) return;
      try {
        const { messages } = await longPoll(ACQUIRE_WAIT, signal, acquire, (page) => page.messages.length);
        for (const message of messages) void this.#handle(message);
        this.#changed.notify();
      } catch (error) {
        await this.transport.survive(error, signal);
      }
    }
  }

  /** No message is fetched ahead, so a shutdown has none to give back. Unsent verdicts are bounded too. */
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
        if (acquired.lost?.includes(held.token)) this.#reportLost(held);
      }
      return acquired;
    } catch {
      this.#carriesFrom = performance.now() + CARRY_BACKOFF;
      for (const held of batch) held.sending = false;
      this.#changed.notify();
      return { messages: [] };
    }
  }

  #reportLost(held: Held): void {
    const details = { code: "lock_lost", outcome: "refused", retryable: false } as const;
    const error = new PilgrimageError(`the lock of the message ${held.token} was lost, so it may be delivered again`, details);
    held.lost.abort(error);
    this.transport.report(error);
  }

  async #handle(message: wire.Message): Promise<void> {
    const { token, attempt, topic, lock_ms: lock } = message;
    const held: Held = { token, lock, renewAt: performance.now() + lock / 3, lost: new AbortController() };
    this.#held.add(held);
    this.#running++;
    try {
      const record = deserialise<T>(topic, message);
      await inTraceOf(record, () => this.handler({ ...record, token, attempt, signal: held.lost.signal }));
      held.verdict = "accept";
    } catch (error) {
      held.verdict = error instanceof Retry || error instanceof Reject ? error : new Retry(undefined, { reason: described(error) });
      if (held.verdict !== error) this.transport.report(error);
    }
    this.#running--;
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
        held.renewAt = sentAt + held.lock / 3;
        if (!lost.includes(held.token)) continue;
        finished.push(held);
        this.#reportLost(held);
      }
    } catch (error) {
      // The retries are over. The finished messages are delivered again once their locks expire.
      this.transport.report(error);
      for (const held of batch) held.renewAt = performance.now() + held.lock / 3;
    }
    for (const held of batch) held.sending = false;
    for (const held of finished) this.#held.delete(held);
    this.#changed.notify();
  }
}

import { Backlog, Entry } from "./backlog.js";
import { PilgrimageError, UnavailableError } from "./errors.js";
import { Failures } from "./failures.js";
import { type Context, currentContext, IN_WORKERD, nextPoll, POLL_INTERVAL } from "./host.js";
import { integer, onlyOptions, pathOf } from "./options.js";
import { keyHash } from "./partitioner.js";
import { jsonBytes } from "./raw_values.js";
import { type Position, RECORD_OPTIONS, type RecordOptions, serialise } from "./records.js";
import { Sender } from "./sender.js";
import { after, Condition, type Duration, milliseconds } from "./time.js";
import type { Transport } from "./transport.js";

export interface ProducerOptions {
  /** How long a batch waits for more records. Default: 5 ms. */
  linger?: Duration | undefined;
  /** The size of a request, unless one record is larger. Default: 1 MiB. */
  batchBytes?: number | undefined;
  /** The unacknowledged bytes above which `send` waits. Default: 32 MiB. */
  bufferBytes?: number | undefined;
  /** Stores JSON in the wire format of the topic's schema. */
  encode?: boolean | undefined;
}

/** A record that the producer has taken. */
export interface Delivery {
  /** Whether the record is stored or has failed. */
  done(): boolean;
  /** Resolves once the record is stored, or rejects with the reason why it is not. After a `timeout`, it may still be stored. */
  result(timeout?: Duration): Promise<Position>;
}

/** @internal The producers of a client. It holds only those with records or a failure, so that the others can be collected. */
export interface Producers {
  closed: boolean;
  readonly busy: Set<Producer>;
}

const MIB = 1024 * 1024;
/** How far calls of `send` that are still waiting may overfill the buffer. */
const WAITING_BYTES = 32 * MIB;

class Receipt implements Delivery {
  readonly #entry: Entry;
  readonly #wait: (entry: Entry, timeout: number) => Promise<void>;

  constructor(entry: Entry, wait: (entry: Entry, timeout: number) => Promise<void>) {
    this.#entry = entry;
    this.#wait = wait;
  }

  done(): boolean {
    return !this.#entry.text;
  }

  async result(timeout: Duration = Infinity): Promise<Position> {
    const limit = milliseconds("timeout", timeout);
    if (!this.done()) await this.#wait(this.#entry, limit);
    const { position, failure } = this.#entry;
    if (failure) throw failure.error;
    if (this.done()) return position!;
    throw new UnavailableError(`the record was not acknowledged within ${limit} ms`, { code: "timeout", outcome: "unknown", retryable: false });
  }
}

/** Sends records in batches, and keeps the order of each key. Concurrent requests may share it. */
export class Producer {
  readonly #producers: Producers;
  readonly #linger: number;
  readonly #bufferBytes: number;
  readonly #encode: boolean;
  readonly #backlog: Backlog;
  readonly #sender: Sender;
  readonly #failures = new Failures();
  readonly #changed = new Condition();
  #taken = 0;
  #closed = false;
  /** When the records that linger are due, and the latest timer for that. */
  #lingering: { until: number; context: Context; cancel: () => void } | undefined;

  /** @internal */
  constructor(transport: Transport, producers: Producers, topic: string, options: ProducerOptions) {
    onlyOptions(options, ["linger", "batchBytes", "bufferBytes", "encode"]);
    this.#producers = producers;
    this.#linger = milliseconds("linger", options.linger ?? 5);
    this.#bufferBytes = integer("bufferBytes", options.bufferBytes ?? 32 * MIB, 1, Number.MAX_SAFE_INTEGER);
    this.#encode = options.encode ?? false;
    this.#backlog = new Backlog(integer("batchBytes", options.batchBytes ?? MIB, 1, 16 * MIB));
    this.#sender = new Sender(transport, pathOf("topics", topic), this.#encode, this.#backlog, this.#failures, () => this.#progress());
  }

  /** Buffers a record, and waits while the buffer is full. The record is not stored yet: see `Delivery` and `flush`. */
  async send(value: unknown, options: RecordOptions = {}): Promise<Delivery> {
    const backlog = this.#backlog;
    if (this.#closed || this.#producers.closed) throw new TypeError("the producer is closed");
    if (backlog.memory > this.#bufferBytes + WAITING_BYTES) {
      throw new PilgrimageError("the producer's buffer is full; await each send()", { code: "buffer_full", outcome: "refused", retryable: true });
    }
    onlyOptions(options, RECORD_OPTIONS);
    const text = serialise(value, options, this.#encode);
    const { key, partition } = options;
    const route = partition !== undefined ? ~Math.min(partition, 2 ** 31 - 1) : key == null ? undefined : keyHash(key);
    const context = currentContext();
    const entry = new Entry(text, jsonBytes(text) + 1, ++this.#taken, route, context);
    if (backlog.memory === 0) this.#producers.busy.add(this);
    const { lane, entries } = backlog.add(entry);
    if (this.#lingering?.context !== context) this.#lingerIn(context);
    if (entries.length === 1 && lane.batches.length > 1) this.#sender.dispatch();
    // Each partition has a small share of its own, because one without a leader can fill the whole buffer.
    if (backlog.memory > this.#bufferBytes && lane.memory > Math.min(this.#bufferBytes, WAITING_BYTES / 2) / (backlog.partitions + 1)) {
      this.#endLinger();
      await this.#until(() => backlog.memory <= this.#bufferBytes || !entry.text, entry.sequence, this.#changed);
    }
    return new Receipt(entry, this.#waitFor);
  }

  /** Waits for the records that were sent before. Rejects with the first error of any record since the last flush. */
  async flush(): Promise<void> {
    const last = this.#taken;
    const endFlush = this.#failures.beginFlush(last);
    this.#endLinger();
    await this.#until(() => this.#backlog.oldest > last, last, this.#changed);
    try {
      endFlush();
    } finally {
      this.#releaseIfIdle();
    }
  }

  /** Refuses further records, and flushes. */
  async close(): Promise<void> {
    this.#closed = true;
    await this.flush();
  }

  readonly #waitFor = async (entry: Entry, timeout: number): Promise<void> => {
    const settled = (entry.settled ??= new Condition());
    let expired = false;
    const expire = () => {
      expired = true;
      settled.notify();
    };
    const cancel = timeout === Infinity ? undefined : after(timeout, expire);
    await this.#until(() => expired || !entry.text, entry.sequence, settled);
    cancel?.();
  };

  /** Waits for a condition that depends on the records up to the sequence number `last`. */
  async #until(holds: () => boolean, last: number, changed: Condition): Promise<void> {
    if (!IN_WORKERD) return changed.until(holds);
    // The requests that were to send these records may end at any time, so each waiter does what is due itself.
    while (!holds()) {
      if (this.#lingering && this.#lingering.until <= performance.now()) this.#endLinger();
      this.#sender.dispatch(last);
      await nextPoll();
    }
  }

  /** Each request that sends sets a timer, because those of the others may never fire. */
  #lingerIn(context: Context): void {
    const until = this.#lingering?.until ?? performance.now() + this.#linger;
    const cancel = after(until - performance.now(), () => {
      if (this.#lingering?.until === until) this.#endLinger();
      this.#sender.dispatch();
    });
    this.#lingering = { until, context, cancel };
  }

  #endLinger(): void {
    if (this.#lingering?.context.isCurrent()) this.#lingering.cancel();
    this.#lingering = undefined;
    this.#sender.due = this.#taken;
    this.#sender.dispatch();
  }

  #progress(): void {
    this.#changed.notify();
    if (this.#backlog.memory === 0) {
      this.#endLinger();
      this.#releaseIfIdle();
    } else if (IN_WORKERD) {
      // This request may be about to end, so those that wait for the next batch get the first chance to send it.
      after(4 * POLL_INTERVAL, () => this.#sender.dispatch());
    } else this.#sender.dispatch();
  }

  #releaseIfIdle(): void {
    if (this.#backlog.memory === 0 && !this.#failures.unreported) this.#producers.busy.delete(this);
  }
}

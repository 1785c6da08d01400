import { byteLength, randomId } from "./bytes.js";
import { hasCode, PilgrimageError } from "./errors.js";
import { integer, onlyOptions, pathOf } from "./options.js";
import { type Position, RECORD_OPTIONS, type RecordOptions, serialise } from "./records.js";
import { Condition, type Duration, milliseconds } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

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
  /** Resolves once the record is stored, or rejects with the reason why it is not. */
  result(): Promise<Position>;
}

const MIB = 1024 * 1024;
/** The most records that a node takes in one request. */
const BATCH_RECORDS = 100_000;
/** The memory that a buffered record needs besides its text. */
const RECORD_OVERHEAD = 128;
/** How far calls of `send` that are still waiting may overfill the buffer. */
const WAITING_BYTES = 32 * MIB;

/** Appends serialised records. Retries under the same key append nothing twice. */
export async function append(transport: Transport, path: string, records: string[], key: string, encode: boolean, trace = {}): Promise<Position[]> {
  const call = { query: { encode }, headers: { ...trace, "idempotency-key": key }, body: `{"records":[${records.join(",")}]}` };
  return (await transport.json<wire.Produced>("POST", `${path}/records`, call)).records;
}

class Entry implements Delivery {
  #position: Position | undefined;
  #failure: { error: unknown } | undefined;
  // Created on demand: a promise for each record is slow, and would reject unhandled.
  #settled: Condition | undefined;

  constructor(public text: string) {}

  async result(): Promise<Position> {
    if (this.text) await (this.#settled ??= new Condition()).wait();
    if (this.#failure) throw this.#failure.error;
    return this.#position!;
  }

  settle(position: Position | undefined, failure?: { error: unknown }): void {
    this.text = "";
    this.#position = position;
    this.#failure = failure;
    this.#settled?.notify();
  }
}

interface Batch {
  entries: Entry[];
  bytes: number;
  /** When its linger ends; 0 once it is to be sent at once. */
  due: number;
}

/** Sends records in batches. One request is in flight at a time, so retries cannot reorder the records of a key. */
export class Producer {
  readonly #transport: Transport;
  readonly #path: string;
  readonly #linger: number;
  readonly #batchBytes: number;
  readonly #bufferBytes: number;
  readonly #encode: boolean;
  readonly #changed = new Condition();
  /** The batches that have not been sent yet. */
  readonly #batches: Batch[] = [];
  #buffered = 0;
  #taken = 0;
  #finished = 0;
  #running = false;
  #closed = false;
  /** The first failure since the last flush. */
  #failure: { error: unknown } | undefined;

  /** @internal */
  constructor(transport: Transport, topic: string, options: ProducerOptions) {
    onlyOptions(options, ["linger", "batchBytes", "bufferBytes", "encode"]);
    this.#transport = transport;
    this.#path = pathOf("topics", topic);
    this.#linger = milliseconds("linger", options.linger ?? 5);
    this.#batchBytes = integer("batchBytes", options.batchBytes ?? MIB, 1, 16 * MIB);
    this.#bufferBytes = integer("bufferBytes", options.bufferBytes ?? 32 * MIB, 1, Number.MAX_SAFE_INTEGER);
    this.#encode = options.encode ?? false;
  }

  /** Buffers a record, and waits while the buffer is full. The record is not stored yet: see `Delivery` and `flush`. */
  async send(value: unknown, options: RecordOptions = {}): Promise<Delivery> {
    if (this.#closed) throw new TypeError("the producer is closed");
    if (this.#buffered > this.#bufferBytes + WAITING_BYTES) {
      throw new PilgrimageError("the producer's buffer is full; await each send()", { code: "buffer_full", outcome: "refused", retryable: true });
    }
    onlyOptions(options, RECORD_OPTIONS);
    const entry = new Entry(serialise(value, options, this.#encode));
    const bytes = byteLength(entry.text) + 1;
    let batch = this.#batches.at(-1);
    if (!batch || batch.bytes + bytes > this.#batchBytes || batch.entries.length === BATCH_RECORDS) {
      this.#hurry();
      batch = { entries: [], bytes: 0, due: performance.now() + this.#linger };
      this.#batches.push(batch);
    }
    batch.entries.push(entry);
    batch.bytes += bytes;
    this.#buffered += bytes + RECORD_OVERHEAD;
    this.#taken++;
    if (!this.#running) void this.#run();
    if (this.#buffered > this.#bufferBytes) {
      const taken = this.#taken;
      this.#hurry();
      await this.#changed.until(() => this.#buffered <= this.#bufferBytes || this.#finished >= taken);
    }
    return entry;
  }

  /** Waits for the records that were sent before. Rejects with the first error of any record since the last flush. */
  async flush(): Promise<void> {
    const taken = this.#taken;
    this.#hurry();
    await this.#changed.until(() => this.#finished >= taken);
    const failure = this.#failure;
    // Every concurrent flush sees the failure before one of them clears it.
    await Promise.resolve();
    if (this.#failure === failure) this.#failure = undefined;
    if (failure) throw failure.error;
  }

  /** Refuses further records, and flushes. */
  async close(): Promise<void> {
    this.#closed = true;
    await this.flush();
  }

  /** Ends the linger of the last batch. Those before it are due already. */
  #hurry(): void {
    const last = this.#batches.at(-1);
    if (!last?.due) return;
    last.due = 0;
    this.#changed.notify();
  }

  async #run(): Promise<void> {
    this.#running = true;
    for (let batch; (batch = this.#batches[0]); ) {
      if (batch.due) await this.#changed.wait(batch.due - performance.now());
      const done = this.#batches.splice(0, 1);
      try {
        await this.#deliver(batch.entries, randomId(), false);
      } catch (error) {
        // Later records must not overtake these, and a flush must not wait for each batch to fail in turn.
        done.push(...this.#batches.splice(0));
        const unsent = notSent(error);
        for (const { entries } of done) this.#fail(entries, unsent);
      }
      for (const { entries, bytes } of done) {
        this.#buffered -= bytes + entries.length * RECORD_OVERHEAD;
        this.#finished += entries.length;
      }
      this.#changed.notify();
    }
    this.#running = false;
  }

  /** Settles the entries. Throws if the cause of a failure is not one record; some entries may then be unsent. */
  async #deliver(entries: Entry[], key: string, uncertain: boolean): Promise<void> {
    if (entries.length === 0) return;
    try {
      const positions = await append(this.#transport, this.#path, entries.map((entry) => entry.text), key, this.#encode);
      entries.forEach((entry, index) => entry.settle(positions[index]));
    } catch (error) {
      if (error instanceof PilgrimageError && uncertain) error.outcome = "unknown";
      const isBadRecord = hasCode(error, "invalid_record", "invalid_body", "too_large") || (error as PilgrimageError)?.problem?.record != null;
      if (!isBadRecord) {
        this.#fail(entries, error);
        throw error;
      }
      const { problem, outcome } = error as PilgrimageError;
      const bad = entries[problem?.record ?? (entries.length === 1 ? 0 : -1)];
      const rest = entries.filter((entry) => entry !== bad);
      if (bad) this.#fail([bad], error);
      if (outcome === "refused") {
        // In halves, so that many bad records do not cost a whole batch each.
        const half = Math.ceil(rest.length / 2);
        await this.#deliver(rest.slice(0, half), randomId(), false);
        await this.#deliver(rest.slice(half), randomId(), false);
      } else if (bad) {
        // Under the same key, the node refuses the rest if an earlier attempt was stored after all.
        await this.#deliver(rest, key, true);
      } else {
        this.#fail(rest, error);
        throw error;
      }
    }
  }

  #fail(entries: Entry[], error: unknown): void {
    const failure = { error };
    this.#failure ??= failure;
    for (const entry of entries) if (entry.text) entry.settle(undefined, failure);
  }
}

function notSent(cause: unknown): unknown {
  if (!(cause instanceof PilgrimageError)) return cause;
  const { code, status, retryable } = cause;
  const Kind = cause.constructor as typeof PilgrimageError;
  return new Kind(`not sent, because an earlier batch failed: ${cause.message}`, { code, status, retryable, outcome: "refused", cause });
}

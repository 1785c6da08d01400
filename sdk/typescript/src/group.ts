import { byteLength } from "./bytes.js";
import type { Consumers } from "./consumers.js";
import { CONSUME_OPTIONS, type ConsumeOptions, Member } from "./member.js";
import { onlyOptions } from "./options.js";
import { deserialise, RECORD_OPTIONS, type RecordOptions, serialise, type StoredRecord } from "./records.js";
import { inTraceOf } from "./trace.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

export type { ConsumeOptions };

export interface ProcessOptions extends ConsumeOptions {
  /** Stores the output in the wire format of its topics' schemas. */
  encode?: boolean | undefined;
}

export interface Transaction {
  /** Adds a record, which is stored if and only if the input is committed. */
  send(topic: string, value: unknown, options?: RecordOptions): void;
}

/** The output at which a transaction is committed before its page ends: half of what a node accepts. */
const TRANSACTION_BYTES = 5 * 1024 * 1024;

/** Without a `limit`, pages are large while the handler is quick. One that takes too long is cut short, and committed. */
const SMALL_PAGE = 100;
const LARGE_PAGE = 1000;
const COMMIT_INTERVAL = 1000;

/** The positions after the first `count` records of a page. */
function positionsAfter(page: wire.Polled, count: number): wire.GroupPosition[] {
  if (count === page.records.length) return page.next;
  const ends = new Map(page.records.slice(0, count).map((record) => [`${record.partition}/${record.topic}`, record.offset + 1]));
  return page.next.flatMap((position) => {
    const offset = ends.get(`${position.partition}/${position.topic}`);
    return offset === undefined ? [] : { ...position, offset };
  });
}

/** A consumer group. Each call of `consume` or `process` is one member, which handles one record at a time. */
export class Group {
  readonly #transport: Transport;
  readonly #consumers: Consumers;
  readonly #name: string;
  readonly #topics: string[];

  /** @internal */
  constructor(transport: Transport, consumers: Consumers, name: string, topics: string | readonly string[]) {
    if (!topics?.length) throw new TypeError("give at least one topic");
    this.#transport = transport;
    this.#consumers = consumers;
    this.#name = name;
    this.#topics = [topics].flat();
  }

  /**
   * Runs `handler` for each record, at least once, until `signal` aborts. If the handler throws, the records before are
   * committed, and the call rejects with that error.
   */
  async consume<T = unknown>(handler: (record: StoredRecord<T>) => unknown, options: ConsumeOptions = {}): Promise<void> {
    onlyOptions(options, CONSUME_OPTIONS);
    await this.#run(handler, options, async (member, page, handler, signal) => {
      const [adapts, began] = [options.limit === undefined, performance.now()];
      let count = 0;
      try {
        for (const record of page.records) {
          if (signal.aborted || member.expelled) break;
          if (adapts && count >= SMALL_PAGE && performance.now() - began >= COMMIT_INTERVAL) break;
          const stored = deserialise<T>(record.topic, record);
          await inTraceOf(stored, () => handler(stored));
          count++;
        }
      } finally {
        member.finished = positionsAfter(page, count);
      }
      if (adapts && count > 0) member.limit = ((performance.now() - began) / count) * LARGE_PAGE < COMMIT_INTERVAL ? LARGE_PAGE : SMALL_PAGE;
    });
  }

  /**
   * As `consume`, but what the handler sends through `transaction` is stored exactly once, atomically with the commit of
   * its input. The handler itself may run more than once for a record.
   */
  async process<T = unknown>(handler: (record: StoredRecord<T>, transaction: Transaction) => unknown, options: ProcessOptions = {}): Promise<void> {
    onlyOptions(options, [...CONSUME_OPTIONS, "encode"]);
    const encode = options.encode ?? false;
    await this.#run(handler, options, async (member, page, handler, signal) => {
      const output = new Map<string, string[]>();
      let count = 0;
      let bytes = 0;
      try {
        for (const record of page.records) {
          if (signal.aborted || member.expelled || bytes >= TRANSACTION_BYTES) break;
          const stored = deserialise<T>(record.topic, record);
          for (const [topic, text] of await outputOf((transaction) => inTraceOf(stored, () => handler(stored, transaction)), encode)) {
            if (!output.has(topic)) output.set(topic, []);
            output.get(topic)!.push(text);
            bytes += byteLength(text);
          }
          count++;
        }
      } finally {
        if (output.size > 0) await member.transact(output, positionsAfter(page, count), count, encode);
        else member.finished = positionsAfter(page, count);
      }
    });
  }

  #run<Arguments extends unknown[]>(
    handler: (...values: Arguments) => unknown,
    options: ConsumeOptions,
    handlePage: (member: Member, page: wire.Polled, handler: (...values: Arguments) => unknown, signal: AbortSignal) => Promise<void>,
  ): Promise<void> {
    return this.#consumers.run(handler, options.signal, async (handler, signal) => {
      const member = new Member(this.#transport, this.#name, this.#topics, { ...options, signal });
      try {
        while (!signal.aborted) {
          const page = await member.poll();
          if (page) await member.withHeartbeats(() => handlePage(member, page, handler, signal));
        }
      } catch (error) {
        await member.leave().catch(this.#transport.report);
        throw error;
      }
      await member.leave();
    });
  }
}

/** The topics and serialised records that one call of a handler sends. A handler that throws has no output. */
async function outputOf(handle: (transaction: Transaction) => unknown, encode: boolean): Promise<Array<[string, string]>> {
  const output: Array<[string, string]> = [];
  let open = true;
  try {
    await handle({
      send(topic, value, options = {}) {
        if (!open) throw new TypeError("the transaction is closed, because its handler has returned");
        onlyOptions(options, RECORD_OPTIONS);
        output.push([topic, serialise(value, options, encode).toString()]);
      },
    });
  } finally {
    open = false;
  }
  return output;
}

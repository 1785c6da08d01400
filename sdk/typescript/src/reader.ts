import { isBytes, keyBytes } from "./bytes.js";
import { integer, onlyOptions, pathOf } from "./options.js";
import { longPoll } from "./polls.js";
import { deserialise, type StoredRecord } from "./records.js";
import { startText } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

export interface ReadOptions {
  /** `"earliest"` (the default), `"latest"`, an offset, a time such as `"-1h"`, or an offset for each partition: `"0:17,1:4"`. */
  start?: string | number | Date | undefined;
  /** Waits for new records instead of stopping at the end. */
  follow?: boolean | undefined;
  /** Reads only this partition. */
  partition?: number | undefined;
  /** Reads only the records with this key. */
  key?: string | Uint8Array | undefined;
  /** Returns Avro and Protobuf records as JSON. */
  decode?: boolean | undefined;
  /** Also reads the copies that a redrive has appended. */
  redriven?: boolean | undefined;
  /** Ends the iteration. */
  signal?: AbortSignal | undefined;
}

const PAGE_RECORDS = 5000;
const FOLLOW_WAIT = 20_000;

/** The offsets in a position, by partition: `0:17@2,1:4`, or `17@2` in a read of one partition. */
function offsetsOf(position: string, partition = 0): Map<number, number> {
  const entries = position.matchAll(/(?:^|,)(?:(\d+):)?(\d+)/g);
  return new Map(Array.from(entries, (entry) => [Number(entry[1] ?? partition), Number(entry[2])]));
}

/** Reads page by page. Each names the start of the next, so a retry neither skips nor repeats a record. */
export async function* read<T>(transport: Transport, topic: string, options: ReadOptions): AsyncGenerator<StoredRecord<T>, void> {
  onlyOptions(options, ["start", "follow", "partition", "key", "decode", "redriven", "signal"]);
  const { follow, partition, key, decode, redriven, signal } = options;
  if (key !== undefined && typeof key !== "string" && !isBytes(key)) throw new TypeError("the key must be a string or a Uint8Array");
  const within = partition === undefined ? "" : `/partitions/${integer("partition", partition, 0, 2 ** 31)}`;
  const path = `${pathOf("topics", topic)}${within}/records`;
  const page = (from: string, wait: number) => {
    const query = { from, limit: PAGE_RECORDS, wait: wait ? `${wait}ms` : undefined, key: key && keyBytes(key), decode, redriven };
    return transport.json<wire.RecordPage>("GET", path, { query, headers: transport.pageHeaders(), wait, signal });
  };

  let from = startText(options.start) ?? "earliest";
  let ends: Map<number, number> | undefined;
  // The first page does not wait: it turns "latest" or a time into offsets, which a retry cannot move.
  let wait = 0;
  while (!signal?.aborted) {
    let records: wire.Record[], next: string;
    try {
      // A fixed end, because a reader may never catch up with the producers.
      if (!follow) ends ??= offsetsOf((await page("latest", 0)).next, partition);
      ({ records, next } = await longPoll(wait, signal, (wait) => page(from, wait), ({ records }) => records.length));
    } catch (error) {
      if (!follow && !signal?.aborted) throw error;
      await transport.survive(error, signal);
      continue;
    }
    for (const record of records) {
      if (signal?.aborted) return;
      if (!ends || record.offset < (ends.get(record.partition) ?? 0)) yield deserialise<T>(topic, record);
    }
    if (ends) {
      const reached = offsetsOf(next, partition);
      if (records.length === 0 && next === from) return;
      if ([...ends].every(([index, end]) => (reached.get(index) ?? 0) >= end)) return;
    }
    from = next;
    if (follow) wait = FOLLOW_WAIT;
  }
}

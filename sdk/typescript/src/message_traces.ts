// What has happened to records in the consumers of their topic.

import { type Camel, pathOf, toCamel } from "./options.js";
import { deserialise, EXACT_VALUES, type StoredRecord } from "./records.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

export interface TraceOptions {
  /** The most records, up to 100. Default: 20. */
  limit?: number | undefined;
  /** Only this partition. */
  partition?: number | undefined;
  /** Only the records below this offset of `partition`. */
  before?: number | undefined;
}

export type ConsumerTrace = Camel<wire.ConsumerTrace>;

/** A record, and its state in each group, queue and subscription that the caller may describe. */
export interface TracedRecord<T = unknown> {
  record: StoredRecord<T>;
  consumers: ConsumerTrace[];
}

/** The records that were found, oldest first. `search` and `warnings` say what may be missing. */
export interface Trace<T = unknown> {
  records: Array<TracedRecord<T>>;
  search: Camel<wire.TraceSearch>;
  warnings: string[];
}

/** @internal */
export async function trace<T>(transport: Transport, topic: string, query: Record<string, Uint8Array | number | undefined>): Promise<Trace<T>> {
  const found = await transport.json<wire.Trace>("GET", `${pathOf("topics", topic)}/trace`, { query, headers: EXACT_VALUES });
  const records = found.records.map(({ record, consumers }) => ({ record: deserialise<T>(topic, record), consumers: toCamel(consumers) }));
  return { records, search: toCamel(found.search), warnings: found.warnings };
}

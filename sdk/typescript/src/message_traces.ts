// What has happened to records in the consumers of their topic.

import { type Camel, pathOf, toCamel } from "./options.js";
import { deserialise, EXACT_VALUES, type StoredRecord } from "./records.js";
import type { Call, Transport } from "./transport.js";
import type * as wire from "./wire.js";

export interface TraceOptions {
  /** The most records, up to 100. Default: 20. */
  limit?: number | undefined;
  /** Only this partition. */
  partition?: number | undefined;
  /** Only the records below this offset of `partition`. */
  before?: number | undefined;
  /** Only counts the subscriptions that exclude a record, in its `excluded`. */
  fold?: boolean | undefined;
}

export type ConsumerTrace = Camel<wire.ConsumerTrace>;

/** A record, and its state in each group, queue and subscription that the caller may describe. */
export interface TracedRecord<T = unknown> {
  record: StoredRecord<T>;
  consumers: ConsumerTrace[];
  /** How many subscriptions `fold` has left out of `consumers`. */
  excluded: number;
}

/** The records that were found, oldest first. `search` and `warnings` say what may be missing. */
export interface Trace<T = unknown> {
  records: Array<TracedRecord<T>>;
  search: Camel<wire.TraceSearch>;
  warnings: string[];
}

/** @internal */
export async function trace<T>(transport: Transport, topic: string, query: Call["query"]): Promise<Trace<T>> {
  const found = await transport.json<wire.Trace>("GET", `${pathOf("topics", topic)}/trace`, { query, headers: EXACT_VALUES });
  const records = found.records.map((it) => ({ record: deserialise<T>(topic, it.record), consumers: toCamel(it.consumers), excluded: it.excluded ?? 0 }));
  return { records, search: toCamel(found.search), warnings: found.warnings };
}

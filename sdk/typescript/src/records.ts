// Conversion of records to and from their JSON form.

import { exact, isBinary, isBytes, toBytes } from "./bytes.js";
import { stringify } from "./json.js";
import { integer } from "./options.js";
import { BinaryRecord, RAW_BYTES_MIN, type Serialised } from "./raw_values.js";
import { type Duration, durationText, isDate } from "./time.js";
import { currentTrace, isTraceHeader } from "./trace.js";
import type * as wire from "./wire.js";

/** The value of a record that deletes its key. It differs from `null`, which is a JSON value. */
export const TOMBSTONE: unique symbol = Symbol.for("pilgrimage.tombstone");

export type Position = wire.Position;
export type HeaderValue = string | Uint8Array;

export interface RecordOptions {
  /** Chooses the partition. Records with the same key keep their order. */
  key?: string | Uint8Array | undefined;
  /** An object, or pairs if a name repeats. */
  headers?: Record<string, HeaderValue> | ReadonlyArray<readonly [string, HeaderValue]> | undefined;
  /** How long queues and push subscriptions hold the record back, or until when. */
  delay?: Duration | Date | undefined;
  partition?: number | undefined;
  /** Milliseconds since the epoch. Default: the time of arrival. */
  timestamp?: number | Date | undefined;
}

export const RECORD_OPTIONS = ["key", "headers", "delay", "partition", "timestamp"] as const;

/** A record that was read. `T` is what you expect its value to be; it is not checked. */
export interface StoredRecord<T = unknown> extends Position {
  topic: string;
  /** Bytes only if it is not UTF-8. */
  key: string | Uint8Array | undefined;
  /** JSON, a string, a `Uint8Array` or `TOMBSTONE`. */
  value: T;
  /** The last value of each header. */
  headers: Record<string, HeaderValue>;
  /** All headers, in order. */
  rawHeaders: Array<[string, HeaderValue]>;
}

/** Makes a response distinguish the JSON value `null` from a tombstone. */
export const EXACT_VALUES = { "pilgrimage-values": "exact" };

function headerPair([name, value]: readonly [string, HeaderValue]): wire.HeaderPair {
  exact("the header name", name);
  if (isBytes(value)) return [`${name};base64`, `base64:${value.toBase64()}`];
  if (typeof value !== "string") throw new TypeError(`the header ${name} must be a string or a Uint8Array`);
  return [name, value];
}

export function headerPairs(headers: RecordOptions["headers"]): ReadonlyArray<readonly [string, HeaderValue]> {
  return !headers ? [] : Symbol.iterator in headers ? [...headers] : Object.entries(headers);
}

export const dueHeader = (delay: Duration | Date): wire.HeaderPair => (isDate(delay) ? ["deliver-at", delay.toISOString()] : ["deliver-after", durationText("delay", delay)!]);

/** Serialises a record once, so that every retry sends the same bytes, whatever becomes of the arguments. `trace` adds headers. */
export function serialise(value: unknown, options: RecordOptions, encode: boolean, trace = currentTrace()): Serialised {
  const { key, headers, delay, partition, timestamp } = options;
  const record: wire.NewRecord = {};
  if (value === TOMBSTONE) record.value = null;
  else if (isBinary(value)) record.value_base64 = "";
  else if (value === undefined) throw new TypeError("the value is undefined; use null or TOMBSTONE");
  else record.value = value;
  // The text beside the value marks it as JSON: otherwise null is a tombstone, and a string is plain text.
  if (value === null || (encode && typeof value === "string")) record.value_base64 = toBytes(stringify(value)).toBase64();

  if (typeof key === "string") record.key = exact("the key", key);
  else if (isBytes(key)) record.key_base64 = key.toBase64();
  else if (key != null) throw new TypeError("the key must be a string or a Uint8Array");

  if (headers) record.headers = headerPairs(headers).map(headerPair);
  if (delay !== undefined) record.headers = [...((record.headers ?? []) as wire.HeaderPair[]), dueHeader(delay)];
  const own = (record.headers ?? []) as wire.HeaderPair[];
  if (trace.traceparent && !own.some(([name]) => isTraceHeader(name))) record.headers = [...own, ...Object.entries(trace)];
  if (partition !== undefined) record.partition = integer("partition", partition, 0, 2 ** 31);
  if (timestamp !== undefined) record.timestamp = integer("timestamp", Number(timestamp), -8.64e15, 8.64e15);
  if (!isBinary(value)) return stringify(record);
  const [bytes, rest] = [toBytes(value), stringify(record).slice('{"value_base64":""'.length)];
  return bytes.length < RAW_BYTES_MIN ? new BinaryRecord(bytes, rest).toString() : new BinaryRecord(new Uint8Array(bytes), rest);
}

/** A key of a response, which is bytes only if it is not UTF-8. */
export function keyOf({ key, key_base64 }: Pick<wire.Record, "key" | "key_base64">): string | Uint8Array | undefined {
  return key_base64 == null ? (key ?? undefined) : Uint8Array.fromBase64(key_base64);
}

function headerOf(name: string, text: string): [string, HeaderValue] {
  if (!name.endsWith(";base64") || !text.startsWith("base64:")) return [name, text];
  try {
    return [name.slice(0, -7), Uint8Array.fromBase64(text.slice(7), { lastChunkHandling: "strict" })];
  } catch {
    // A node stores it as text if it is not base64.
    return [name, text];
  }
}

/** Converts a record of a response that was requested with `EXACT_VALUES`. */
export function deserialise<T>(topic: string, record: wire.Record): StoredRecord<T> {
  const { partition, offset, timestamp, value_base64 } = record;
  let value = record.value;
  // A raw value is copied, because callers must not get a part of a larger buffer.
  if (value === undefined) value = isBytes(value_base64) ? new Uint8Array(value_base64) : Uint8Array.fromBase64(value_base64 ?? "");
  else if (value === null && value_base64 == null) value = TOMBSTONE;
  const rawHeaders = (record.headers ?? []).map(([name, text]) => headerOf(name, text));
  return { topic, partition, offset, timestamp, key: keyOf(record), value: value as T, headers: Object.fromEntries(rawHeaders), rawHeaders };
}

// JSON in which a large binary value is a zero byte, its length and the value itself, instead of a string of base64.

import { byteLength, indexOfZero, toBytes, toText } from "./bytes.js";
import type { PilgrimageError } from "./errors.js";
import { parse } from "./json.js";

export const RAW_VALUES = "application/vnd.pilgrimage.raw-values";
export const RAW_BYTES_MIN = 32 << 10;
const MARK_BYTES = 5;
const [COMMA, BRACE] = [0x2c, 0x7d];
const FIRST_FIELD = '{"value_base64":';

/** A serialised record with a binary value. `rest` is the JSON after that. As a string, it is plain JSON. */
export class BinaryRecord {
  constructor(
    readonly value: Uint8Array,
    readonly rest: string,
  ) {}

  toString(): string {
    // Base64 needs no escapes, and looking for them would take longer than writing it.
    return `${FIRST_FIELD}"${this.value.toBase64()}"${this.rest}`;
  }
}

export type Serialised = string | BinaryRecord;

/** Its bytes as plain JSON. Requests are filled by that, because they may have to be sent so. */
export const jsonBytes = (record: Serialised): number =>
  typeof record === "string" ? byteLength(record) : FIRST_FIELD.length + 2 + 4 * Math.ceil(record.value.length / 3) + byteLength(record.rest);

/** The body of a write: an object with one list of records. */
export class RecordList {
  constructor(
    private readonly field: "records" | "jobs",
    private readonly records: readonly Serialised[],
  ) {}

  json(): string {
    return `{"${this.field}":[${this.records.join(",")}]}`;
  }

  /** The parts of the body. Missing if no record has a large binary value. */
  withRawValues(): Uint8Array[] | undefined {
    if (this.records.every((record) => typeof record === "string")) return undefined;
    const parts: Uint8Array[] = [];
    let text = `{"${this.field}":[`;
    for (const [index, record] of this.records.entries()) {
      if (index > 0) text += ",";
      if (typeof record === "string") text += record;
      else {
        const mark = new Uint8Array(MARK_BYTES);
        new DataView(mark.buffer).setUint32(1, record.value.length, true);
        parts.push(toBytes(text + FIRST_FIELD), mark, record.value);
        text = record.rest;
      }
    }
    return [...parts, toBytes(`${text}]}`)];
  }
}

type Page = Partial<Record<"records" | "messages", Array<{ value_base64?: unknown }>>>;

/** Where each raw value begins and ends. Throws if one does not have its length. */
function* places(body: Uint8Array): Generator<[number, number]> {
  // JSON has no zero byte of its own.
  for (let mark = indexOfZero(body, 0); mark >= 0; ) {
    const end = mark + MARK_BYTES + new DataView(body.buffer, body.byteOffset, body.length).getUint32(mark + 1, true);
    if (body[end] !== COMMA && body[end] !== BRACE) throw new RangeError("a raw value does not have its length");
    yield [mark + MARK_BYTES, end];
    mark = indexOfZero(body, end);
  }
}

/** Whether a successful response is a firewall's page, or has passed a gateway that takes bodies for text. */
export function isSpoilt(body: Uint8Array): boolean {
  try {
    Array.from(places(body));
  } catch {
    return true;
  }
  return toText(body.subarray(0, 64)).trimStart().startsWith("<");
}

/** Parses JSON. The `value_base64` of a page's record is a view of `body` if the value came as raw bytes. */
export function parseResponse(body: Uint8Array): unknown {
  const values: Uint8Array[] = [];
  let [text, at] = ["", 0];
  for (const [start, end] of places(body)) {
    text += `${toText(body.subarray(at, start - MARK_BYTES))}${values.length}`;
    values.push(body.subarray(start, (at = end)));
  }
  const page = parse(text + toText(body.subarray(at))) as Page;
  if (values.length === 0) return page;
  for (const record of page.records ?? page.messages!) if (typeof record.value_base64 === "number") record.value_base64 = values[record.value_base64];
  return page;
}

/** Whether it may come from a node of an earlier release, from a firewall, or from a node behind such a gateway. */
export const refusesRawValues = ({ status, code, problem }: PilgrimageError, inBody: boolean): boolean =>
  (inBody && (status === 415 || code === "invalid_body")) || (!problem && [400, 403, 406, 422].includes(status ?? 0));

// When and how the bodies of writes are compressed.

import { concat, toBytes } from "./bytes.js";

type Bytes = Uint8Array<ArrayBuffer>;

const SMALL_BYTES = 4096;
// Version 0.1.0 refuses a body as soon as it has expanded to more than `SLICE_BYTES` plus `MAX_RATIO` times what was read
// of it. That cannot happen if every slice but the last keeps to this ratio.
const SLICE_BYTES = 2 ** 20;
const MAX_RATIO = 100;

/** `hostname` is that of a parsed URL, which has normalised it. */
export const isLoopback = (hostname: string): boolean => /^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname);

/** One gzip member for each slice of the text, or `undefined` if it is better sent as it is. */
export async function compress(text: string): Promise<Bytes | undefined> {
  // Jest's jsdom has none, for example.
  if (typeof CompressionStream === "undefined") return undefined;
  const body = toBytes(text) as Bytes;
  if (body.length <= SMALL_BYTES) return undefined;
  const members: Bytes[] = [];
  for (let at = 0; at < body.length; at += SLICE_BYTES) {
    const member = await gzip(body.subarray(at, at + SLICE_BYTES));
    if (at + SLICE_BYTES < body.length && member.length * MAX_RATIO < SLICE_BYTES) return undefined;
    members.push(member);
  }
  const whole = concat(members);
  return whole.length < body.length ? whole : undefined;
}

async function gzip(bytes: Bytes): Promise<Bytes> {
  const { readable, writable } = new CompressionStream("gzip");
  const writer = writable.getWriter();
  // A write waits for its output to be read.
  const [member] = await Promise.all([readAll(readable), writer.write(bytes), writer.close()]);
  return member;
}

async function readAll(stream: ReadableStream<Bytes>): Promise<Bytes> {
  const reader = stream.getReader();
  const chunks: Bytes[] = [];
  for (let next = await reader.read(); !next.done; next = await reader.read()) chunks.push(next.value);
  return concat(chunks);
}

// When and how the bodies of writes are compressed.

import { concat, toBytes } from "./bytes.js";

type Bytes = Uint8Array<ArrayBuffer>;

const SMALL_BYTES = 4096;
const SAMPLED_BYTES = 32 << 10;

/** `hostname` is that of a parsed URL, which has normalised it. */
export const isLoopback = (hostname: string): boolean => /^(localhost|127(\.\d+){3}|\[::1\])$/.test(hostname);

/** The body as gzip, or `undefined` if it is better sent as it is. */
export async function compress(content: string | Bytes): Promise<Bytes | undefined> {
  // Jest's jsdom has none, for example.
  if (typeof CompressionStream === "undefined") return undefined;
  const body = toBytes(content) as Bytes;
  if (body.length <= SMALL_BYTES) return undefined;
  // Raw values are often compressed already, and finding that out from all of them takes longer than sending them.
  const middle = body.length >> 1;
  if (typeof content !== "string" && body.length > SAMPLED_BYTES && !(await compress(body.subarray(middle, middle + 2 * SMALL_BYTES)))) return undefined;
  const smaller = await gzip(body);
  return smaller.length < body.length ? smaller : undefined;
}

async function gzip(bytes: Bytes): Promise<Bytes> {
  const { readable, writable } = new CompressionStream("gzip");
  const writer = writable.getWriter();
  // A write waits for its output to be read.
  const [whole] = await Promise.all([readAll(readable), writer.write(bytes), writer.close()]);
  return whole;
}

async function readAll(stream: ReadableStream<Bytes>): Promise<Bytes> {
  const reader = stream.getReader();
  const chunks: Bytes[] = [];
  for (let next = await reader.read(); !next.done; next = await reader.read()) chunks.push(next.value);
  return concat(chunks);
}

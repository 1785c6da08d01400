// Parses server-sent events.

import type { HttpResponse } from "./http.js";
import { after } from "./time.js";

/** A node sends an event at least every 15 s. */
const SILENCE_TIMEOUT = 45_000;

export const isEventStream = ({ status, headers }: Pick<HttpResponse, "status" | "headers">): boolean =>
  status >= 200 && status < 300 && (headers.get("content-type") ?? "").startsWith("text/event-stream");

/** A field without a colon is empty. */
function field(line: string): [string, string] {
  const name = line.split(":", 1)[0]!;
  return [name, line.slice(name.length + 2)];
}

/** The fields of each whole event. It ends when the connection does, in whatever way. */
export async function* events(body: ReadableStream<Uint8Array>, abort: () => void): AsyncGenerator<Map<string, string>, void> {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  for (let rest = ""; ; ) {
    const cancel = after(SILENCE_TIMEOUT, abort);
    const chunk = await reader.read().then(({ value }) => value, () => undefined);
    cancel();
    if (!chunk) return;
    const blocks = (rest + decoder.decode(chunk, { stream: true })).split("\n\n");
    rest = blocks.pop()!;
    for (const block of blocks) yield new Map(block.split("\n").map(field));
  }
}

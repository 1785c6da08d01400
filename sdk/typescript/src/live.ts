// A web page's stream of records: server-sent events, with the renewal of tokens and the failover that `EventSource` lacks.

import { connectionError, PilgrimageError, responseError } from "./errors.js";
import { events, isEventStream } from "./event_stream.js";
import { isSignalOfHost, uncached } from "./http.js";
import { parse } from "./json.js";
import { onlyOptions, pathOf } from "./options.js";
import { deserialise, type StoredRecord } from "./records.js";
import { after, sleep, startText } from "./time.js";
import { baseUrls, bearer, queryString } from "./transport.js";
import type * as wire from "./wire.js";

/** Offsets that were deleted before a stream read them. They may have held records of its key. */
export interface Gap {
  partition: number;
  from: number;
  /** The offset at which the stream continues. */
  to: number;
}

export interface LiveStreamOptions {
  /** Gets a browser token from your back end: at the start, when a node refuses the last one, and again if it throws. */
  token: () => string | Promise<string>;
  /** `"earliest"` (the default), `"latest"`, a time such as `"-1h"`, or the `position` of an earlier stream. */
  start?: string | Date | undefined;
  /** Returns Avro and Protobuf records as JSON. */
  decode?: boolean | undefined;
  /** Ends the iteration. */
  signal?: AbortSignal | undefined;
  /** Lets the stream continue after deleted records, instead of throwing `offset_trimmed`. It is awaited, and called again if it throws. */
  onGap?: ((gap: Gap) => unknown) | undefined;
  /** Receives the errors after which the stream continues. Default: `console.warn`. */
  onError?: ((error: unknown) => void) | undefined;
}

const CONNECT_TIMEOUT = 10_000;
const BACKOFF_MIN = 100;
const BACKOFF_MAX = 5000;

/** The position after a record whose event has no id, as in a topic with many partitions that is read with an API key. */
function advanced(position: string, { partition, offset }: wire.Record): string {
  const others = position.split(",").filter((part) => part.includes(":") && !part.startsWith(`${partition}:`));
  return [...others, `${partition}:${offset + 1}`].join(",");
}

/** The records that a browser token allows: first the stored ones, then new ones. Each comes once, through any outage. */
export class LiveStream<T = unknown> implements AsyncIterable<StoredRecord<T>> {
  readonly #urls: string[];
  readonly #topic: string;
  readonly #path: string;
  readonly #options: LiveStreamOptions;
  #position: string;
  #isRunning = false;
  /** Attempts since the last one that made progress. */
  #failures = 0;

  /** `urls` are nodes of the cluster: a list, or a text with commas. */
  constructor(urls: string | readonly string[], topic: string, options: LiveStreamOptions) {
    onlyOptions(options, ["token", "start", "decode", "signal", "onGap", "onError"]);
    if (typeof options.token !== "function") throw new TypeError("token must be a function that gets a browser token");
    this.#urls = baseUrls(urls);
    this.#topic = topic;
    this.#path = `${pathOf("topics", topic)}/records`;
    this.#options = { ...options };
    this.#position = startText(options.start) ?? "earliest";
  }

  /** Where the stream continues after the last record that it has yielded. Store it with the page's state, and pass it as `start`. */
  get position(): string {
    return this.#position;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<StoredRecord<T>, void> {
    if (this.#isRunning) throw new TypeError("the stream is being read already");
    this.#isRunning = true;
    try {
      yield* this.#reconnecting();
    } finally {
      this.#isRunning = false;
    }
  }

  async *#reconnecting(): AsyncGenerator<StoredRecord<T>, void> {
    const { signal, onError = console.warn } = this.#options;
    let credentials: Record<string, string> | undefined;
    /** The 401s in a row. During any other failure, a token may expire again. */
    let refusals = 0;
    for (let node = 0; !signal?.aborted; ) {
      try {
        credentials ??= bearer(await this.#options.token());
        yield* this.#connection(this.#urls[node % this.#urls.length]!, credentials);
        refusals = 0;
      } catch (error) {
        if (signal?.aborted) return;
        if (isSignalOfHost(error)) throw error;
        // Without credentials, the error is that of the page's own function.
        const refusal = credentials && error instanceof PilgrimageError && !error.retryable ? error : undefined;
        // The first 401 is an expiry. After it, each node gets a new token: one that is cut off may not know its issuer.
        if (refusal && (refusal.status !== 401 || ++refusals > this.#urls.length)) throw error;
        if (refusal) credentials = undefined;
        else refusals = 0;
        if (refusal && refusals === 1) continue;
        onError(error);
        node++;
      }
      await sleep(Math.min(BACKOFF_MIN * 2 ** this.#failures++, BACKOFF_MAX) * (1 - Math.random() / 2), signal);
    }
  }

  /** Returns when a stream that the node has accepted ends. */
  async *#connection(url: string, credentials: Record<string, string>): AsyncGenerator<StoredRecord<T>, void> {
    const { signal, decode, onGap } = this.#options;
    signal?.throwIfAborted();
    const what = `GET ${url}${this.#path}`;
    const controller = new AbortController();
    const abort = () => controller.abort();
    const failed = (cause: unknown) => Promise.reject(isSignalOfHost(cause) ? cause : connectionError(what, cause));
    const cancel = after(CONNECT_TIMEOUT, abort);
    signal?.addEventListener("abort", abort);
    try {
      // In a header, the token stays out of the logs of proxies.
      const init = { ...uncached(), headers: { accept: "text/event-stream", ...credentials }, signal: controller.signal };
      const query = queryString({ from: this.#position, decode, trimmed: onGap ? "skip" : undefined });
      const response = await fetch(url + this.#path + query, init).catch(failed);
      if (!isEventStream(response)) throw responseError(what, response.status, await response.text().catch(failed));
      cancel();
      for await (const fields of events(response.body!, abort)) {
        if (signal?.aborted) return;
        const data = fields.get("data");
        if (fields.get("event") === "problem") throw responseError(what, (parse(data!) as wire.Problem).status, data!);
        // The position passes a gap only after the page has been told.
        if (fields.get("event") === "gap") await onGap?.(parse(data!) as Gap);
        const record = data === undefined || fields.has("event") ? undefined : (parse(data) as wire.Record);
        this.#position = fields.get("id") ?? (record ? advanced(this.#position, record) : this.#position);
        // Every stream opens with `retry`, also one that fails at once.
        if (!fields.has("retry")) this.#failures = 0;
        if (record) yield deserialise<T>(this.#topic, record);
      }
    } finally {
      cancel();
      signal?.removeEventListener("abort", abort);
      abort();
    }
  }
}

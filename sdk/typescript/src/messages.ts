import { integer, onlyOptions } from "./options.js";
import { deserialise, EXACT_VALUES, keyOf, type StoredRecord } from "./records.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

export interface DeadLetterOptions {
  limit?: number | undefined;
  /** Only for a queue. */
  decode?: boolean | undefined;
  /** Only the letters of this key that are not redriven yet. */
  key?: string | undefined;
}

export interface DelayedMessage<T = unknown> extends StoredRecord<T> {
  /** Milliseconds since the epoch. */
  due: number;
  /** Its deliveries so far. */
  attempts: number;
}

/** The unfinished messages of one key, without the delayed ones. */
export interface WaitingKey {
  /** Bytes if it is not UTF-8, and `undefined` for the messages without a known key. */
  key: string | Uint8Array | undefined;
  waiting: number;
  inFlight: number;
  /** What holds the waiting messages back: `"key_concurrency"`, `"key_rate"`, `"concurrency"`, `"rate"` or `"snooze"`. */
  limit: string | undefined;
}

/** The keys with the most waiting messages, longest first. `warnings` say what may be missing. */
export interface WaitingKeys {
  keys: WaitingKey[];
  warnings: string[];
}

type Letters = ReadonlyArray<wire.DeadLetterId>;

/** @internal */
export const PAGE_MAX = 1000;
const REDRIVEN_DEFAULT = 1000;

/** The pause, keys, single messages and dead letters of a queue or a push subscription. */
export class Messages {
  readonly #transport: Transport;
  readonly #path: string;

  /** @internal */
  constructor(transport: Transport, path: string) {
    this.#transport = transport;
    this.#path = path;
  }

  /** Stops deliveries until `resume`. Writes and acknowledgements continue, and a queue looks empty to its workers. */
  async pause(): Promise<void> {
    await this.#transport.send("POST", `${this.#path}/pause`);
  }

  /** Ends a pause. */
  async resume(): Promise<void> {
    await this.#transport.send("POST", `${this.#path}/resume`);
  }

  /** The 100 keys with the most waiting messages in a fair queue or subscription, and the limits that hold them back. */
  async keys(): Promise<WaitingKeys> {
    const found = await this.#transport.json<wire.KeyBacklogs>("GET", `${this.#path}/keys`);
    const keys = found.keys.map((it) => ({ key: keyOf(it), waiting: it.waiting, inFlight: it.in_flight, limit: it.limit ?? undefined }));
    return { keys, warnings: found.warnings ?? [] };
  }

  /** Cancels a waiting or delayed message. Rejects with `ConflictError` if it is in flight, and `NotFoundError` if it is finished. */
  async cancel(topic: string, partition: number, offset: number): Promise<void> {
    const place = `${integer("partition", partition, 0, 2 ** 31)}/${integer("offset", offset, 0, Number.MAX_SAFE_INTEGER)}`;
    await this.#transport.send("DELETE", `${this.#path}/messages/${encodeURIComponent(topic)}/${place}`);
  }

  /** The first `limit` delayed messages (default: 100), by topic, partition and offset. With `key`, only those of that key. */
  async delayed<T = unknown>(options: { limit?: number | undefined; key?: string | undefined } = {}): Promise<Array<DelayedMessage<T>>> {
    onlyOptions(options, ["limit", "key"]);
    const { limit = 100, key } = options;
    const found: Array<DelayedMessage<T>> = [];
    let token: string | undefined;
    do {
      const call = { query: { limit: Math.min(limit - found.length, PAGE_MAX), page_token: token, key }, headers: EXACT_VALUES };
      const page: wire.DelayedMessages = await this.#transport.json("GET", `${this.#path}/delayed`, call);
      for (const { topic, due, attempts, record } of page.messages) found.push({ ...deserialise<T>(topic, record), due, attempts });
      token = page.next_page_token ?? undefined;
    } while (token && found.length < limit);
    return found;
  }

  /** The newest dead letters, oldest first. Their `dead-letter-*` headers say where they came from and why. */
  async deadLetters<T = unknown>(options: DeadLetterOptions = {}): Promise<Array<StoredRecord<T>>> {
    onlyOptions(options, ["limit", "decode", "key"]);
    const call = { query: { ...options }, headers: EXACT_VALUES };
    const { topic, records } = await this.#transport.json<wire.DeadLetters>("GET", `${this.#path}/dead-letters`, call);
    return topic ? records.map((record) => deserialise<T>(topic, record)) : [];
  }

  /** Delivers the chosen dead letters again, or else up to `max` of all (default: 1,000), and returns how many. Warns if letters remain. */
  async redrive(which: Letters | { max?: number | undefined } = {}): Promise<number> {
    if (Symbol.iterator in which) return (await this.#onLetters<wire.Redriven>("redrive", which))?.redriven ?? 0;
    for (let total = 0, until = "now"; ; ) {
      const body: wire.RedriveRequest = { ...which, max: (which.max ?? REDRIVEN_DEFAULT) - total };
      const headers = { "pilgrimage-until": until };
      const done: wire.Redriven = await this.#transport.json<wire.Redriven>("POST", `${this.#path}/redrive`, { headers, body, unsafe: true });
      total += done.redriven;
      if (!done.until) return total;
      until = done.until;
    }
  }

  /** Discards the chosen dead letters, and returns how many were neither discarded nor redriven before. */
  async discard(letters: Letters): Promise<number> {
    return (await this.#onLetters<wire.Discarded>("discard", letters))?.discarded ?? 0;
  }

  async #onLetters<T>(action: string, letters: Letters): Promise<T | undefined> {
    const body: wire.ChosenLetters = { letters: Array.from(letters, ({ partition, offset }) => ({ partition, offset })) };
    if (body.letters.length === 0) return undefined;
    return this.#transport.json<T>("POST", `${this.#path}/dead-letters/${action}`, { body, unsafe: true });
  }
}

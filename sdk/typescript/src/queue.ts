import { type Camel, onlyOptions, pathOf, toCamel, toSnake } from "./options.js";
import { deserialise, EXACT_VALUES, type StoredRecord } from "./records.js";
import { type Duration, durationText, startText } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";
import { type Message, Worker, type WorkOptions } from "./worker.js";

export interface QueueSettings extends Omit<Camel<wire.QueuePatch>, "lock" | "backoff" | "maxBackoff" | "start"> {
  lock?: Duration | undefined;
  backoff?: Duration | undefined;
  maxBackoff?: Duration | undefined;
  start?: string | Date | undefined;
}

export type QueueInfo = Camel<wire.Queue>;

export interface DeadLetterOptions {
  limit?: number | undefined;
  decode?: boolean | undefined;
}

export class Queue {
  readonly #transport: Transport;
  readonly #path: string;

  /** @internal */
  constructor(transport: Transport, name: string) {
    this.#transport = transport;
    this.#path = pathOf("queues", name);
  }

  /** Creates the queue, or changes the settings that are given. */
  async configure(settings: QueueSettings = {}): Promise<QueueInfo> {
    const body = toSnake<wire.QueuePatch>({
      ...settings,
      lock: durationText("lock", settings.lock),
      backoff: durationText("backoff", settings.backoff),
      maxBackoff: durationText("maxBackoff", settings.maxBackoff),
      start: startText(settings.start),
    });
    return toCamel(await this.#transport.json<wire.Queue>("PUT", this.#path, { body }));
  }

  /** The settings and the message counts. */
  async describe(): Promise<QueueInfo> {
    return toCamel(await this.#transport.json<wire.Queue>("GET", this.#path));
  }

  /**
   * Runs `handler` for each message until `signal` aborts. A message is accepted if the handler returns, and delivered
   * again if it throws; see also `Reject` and `Retry`. Locks are renewed as long as the event loop is not blocked.
   */
  work<T = unknown>(handler: (message: Message<T>) => unknown, options: WorkOptions = {}): Promise<void> {
    return new Worker(this.#transport, this.#path, handler).run(options);
  }

  /** The newest dead letters, oldest first. Their `dead-letter-*` headers say where they came from and why. */
  async deadLetters<T = unknown>(options: DeadLetterOptions = {}): Promise<Array<StoredRecord<T>>> {
    onlyOptions(options, ["limit", "decode"]);
    const call = { query: { ...options }, headers: EXACT_VALUES };
    const { topic, records } = await this.#transport.json<wire.DeadLetters>("GET", `${this.#path}/dead-letters`, call);
    return topic ? records.map((record) => deserialise<T>(topic, record)) : [];
  }

  /** Delivers up to `max` dead letters again (default: 1,000), and returns how many. */
  async redrive(options: { max?: number | undefined } = {}): Promise<number> {
    const body: wire.RedriveRequest = options;
    return (await this.#transport.json<wire.Redriven>("POST", `${this.#path}/redrive`, { body, unsafe: true })).redriven;
  }
}

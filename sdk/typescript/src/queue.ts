import { Messages } from "./messages.js";
import { type Camel, pathOf, toCamel, toSnake } from "./options.js";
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

export class Queue extends Messages {
  readonly #transport: Transport;
  readonly #path: string;

  /** @internal */
  constructor(transport: Transport, name: string) {
    super(transport, pathOf("queues", name));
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
}

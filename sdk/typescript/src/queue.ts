import type { Consumers } from "./consumers.js";
import { MessageWorker } from "./message_worker.js";
import { Messages } from "./messages.js";
import { type Camel, onlyOptions, pathOf, toCamel, toSnake } from "./options.js";
import { release, Retry, shortened, Snooze, snooze } from "./outcomes.js";
import { type Duration, durationText, milliseconds, startText } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";
import { type AcquiredMessage, acquiredMessage, type Message, type WorkOptions } from "./worker.js";

export interface QueueSettings extends Omit<Camel<wire.QueuePatch>, "lock" | "backoff" | "maxBackoff" | "start"> {
  lock?: Duration | undefined;
  backoff?: Duration | undefined;
  maxBackoff?: Duration | undefined;
  start?: string | Date | undefined;
}

export type QueueInfo = Camel<wire.Queue>;

export interface AcquireOptions {
  /** The most messages to take. Default: 1. */
  limit?: number | undefined;
  /** How long to wait for the first message. Default: 0. */
  wait?: Duration | undefined;
  /** How long the messages stay locked. Default: the queue's setting. */
  lock?: Duration | undefined;
  /** Returns Avro and Protobuf records as JSON. */
  decode?: boolean | undefined;
}

export interface ReleaseOptions {
  /** When the messages are delivered again. Default: after the queue's backoff. */
  delay?: Duration | Date | undefined;
  /** What a dead letter shows if this was the last delivery. */
  reason?: string | undefined;
}

export interface SnoozeOptions {
  /** When the messages are delivered again. Default: at once. */
  delay?: Duration | Date | undefined;
  /** Whether the other messages of their keys wait too, for at most an hour. That needs a fair queue. */
  wholeKey?: boolean | undefined;
}

/** An acquired message, its token, or several of either. */
export type HeldMessages = AcquiredMessage | string | ReadonlyArray<AcquiredMessage | string>;

const tokensOf = (messages: HeldMessages): string[] => [messages].flat().map((message) => (typeof message === "string" ? message : message.token));

export class Queue extends Messages {
  readonly #transport: Transport;
  readonly #consumers: Consumers;
  readonly #path: string;

  /** @internal */
  constructor(transport: Transport, consumers: Consumers, name: string) {
    super(transport, pathOf("queues", name));
    this.#transport = transport;
    this.#consumers = consumers;
    this.#path = pathOf("queues", name);
  }

  /** Creates the queue, or changes the settings that are given. Removing a topic with unfinished messages needs `force`. */
  async configure(settings: QueueSettings = {}, options: { force?: boolean | undefined } = {}): Promise<QueueInfo> {
    onlyOptions(options, ["force"]);
    const body = toSnake<wire.QueuePatch>({
      ...settings,
      lock: durationText("lock", settings.lock),
      backoff: durationText("backoff", settings.backoff),
      maxBackoff: durationText("maxBackoff", settings.maxBackoff),
      start: startText(settings.start),
    });
    return toCamel(await this.#transport.json<wire.Queue>("PUT", this.#path, { query: options, body }));
  }

  /** The settings and the message counts. */
  async describe(): Promise<QueueInfo> {
    return toCamel(await this.#transport.json<wire.Queue>("GET", this.#path));
  }

  /**
   * Runs `handler` for each message until `signal` aborts. A message is accepted if the handler returns, and delivered
   * again if it throws; see also `Reject`, `Retry` and `Snooze`. Locks are renewed as long as the event loop is not blocked.
   */
  async work<T = unknown>(handler: (message: Message<T>) => unknown, options: WorkOptions = {}): Promise<void> {
    onlyOptions(options, ["concurrency", "lock", "decode", "signal"]);
    await this.#consumers.run(handler, options.signal, (handler, signal) => new MessageWorker(this.#transport, this.#path, handler).run({ ...options, signal }));
  }

  /** Takes messages. Unlike `work`, it neither renews nor acknowledges them. */
  async acquire<T = unknown>(options: AcquireOptions = {}): Promise<Array<AcquiredMessage<T>>> {
    onlyOptions(options, ["limit", "wait", "lock", "decode"]);
    const { limit = 1, wait = 0, lock, decode } = options;
    const body: wire.AcquireRequest = { max: limit, wait: durationText("wait", wait), lock: durationText("lock", lock) };
    const call = { body, query: { decode }, headers: this.#transport.pageHeaders(), wait: milliseconds("wait", wait) };
    return (await this.#transport.json<wire.Acquired>("POST", `${this.#path}/acquire`, call)).messages.map(acquiredMessage<T>);
  }

  /** Finishes acquired messages. Returns the tokens whose locks were lost, as `release`, `snooze`, `reject` and `renew` do. */
  async accept(messages: HeldMessages): Promise<string[]> {
    return this.#acknowledge({ accept: tokensOf(messages) });
  }

  /** Has acquired messages delivered again, as `Retry` does. */
  async release(messages: HeldMessages, options: ReleaseOptions = {}): Promise<string[]> {
    onlyOptions(options, ["delay", "reason"]);
    const retry = new Retry(options.delay, { reason: options.reason });
    return this.#acknowledge({ release: tokensOf(messages).map((token) => release(token, retry)) });
  }

  /** Puts acquired messages off without spending a delivery, as `Snooze` does. */
  async snooze(messages: HeldMessages, options: SnoozeOptions = {}): Promise<string[]> {
    onlyOptions(options, ["delay", "wholeKey"]);
    const how = new Snooze(options.delay, { wholeKey: options.wholeKey });
    return this.#acknowledge({ snooze: tokensOf(messages).map((token) => snooze(token, how)) });
  }

  /** Makes acquired messages dead letters. */
  async reject(messages: HeldMessages, reason = ""): Promise<string[]> {
    return this.#acknowledge({ reject: tokensOf(messages).map((token) => ({ token, reason: shortened(reason) })) });
  }

  /** Keeps acquired messages locked for `lock` from now. */
  async renew(messages: HeldMessages, lock: Duration): Promise<string[]> {
    return this.#acknowledge({ renew: tokensOf(messages).map((token) => ({ token, lock: durationText("lock", lock)! })) });
  }

  async #acknowledge(body: wire.AcknowledgeRequest): Promise<string[]> {
    if (Object.values(body).every((entries) => entries.length === 0)) return [];
    return (await this.#transport.writes.track(this.#transport.json<wire.Acknowledged>("POST", `${this.#path}/acknowledge`, { body }))).lost;
  }
}

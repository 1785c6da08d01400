import { ApiKeys } from "./api_keys.js";
import { isBytes, keyBytes, toText } from "./bytes.js";
import { Consumers, type Stopped } from "./consumers.js";
import { hasCode } from "./errors.js";
import { Group } from "./group.js";
import { Jobs } from "./jobs.js";
import { parse } from "./json.js";
import { trace, type Trace, type TraceOptions } from "./message_traces.js";
import { type Camel, integer, onlyOptions, pathOf, toCamel } from "./options.js";
import { Producer, type ProducerOptions, type Producers } from "./producer.js";
import { Queue } from "./queue.js";
import { read, type ReadOptions } from "./reader.js";
import { type Position, RECORD_OPTIONS, type RecordOptions, type StoredRecord } from "./records.js";
import { Schedules } from "./schedules.js";
import { Write } from "./lane.js";
import { Sharing } from "./sharing.js";
import { Sources } from "./sources.js";
import { Subscription, Subscriptions } from "./subscription.js";
import { type Duration, durationText, milliseconds, settlesWithin } from "./time.js";
import { Topics } from "./topics.js";
import { type ClientOptions, Transport } from "./transport.js";
import type * as wire from "./wire.js";

export type { ClientOptions };

export interface PublishOptions extends RecordOptions {
  /** Stores JSON in the wire format of the topic's schema. */
  encode?: boolean | undefined;
  /** Makes it safe to repeat the call itself, even from another process. Default: a random key. */
  idempotencyKey?: string | undefined;
  /** Stores the record only if its partition ends exactly there, and otherwise throws a `ConflictError`. */
  expectedOffset?: number | undefined;
}

export interface LookupOptions {
  /** Searches only this partition. */
  partition?: number | undefined;
  /** Returns an Avro or Protobuf value as JSON. */
  decode?: boolean | undefined;
}

export interface TokenOptions {
  /** The only key that the token reads. Leave it out for the whole topic: `undefined` is refused, because it may be a mistake. */
  key?: string | Uint8Array;
  /** From a second to a day. Default: 15 minutes. */
  expiresIn?: Duration | undefined;
}

export type IssuedToken = Camel<wire.IssuedToken>;

/** Kubernetes kills a process after 30 seconds, and the program may have more to clean up. */
const CLOSE_TIMEOUT = 20_000;
const PUBLISH_OPTIONS = [...RECORD_OPTIONS, "encode", "idempotencyKey", "expectedOffset"] as const;

/** A client for one cluster. It holds no connection of its own, so it needs closing only for its producers, its consumers and the writes that were not awaited. */
export class Client {
  readonly topics: Topics;
  readonly schedules: Schedules;
  readonly subscriptions: Subscriptions;
  readonly sources: Sources;
  readonly apiKeys: ApiKeys;
  readonly #transport: Transport;
  readonly #sharing: Sharing;
  /** Set while `submit` calls a replaced `publish`, whose arguments cannot name the queue. */
  #submission: { topic: string; queuePath: string } | undefined;
  readonly #closeTimeout: number;
  readonly #consumers = new Consumers();
  readonly #producers: Producers = { closed: false, busy: new Set() };

  /** `urls` are nodes of the cluster: a list, or a text with commas. */
  constructor(urls: string | readonly string[], options: ClientOptions = {}) {
    this.#transport = new Transport(urls, options);
    this.#sharing = new Sharing(this.#transport);
    this.#closeTimeout = milliseconds("closeTimeout", options.closeTimeout ?? CLOSE_TIMEOUT);
    this.topics = new Topics(this.#transport);
    this.schedules = new Schedules(this.#transport);
    this.subscriptions = new Subscriptions(this.#transport);
    this.sources = new Sources(this.#transport);
    this.apiKeys = new ApiKeys(this.#transport);
  }

  /**
   * Stores one record. A string is stored as text, a `Uint8Array` as bytes, and any other value but `TOMBSTONE` as JSON.
   * Concurrent calls share requests.
   */
  publish(topic: string, value: unknown, options: PublishOptions = {}): Promise<Position> {
    return this.#transport.writes.track(this.#publish(topic, value, options));
  }

  async #publish(topic: string, value: unknown, options: PublishOptions): Promise<Position> {
    onlyOptions(options, PUBLISH_OPTIONS);
    const write = new Write(value, options);
    if (options.expectedOffset !== undefined) {
      const query = { encode: write.encode, expected_offset: integer("expectedOffset", options.expectedOffset, 0, Number.MAX_SAFE_INTEGER) };
      return (await this.#sharing.append(pathOf("topics", topic), [write.text], { ...write.call(), query }))[0]!;
    }
    const queuePath = this.#submission?.topic === topic ? this.#submission.queuePath : undefined;
    const token = this.#transport.callerToken();
    return await this.#sharing.publishes(topic, write.encode, token && (await token), queuePath).add(write);
  }

  /** A batching producer. Close it, or buffered records may be lost. */
  producer(topic: string, options: ProducerOptions = {}): Producer {
    return new Producer(this.#transport, this.#producers, topic, options);
  }

  /** The records of a topic, up to its end at the start of the iteration, or with `follow` without an end. */
  read<T = unknown>(topic: string, options: ReadOptions = {}): AsyncGenerator<StoredRecord<T>, void> {
    return read(this.#transport, topic, options);
  }

  /** The latest value of a key in a compacted topic, converted by its content type; `undefined` if it has none. */
  async lookup<T = unknown>(topic: string, key: string | Uint8Array, options: LookupOptions = {}): Promise<T | undefined> {
    onlyOptions(options, ["partition", "decode"]);
    if (typeof key !== "string" && !isBytes(key)) throw new TypeError("the key must be a string or a Uint8Array");
    try {
      const { headers, body } = await this.#transport.send("GET", `${pathOf("topics", topic)}/keys`, { query: { ...options, key: keyBytes(key) } });
      return valueOf(headers.get("content-type") ?? "", body) as T;
    } catch (error) {
      if (hasCode(error, "record_not_found")) return undefined;
      throw error;
    }
  }

  /** The newest records of a key, with their state in every consumer. */
  async trace<T = unknown>(topic: string, key: string | Uint8Array, options: TraceOptions = {}): Promise<Trace<T>> {
    onlyOptions(options, ["limit", "partition", "before", "fold"]);
    if (typeof key !== "string" && !isBytes(key)) throw new TypeError("the key must be a string or a Uint8Array");
    return trace(this.#transport, topic, { ...options, key: keyBytes(key) });
  }

  /** As `trace`, for the record at a position, which need not have a key. */
  async traceRecord<T = unknown>(topic: string, partition: number, offset: number, options: Pick<TraceOptions, "fold"> = {}): Promise<Trace<T>> {
    onlyOptions(options, ["fold"]);
    return trace(this.#transport, topic, { ...options, partition, offset });
  }

  /** Issues a token with which a web page reads one key of a topic, or the whole topic. See `LiveStream`. */
  async createToken(topic: string, options: TokenOptions = {}): Promise<IssuedToken> {
    onlyOptions(options, ["key", "expiresIn"]);
    const { key, expiresIn } = options;
    const body: wire.NewToken = { topic, expires_in: durationText("expiresIn", expiresIn) };
    if (typeof key === "string" || isBytes(key)) body.key_base64 = keyBytes(key).toBase64();
    else if ("key" in options) throw new TypeError("the key must be a string or a Uint8Array; leave it out for a token that reads the whole topic");
    return toCamel(await this.#transport.json<wire.IssuedToken>("POST", "/v1/tokens", { body }));
  }

  /** A queue. Unless it is configured otherwise, it consumes the topic of the same name. */
  queue(name: string): Queue {
    return new Queue(this.#transport, this.#consumers, name);
  }

  /** The messages of a queue as jobs, which have an id, progress and a result, and can be cancelled. */
  jobs(queue: string): Jobs {
    const publishJob: Client["publish"] = (topic, value, options) => {
      this.#submission = { topic, queuePath: pathOf("queues", queue) };
      try {
        return this.publish(topic, value, options);
      } finally {
        this.#submission = undefined;
      }
    };
    const replacedPublish = () => (this.publish === OWN_PUBLISH ? undefined : publishJob);
    return new Jobs(this.#transport, this.#sharing, this.#consumers, queue, replacedPublish);
  }

  /** A push subscription, with its single messages and dead letters. */
  subscription(name: string): Subscription {
    return new Subscription(this.#transport, name);
  }

  /** A consumer group. `topics` are names, or patterns such as `orders.*`. */
  group(name: string, topics: string | readonly string[]): Group {
    return new Group(this.#transport, this.#consumers, name, topics);
  }

  /**
   * Stops this client's workers and group members, and waits up to `closeTimeout` for their running handlers unless one of them calls it.
   * Workers of `jobs` get their `grace` instead. Then it closes the producers, which flushes them, and rejects with the first of their errors.
   * Meanwhile it waits up to `closeTimeout` for the publishes, submits and acknowledgements under way.
   */
  async close(): Promise<void> {
    const stopped = this.#consumers.stop();
    if (!stopped) return this.#endWrites("close");
    // The program may be killed while it waits for its handlers, so the flush begins now.
    await allFinished([this.#endProducers("flush"), this.#closeProducersAfter(stopped)]);
  }

  /** Handlers that outlast the wait can use the producers until they end. */
  async #closeProducersAfter({ withGrace, others }: Stopped): Promise<void> {
    if (!this.#consumers.mayBeCalledByHandler()) {
      const hasStopped = await settlesWithin(others, this.#closeTimeout);
      // A program that exited before these workers have snoozed their jobs would cost each job a delivery.
      await withGrace;
      if (hasStopped) return this.#endWrites("close");
      this.#transport.report(new Error("consumers are still running after closeTimeout; if the program exits now, their jobs run again"));
    }
    Promise.all([withGrace, others]).then(() => this.#endProducers("close")).catch(this.#transport.report);
    return this.#endWrites("flush");
  }

  async #endWrites(method: "flush" | "close"): Promise<void> {
    const calls = this.#transport.writes.endWithin(this.#closeTimeout).then((haveEnded) => {
      if (!haveEnded) this.#transport.report(new Error("writes are still under way after closeTimeout; if the program exits now, they may be lost"));
    });
    await allFinished([this.#endProducers(method), calls]);
  }

  async #endProducers(method: "flush" | "close"): Promise<void> {
    this.#producers.closed ||= method === "close";
    await allFinished(Array.from(this.#producers.busy, (producer) => producer[method]()));
  }
}

/** Taken now, because a spy can replace it on the prototype. */
const OWN_PUBLISH = Client.prototype.publish;

/** Unlike `Promise.all`, it waits for the others before it rejects. */
async function allFinished(promises: Array<Promise<void>>): Promise<void> {
  for (const result of await Promise.allSettled(promises)) if (result.status === "rejected") throw result.reason;
}

function valueOf(contentType: string, body: Uint8Array): unknown {
  try {
    if (/^[^;]*[/+]json\s*(;|$)/i.test(contentType)) return parse(toText(body));
    if (/^text\//i.test(contentType)) return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(body);
  } catch {
    // A producer can give any bytes any content type.
  }
  return body;
}

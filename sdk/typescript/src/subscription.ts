import { Messages, PAGE_MAX } from "./messages.js";
import { type Camel, integer, onlyOptions, pathOf, toCamel, toSnake } from "./options.js";
import { type Duration, durationText, startText } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

export interface SubscriptionSettings extends Omit<Camel<wire.SubscriptionPatch>, "timeout" | "backoff" | "maxBackoff" | "giveUpAfter" | "pauseAfter" | "start"> {
  timeout?: Duration | undefined;
  backoff?: Duration | undefined;
  maxBackoff?: Duration | undefined;
  /** How long after it was due an undelivered record becomes a dead letter, or `"never"`. */
  giveUpAfter?: Duration | undefined;
  /** How long the endpoint may be down before the subscription pauses, or `"never"`. */
  pauseAfter?: Duration | undefined;
  /** Needed if a new topic has records: `"latest"` sends only new ones, `"earliest"` also the stored ones, and a time those since then. */
  start?: string | Date | undefined;
}

export type SubscriptionInfo = Camel<wire.Subscription>;

/** One request to an endpoint. It has an `error` unless the endpoint accepted it. */
export type DeliveryAttempt = Camel<wire.DeliveryAttempt>;

export interface AttemptOptions {
  limit?: number | undefined;
  /** Only the attempts of this record, as `TOPIC/PARTITION:OFFSET`. */
  message?: string | undefined;
  /** Only the failed attempts, or only the accepted ones. */
  failed?: boolean | undefined;
  since?: string | Date | undefined;
}

export interface RotateSecretOptions {
  /** How long the old secret signs too. Default: 24 hours. */
  overlap?: Duration | undefined;
  /** The new secret: `whsec_` followed by base64. Default: a random one. */
  secret?: string | undefined;
}

/** A node waits up to 10 s for its turn to send, and up to 30 s for the endpoint. */
const SEND_WAIT_MS = 40_000;

/** A push subscription, which sends the records of its topics to an HTTP endpoint. */
export class Subscription extends Messages {
  readonly #transport: Transport;
  readonly #path: string;

  /** @internal */
  constructor(transport: Transport, name: string) {
    super(transport, pathOf("subscriptions", name));
    this.#transport = transport;
    this.#path = pathOf("subscriptions", name);
  }

  /**
   * Creates the subscription, or changes the settings that are given. Only the response that creates it has its `secret`.
   * `filter` and `topics` replace the old ones. Dropping a condition, or a topic with undelivered records, needs `force`.
   */
  async configure(settings: SubscriptionSettings, options: { force?: boolean | undefined } = {}): Promise<SubscriptionInfo> {
    onlyOptions(options, ["force"]);
    // JSON would drop the condition, and the endpoint would get the records of all customers.
    const unset = Object.entries(settings.filter ?? {}).find(([, value]) => value === undefined || value === null);
    if (unset) throw new TypeError(`filter.${unset[0]} is ${unset[1]}; give it a value, or leave it out to send records regardless of it`);
    const body = toSnake<wire.SubscriptionPatch>({
      ...settings,
      timeout: durationText("timeout", settings.timeout),
      backoff: durationText("backoff", settings.backoff),
      maxBackoff: durationText("maxBackoff", settings.maxBackoff),
      giveUpAfter: settings.giveUpAfter === "never" ? "never" : durationText("giveUpAfter", settings.giveUpAfter),
      pauseAfter: settings.pauseAfter === "never" ? "never" : durationText("pauseAfter", settings.pauseAfter),
      start: startText(settings.start),
    });
    // The names of headers keep their spelling.
    return toCamel(await this.#transport.json<wire.Subscription>("PUT", this.#path, { query: options, body: { ...body, headers: settings.headers } }));
  }

  /** The settings, the state and the record counts. */
  async describe(): Promise<SubscriptionInfo> {
    return toCamel(await this.#transport.json<wire.Subscription>("GET", this.#path));
  }

  /** The newest `limit` kept attempts (default: 100), newest first. */
  async attempts(options: AttemptOptions = {}): Promise<DeliveryAttempt[]> {
    onlyOptions(options, ["limit", "message", "failed", "since"]);
    const { limit = 100, message, failed, since } = options;
    const found: DeliveryAttempt[] = [];
    let token: string | undefined;
    do {
      const query = { limit: Math.min(limit - found.length, PAGE_MAX), page_token: token, message, failed: failed?.toString(), since: startText(since) };
      const page: wire.DeliveryAttempts = await this.#transport.json("GET", `${this.#path}/attempts`, { query });
      found.push(...toCamel(page.attempts));
      token = page.next_page_token ?? undefined;
    } while (token && found.length < limit);
    return found;
  }

  /** Sends one finished record again, and returns the attempt. Rejects with `ConflictError` if it is pending, cancelled or excluded. */
  async resend(topic: string, partition: number, offset: number): Promise<DeliveryAttempt> {
    const place = `${integer("partition", partition, 0, 2 ** 31)}/${integer("offset", offset, 0, Number.MAX_SAFE_INTEGER)}`;
    const path = `${this.#path}/messages/${encodeURIComponent(topic)}/${place}/resend`;
    return toCamel(await this.#transport.json<wire.DeliveryAttempt>("POST", path, { unsafe: true, wait: SEND_WAIT_MS }));
  }

  /** Sends all records again since a time, such as a `Date`, `"-1h"` or `"earliest"`. */
  async replay(since: string | Date): Promise<void> {
    await this.#transport.send("POST", `${this.#path}/replay`, { body: { since: startText(since) }, unsafe: true });
  }

  /** Ends all backoffs and the endpoint's `Retry-After`, so that the waiting records are sent now. */
  async retry(): Promise<void> {
    await this.#transport.send("POST", `${this.#path}/retry`, { unsafe: true });
  }

  /** Sends a test event, and returns the attempt, which has an `error` unless the endpoint accepted it. */
  async test(): Promise<DeliveryAttempt> {
    return toCamel(await this.#transport.json<wire.DeliveryAttempt>("POST", `${this.#path}/test`, { unsafe: true, wait: SEND_WAIT_MS }));
  }

  /** Replaces the signing secret, and returns the new one. */
  async rotateSecret(options: RotateSecretOptions = {}): Promise<string> {
    onlyOptions(options, ["overlap", "secret"]);
    const body: wire.RotateSecretRequest = { overlap: durationText("overlap", options.overlap), secret: options.secret };
    const rotated = await this.#transport.json<wire.Subscription>("POST", `${this.#path}/rotate-secret`, { body, unsafe: true });
    return options.secret ?? rotated.secret!;
  }

  /** Deletes the subscription. Its pending records are not sent. */
  async delete(): Promise<void> {
    await this.#transport.delete(this.#path);
  }
}

/** The push subscriptions of a cluster. */
export class Subscriptions {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** The subscriptions that the caller may describe, by name. With `state`, only those in that state. */
  async list(options: { state?: wire.SubscriptionState | undefined } = {}): Promise<SubscriptionInfo[]> {
    onlyOptions(options, ["state"]);
    return toCamel(await this.#transport.list("/v1/subscriptions", (page: wire.SubscriptionList) => page.subscriptions, options));
  }
}

import { Messages } from "./messages.js";
import { type Camel, pathOf, toCamel, toSnake } from "./options.js";
import { type Duration, durationText, startText } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

export interface SubscriptionSettings extends Omit<Camel<wire.SubscriptionPatch>, "timeout" | "backoff" | "maxBackoff" | "giveUpAfter" | "start"> {
  timeout?: Duration | undefined;
  backoff?: Duration | undefined;
  maxBackoff?: Duration | undefined;
  /** How long after it was due an undelivered record becomes a dead letter, or `"never"`. */
  giveUpAfter?: Duration | undefined;
  start?: string | Date | undefined;
}

export type SubscriptionInfo = Camel<wire.Subscription>;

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

  /** Creates the subscription, or changes the settings that are given. Only the response that creates it has its `secret`. */
  async configure(settings: SubscriptionSettings): Promise<SubscriptionInfo> {
    const body = toSnake<wire.SubscriptionPatch>({
      ...settings,
      timeout: durationText("timeout", settings.timeout),
      backoff: durationText("backoff", settings.backoff),
      maxBackoff: durationText("maxBackoff", settings.maxBackoff),
      giveUpAfter: settings.giveUpAfter === "never" ? "never" : durationText("giveUpAfter", settings.giveUpAfter),
      start: startText(settings.start),
    });
    // The names of headers keep their spelling.
    return toCamel(await this.#transport.json<wire.Subscription>("PUT", this.#path, { body: { ...body, headers: settings.headers } }));
  }

  /** The settings, the state and the record counts. */
  async describe(): Promise<SubscriptionInfo> {
    return toCamel(await this.#transport.json<wire.Subscription>("GET", this.#path));
  }
}

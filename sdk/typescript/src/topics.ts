import { type Camel, onlyOptions, pathOf, toCamel, toSnake } from "./options.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

export type TopicSettings = Camel<wire.TopicPatch>;
export type TopicInfo = Camel<wire.Topic>;
export type TopicSummary = Camel<wire.TopicSummary>;

/** Topic administration. */
export class Topics {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Creates a topic. Succeeds if it exists with these settings, and fails with `topic_exists` if it has others. */
  async create(name: string, settings: TopicSettings = {}): Promise<TopicInfo> {
    return toCamel(await this.#transport.json<wire.Topic>("PUT", pathOf("topics", name), { body: toSnake<wire.TopicPatch>(settings) }));
  }

  async describe(name: string): Promise<TopicInfo> {
    return toCamel(await this.#transport.json<wire.Topic>("GET", pathOf("topics", name)));
  }

  /** Changes the settings that are given. `null` lifts a retention limit. `force` adds partitions even under a backlog with `keyOrdered` or `latestPerKey`. */
  async alter(name: string, settings: TopicSettings, options: { force?: boolean | undefined } = {}): Promise<TopicInfo> {
    onlyOptions(options, ["force"]);
    return toCamel(await this.#transport.json<wire.Topic>("PATCH", pathOf("topics", name), { query: options, body: toSnake<wire.TopicPatch>(settings) }));
  }

  /** All topics, by name. */
  async list(options: { prefix?: string | undefined } = {}): Promise<TopicSummary[]> {
    onlyOptions(options, ["prefix"]);
    return toCamel(await this.#transport.list("/v1/topics", (page: wire.TopicList) => page.topics, options));
  }

  /** Deletes a topic and its records. */
  async delete(name: string): Promise<void> {
    await this.#transport.delete(pathOf("topics", name));
  }
}

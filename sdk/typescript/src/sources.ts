import { type Camel, pathOf, toCamel, toSnake } from "./options.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** A new source needs `topic`, `verify` and `secrets`. An empty `keyFrom` removes that setting. */
export type SourceSettings = Camel<wire.SourceSettings>;

export type SourceInfo = Camel<wire.Source>;

/** Sources: URLs that verify a provider's webhooks and store them in a topic. */
export class Sources {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Creates a source, or changes the settings that are given. The provider sends its webhooks to the result's `path`. */
  async set(name: string, settings: SourceSettings): Promise<SourceInfo> {
    return toCamel(await this.#transport.json<wire.Source>("PUT", pathOf("sources", name), { body: toSnake<wire.SourceSettings>(settings) }));
  }

  /** The source's settings, its request counts, and the reasons for its recent refusals. */
  async describe(name: string): Promise<SourceInfo> {
    return toCamel(await this.#transport.json<wire.Source>("GET", pathOf("sources", name)));
  }

  /** All sources, by name. */
  async list(): Promise<SourceInfo[]> {
    return toCamel(await this.#transport.list("/v1/sources", (page: wire.SourceList) => page.sources));
  }

  /** Deletes a source. Its records are kept. */
  async delete(name: string): Promise<void> {
    await this.#transport.delete(pathOf("sources", name));
  }
}

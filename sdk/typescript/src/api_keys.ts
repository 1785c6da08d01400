import { type Camel, onlyOptions, pathOf, toCamel } from "./options.js";
import { type Duration, durationText } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

export type ApiKeyInfo = Camel<wire.ApiKey>;

/** A key with its secret, which cannot be read again. */
export type IssuedApiKey = ApiKeyInfo & { key: string };

export interface ApiKeyOptions {
  /** The user whose rights the key has. */
  user: string;
  /** Default: the key does not expire. */
  expiresIn?: Duration | undefined;
}

export interface RotateKeyOptions {
  /** How long the old secret keeps working. Default: 24 hours. */
  overlap?: Duration | undefined;
  /** How long the key is valid from now. Default: the lifetime that the old secret had. */
  expiresIn?: Duration | undefined;
}

/** API key administration, which is for admins. */
export class ApiKeys {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Creates a key. `name` says what it is for. */
  async create(name: string, options: ApiKeyOptions): Promise<IssuedApiKey> {
    onlyOptions(options, ["user", "expiresIn"]);
    return this.#issue("/v1/api-keys", { name, user: options.user, expires_in: durationText("expiresIn", options.expiresIn) });
  }

  /** Returns a new `key` for the same id, and stops nothing that it owns. */
  async rotate(id: string, options: RotateKeyOptions = {}): Promise<IssuedApiKey> {
    onlyOptions(options, ["overlap", "expiresIn"]);
    const body: wire.ApiKeyRotation = { overlap: durationText("overlap", options.overlap), expires_in: durationText("expiresIn", options.expiresIn) };
    return this.#issue(`${pathOf("api-keys", id)}/rotate`, body);
  }

  /** All keys, with what they own and without their secrets. */
  async list(): Promise<ApiKeyInfo[]> {
    return toCamel((await this.#transport.json<wire.ApiKeyList>("GET", "/v1/api-keys")).api_keys);
  }

  /** Revokes a key, which stops its subscriptions, schedules and sources. */
  async delete(id: string): Promise<void> {
    await this.#transport.delete(pathOf("api-keys", id));
  }

  async #issue(path: string, body: wire.NewApiKey | wire.ApiKeyRotation): Promise<IssuedApiKey> {
    return toCamel(await this.#transport.json<wire.ApiKey & { key: string }>("POST", path, { body, unsafe: true }));
  }
}

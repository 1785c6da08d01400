// Bounds the short requests of a client. Each takes a connection, and nginx with its default of 512 can pass on half as many.

import { Gate, type WaitLimit } from "./gate.js";
import { Recent } from "./recent.js";

const FIRST_ATTEMPTS_MAX = 150;
/** Fewer than all, so that a topic or a queue that hangs leaves permits for the others. */
const FIRST_ATTEMPTS_PER_RESOURCE = 100;
/** A node holds each write to a partition without a leader for seconds, so their retries would soon take every permit. */
const RETRIES_MAX = 50;

export class Permits {
  readonly #firstAttempts = new Gate(FIRST_ATTEMPTS_MAX);
  readonly #byResource = new Recent<Gate>();
  readonly #retries = new Gate(RETRIES_MAX);

  firstAttempt<T>(path: string, request: () => Promise<T>, signal: AbortSignal | undefined, limit: WaitLimit): Promise<T> {
    const resource = path.split("/", 4).join("/");
    const gate = this.#byResource.get(resource, () => new Gate(FIRST_ATTEMPTS_PER_RESOURCE));
    return gate.pass(() => this.#firstAttempts.pass(request, signal, 1, limit), signal, 1, limit);
  }

  retry<T>(request: () => Promise<T>, signal: AbortSignal | undefined, limit: WaitLimit): Promise<T> {
    return this.#retries.pass(request, signal, 1, limit);
  }
}

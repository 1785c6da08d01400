// Which calls of a client share requests: those with the same destination and the same credentials.

import { Gate } from "./gate.js";
import { jobId } from "./job_info.js";
import { JobRoute } from "./job_route.js";
import { JobWaits } from "./job_waits.js";
import { pathOf } from "./options.js";
import { Recent } from "./recent.js";
import type { Position } from "./records.js";
import { SharedWrites } from "./shared_writes.js";
import { Spread } from "./spread.js";
import type { Call, Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** What the client's `token` function has returned for a call. It may depend on the caller, as through `AsyncLocalStorage`. */
type Token = string | undefined;

export class Sharing {
  /** Bounds the requests of callers whose waits run out together, which would otherwise need a connection each. */
  readonly gate = new Gate(64);
  readonly #route: JobRoute;
  readonly #publishes = new Recent<SharedWrites<Position>>();
  readonly #submits = new Recent<SharedWrites<string>>();
  readonly #waits = new Recent<JobWaits>();

  constructor(private readonly transport: Transport) {
    this.#route = new JobRoute(transport);
  }

  publishes(topic: string, encode: boolean, token: Token): SharedWrites<Position> {
    const path = pathOf("topics", topic);
    return this.#publishes.get(`${path} ${encode} ${token}`, () => {
      const spread = new Spread();
      const onResponse: Call["onResponse"] = (headers) => spread.onResponse(headers.get("pilgrimage-partition-count"));
      const append = (records: string[], call: Call) => this.append(path, records, { ...call, token, query: { encode }, onResponse });
      return new SharedWrites({ append, spread, valueAt: (position) => position }, this.transport);
    });
  }

  submits(queuePath: string, topic: string, encode: boolean, token: Token): SharedWrites<string> {
    const path = pathOf("topics", topic);
    return this.#submits.get(`${queuePath} ${path} ${encode} ${token}`, () => {
      const valueAt = (position: Position) => jobId(topic, position);
      const append = async (records: string[], own: Call) => {
        const waits = this.waits(queuePath, topic, token);
        const [wait, sentAt] = [waits.submitWait(), performance.now()];
        const query = { topic, encode, wait: wait > 0 && `${wait}ms` };
        const call: Call = { ...own, token, query, wait, body: `{"jobs":[${records.join(",")}]}`, hasRecords: true };
        const response = await this.#route.post(queuePath, call);
        // Both routes know the same idempotency key.
        if (!response) return (await this.append(path, records, { ...call, query: { encode }, wait: 0 })).map(valueAt);
        waits.onSubmitted(response, sentAt, wait);
        return response.ids;
      };
      return new SharedWrites({ append, valueAt }, this.transport);
    });
  }

  waits(queuePath: string, topic: string, token: Token): JobWaits {
    return this.#waits.get(`${queuePath} ${topic} ${token}`, () => new JobWaits(this.transport, this.#route, queuePath, topic));
  }

  async append(topicPath: string, records: string[], call: Call): Promise<Position[]> {
    const body = `{"records":[${records.join(",")}]}`;
    return (await this.transport.json<wire.Produced>("POST", `${topicPath}/records`, { ...call, body, hasRecords: true })).records;
  }
}

// Which calls of a client share requests: those with the same destination and the same credentials.

import { Gate } from "./gate.js";
import { jobId } from "./job_info.js";
import { postJobs } from "./job_route.js";
import { Feeds } from "./job_feeds.js";
import { pathOf } from "./options.js";
import { Recent } from "./recent.js";
import type { Position } from "./records.js";
import { Lane } from "./lane.js";
import { Spread } from "./spread.js";
import type { Call, Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** What the client's `token` function has returned for a call. It may depend on the caller, as through `AsyncLocalStorage`. */
type Token = string | undefined;

/** Makes the node check a plain write as a submission to this queue. */
const asJobs = (call: Call, queuePath: string | undefined): Call =>
  queuePath ? { ...call, headers: { ...call.headers, "pilgrimage-queue": queuePath.slice(queuePath.lastIndexOf("/") + 1) } } : call;

export class Sharing {
  /** Bounds the requests of callers whose waits run out together, which would otherwise need a connection each. */
  readonly gate = new Gate(64);
  readonly #publishes = new Recent<Lane<Position>>();
  readonly #submits = new Recent<Lane<string>>();
  readonly #waits = new Recent<Feeds>();

  constructor(private readonly transport: Transport) {}

  /** With a `queuePath`, the records are jobs of that queue. */
  publishes(topic: string, encode: boolean, token: Token, queuePath?: string): Lane<Position> {
    const path = pathOf("topics", topic);
    return this.#publishes.get(`${queuePath} ${path} ${encode} ${token}`, () => {
      const spread = new Spread();
      const onResponse: Call["onResponse"] = (headers) => spread.onResponse(headers.get("pilgrimage-partition-count"));
      const append = (records: string[], call: Call) => this.append(path, records, { ...asJobs(call, queuePath), token, query: { encode }, onResponse });
      return new Lane({ append, spread, valueAt: (position) => position }, this.transport);
    });
  }

  submits(queuePath: string, topic: string, encode: boolean, token: Token): Lane<string> {
    const path = pathOf("topics", topic);
    return this.#submits.get(`${queuePath} ${path} ${encode} ${token}`, () => {
      const valueAt = (position: Position) => jobId(topic, position);
      const append = async (records: string[], own: Call) => {
        if (!this.transport.mayShare()) return (await this.append(path, records, { ...asJobs(own, queuePath), token, query: { encode } })).map(valueAt);
        const waits = this.waits(queuePath, topic, token);
        const [wait, sentAt] = [waits.submitWait(), performance.now()];
        const query = { topic, encode, wait: wait > 0 && `${wait}ms` };
        const call: Call = { ...own, token, query, wait, body: `{"jobs":[${records.join(",")}]}`, hasRecords: true };
        const response = await postJobs(this.transport, queuePath, call);
        waits.onSubmitted(response, sentAt, wait);
        return response.ids;
      };
      return new Lane({ append, valueAt }, this.transport);
    });
  }

  waits(queuePath: string, topic: string, token: Token): Feeds {
    return this.#waits.get(`${queuePath} ${topic} ${token}`, () => new Feeds(this.transport, queuePath, topic));
  }

  async append(topicPath: string, records: string[], call: Call): Promise<Position[]> {
    const body = `{"records":[${records.join(",")}]}`;
    return (await this.transport.json<wire.Produced>("POST", `${topicPath}/records`, { ...call, body, hasRecords: true })).records;
  }
}

// Which calls of a client share requests: those with the same destination and the same credentials.

import { Gate } from "./gate.js";
import { jobId } from "./job_info.js";
import type { JobRoute } from "./job_options.js";
import { postJobs } from "./job_route.js";
import { Feeds } from "./job_feeds.js";
import { pathOf } from "./options.js";
import { RecordList, type Serialised } from "./raw_values.js";
import { Recent } from "./recent.js";
import type { Position } from "./records.js";
import { Lane } from "./lane.js";
import { Spread } from "./spread.js";
import type { Call, Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** What the client's `token` function has returned for a call. It may depend on the caller, as through `AsyncLocalStorage`. */
type Token = string | undefined;

/** What the jobs of one request have in common. */
export interface JobTarget extends JobRoute {
  queuePath: string;
  encode: boolean;
  token: Token;
  /** How long all attempts of a request may take together. */
  deadline: number;
}

/** A proxy that buffers responses holds the ids back until the wait has ended, which must not use up a short deadline. */
const FOLLOW_DEADLINE_MIN = 5000;
/** A response that follows its jobs keeps its connection without a permit, so in a burst only the first ones do. */
const FOLLOWING_SUBMITS_MAX = 64;

/** Makes the node check a plain write as a submission to this queue. */
const asJobs = (call: Call, queuePath: string | undefined): Call =>
  queuePath ? { ...call, headers: { ...call.headers, "pilgrimage-queue": queuePath.slice(queuePath.lastIndexOf("/") + 1) } } : call;

export class Sharing {
  /** Bounds the requests of callers whose waits run out together, which would otherwise take all of the client's permits. */
  readonly gate = new Gate(64);
  readonly #publishes = new Recent<Lane<Position>>();
  readonly #submits = new Recent<Lane<string>>();
  readonly #waits = new Recent<Feeds>();
  /** The requests with jobs whose ids have not arrived yet. */
  #submitting = 0;

  constructor(private readonly transport: Transport) {}

  /** With a `queuePath`, the records are jobs of that queue. */
  publishes(topic: string, encode: boolean, token: Token, queuePath?: string): Lane<Position> {
    const path = pathOf("topics", topic);
    return this.#publishes.get(`${queuePath} ${path} ${encode} ${token}`, () => {
      const spread = new Spread();
      const onResponse: Call["onResponse"] = (headers) => spread.onResponse(headers.get("pilgrimage-partition-count"));
      const append = (records: Serialised[], call: Call) => this.append(path, records, { ...asJobs(call, queuePath), token, query: { encode }, onResponse });
      return new Lane({ append, spread, valueAt: (position) => position }, this.transport);
    });
  }

  submits(to: JobTarget): Lane<string> {
    const { queuePath, topic, priority, encode, token, deadline } = to;
    return this.#submits.get(`${queuePath} ${pathOf("topics", topic)} ${priority} ${encode} ${deadline} ${token}`, () => {
      const append = (records: Serialised[], call: Call) => this.appendJobs(to, records, call, true);
      return new Lane({ append, valueAt: (position) => jobId(topic, position), deadline }, this.transport);
    });
  }

  /** Stores jobs in one request, and returns their ids. With `mayFollow`, its response can also bring their endings. */
  async appendJobs({ queuePath, topic, priority, encode, token, deadline }: JobTarget, records: Serialised[], own: Call, mayFollow: boolean): Promise<string[]> {
    if (!priority && !this.transport.mayShare()) {
      const positions = await this.append(pathOf("topics", topic), records, { ...asJobs(own, queuePath), token, query: { encode } });
      return positions.map((position) => jobId(topic, position));
    }
    const waits = this.waits(queuePath, topic, token);
    const follows = mayFollow && this.transport.mayShare() && deadline >= FOLLOW_DEADLINE_MIN && this.#submitting < FOLLOWING_SUBMITS_MAX;
    const [wait, sentAt] = [follows ? waits.submitWait() : 0, performance.now()];
    const query = { topic: !priority && topic, priority, encode, wait: wait > 0 && `${wait}ms` };
    const call: Call = { ...own, token, query, wait, body: new RecordList("jobs", records), hasRecords: true };
    this.#submitting++;
    try {
      const response = await postJobs(this.transport, queuePath, call);
      waits.onSubmitted(response, sentAt, wait);
      return response.ids;
    } finally {
      this.#submitting--;
    }
  }

  waits(queuePath: string, topic: string, token: Token): Feeds {
    return this.#waits.get(`${queuePath} ${topic} ${token}`, () => new Feeds(this.transport, queuePath, topic));
  }

  async append(topicPath: string, records: Serialised[], call: Call): Promise<Position[]> {
    const body = new RecordList("records", records);
    return (await this.transport.json<wire.Produced>("POST", `${topicPath}/records`, { ...call, body, hasRecords: true })).records;
  }
}

// The protocol of one member of a consumer group: polls, heartbeats, commits and rejoining.

import { randomId } from "./bytes.js";
import { hasCode, PilgrimageError } from "./errors.js";
import { pathOf } from "./options.js";
import { longPoll } from "./polls.js";
import { type Duration, milliseconds, sleep, startText } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

export interface ConsumeOptions {
  /** Where to start in partitions without a committed offset: `"earliest"` (the default), `"latest"` or a time. */
  start?: string | Date | undefined;
  /** The silence after which this member's partitions go to others. Default: 45 s. */
  sessionTimeout?: Duration | undefined;
  /** A name under which a restarted member gets its partitions back. */
  instance?: string | undefined;
  /** The most records between two commits. Default: 100, or up to 1,000 while the handler of `consume` takes under a second for them. */
  limit?: number | undefined;
  /** Returns Avro and Protobuf records as JSON. */
  decode?: boolean | undefined;
  /** Stops the consumer after the current record. It commits what is finished and leaves the group. */
  signal?: AbortSignal | undefined;
}

export const CONSUME_OPTIONS = ["start", "sessionTimeout", "instance", "limit", "decode", "signal"] as const;

const POLL_WAIT_MAX = 20_000;

export class Member {
  /** Finished positions, which the next poll commits. */
  finished: wire.GroupPosition[] = [];
  /** Whether a heartbeat has found that others have the records of the last poll. */
  expelled = false;
  /** Replaces the option `limit` in the next polls. */
  limit: number | undefined;
  readonly #path: string;
  readonly #session: number;
  /** Short enough to fail over from a node that hangs before the session expires. */
  readonly #timeout: number;
  // An id of our own makes the first poll safe to retry.
  #identity = { member: randomId(8), generation: 0 };

  constructor(
    private readonly transport: Transport,
    private readonly group: string,
    private readonly topics: string[],
    private readonly options: ConsumeOptions,
  ) {
    this.#path = pathOf("groups", group);
    this.#session = milliseconds("sessionTimeout", options.sessionTimeout ?? "45s");
    this.#timeout = Math.max(this.#session / 3, 1000);
  }

  /** Commits, and returns the next page; nothing if it has to be called again. */
  async poll(): Promise<wire.Polled | undefined> {
    const { start, instance, limit, decode, signal } = this.options;
    const body: wire.PollRequest = {
      ...this.#identity,
      topics: this.topics,
      commit: this.finished,
      start: startText(start),
      instance,
      limit: this.limit ?? limit,
      session_timeout: `${this.#session}ms`,
    };
    const poll = (wait: number) => {
      const call = { body: { ...body, wait: `${wait}ms` }, query: { decode }, headers: this.transport.pageHeaders(), wait, timeout: this.#timeout, signal };
      return this.transport.json<wire.Polled>("POST", `${this.#path}/poll`, call);
    };
    let page: wire.Polled;
    try {
      page = await longPoll(Math.min(Math.floor(this.#session / 3), POLL_WAIT_MAX), signal, poll, ({ records }) => records.length);
    } catch (error) {
      if (this.finished.length > 0 && hasCode(error, "topic_not_found", "partition_not_found", "offset_out_of_range")) this.finished = [];
      else if (!this.#recover(error)) await this.transport.survive(error, signal);
      return undefined;
    }
    this.#identity = { member: page.member, generation: page.generation };
    this.finished = [];
    this.expelled = false;
    for (const { topic, partition, from, to } of page.skipped ?? []) {
      const message = `group ${this.group} skipped offsets ${from} to ${to - 1} of ${topic}/${partition}, which can no longer be read`;
      this.transport.report(new PilgrimageError(message, { code: "offset_trimmed", outcome: "refused", retryable: false }));
    }
    return page;
  }

  /** Runs `work` with heartbeats. They are empty commits, because a poll could give away a partition that is in use. */
  async withHeartbeats(work: () => Promise<void>): Promise<void> {
    const stop = new AbortController();
    const heartbeats = (async () => {
      for (;;) {
        await sleep(this.#session / 3, stop.signal);
        if (stop.signal.aborted) return;
        // The next poll reports any lasting failure.
        await this.#commit([], stop.signal).catch((error) => {
          this.expelled ||= hasCode(error, "unknown_member", "member_fenced", "group_not_found");
        });
      }
    })();
    try {
      await work();
    } finally {
      stop.abort();
      await heartbeats;
    }
  }

  /** Appends serialised records by topic and commits `commit`, atomically. If that fails, the input is polled again. */
  async transact(output: Map<string, string[]>, commit: wire.GroupPosition[], inputs: number, encode: boolean): Promise<void> {
    const group: wire.TransactionGroup = { group: this.group, ...this.#identity, commit };
    const lists = Array.from(output, ([topic, records]) => `${JSON.stringify(topic)}:[${records.join(",")}]`);
    const body = `{"records":{${lists.join(",")}},"group":${JSON.stringify(group)}}`;
    try {
      await this.transport.send("POST", "/v1/transactions", { body, hasRecords: true, query: { encode }, headers: { "idempotency-key": randomId() } });
    } catch (error) {
      // An unknown outcome is safe too: of two transactions with the same input, the coordinator refuses the later.
      if (hasCode(error, "too_large") && inputs > 1) this.limit = Math.floor(inputs / 2);
      else if (!this.#recover(error)) await this.transport.survive(error, this.options.signal);
    }
  }

  /** Commits and leaves. A member with an instance name keeps its partitions for its restart. */
  async leave(): Promise<void> {
    try {
      if (this.finished.length > 0) await this.#commit(this.finished);
    } catch (error) {
      if (!hasCode(error, "unknown_member", "group_not_found", "stale_member", "not_owner")) throw error;
    } finally {
      const body: wire.LeaveRequest = { member: this.#identity.member };
      // Leaving only saves the others the session timeout, so it does not hold up a shutdown for long.
      const call = { body, signal: AbortSignal.timeout(Math.min(this.#session, 5000)) };
      if (this.options.instance === undefined) await this.transport.send("POST", `${this.#path}/leave`, call).catch(() => {});
    }
  }

  async #commit(commit: wire.GroupPosition[], signal?: AbortSignal): Promise<void> {
    const body: wire.CommitRequest = { ...this.#identity, commit };
    await this.transport.send("POST", `${this.#path}/commit`, { body, timeout: this.#timeout, signal });
  }

  /** Handles an error which says that other members have this one's records. Returns false for any other. */
  #recover(error: unknown): boolean {
    if (hasCode(error, "unknown_member", "group_not_found")) this.#identity = { member: randomId(8), generation: 0 };
    else if (!hasCode(error, "stale_member", "not_owner")) return false;
    this.finished = [];
    return true;
  }
}

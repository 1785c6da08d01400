// Sends a producer's batches. There is no loop that could end with a request in workerd: any caller can `dispatch`.

import { ANY_PARTITION, type Backlog, Batch, type Lane } from "./backlog.js";
import { Bundle, canBundle } from "./bundle.js";
import { randomId } from "./bytes.js";
import { hasCode, PilgrimageError } from "./errors.js";
import type { Failures } from "./failures.js";
import { Flight } from "./flight.js";
import { PARTIAL_WAIT } from "./lane.js";
import { RecordList, type Serialised } from "./raw_values.js";
import type { Position } from "./records.js";
import type { Call, Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** The most requests in flight, without and with those that are stalled. */
const ACTIVE_MAX = 32;
const FLIGHTS_MAX = 512;
const LOOKUP_INTERVAL = 60_000;
const LOOKUP_TIMEOUT = 5000;

/** The call that appends serialised records. Retries under the same key append nothing twice. */
function appendCall(records: Serialised[], key: string, encode: boolean): Call & Required<Pick<Call, "query" | "headers">> {
  return { query: { encode }, headers: { "idempotency-key": key }, body: new RecordList("records", records), hasRecords: true };
}

/** A partition has one request in flight, so retries cannot reorder the records of a key, nor hold up other partitions. */
export class Sender {
  /** The records up to this sequence number no longer linger. */
  due = 0;
  readonly #flights = new Map<Batch, Flight>();
  /** The topic's partition count, and the request for it. */
  #partitions: number | undefined;
  #lookup: Flight | undefined;
  #lookedUp = -Infinity;
  #rotation = 0;

  constructor(
    private readonly transport: Transport,
    private readonly path: string,
    private readonly encode: boolean,
    private readonly backlog: Backlog,
    private readonly failures: Failures,
    /** Called when records have finished, or there may be more to dispatch. */
    private readonly onProgress: () => void,
  ) {}

  /** Starts the requests that are due and have records up to the sequence number `last`. */
  dispatch(last = Infinity): void {
    const running = new Set<Flight>();
    for (const [batch, flight] of this.#flights) {
      if (flight.isAbandoned()) {
        flight.replaced = batch.uncertain = true;
        this.#flights.delete(batch);
      } else if (!flight.stalled) running.add(flight);
    }
    let active = running.size;
    const outdated = this.#partitions !== undefined && this.#partitions !== this.backlog.partitions;
    // The lanes can change only between requests, so the active ones finish first.
    if (outdated && !this.backlog.repartition(this.#partitions!) && active > 0) return;
    const bundle = new Bundle(this.backlog.batchBytes);
    let bundles: boolean | undefined;
    for (const lane of this.backlog.lanes.values()) {
      if (active >= ACTIVE_MAX || this.#flights.size + bundle.batches.length >= FLIGHTS_MAX) break;
      const batch = this.#nextOf(lane);
      if (!batch || batch.first > last) continue;
      if (batch.routed && !batch.key) {
        this.#lookUp();
        if (this.#lookup && this.#partitions === undefined) continue;
      }
      if (lane.partition !== ANY_PARTITION && !batch.key && (bundles ??= canBundle(this.transport)) && bundle.add(batch)) continue;
      void this.#send(batch);
      active++;
    }
    if (bundle.batches.length > 1) void this.#sendBundle(bundle);
    else if (bundle.batches[0]) void this.#send(bundle.batches[0]);
  }

  #nextOf(lane: Lane): Batch | undefined {
    for (const batch of lane.batches) {
      const flight = this.#flights.get(batch);
      if (!flight) return batch.key || batch.first <= this.due || batch !== lane.batches.at(-1) ? batch : undefined;
      // Records without a key have no order across partitions, so they pass a stalled batch.
      if (!flight.stalled || lane.partition !== ANY_PARTITION || batch.routed || this.#freePartition() === undefined) break;
    }
    return undefined;
  }

  /** A partition on which no request is stalled, if the topic has several. */
  #freePartition(except?: number): number | undefined {
    const { partitions } = this.backlog;
    const taken = new Set([except]);
    for (const [batch, { stalled }] of this.#flights) if (stalled) taken.add(batch.partition ?? batch.lane.partition);
    for (let step = 0; partitions > 1 && step < partitions; step++) {
      const partition = (this.#rotation + step) % partitions;
      if (!taken.has(partition)) return partition;
    }
    return undefined;
  }

  /** Gives a batch that is stored nowhere a new idempotency key, and perhaps a partition. */
  #address(batch: Batch, partition: number | undefined): void {
    batch.key = randomId();
    batch.partition = partition;
    if (partition !== undefined) this.#rotation = partition + 1;
  }

  /** Fetches the partition count, unless it is recent. Records are sent without it if that fails. */
  #lookUp(): void {
    if (this.#lookup ? !this.#lookup.isAbandoned() : performance.now() - this.#lookedUp < LOOKUP_INTERVAL) return;
    const flight = (this.#lookup = new Flight());
    const call = { timeout: LOOKUP_TIMEOUT, retryFor: this.#partitions === undefined ? 2 * LOOKUP_TIMEOUT : 0 };
    void flight
      .run(async () => {
        const { partitions } = await this.transport.json<wire.Topic>("GET", this.path, call);
        this.#partitions = partitions > 0 ? partitions : 1;
      })
      .catch((error) => {
        // A missing topic is created by the first write, and an outage ends. Other failures would only repeat.
        if (!hasCode(error, "topic_not_found") && !(error as PilgrimageError)?.retryable) this.#partitions ??= 1;
      })
      .then(() => {
        if (this.#lookup === flight) this.#lookup = undefined;
        this.#lookedUp = performance.now();
        this.onProgress();
      });
  }

  async #send(batch: Batch): Promise<void> {
    const { lane } = batch;
    if (!batch.key) this.#address(batch, !batch.routed && batch !== lane.batches[0] ? this.#freePartition() : undefined);
    const flight = new Flight();
    this.#flights.set(batch, flight);
    const stored = lane.stored;
    try {
      const positions = await flight.run((signal) => this.#append(batch, flight, signal), () => {
        if (!batch.routed) this.#lookUp();
        this.onProgress();
      });
      if (flight.replaced) return this.onProgress();
      batch.entries.forEach((entry, index) => entry.settle(positions[index]));
      lane.stored++;
      this.backlog.replace(batch);
    } catch (error) {
      if (flight.replaced) return this.onProgress();
      if (error instanceof PilgrimageError && batch.uncertain) error.outcome = "unknown";
      if (!this.#splitOffBadRecord(batch, error)) {
        this.failures.add(batch.entries, error);
        this.backlog.replace(batch);
        // Later records must not overtake these, and a flush must not wait for each batch to fail in turn.
        if (lane.stored === stored) this.failures.add(this.backlog.takeUnsent(lane), notSent(error));
      }
    }
    this.#flights.delete(batch);
    if (this.#partitions === undefined) this.#lookedUp = -Infinity;
    this.onProgress();
  }

  /** If its first attempt is refused, its batches go separately. Otherwise each lane goes on once the node has named its records as stored. */
  async #sendBundle(bundle: Bundle): Promise<void> {
    const [flight, key] = [new Flight(), randomId()];
    for (const batch of bundle.batches) {
      batch.key = key;
      this.#flights.set(batch, flight);
    }
    const finish = () => {
      for (const batch of bundle.takeFinished()) {
        if (batch.entries.some((entry) => entry.position)) batch.lane.stored++;
        this.backlog.replace(batch);
        this.#flights.delete(batch);
      }
    };
    while (bundle.batches.length > 0) {
      const call = appendCall(bundle.texts, key, this.encode);
      if (!bundle.uncertain) call.headers[PARTIAL_WAIT] = "1s";
      const onFailure = (error: PilgrimageError) => {
        delete call.headers[PARTIAL_WAIT];
        bundle.attemptFailed(error);
        finish();
        this.onProgress();
        return !bundle.uncertain || bundle.batches.length === 0;
      };
      try {
        const request = (signal: AbortSignal) => this.transport.json<wire.Produced>("POST", `${this.path}/records`, { ...call, signal, onFailure, isBounded: true });
        bundle.stored((await flight.run(request, this.onProgress)).records);
      } catch (error) {
        if (error instanceof PilgrimageError) {
          if (!bundle.uncertain && error.outcome === "refused") break;
          error.outcome = "unknown";
        }
        const bad = bundle.takeBadRecord(error);
        this.failures.add(bad ? [bad] : bundle.unsettled(), error);
        if (!bad) for (const { lane } of bundle.batches) this.failures.add(this.backlog.takeUnsent(lane), notSent(error));
      }
      finish();
    }
    for (const batch of bundle.batches) {
      this.#address(batch, undefined);
      this.#flights.delete(batch);
    }
    this.onProgress();
  }

  async #append(batch: Batch, flight: Flight, signal: AbortSignal): Promise<Position[]> {
    const call = appendCall(batch.entries.map((entry) => entry.text), batch.key!, this.encode);
    call.query.partition = batch.partition;
    // Records without a key need not wait for a partition that has refused them.
    const onRefusal = () => {
      const partition = batch.routed || batch.uncertain || flight.replaced ? undefined : this.#freePartition(batch.partition);
      if (partition === undefined) return;
      this.#address(batch, partition);
      call.query.partition = partition;
      call.headers["idempotency-key"] = batch.key!;
    };
    return (await this.transport.json<wire.Produced>("POST", `${this.path}/records`, { ...call, signal, onRefusal, isBounded: true })).records;
  }

  /** If one record is the cause of `error`, leaves the others to be sent again. */
  #splitOffBadRecord(batch: Batch, error: unknown): boolean {
    if (!hasCode(error, "invalid_record", "invalid_body", "too_large") && (error as PilgrimageError)?.problem?.record == null) return false;
    const { problem, outcome } = error as PilgrimageError;
    const { lane, entries, key, partition } = batch;
    const bad = entries[problem?.record ?? (entries.length === 1 ? 0 : -1)];
    if (!bad && (outcome !== "refused" || entries.length === 1)) return false;
    if (bad) this.failures.add([bad], error);
    const rest = entries.filter((entry) => entry !== bad);
    // After a refusal in halves, so that many bad records do not cost a whole batch each.
    const half = outcome === "refused" ? Math.ceil(rest.length / 2) : rest.length;
    const parts = [rest.slice(0, half), rest.slice(half)].filter((part) => part.length > 0).map((part) => new Batch(lane, part));
    // Under the same key, the node refuses the rest if an earlier attempt was stored after all.
    if (outcome !== "refused") for (const part of parts) Object.assign(part, { key, partition, uncertain: true });
    this.backlog.replace(batch, parts);
    return true;
  }
}

function notSent(cause: unknown): unknown {
  if (!(cause instanceof PilgrimageError)) return cause;
  const { code, status, retryable } = cause;
  const Kind = cause.constructor as typeof PilgrimageError;
  return new Kind(`not sent, because an earlier batch failed: ${cause.message}`, { code, status, retryable, outcome: "refused", cause });
}

// A producer's unfinished records, in batches by partition. No I/O and no clock.

import type { Context } from "./host.js";
import type { Serialised } from "./raw_values.js";
import type { Position } from "./records.js";
import type { Condition } from "./time.js";

/** The most records that a node takes in one request. */
const BATCH_RECORDS = 100_000;
/** The memory that a buffered record needs besides its text. */
const RECORD_OVERHEAD = 128;
/** The lane of records for which any partition will do, and of all records unless the topic is known to have several. */
export const ANY_PARTITION = -1;

export class Entry {
  position: Position | undefined;
  failure: { error: unknown } | undefined;
  // Created on demand: a promise for each record is slow, and would reject unhandled.
  settled: Condition | undefined;

  constructor(
    /** Empty once the record is stored or has failed. */
    public text: Serialised,
    readonly bytes: number,
    /** Counts the producer's records, from 1. */
    readonly sequence: number,
    /** The hash of its key, or the complement of the partition that it names. */
    readonly route: number | undefined,
    readonly context: Context,
  ) {}

  settle(position: Position | undefined, failure?: { error: unknown }): void {
    this.text = "";
    this.position = position;
    this.failure = failure;
    this.settled?.notify();
  }
}

export class Batch {
  readonly entries: Entry[] = [];
  bytes = 0;
  /** Whether a record has a key or names its partition. */
  routed = false;
  /** Its idempotency key. Once it has one, it takes no more records. */
  key: string | undefined;
  /** Whether an earlier request with this key may have been stored. */
  uncertain = false;
  /** The partition to which a batch that is not `routed` is sent, if the node is not to choose. */
  partition: number | undefined;

  constructor(
    readonly lane: Lane,
    entries: Entry[] = [],
  ) {
    for (const entry of entries) this.add(entry);
  }

  get first(): number {
    return this.entries[0]!.sequence;
  }

  add(entry: Entry): void {
    this.entries.push(entry);
    this.bytes += entry.bytes;
    this.routed ||= entry.route !== undefined;
  }
}

/** The batches of one partition, oldest first, including those in flight. */
export class Lane {
  readonly batches: Batch[] = [];
  memory = 0;
  /** How many of its batches have been stored. */
  stored = 0;

  constructor(readonly partition: number) {}
}

const memoryOf = (batch: Batch) => batch.bytes + batch.entries.length * RECORD_OVERHEAD;

export class Backlog {
  /** The lanes that have batches. Those that have finished one most recently come last. */
  readonly lanes = new Map<number, Lane>();
  memory = 0;
  /** The partition count by which records get their lanes. The node still places them, so a stale count misplaces none. */
  partitions = 1;

  constructor(readonly batchBytes: number) {}

  /** The sequence number of the oldest unfinished record. */
  get oldest(): number {
    let oldest = Infinity;
    for (const { batches } of this.lanes.values()) oldest = Math.min(oldest, batches[0]!.first);
    return oldest;
  }

  add(entry: Entry): Batch {
    const { route } = entry;
    const partition = route === undefined || this.partitions === 1 ? ANY_PARTITION : route < 0 ? ~route : route % this.partitions;
    let lane = this.lanes.get(partition);
    if (!lane) this.lanes.set(partition, (lane = new Lane(partition)));
    let batch = lane.batches.at(-1);
    if (!batch || batch.key || batch.bytes + entry.bytes > this.batchBytes || batch.entries.length === BATCH_RECORDS) {
      lane.batches.push((batch = new Batch(lane)));
    }
    batch.add(entry);
    this.#count(lane, entry.bytes + RECORD_OVERHEAD);
    return batch;
  }

  /** Removes a batch. `parts` have those of its records that are still to be sent. */
  replace(batch: Batch, parts: Batch[] = []): void {
    const { lane } = batch;
    lane.batches.splice(lane.batches.indexOf(batch), 1, ...parts);
    this.#count(lane, parts.reduce((sum, part) => sum + memoryOf(part), -memoryOf(batch)));
    this.lanes.delete(lane.partition);
    if (lane.batches.length > 0) this.lanes.set(lane.partition, lane);
  }

  /** Removes and returns the records that are in no request yet. */
  takeUnsent(lane: Lane): Entry[] {
    const unsent = lane.batches.filter((batch) => !batch.key);
    for (const batch of unsent) this.replace(batch);
    return unsent.flatMap((batch) => batch.entries);
  }

  /** Changes the partition count, unless a record could then overtake an earlier one of its key. */
  repartition(partitions: number): boolean {
    const lanes = [...this.lanes.values()];
    if (lanes.some((lane) => lane.batches.some((batch) => batch.key && batch.routed))) return false;
    this.partitions = partitions;
    const entries = lanes.flatMap((lane) => this.takeUnsent(lane));
    for (const entry of entries.sort((a, b) => a.sequence - b.sequence)) this.add(entry);
    return true;
  }

  #count(lane: Lane, memory: number): void {
    lane.memory += memory;
    this.memory += memory;
  }
}

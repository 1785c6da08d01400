// One request for the small batches of several lanes. Once it may be stored, only the whole request is recognised as a retry.

import type { Batch, Entry } from "./backlog.js";
import { PilgrimageError } from "./errors.js";
import { IN_BROWSER, IN_WORKERD } from "./host.js";
import { BATCH_RECORDS, PARTIAL_RETRY_FOR } from "./lane.js";
import type { Serialised } from "./raw_values.js";
import type { Position } from "./records.js";
import type { Transport } from "./transport.js";

/** A retry repeats the records that are stored, so it must come well within the ten minutes for which a node recognises them. */
const LONGEST_CALL = 300_000;

/** A gateway's CORS rules may not allow the header of a partial wait, and in workerd another request may have to take a batch over. */
export const canBundle = (transport: Transport): boolean =>
  !IN_BROWSER && !IN_WORKERD && transport.retryFor >= PARTIAL_RETRY_FOR && transport.longestCall <= LONGEST_CALL && transport.mayShare();

export class Bundle {
  /** Those that have not been taken as finished. */
  batches: Batch[] = [];
  /** The records of the next request. An entry forgets its text when it is settled. */
  readonly texts: Serialised[] = [];
  uncertain = false;
  readonly #entries: Entry[] = [];

  constructor(private room: number) {}

  /** Returns whether the batch fits. */
  add(batch: Batch): boolean {
    if (batch.bytes > this.room || this.#entries.length + batch.entries.length > BATCH_RECORDS) return false;
    this.room -= batch.bytes;
    this.batches.push(batch);
    for (const entry of batch.entries) {
      this.#entries.push(entry);
      this.texts.push(entry.text);
    }
    return true;
  }

  stored(positions: Position[]): void {
    this.#entries.forEach((entry, index) => entry.text && entry.settle(positions[index]));
  }

  attemptFailed(error: PilgrimageError): void {
    const stored = error.problem?.stored ?? [];
    for (const { record, partition, offset, timestamp } of stored) this.#entries[record]?.settle({ partition, offset, timestamp });
    this.uncertain ||= stored.length > 0 || error.outcome !== "refused";
  }

  /** Leaves the record that is the cause of `error` out of the next request. Under the same key, the node appends no other twice. */
  takeBadRecord(error: unknown): Entry | undefined {
    const index = error instanceof PilgrimageError && !error.retryable ? (error.problem?.record ?? -1) : -1;
    if (!this.#entries[index]?.text) return undefined;
    this.texts.splice(index, 1);
    return this.#entries.splice(index, 1)[0];
  }

  /** In the order of their sequence numbers. */
  unsettled(): Entry[] {
    return this.#entries.filter((entry) => entry.text).sort((a, b) => a.sequence - b.sequence);
  }

  takeFinished(): Batch[] {
    const isFinished = (batch: Batch) => batch.entries.every((entry) => !entry.text);
    const finished = this.batches.filter(isFinished);
    this.batches = this.batches.filter((batch) => !isFinished(batch));
    return finished;
  }
}

// Lets concurrent calls of `publish` or `submit` share requests. A lone call waits for nothing.
// `sdk/sharing.json` has the cases of failure that all clients share.

import { randomId } from "./bytes.js";
import { AuthError, PilgrimageError, UnavailableError } from "./errors.js";
import { IN_BROWSER, IN_WORKERD } from "./host.js";
import type { Serialised } from "./raw_values.js";
import { type Position, type RecordOptions, serialise } from "./records.js";
import type { Spread } from "./spread.js";
import { after, afterCallers, soon } from "./time.js";
import { currentScope, currentTrace } from "./trace.js";
import type { Call, Transport } from "./transport.js";

/** A node lists the stored records of a failed write only up to this count. */
export const BATCH_RECORDS = 1000;
/** In UTF-16 units, of which each is at most three bytes. Many proxies refuse more than 1 MiB. */
const BATCH_LENGTH = 256 << 10;
const RECORD_LENGTH = 32 << 10;
/** The longest time for which calls gather behind a request. */
const GATHER_TIMEOUT = 25;
/** If requests take longer than that, as over a long link, calls gather only behind this many. */
const SLOW_REQUESTS_MAX = 32;
/** A request of this age may be waiting for a partition without a leader. */
const STALL_TIMEOUT = 1000;
/** For how long after a failure only records with the same destination share a request. */
const ISOLATION_PERIOD = 5000;
/** Makes the node respond soon after one partition has stored its records, so that one without a leader does not hold up the others. */
export const PARTIAL_WAIT = "pilgrimage-partial-wait";
/** With less `retryFor`, that early response could fail calls whose partition is only slow. */
export const PARTIAL_RETRY_FOR = 10_000;
/** HTTP drops the spaces around a header's value, so two keys could become one. */
const IDEMPOTENCY_KEY = /^(?! )[ -~]{0,254}[!-~]$/;

/** Where the records go. `T` is what a call returns. */
export interface Destination<T> {
  /** Stores serialised records, and returns a value for each. */
  append(records: Serialised[], call: Call): Promise<T[]>;
  valueAt(position: Position): T;
  /** Jobs have none, because a queue delivers those of one partition side by side. */
  spread?: Spread;
  /** How long all attempts to store a record may take together. */
  deadline?: number;
}

export function checkIdempotencyKey(key: string | undefined): void {
  if (key !== undefined && !IDEMPOTENCY_KEY.test(key)) throw new TypeError("idempotencyKey must have 1 to 255 printable ASCII characters, without spaces around them");
}

export interface WriteOptions extends RecordOptions {
  encode?: boolean | undefined;
  idempotencyKey?: string | undefined;
}

/** One call. Its record is serialised at once, whatever then becomes of the arguments. */
export class Write {
  readonly encode: boolean;
  readonly key: string | undefined;
  readonly trace = currentTrace();
  readonly scope = currentScope();
  /** For a request of its own, whose headers have the trace context. That may then differ when a call is repeated under its key. */
  readonly text: Serialised;
  /** For a shared request. It is missing if the call must go alone. */
  readonly sharedText: string | undefined;
  /** Equal for records that go to the same partition, and missing if any will do. */
  readonly placement: unknown;

  constructor(value: unknown, options: WriteOptions) {
    const { encode = false, idempotencyKey: key } = options;
    checkIdempotencyKey(key);
    this.encode = encode;
    this.key = key;
    this.text = serialise(value, options, encode, {});
    this.placement = options.partition ?? options.key ?? undefined;
    // In workerd, a request that ends would take the calls of others with it.
    if (key !== undefined || IN_WORKERD || typeof this.text !== "string" || this.text.length > RECORD_LENGTH) return;
    this.sharedText = this.trace.traceparent ? serialise(value, options, encode, this.trace).toString() : this.text;
  }

  /** The call that stores it alone. */
  call(): Call {
    return { headers: { ...this.trace, "idempotency-key": this.key ?? randomId() } };
  }
}

interface Entry<T> {
  write: Write;
  /** Where it goes in a shared request, if its call has left that open. */
  partition: number | undefined;
  resolve(value: T): void;
  reject(error: unknown): void;
}

function textOf<T>({ write, partition }: Entry<T>): string {
  return partition === undefined ? write.sharedText! : `{"partition":${partition},${write.sharedText!.slice(1)}`;
}

function batchesOf<T>(entries: Array<Entry<T>>): Array<Array<Entry<T>>> {
  const batches: Array<Array<Entry<T>>> = [];
  let length = 0;
  for (const entry of entries) {
    const batch = batches[batches.length - 1];
    const own = entry.write.sharedText!.length;
    if (batch && batch.length < BATCH_RECORDS && (length += own) <= BATCH_LENGTH) batch.push(entry);
    else {
      batches.push([entry]);
      length = own;
    }
  }
  return batches;
}

function byPlacement<T>(entries: Array<Entry<T>>): Array<Array<Entry<T>>> {
  const groups = new Map<unknown, Array<Entry<T>>>();
  for (const entry of entries) {
    const placement = entry.partition ?? entry.write.placement;
    const group = groups.get(placement);
    if (group) group.push(entry);
    else groups.set(placement, [entry]);
  }
  return [...groups.values()];
}

/** The batches in which to send one again that is stored nowhere, or none if the refusal concerns every call. */
function partsAfter<T>(error: PilgrimageError, batch: Array<Entry<T>>): Array<Array<Entry<T>>> {
  // A 403 that is not the node's may be a gateway's verdict on one record.
  const isForCaller = error instanceof AuthError && (error.status !== 403 || error.problem !== undefined);
  if (batch.length === 1 || isForCaller || error.code === "topic_not_found") return [];
  if (error.retryable) {
    const groups = error.status === 503 && error.problem ? byPlacement(batch) : [];
    return groups.length > 1 ? groups : [];
  }
  // The bad record is sent alone, for an error that speaks only of it. The others go in halves, in case many are bad.
  const bad = batch[error.problem?.record ?? -1];
  const rest = batch.filter((entry) => entry !== bad);
  const half = Math.ceil(rest.length / 2);
  return [bad ? [bad] : [], rest.slice(0, half), rest.slice(half)].filter((part) => part.length > 0);
}

/** The error of a call whose request was refused for another's record, after an attempt that may have been stored. */
function bystanderError(cause: PilgrimageError): UnavailableError {
  const message = "a request failed, and its retry was refused for the record of another call";
  return new UnavailableError(message, { code: "connection_failed", outcome: "unknown", retryable: true, cause });
}

/** The calls for one destination. */
export class Lane<T> {
  #gathered: Array<Entry<T>> = [];
  /** Those in flight, oldest first. */
  readonly #requests = new Set<{ sentAt: number }>();
  /** Those behind which calls gather. */
  readonly #awaited = new Set<object>();
  #isSlow = false;
  #isScheduled = false;
  #cancelTimer: (() => void) | undefined;
  #isolatesUntil = 0;
  #canShare = true;

  constructor(
    private readonly destination: Destination<T>,
    private readonly transport: Transport,
  ) {}

  add(write: Write): Promise<T> {
    if (write.sharedText === undefined || !this.#canShare || !this.transport.mayShare()) return this.#sendAlone(write);
    const spread = write.placement === undefined ? this.destination.spread : undefined;
    if (spread && !spread.isKnown) return spread.learn(() => this.#sendAlone(write), () => this.add(write));
    return new Promise((resolve, reject) => {
      const count = this.#gathered.push({ write, partition: spread?.choose(), resolve, reject });
      if (count >= BATCH_RECORDS || this.#awaited.size < (this.#isSlow ? SLOW_REQUESTS_MAX : 1)) return this.#schedule(soon);
      this.#cancelTimer ??= after(GATHER_TIMEOUT, () => {
        this.#awaited.clear();
        this.#flush();
      });
    });
  }

  async #sendAlone(write: Write): Promise<T> {
    const [value] = await this.destination.append([write.text], { ...write.call(), deadline: this.#deadlineFromNow() });
    return value!;
  }

  #deadlineFromNow(): number {
    return performance.now() + (this.destination.deadline ?? Infinity);
  }

  #schedule(when: (action: () => void) => void): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    when(() => this.#flush());
  }

  #flush(): void {
    const entries = this.#gathered;
    this.#gathered = [];
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    this.#isScheduled = false;
    const now = performance.now();
    const isolates = now < this.#isolatesUntil || (this.#requests.values().next().value?.sentAt ?? now) < now - STALL_TIMEOUT;
    for (const group of isolates ? byPlacement(entries) : [entries]) for (const batch of batchesOf(group)) void this.#send(batch);
  }

  async #send(batch: Array<Entry<T>>, deadline = this.#deadlineFromNow()): Promise<void> {
    const request = { sentAt: performance.now() };
    this.#requests.add(request);
    this.#awaited.add(request);
    // An instrumented `fetch` adds the active span to the request, and the node adds that to the records without one.
    const { write } = batch.find((entry) => !entry.write.trace.traceparent) ?? batch[0]!;
    const call: Call = batch.length === 1 ? write.call() : { headers: { "idempotency-key": randomId() } };
    call.deadline = deadline;
    const retryFor = Math.min(this.transport.retryFor, deadline - request.sentAt);
    // The CORS rules of a gateway may not allow the header.
    if (batch.length > 1 && !IN_BROWSER && retryFor >= PARTIAL_RETRY_FOR) call.headers![PARTIAL_WAIT] = "1s";
    let parts: Array<Array<Entry<T>>> = [];
    let isUncertain = false;
    call.onFailure = (error) => {
      // A retry is for the slow partitions, which need the node's whole wait.
      delete call.headers![PARTIAL_WAIT];
      this.#stopAwaiting(request);
      if ((error.status ?? 500) >= 500) this.#isolatesUntil = performance.now() + ISOLATION_PERIOD;
      for (const { record, partition, offset, timestamp } of error.problem?.stored ?? []) batch[record]?.resolve(this.destination.valueAt({ partition, offset, timestamp }));
      isUncertain ||= error.outcome !== "refused";
      parts = isUncertain ? [] : partsAfter(error, batch);
      return parts.length > 0;
    };
    try {
      const append = () => this.destination.append(batch.length === 1 ? [write.text] : batch.map(textOf), call);
      const values = await (write.scope ? write.scope(append) : append());
      this.#isSlow = performance.now() - request.sentAt > GATHER_TIMEOUT;
      if (batch.length === 1 || values.length === batch.length) batch.forEach((entry, index) => entry.resolve(values[index]!));
      else {
        // No node responds like this, but a mock server that expects one record does.
        this.#canShare = false;
        for (const entry of batch) void this.#send([entry], deadline);
      }
    } catch (error) {
      for (const part of parts) void this.#send(part, deadline);
      const bad = error instanceof PilgrimageError && !error.retryable ? batch[error.problem?.record ?? -1] : undefined;
      if (parts.length === 0) for (const entry of batch) entry.reject(bad && entry !== bad ? bystanderError(error as PilgrimageError) : error);
    }
    this.#requests.delete(request);
    this.#stopAwaiting(request);
  }

  #stopAwaiting(request: object): void {
    // The next calls of those who have just had their response join the gathered ones. Otherwise the two groups would take turns for ever.
    if (this.#awaited.delete(request) && this.#gathered.length > 0) this.#schedule(afterCallers);
  }
}

// Packs the jobs of `submitMany` into requests.

import { randomId } from "./bytes.js";
import { type JobOptions, type UniqueName, withJobHeaders } from "./job_options.js";
import { checkIdempotencyKey, type WriteOptions } from "./lane.js";
import { jsonBytes, type Serialised } from "./raw_values.js";
import { serialise } from "./records.js";
import { currentTrace } from "./trace.js";

/** The most that a node takes in a request. */
const REQUEST_JOBS = 10_000;
/** Many proxies refuse more than 1 MiB. A larger job is sent alone. */
const REQUEST_BYTES = 1_000_000;

type BulkOptions<T> = WriteOptions & JobOptions<UniqueName<T>>;

interface BulkRequest {
  records: Serialised[];
  headers: Record<string, string>;
}

export function checkIterable(method: string, values: unknown): void {
  const isIterable = typeof values === "object" && values !== null && (Symbol.iterator in values || Symbol.asyncIterator in values);
  if (!isIterable) throw new TypeError(`${method} takes an array or another iterable, with one item for each job`);
}

export function checkUniqueForEach(unique: unknown): void {
  if (unique !== undefined && typeof unique !== "function") throw new TypeError("in submitMany, unique must be a function that names each job, because one name would merge them all");
}

/** The same values give the same requests, so a call can be repeated under its idempotency key. */
async function* fullRequests<T>(values: Iterable<T> | AsyncIterable<T>, options: BulkOptions<T>): AsyncGenerator<BulkRequest, void> {
  checkIterable("submitMany", values);
  checkUniqueForEach(options.unique);
  const { encode = false, idempotencyKey = randomId() } = options;
  checkIdempotencyKey(idempotencyKey);
  // The rest is for the number of the request.
  if (idempotencyKey.length > 240) throw new TypeError("the idempotencyKey of submitMany must have at most 240 characters");
  const trace = currentTrace();
  let [records, bytes, count, index] = [[] as Serialised[], 0, 0, 0];
  const request = (): BulkRequest => ({ records, headers: { ...trace, "idempotency-key": `${idempotencyKey}-${count++}` } });
  for await (const value of values) {
    const record = serialise(value, withJobHeaders(options, options.unique?.(value, index++)), encode, {});
    const own = jsonBytes(record) + 1;
    if (records.length === REQUEST_JOBS || (records.length > 0 && REQUEST_BYTES < bytes + own)) {
      yield request();
      [records, bytes] = [[], 0];
    }
    records.push(record);
    bytes += own;
  }
  if (records.length > 0) yield request();
}

/** Stores one request after another, and returns the ids in order. An error gets the `ids` of the requests before it. */
export async function submitInBulk<T>(values: Iterable<T> | AsyncIterable<T>, options: BulkOptions<T>, store: (request: BulkRequest) => Promise<string[]>): Promise<string[]> {
  const ids: string[] = [];
  try {
    for await (const request of fullRequests(values, options)) ids.push(...(await store(request)));
    return ids;
  } catch (error) {
    Reflect.set(Object(error), "ids", ids);
    throw error;
  }
}

// The newest records of a topic with many partitions, without reading a whole page of each.

import { records } from "./api.js";
import { endBeforeGap, pages } from "./read.js";
import { decode } from "./record.js";

/**
 * A `Tail` has a partition's unread offsets, from `start` to before `end`, and the `records` after them that have not
 * been taken, oldest first.
 * @typedef {{ partition: number, offset: string, timestamp: number }} Found
 * @typedef {{ partition: number, start: number, end: number, window: number, records: Found[] }} Tail
 */

const MAX_CONCURRENT_REQUESTS = 6;
/** Offsets that one read of a partition covers. It doubles from `first` to `max`. */
const WINDOW = { first: 4, max: 256 };
const LAST_RECORDS_BYTES = 16 * 1024 * 1024;

/**
 * Maps `items` a few at a time, since browsers fail thousands of requests at once.
 * @template Item, Result
 * @param {Item[]} items
 * @param {(item: Item) => Promise<Result>} work
 * @returns {Promise<Result[]>}
 */
export async function mapInTurns(items, work) {
  /** @type {Result[]} */
  const results = [];
  const pending = [...items.entries()].reverse();
  await Promise.all(Array.from({ length: MAX_CONCURRENT_REQUESTS }, async () => {
    for (let next = pending.pop(); next; next = pending.pop()) {
      results[next[0]] = await work(next[1]).catch((error) => {
        pending.length = 0;
        throw error;
      });
    }
  }));
  return results;
}

const newestTime = (/** @type {Tail} */ tail) => tail.records.at(-1)?.timestamp ?? -Infinity;

/**
 * Merges the partitions backwards by time. `take` returns the next records, newest first.
 * @param {string} topic
 * @param {Map<number, { start: number, end: number }>} ranges Of all partitions.
 * @param {{ decode: boolean, redriven?: true }} options
 */
export function newestFirst(topic, ranges, { decode: decoded, redriven }) {
  /** @type {Tail[]} */
  const all = [...ranges].map(([partition, { start, end }]) => ({ partition, start, end, window: WINDOW.first, records: [] }));
  const tails = all.filter(({ start, end }) => start < end);
  let [started, damaged] = [false, false];

  /** Tries to get the last record of every partition with one request. */
  async function readLastRecords(/** @type {AbortSignal} */ signal) {
    // A partition that is left out is read from its start, which is right for an empty one.
    const from = tails.map(({ partition, end }) => `${partition}:${end - 1}`).join();
    const query = { from, decode: decoded, redriven, limit: 4 * tails.length, max_bytes: LAST_RECORDS_BYTES };
    // A proxy may refuse so long a URL. What is missing is read partition by partition.
    const page = await records(topic, null, query, signal).catch(() => ({ records: [] }));
    const byPartition = new Map(tails.map((tail) => [tail.partition, tail]));
    for (const raw of page.records) {
      const record = /** @type {Found} */ ({ ...decode(raw), topic });
      const tail = byPartition.get(record.partition);
      if (tail?.records.length !== 0 || Number(record.offset) !== tail.end - 1) continue;
      tail.records.push(record);
      tail.end -= 1;
    }
  }

  /**
   * Reads backwards until the tail has `count` records, or nothing is left.
   * @param {Tail} tail
   * @param {number} count
   * @param {AbortSignal} signal
   */
  async function fill(tail, count, signal) {
    while (tail.records.length < count && tail.start < tail.end) {
      const { partition, end, window } = tail;
      const from = Math.max(tail.start, end - window);
      const read = await pages(topic, { partition, decode: decoded, redriven, signal }, String(from), end - from, /** @type {any} */ (end));
      const found = read.found.filter((record) => Number(record.offset) < end);
      damaged ||= read.damaged;
      tail.records.unshift(...found);
      tail.window = Math.min(2 * window, WINDOW.max);
      tail.end = from;
      if (found.length === 0 && !read.damaged) tail.end = await endBeforeGap(topic, partition, tail, window, { signal, redriven });
    }
  }

  return {
    /**
     * @param {number} most
     * @param {AbortSignal} signal
     */
    async take(most, signal) {
      if (!started && tails.length !== 0) await readLastRecords(signal);
      started = true;
      await mapInTurns(tails, (tail) => fill(tail, 1, signal));
      // Only these can contribute, and each needs its next record to be compared. Reading those together saves time.
      const candidates = tails.filter((tail) => tail.records.length !== 0).sort((a, b) => newestTime(b) - newestTime(a)).slice(0, most);
      await mapInTurns(candidates, (tail) => fill(tail, 2, signal));
      /** @type {Found[]} */
      const found = [];
      while (found.length < most && candidates.length !== 0) {
        const newest = candidates.reduce((best, tail) => (newestTime(best) < newestTime(tail) ? tail : best));
        const record = newest.records.pop();
        if (record === undefined) break;
        found.push(record);
        await fill(newest, 1, signal);
      }
      return { found, damaged, more: tails.some((tail) => tail.records.length !== 0) };
    },
  };
}

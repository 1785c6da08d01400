// The records from a position on, merged by time across partitions.

import { mapInTurns } from "./newest.js";
import { pages } from "./read.js";

/**
 * A `Head` has the position `at` which its partition's next read begins, and the `records` before it that have not been taken.
 * @typedef {import("./newest.js").Found} Found
 * @typedef {{ start: number, end: number }} Range
 * @typedef {Range & { partition: number, at: string, window: number, hasEnded: boolean, records: Found[] }} Head
 */

/** Records that the first read of a partition asks for, at least. It doubles with each read. */
const FIRST_WINDOW = 4;

/** The next offset to read. Only a read tells that of a time. */
const offsetOf = (/** @type {Head} */ { at, start }) => (/^\d+(@\d+)?$/.test(at) ? Number.parseInt(at, 10) : start);
const unreadOf = (/** @type {Head} */ head) => (head.hasEnded ? 0 : Math.max(0, head.end - offsetOf(head)));
/** Its next record may be older than all that have been read. */
const isUnknown = (/** @type {Head} */ head) => head.records.length === 0 && unreadOf(head) !== 0;

/**
 * Merges the partitions forwards by time. Within a partition, the records keep the order of the log.
 * @param {string} topic
 * @param {string} from A position that applies to each partition.
 * @param {{ limit: number, filter: object | null, decode: boolean, redriven?: true }} wanted
 */
export function oldestFirst(topic, from, wanted) {
  /** @type {Map<number, Head>} */
  const heads = new Map();
  const all = () => [...heads.values()];

  return {
    /**
     * Sets the offsets that the merge covers. They may grow later.
     * @param {Map<number, Range>} ranges
     */
    cover(ranges) {
      const window = Math.max(FIRST_WINDOW, Math.ceil(wanted.limit / ranges.size));
      for (const [partition, { start, end }] of ranges) {
        heads.set(partition, { partition, at: from, window, records: [], ...heads.get(partition), start, end, hasEnded: false });
      }
    },

    /**
     * Reads once from each partition that holds the merge up. Returns whether corrupt records were skipped.
     * @param {AbortSignal} signal
     */
    async advance(signal) {
      const reads = await mapInTurns(all().filter(isUnknown), async (head) => {
        const read = await pages(topic, { ...wanted, partition: head.partition, signal }, head.at, head.window);
        Object.assign(head, { at: read.next, hasEnded: read.ended, records: read.found, window: Math.min(2 * head.window, wanted.limit) });
        return read;
      });
      return reads.some((read) => read.damaged);
    },

    /**
     * Takes the records that are known to come next, or with `isFinal` any that have been read.
     * @param {number} most
     * @param {boolean} isFinal
     */
    take(most, isFinal) {
      /** @type {Found[]} */
      const found = [];
      while (found.length < most && (isFinal || !all().some(isUnknown))) {
        const ready = all().filter((head) => head.records.length !== 0);
        if (ready.length === 0) break;
        const oldest = ready.reduce((best, head) => (head.records[0].timestamp < best.records[0].timestamp ? head : best));
        found.push(...oldest.records.splice(0, 1));
      }
      return found;
    },

    /** The offsets that have not been read. */
    unread: () => all().reduce((total, head) => total + unreadOf(head), 0),
    hasMore: () => all().some((head) => head.records.length !== 0 || unreadOf(head) !== 0),
  };
}

// What a live tail has received and not yet shown: the newest records, merged by time, and what is missing before them.

import { count, plural } from "./format.js";
import { members } from "./json.js";

/**
 * @typedef {{ partition: number, from: number, to: number }} Gap
 * @typedef {{ raw: string, partition: number, offset: number, time: number }} Arrival
 */

/** The gaps whose offsets a mark names. */
const NAMED_GAPS = 3;

/** @param {number} most The records that it keeps. */
export function arrivals(most) {
  /** @type {Arrival[]} */
  let kept = [];
  /** @type {Gap[]} */
  let named = [];
  let [dropped, deleted, isTruncated] = [0, 0, false];

  function marks() {
    const places = named.slice(0, NAMED_GAPS).map(({ partition, from, to }) => `offsets ${from} to ${to - 1} of partition ${partition}`);
    return [
      isTruncated && "The log was truncated or recreated. The tail continues at its end, and may have missed messages.",
      deleted !== 0 && `Deleted before the tail could read them: ${places.join(", ")}${NAMED_GAPS < named.length ? `, and others, ${count(deleted)} in all` : ""}.`,
      dropped !== 0 && `${plural(dropped, "older message")} arrived, but only the newest ${count(most)} are shown.`,
    ].filter((text) => text !== false);
  }

  return {
    /**
     * Takes in a page. Returns the number of offsets in its gaps.
     * @param {{ records: string[], gaps: Gap[] }} page
     */
    add({ records, gaps }) {
      /** @type {Map<number, Arrival>} */
      const last = new Map(kept.map((one) => [one.partition, one]));
      for (const raw of records) {
        const found = members(raw);
        const [partition, offset, timestamp] = ["partition", "offset", "timestamp"].map((name) => Number(found.get(name)));
        // A record never comes before an earlier one of its partition.
        const arrival = { raw, partition, offset, time: Math.max(timestamp, last.get(partition)?.time ?? -Infinity) };
        last.set(partition, arrival);
        kept.push(arrival);
      }
      // The records of one write have the same time, and then the partitions take turns.
      const fromEnd = (/** @type {Arrival} */ { partition, offset }) => offset - Number(last.get(partition)?.offset);
      kept.sort((a, b) => a.time - b.time || fromEnd(a) - fromEnd(b));
      dropped += kept.splice(0, Math.max(0, kept.length - most)).length;
      named = [...named, ...gaps].slice(0, NAMED_GAPS + 1);
      const missed = gaps.reduce((total, { from, to }) => total + to - from, 0);
      deleted += missed;
      return missed;
    },

    markTruncation() {
      isTruncated = true;
    },

    /** The records that have arrived since the last `take`. */
    size: () => kept.length + dropped,

    /** Empties it. `marks` say what is missing before the `records`. */
    take() {
      const taken = { marks: marks(), records: kept.map(({ raw }) => raw) };
      [kept, named, dropped, deleted, isTruncated] = [[], [], 0, 0, false];
      return taken;
    },
  };
}

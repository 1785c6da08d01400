// Reading more records than one answer holds.

import { records } from "./api.js";
import { decode } from "./record.js";

const READ_BYTES = 8 * 1024 * 1024;

/**
 * Reads pages of `wanted`, a `partition`, a `filter`, `decode`, `redriven` and a `signal`, from `start` on
 * until `most` records are there, the offset `end` is reached, or nothing more comes. Says where to go on,
 * whether that is the log's end (`ended`), and whether records were `damaged` and left out. Without an `end`, it reads
 * one page. `pageBytes` of `wanted` lowers the size of a page.
 */
export async function pages(topic, wanted, start, most, end = null) {
  const found = [];
  let [at, ended, damaged] = [start, false, false];
  const goesOn = (page) => (end === null ? page === 0 : Number.parseInt(at, 10) < end);
  const bytes = Math.min(READ_BYTES, wanted.pageBytes ?? READ_BYTES);
  for (let page = 0; !ended && found.length < most && goesOn(page); page += 1) {
    const query = { ...wanted.filter, decode: wanted.decode, redriven: wanted.redriven, from: at, limit: most - found.length, max_bytes: bytes };
    try {
      const got = await records(topic, wanted.partition, query, wanted.signal);
      found.push(...got.records.map((raw) => ({ ...decode(raw), topic })));
      ended = got.next === at || (got.records.length === 0 && !wanted.filter);
      at = got.next;
    } catch (error) {
      if (error.code !== "record_corrupt") throw error;
      damaged = true;
      if (error.start_offset !== undefined) at = String(error.start_offset);
      else if (found.length === 0) throw error;
      else break;
    }
  }
  return { found, next: at, ended, damaged };
}

/**
 * Bisects a gap that compaction or redriven copies have left at the end of `range`. Returns an end at most `window` offsets after the
 * range's last record.
 * @param {string} topic
 * @param {number} partition
 * @param {{start: number, end: number}} range
 * @param {number} window
 * @param {{signal: AbortSignal, redriven?: true}} wanted
 * @returns {Promise<number>}
 */
export async function endBeforeGap(topic, partition, range, window, { signal, redriven }) {
  let { start, end } = range;
  while (window < end - start) {
    const middle = Math.floor((start + end) / 2);
    const { found, damaged } = await pages(topic, { partition, redriven, signal }, String(middle), 1, end);
    if (damaged || (found.length !== 0 && Number(found[0].offset) < end)) start = middle;
    else end = middle;
  }
  return end;
}

/**
 * The record at a position, decoded with its schemas; null if compaction has removed it.
 * @param {{topic: string, partition: number | string, offset: string}} position
 * @param {AbortSignal} signal
 */
export async function recordAt({ topic, partition, offset }, signal) {
  const [raw] = (await records(topic, partition, { from: offset, limit: 1, decode: true, redriven: true }, signal)).records;
  const record = raw === undefined ? null : { ...decode(raw), topic };
  return record?.offset === offset ? record : null;
}

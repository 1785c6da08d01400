// What is encrypted of a topic.

import * as api from "./api.js";
import { count } from "./format.js";

/**
 * @typedef {{partition: number, encrypted_from: number, has_plaintext: boolean}} PartitionEncryption
 * @typedef {{enabled: boolean, data_key: ?number, partitions: PartitionEncryption[]}} TopicEncryption
 */

/**
 * The encryption of a topic, with the texts that show it. It is unknown until `load` has succeeded.
 * @param {string} topic
 * @param {AbortSignal} signal
 */
export function encryptionOf(topic, signal) {
  /** @type {?TopicEncryption} */
  let found = null;
  /** @type {Map<number, PartitionEncryption>} */
  let partitions = new Map();
  return {
    async load() {
      // The page reports a node that fails, since it asks for the partitions too.
      found = await api.topicEncryption(topic, signal).catch(() => null);
      partitions = new Map(found?.partitions.map((one) => [one.partition, one]));
    },
    /** @returns {string} */
    summary() {
      if (!found) return "?";
      if (!found.enabled) return "Off";
      return found.partitions.some((one) => one.has_plaintext) ? "New records" : "On";
    },
    /**
     * @param {{partition: number}} row
     * @returns {string}
     */
    ofPartition(row) {
      if (found && !found.enabled) return "no";
      const one = partitions.get(row.partition);
      if (!one) return "?";
      return one.has_plaintext ? `from ${count(one.encrypted_from)}` : "all";
    },
  };
}

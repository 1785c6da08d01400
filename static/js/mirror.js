// The notice on the page of a topic that copies a Kafka topic.

import { json } from "./api.js";
import { command, notice } from "./dom.js";

/** @typedef {{ topic: string, origin: { cluster_id: string, topic_id: string }, moved_at?: number[] }} Mirror */

/** The settings that a mirror takes from Kafka, and refuses to change. */
export const SET_BY_KAFKA = ["partitions", "timestamp_type"];

/**
 * Undefined if the topic never was a mirror. A failure counts as that too, since the rest of the page is still of use.
 * @param {string} topic
 * @param {AbortSignal} signal
 * @returns {Promise<Mirror | undefined>}
 */
export async function mirrorOf(topic, signal) {
  /** @type {Mirror[]} */
  const mirrors = await json("GET", "/v1/mirrors", { signal }).then(({ body }) => body.mirrors, () => []);
  return mirrors.find((mirror) => mirror.topic === topic);
}

/** @param {Mirror} mirror */
export function mirrorNotice({ topic, origin }) {
  const id = origin.topic_id === "" ? "" : ` (topic ID ${origin.topic_id})`;
  return notice("plain mirror", "This topic is a mirror",
    `It copies a topic of the Kafka cluster ${origin.cluster_id}${id}, and refuses other writes until you move it:`,
    command(`pilgrimage mirror move --topic ${topic}`));
}

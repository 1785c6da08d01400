// The settings with which a queue or a subscription shares its deliveries among keys.

import { count } from "./format.js";
import { readCount, readNames } from "./settings.js";

/**
 * @typedef {{ fair?: boolean, key_concurrency?: number, key_rate?: string }} Fairness
 * @typedef {{ concurrency?: number, rate?: string, urgent?: string[], ready_by_priority?: object }} QueueLimits
 */

/** @type {Record<string, string>} */
const LIMITS = {
  key_concurrency: "Concurrency per key",
  key_rate: "Rate per key",
  snooze: "A snoozed job of the key",
  concurrency: "Concurrency of the queue",
  rate: "Rate of the queue",
};

/** The label of what holds a key back. */
export const limitLabel = (/** @type {string} */ limit) => LIMITS[limit] ?? limit;

/** @type {(settings: Fairness) => boolean} Either limit implies `fair`. */
export const isFair = ({ fair = false, key_concurrency: most = 0, key_rate: rate = "none" }) => fair || most !== 0 || rate !== "none";

/** @type {(queue: QueueLimits) => boolean} Each of these settings implies `fair` too. Subscriptions lack them. */
export const hasQueueLimits = ({ concurrency = 0, rate = "none", urgent = [], ready_by_priority: priorities }) =>
  concurrency !== 0 || rate !== "none" || urgent.length !== 0 || priorities !== undefined;

/** Fields of `settingsForm`. An absent setting is written as its default, so it is sent only if the user changes it. */
export const FAIRNESS_FIELDS = [
  {
    name: "fair", label: "Fair among keys", initial: "Default (no)", options: { true: "Yes", false: "No" }, advanced: true,
    hint: "Keys take turns, so one key's backlog delays no other. A limit implies this.",
    read: (/** @type {string} */ text) => text === "true",
    write: (isOn = false) => String(isOn),
  },
  {
    name: "key_concurrency", label: LIMITS.key_concurrency, default: "0", mode: "numeric", advanced: true,
    hint: "The most running messages of one key; 0 sets no limit.",
    read: readCount,
    write: (most = 0) => String(most),
  },
  {
    name: "key_rate", label: LIMITS.key_rate, default: "none", advanced: true,
    hint: "Deliveries of one key in a period of up to an hour. Such as 100/1m, or “none”.",
    write: (rate = "none") => rate,
  },
];

/** The fields that only a queue has. */
export const QUEUE_LIMIT_FIELDS = [
  {
    name: "concurrency", label: LIMITS.concurrency, default: "0", mode: "numeric", advanced: true,
    hint: "The most running messages, across all partitions and workers; 0 sets no limit.",
    read: readCount,
    write: (most = 0) => String(most),
  },
  {
    name: "rate", label: LIMITS.rate, default: "none", advanced: true,
    hint: "Deliveries of the whole queue in a period of up to an hour. Such as 100/1m, or “none”.",
    write: (rate = "none") => rate,
  },
  {
    name: "urgent", label: "Urgent topics", default: "", initial: "none", advanced: true,
    hint: "Those of the queue's topics whose messages have the priority “high”.",
    read: readNames,
    write: (/** @type {string[]} */ topics = []) => topics.join(", "),
  },
];

/** @type {(queue: QueueLimits) => string[][]} Rows for `facts`. */
export const queueLimitFacts = ({ concurrency = 0, rate = "none", urgent = [] }) => [
  [LIMITS.concurrency, concurrency === 0 ? "Unlimited" : count(concurrency), "concurrency"],
  [LIMITS.rate, rate === "none" ? "Unlimited" : rate, "rate"],
  ["Urgent topics", urgent.join(", ") || "None", "urgent"],
];

/**
 * Rows for `facts`.
 * @param {Fairness} settings
 * @param {QueueLimits} [queue] The further settings of a queue.
 */
export function fairnessFacts(settings, queue = {}) {
  const { fair, key_concurrency: most = 0, key_rate: rate = "none" } = settings;
  const isLimited = isFair(settings) || hasQueueLimits({ concurrency: queue.concurrency, rate: queue.rate });
  const cause = isLimited ? "a limit" : queue.urgent?.length ? "urgent topics" : "priorities";
  const implied = isLimited || hasQueueLimits(queue) ? `Yes, because of ${cause}` : "No";
  return [
    ["Fair among keys", fair ? "Yes" : implied, "fair"],
    [LIMITS.key_concurrency, most === 0 ? "Unlimited" : count(most), "key_concurrency"],
    [LIMITS.key_rate, rate === "none" ? "Unlimited" : rate, "key_rate"],
  ];
}

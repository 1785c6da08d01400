// The settings with which a queue or a subscription shares its deliveries among keys.

import { count } from "./format.js";
import { readCount } from "./settings.js";

/** @typedef {{ fair?: boolean, key_concurrency?: number, key_rate?: string }} Fairness */

/** @type {Record<string, string>} */
const LIMITS = { key_concurrency: "Concurrency per key", key_rate: "Rate per key" };

/** The label of the setting that holds a key back. */
export const limitLabel = (/** @type {string} */ limit) => LIMITS[limit] ?? limit;

/** @type {(settings: Fairness) => boolean} Either limit implies `fair`. */
export const isFair = ({ fair = false, key_concurrency: most = 0, key_rate: rate = "none" }) => fair || most !== 0 || rate !== "none";

/** Fields of `settingsForm`. An absent setting is written as its default, so it is sent only if the user changes it. */
export const FAIRNESS_FIELDS = [
  {
    name: "fair", label: "Fair among keys", unset: "Default (no)", options: { true: "Yes", false: "No" }, advanced: true,
    hint: "Keys take turns, so one key's backlog delays no other. A limit per key implies this.",
    read: (/** @type {string} */ text) => text === "true",
    write: (isOn = false) => String(isOn),
  },
  {
    name: "key_concurrency", label: LIMITS.key_concurrency, unset: "0", mode: "numeric", advanced: true,
    hint: "The most messages of one key in flight; 0 sets no limit.",
    read: readCount,
    write: (most = 0) => String(most),
  },
  {
    name: "key_rate", label: LIMITS.key_rate, unset: "none", advanced: true,
    hint: "Deliveries of one key in a period of up to an hour. Such as 100/1m, or “none”.",
    write: (rate = "none") => rate,
  },
];

/**
 * Rows for `facts`.
 * @param {Fairness} settings
 */
export function fairnessFacts(settings) {
  const { fair, key_concurrency: most = 0, key_rate: rate = "none" } = settings;
  const implied = isFair(settings) ? "Yes, because of a limit" : "No";
  return [
    ["Fair among keys", fair ? "Yes" : implied, "fair"],
    [LIMITS.key_concurrency, most === 0 ? "Unlimited" : count(most), "key_concurrency"],
    [LIMITS.key_rate, rate === "none" ? "Unlimited" : rate, "key_rate"],
  ];
}

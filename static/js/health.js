// Shows the health that the nodes report for groups, queues, subscriptions, schedules and sources.

import { json } from "./api.js";
import { span } from "./format.js";

/**
 * @typedef {{ state: string, duration_ms: number, detail: string, hint: string, partition?: string, endpoint?: boolean, held_by?: string }} Problem
 * @typedef {{ kind: string, name: string, state: string, duration_ms: number, problems: Problem[] }} Health
 * @typedef {{ state: string, text: string }} Status A colour and its label.
 * @typedef {{ severity: string, text: string, hint?: string, state?: string, partition?: string, kind?: string, consumer_kind?: string, consumer?: string }} Finding
 */

const KINDS = ["group", "queue", "subscription", "schedule", "source"];
/** @type {Record<string, string>} */
const LABELS = {
  failing: "Failing", paused: "Paused", full: "Full", stuck: "Stuck", dead_letters: "Dead letters",
  records_lost: "Records lost", falling_behind: "Falling behind", no_consumers: "No consumers",
};
/** @type {Record<string, string>} */
const SEVERITIES = { failing: "critical", unknown: "notice" };

/** Whether nodes report the health of this kind of thing. */
export const hasHealth = (/** @type {string} */ kind) => KINDS.includes(kind);

/**
 * Loads the reports, and returns a lookup. If the request fails, every health is unknown.
 * @param {AbortSignal} signal
 * @param {{ kind?: string, name?: string }} [query]
 * @returns {Promise<(kind: string, name: string) => Health | undefined>}
 */
export async function loadHealth(signal, query) {
  /** @type {Health[]} */
  const all = await json("GET", "/v1/consumer-health", { query, signal }).then(({ body }) => body.consumers, () => []);
  const known = new Map(all.map((one) => [`${one.kind} ${one.name}`, one]));
  return (kind, name) => known.get(`${kind} ${name}`);
}

/**
 * It is green only if the node reports `healthy`.
 * @param {Health | undefined} health
 * @param {Status} [activity] What its description says that it is doing.
 * @returns {Status}
 */
export function statusOf(health, activity = { state: "ready", text: "Healthy" }) {
  if (health === undefined || health.state === "unknown") return activity.state === "ready" ? { state: "unknown", text: "Health unknown" } : activity;
  if (health.state === "healthy") return activity;
  return { state: health.state === "failing" ? "down" : "degraded", text: `${LABELS[health.state] ?? health.state} for ${span(health.duration_ms)}` };
}

/**
 * @param {Health | undefined} health
 * @returns {Finding[]}
 */
export function healthFindings(health) {
  if (health === undefined || (health.state === "unknown" && health.problems.length === 0)) {
    return [{ severity: "notice", text: "its health is not known yet. That takes a few seconds after a start, and longer while its node is down" }];
  }
  return health.problems.map(({ state, duration_ms: ms, detail, hint, partition }) => (
    { severity: SEVERITIES[state] ?? "warning", text: `${detail} (for at least ${span(ms)})`, hint, state, partition }));
}

/**
 * Links a finding of the cluster to the page of the consumer that it is about.
 * @param {Finding} finding
 */
export function withConsumerLink(finding) {
  const { consumer_kind: kind = "", consumer: name = "" } = finding;
  return hasHealth(kind) ? { ...finding, link: [`Open ${kind} ${name}`, `#/${kind}s/${encodeURIComponent(name)}`] } : finding;
}

// The Consumers tab of a topic: the consumer groups, queues and subscriptions that read it, and their lag in it.

import * as api from "./api.js";
import { failure, h, notice, pagedTable, painted, poll, stateDot } from "./dom.js";
import { count, span } from "./format.js";
import { groupId } from "./group_id.js";
import { groupHref, isShown } from "./groups.js";
import { loadHealth, statusOf } from "./health.js";
import { queueHref } from "./queues.js";
import * as subscriptionApi from "./subscription_api.js";
import { subscriptionHref } from "./subscription_forms.js";

/**
 * @typedef {{ name: string, href: string, kind: "group" | "queue" | "subscription", members: number | null, lag: number | null, oldestMs: number | null, lagNote?: string }} Consumer
 * @typedef {{ topic: string, lag?: number, lag_ms?: number, ready: number, in_flight: number }} Position
 */

const TYPES = { group: "Consumer group", queue: "Queue", subscription: "Subscription" };
const POLL_MS = 3000;
/** How long a group or queue that does not read the topic is not requested again. */
const RECHECK_MS = 30_000;
const MAX_CONCURRENT_REQUESTS = 4;

/** @param {number[]} numbers */
const sum = (numbers) => numbers.reduce((total, n) => total + n, 0);

/**
 * @param {string} name
 * @param {string} topic
 * @param {AbortSignal} signal
 * @returns {Promise<Consumer | null>}
 */
async function groupIn(name, topic, signal) {
  /** @type {{ offsets: Position[], members: { topics: string[] }[] }} */
  const group = await api.group(name, signal);
  const offsets = group.offsets.filter((at) => at.topic === topic);
  const members = group.members.filter((member) => member.topics.includes(topic)).length;
  if (offsets.length === 0 && members === 0) return null;
  const ages = offsets.flatMap((at) => at.lag_ms ?? []);
  const lags = offsets.flatMap((at) => at.lag ?? []);
  const lag = lags.length === offsets.length ? sum(lags) : null;
  return { name, href: groupHref(name), kind: "group", members, lag, oldestMs: ages.length === 0 ? null : Math.max(...ages) };
}

/**
 * @param {string} name
 * @param {string} topic
 * @param {AbortSignal} signal
 * @returns {Promise<Consumer | null>}
 */
async function queueIn(name, topic, signal) {
  /** @type {{ topics: string[], partitions: Position[] }} */
  const queue = await api.queue(name, signal);
  if (!queue.topics.includes(topic)) return null;
  const lag = sum(queue.partitions.filter((at) => at.topic === topic).map((at) => at.ready + at.in_flight));
  return { name, href: queueHref(name), kind: "queue", members: null, lag, oldestMs: null };
}

/**
 * @param {subscriptionApi.Subscription} subscription
 * @returns {Consumer}
 */
function subscriptionRow(subscription) {
  const { name, topics, backlog, counts } = subscription;
  const lag = backlog === undefined ? null : backlog - (counts?.delayed ?? 0);
  // The node does not tell a subscription's backlog by topic.
  const lagNote = topics.length === 1 ? "" : ` in ${count(topics.length)} topics`;
  return { name, href: subscriptionHref(name), kind: "subscription", members: null, lag, oldestMs: null, lagNote };
}

/**
 * Fills the tab.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {string} topic
 */
export function consumersTab(root, signal, topic) {
  /** @type {Awaited<ReturnType<typeof loadHealth>>} */
  let healthOf;
  /** @type {{ label: string, align?: string, paint?: unknown, sort?: (row: Consumer) => unknown, text?: (row: Consumer) => string, node?: (row: Consumer) => Node }[]} */
  const columns = [
    { label: "Name", align: "main", sort: (row) => row.name, node: (row) => h("a", { class: "strong", href: row.href }, row.kind === "group" ? groupId(row.name) : row.name) },
    { label: "Type", sort: (row) => row.kind, text: (row) => TYPES[row.kind] },
    { label: "Health", paint: painted(() => stateDot((/** @type {Consumer} */ row) => statusOf(healthOf(row.kind, row.name)))) },
    { label: "Members", align: "end", sort: (row) => row.members, text: (row) => (row.members === null ? "–" : count(row.members)) },
    { label: "Lag", align: "end", sort: (row) => row.lag, text: (row) => (row.lag === null ? "unknown" : count(row.lag) + (row.lagNote ?? "")) },
    { label: "Oldest record", align: "end", sort: (row) => row.oldestMs, text: (row) => (row.oldestMs === null ? "–" : span(row.oldestMs)) },
  ];
  const list = pagedTable("Consumers", columns, (/** @type {Consumer} */ row) => row.href);
  const empty = notice("empty", "No consumers", "No consumer group, queue or subscription that you can see reads this topic. Clients that read by offset are not tracked.");
  const errors = h("div", {});
  const body = h("div", {}, notice("loading", "Loading consumers"));
  root.append(errors, body);
  /** @type {Map<string, number>} When each was last found not to read the topic. */
  const unrelated = new Map();

  async function load() {
    /** @type {[any, any, subscriptionApi.Subscription[]]} */
    const [groups, queues, subscriptions] = await Promise.all([api.groups(signal), api.queues(signal), subscriptionApi.list(signal)]);
    /** @type {string[][]} */
    const [groupNames, queueNames] = [groups.groups.filter(isShown).map((/** @type {any} */ one) => one.group), queues.queues.map((/** @type {any} */ one) => one.queue)];
    healthOf = await loadHealth(signal);
    const pending = [
      ...groupNames.map((name) => ({ name, describe: groupIn })),
      ...queueNames.map((name) => ({ name, describe: queueIn })),
    ].filter(({ name }) => RECHECK_MS < performance.now() - (unrelated.get(name) ?? -Infinity));
    /** @type {Consumer[]} */
    const rows = subscriptions.filter(({ topics }) => topics.includes(topic)).map(subscriptionRow);
    let missing = groups.missing ?? queues.missing;
    await Promise.all(Array.from({ length: MAX_CONCURRENT_REQUESTS }, async () => {
      for (let next = pending.pop(); next && !signal.aborted; next = pending.pop()) {
        try {
          const row = await next.describe(next.name, topic, signal);
          if (row) rows.push(row);
          else unrelated.set(next.name, performance.now());
        } catch (error) {
          const { code, message } = /** @type {api.ApiError} */ (error);
          if (code !== "group_not_found") missing = message;
        }
      }
    }));
    errors.replaceChildren(...(missing === undefined ? [] : [notice("warning", "The list may be incomplete", missing)]));
    list.update(rows.sort((a, b) => a.name.localeCompare(b.name)));
    const shown = rows.length === 0 ? empty : list.element;
    if (body.firstChild !== shown) body.replaceChildren(shown);
  }
  poll(signal, POLL_MS, () => load().catch((error) => {
    if (!signal.aborted) errors.replaceChildren(failure("The consumers could not be loaded", error));
  }));
}

// The overview's lists of unfinished work: the largest lags, and dead letters.

import * as api from "./api.js";
import { gauge, h, painted, poll, setText, stateDot, table } from "./dom.js";
import { count } from "./format.js";
import { groupId } from "./group_id.js";
import { groupHref, isShown } from "./groups.js";
import { loadHealth, statusOf } from "./health.js";
import { reasonsOf, waitingCount, waitingIn } from "./letters.js";
import { follow, queueHref } from "./queues.js";
import * as subscriptionApi from "./subscription_api.js";
import { subscriptionHref } from "./subscription_forms.js";

/**
 * @typedef {{ name: string, href: string, kind: string, lag: number }} Lag
 * @typedef {{ name: string, href: string, kind: string, reason?: string, count: number, text: string }} Letters
 * @typedef {{ queue: string, ready: number, in_flight: number, dead: number }} Queue
 */

const POLL_MS = 5000;
const MAX_ROWS = 5;
/** Dead-letter topics that are read: those of the queues with the most dead messages. */
const MAX_QUEUES = 20;

/**
 * @param {string} title
 * @param {object[]} columns
 */
function listCard(title, columns) {
  const list = table(title, columns, (/** @type {{ href: string }} */ row) => row.href);
  const note = h("p", { class: "card-note" }, "Loading");
  list.element.hidden = true;
  return {
    element: h("section", { class: "card flush titled" }, h("h2", {}, title), list.element, note),
    /**
     * @param {object[]} rows
     * @param {string} text
     */
    update(rows, text) {
      list.update(rows.slice(0, MAX_ROWS));
      list.element.hidden = rows.length === 0;
      setText(note, text || (MAX_ROWS < rows.length ? `And ${count(rows.length - MAX_ROWS)} more.` : ""));
    },
  };
}

/**
 * The two cards. `start` begins to poll.
 * @param {AbortSignal} signal
 */
export function backlogCards(signal) {
  let largest = 0;
  /** @type {Awaited<ReturnType<typeof loadHealth>>} */
  let healthOf;
  const consumer = { label: "Consumer", align: "main", node: (/** @type {Lag | Letters} */ row) => [h("a", { href: row.href }, row.kind === "group" ? groupId(row.name) : row.name), h("span", { class: "badge" }, row.kind)] };
  const lags = listCard("Largest lags", [
    consumer,
    { label: "Health", align: "wrap", paint: painted(() => stateDot((/** @type {Lag} */ row) => statusOf(healthOf(row.kind, row.name)))) },
    { label: "Lag", align: "end", paint: painted(() => gauge((/** @type {Lag} */ row) => row.lag, () => largest)) },
  ]);
  const dead = listCard("Dead letters", [
    consumer,
    { label: "Top reason", align: "wrap", text: (/** @type {Letters} */ row) => row.reason ?? "–" },
    { label: "Dead letters", align: "end", text: (/** @type {Letters} */ row) => row.text },
  ]);
  const followed = new Map();

  /** @param {Queue[]} queues */
  async function deadLetters(queues) {
    /** @type {Letters[]} */
    const rows = [];
    for (const { queue: name } of queues.slice(0, MAX_QUEUES)) {
      if (!followed.has(name)) followed.set(name, follow(name));
      const { box } = await followed.get(name)(signal);
      if (!box.unknown && waitingCount(box) === 0) continue;
      rows.push({ name, href: queueHref(name), kind: "queue", reason: reasonsOf(box.waiting)[0]?.[0], count: waitingCount(box), text: waitingIn(box) });
    }
    return rows;
  }

  async function load() {
    try {
      /** @type {[any, any, subscriptionApi.Subscription[]]} */
      const [{ groups, missing }, { queues, missing: missingQueues }, subscriptions] = await Promise.all([api.groups(signal), api.queues(signal), subscriptionApi.list(signal)]);
      healthOf = await loadHealth(signal);
      const incomplete = missing ?? missingQueues;
      const warning = incomplete === undefined ? "" : `The list may be incomplete: ${incomplete}`;
      /** @type {Lag[]} */
      const all = [
        ...groups.filter(isShown).map((/** @type {{ group: string, lag: number }} */ { group, lag }) => ({ name: group, href: groupHref(group), kind: "group", lag })),
        ...queues.map((/** @type {Queue} */ { queue, ready, in_flight }) => ({ name: queue, href: queueHref(queue), kind: "queue", lag: ready + in_flight })),
        ...subscriptions.map(({ name, backlog = 0, counts }) => ({ name, href: subscriptionHref(name), kind: "subscription", lag: backlog - (counts?.delayed ?? 0) })),
      ];
      const behind = all.filter(({ lag }) => lag !== 0).sort((a, b) => b.lag - a.lag);
      largest = behind[0]?.lag ?? 0;
      lags.update(behind, warning || (behind.length === 0 ? "No consumer group, queue or subscription has a lag." : ""));

      const failing = /** @type {Queue[]} */ (queues).filter((queue) => queue.dead !== 0).sort((a, b) => b.dead - a.dead);
      const rows = await deadLetters(failing);
      for (const { name, counts } of subscriptions) {
        // Only its readers can learn how many were redriven, and everyone should see the same.
        if (counts?.dead) rows.push({ name, href: subscriptionHref(name), kind: "subscription", count: counts.dead, text: `${count(counts.dead)} in total` });
      }
      rows.sort((a, b) => b.count - a.count);
      const partial = MAX_QUEUES < failing.length ? `Checked ${MAX_QUEUES} of ${count(failing.length)} queues with failed messages.` : "";
      dead.update(rows, warning || partial || (rows.length === 0 ? "No queue or subscription has dead letters." : ""));
    } catch (error) {
      if (signal.aborted) return;
      for (const card of [lags, dead]) card.update([], `Could not be loaded: ${/** @type {Error} */ (error).message}`);
    }
  }
  return { element: h("div", { class: "grid-2" }, lags.element, dead.element), start: () => poll(signal, POLL_MS, load) };
}

// The overview's lists of unfinished work: the largest lags, and dead letters.

import * as api from "./api.js";
import { gauge, h, painted, poll, setText, stateDot, table } from "./dom.js";
import { count } from "./format.js";
import { groupId } from "./group_id.js";
import { groupHref, isShown } from "./groups.js";
import { loadHealth, statusOf } from "./health.js";
import { readFailures } from "./job_api.js";
import { pendingLetters, queueHref } from "./queues.js";
import { may } from "./session.js";
import * as subscriptionApi from "./subscription_api.js";
import { subscriptionHref } from "./subscription_forms.js";

/**
 * @typedef {{ name: string, href: string, kind: string, lag: number }} Lag
 * @typedef {{ name: string, href: string, kind: string, reason?: string, pending_dead_letters?: number }} Letters
 * @typedef {{ queue: string, ready: number, in_flight: number, dead: number, pending_dead_letters?: number }} Queue
 */

const POLL_MS = 5000;
const MAX_ROWS = 5;
/** The newest letters among which a queue's most frequent reason is found. */
const REASON_SAMPLE = 1000;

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
    { label: "Dead letters", align: "end", text: pendingLetters },
  ]);

  /** @param {Letters} row */
  async function addReason(row) {
    const { dead_letter: topic } = await api.queue(row.name, signal);
    if (may("read", "topic", topic)) row.reason = (await readFailures(row.name, { limit: REASON_SAMPLE }, signal)).errors[0]?.error;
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

      /** @type {Letters[]} */
      const failing = [
        ...queues.map((/** @type {Queue} */ one) => ({ ...one, name: one.queue, href: queueHref(one.queue), kind: "queue" })),
        ...subscriptions.map((one) => ({ ...one, href: subscriptionHref(one.name), kind: "subscription" })),
      ].filter((row) => row.pending_dead_letters !== 0).sort((a, b) => (b.pending_dead_letters ?? 0) - (a.pending_dead_letters ?? 0));
      // The count stands without a reason.
      await Promise.allSettled(failing.slice(0, MAX_ROWS).filter(({ kind }) => kind === "queue").map(addReason));
      dead.update(failing, warning || (failing.length === 0 ? "No queue or subscription has dead letters." : ""));
    } catch (error) {
      if (signal.aborted) return;
      for (const card of [lags, dead]) card.update([], `Could not be loaded: ${/** @type {Error} */ (error).message}`);
    }
  }
  return { element: h("div", { class: "grid-2" }, lags.element, dead.element), start: () => poll(signal, POLL_MS, load) };
}

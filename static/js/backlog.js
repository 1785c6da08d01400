// The overview's lists of unfinished work: the largest lags, and the queues with dead letters.

import * as api from "./api.js";
import { gauge, h, painted, poll, setText, table } from "./dom.js";
import { count } from "./format.js";
import { groupHref, redriveGroup } from "./groups.js";
import { reasonsOf, waitingIn } from "./letters.js";
import { follow, queueHref } from "./queues.js";

/**
 * @typedef {{ name: string, href: string, kind: string, lag: number }} Lag
 * @typedef {{ name: string, box: { waiting: unknown[], more: boolean, unknown: boolean } }} Letters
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
  const list = table(title, columns, (/** @type {{ name: string }} */ row) => row.name);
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
  const lags = listCard("Largest lags", [
    { label: "Consumer", align: "main", node: (/** @type {Lag} */ row) => [h("a", { href: row.href }, row.name), h("span", { class: "badge" }, row.kind)] },
    { label: "Lag", align: "end", paint: painted(() => gauge((/** @type {Lag} */ row) => row.lag, () => largest)) },
  ]);
  const dead = listCard("Dead letters", [
    { label: "Queue", align: "main", node: (/** @type {Letters} */ row) => h("a", { href: queueHref(row.name) }, row.name) },
    { label: "Top reason", align: "wrap", text: (/** @type {Letters} */ row) => reasonsOf(row.box.waiting)[0]?.[0] ?? "–" },
    { label: "Dead letters", align: "end", text: (/** @type {Letters} */ row) => waitingIn(row.box) },
  ]);
  const followed = new Map();

  /** @param {Queue[]} queues */
  async function deadLetters(queues) {
    /** @type {Letters[]} */
    const rows = [];
    for (const { queue: name } of queues.slice(0, MAX_QUEUES)) {
      if (!followed.has(name)) followed.set(name, follow(name));
      const { box } = await followed.get(name)(signal);
      if (box.unknown || box.waiting.length !== 0) rows.push({ name, box });
    }
    return rows.sort((a, b) => b.box.waiting.length - a.box.waiting.length);
  }

  async function load() {
    try {
      /** @type {any[]} */
      const [{ groups, missing }, { queues, missing: missingQueues }] = await Promise.all([api.groups(signal), api.queues(signal)]);
      const incomplete = missing ?? missingQueues;
      const warning = incomplete === undefined ? "" : `The list may be incomplete: ${incomplete}`;
      const internal = new Set(queues.map((/** @type {Queue} */ { queue }) => redriveGroup(queue)));
      /** @type {Lag[]} */
      const all = [
        ...groups.map((/** @type {{ group: string, lag: number }} */ { group, lag }) => ({ name: group, href: groupHref(group), kind: "group", lag })),
        ...queues.map((/** @type {Queue} */ { queue, ready, in_flight }) => ({ name: queue, href: queueHref(queue), kind: "queue", lag: ready + in_flight })),
      ];
      const behind = all.filter(({ name, lag }) => lag !== 0 && !internal.has(name)).sort((a, b) => b.lag - a.lag);
      largest = behind[0]?.lag ?? 0;
      lags.update(behind, warning || (behind.length === 0 ? "No consumer group or queue has a lag." : ""));

      const failing = /** @type {Queue[]} */ (queues).filter((queue) => queue.dead !== 0).sort((a, b) => b.dead - a.dead);
      const rows = await deadLetters(failing);
      const partial = MAX_QUEUES < failing.length ? `Checked ${MAX_QUEUES} of ${count(failing.length)} queues with failed messages.` : "";
      dead.update(rows, warning || partial || (rows.length === 0 ? "No queue has dead letters." : ""));
    } catch (error) {
      if (signal.aborted) return;
      for (const card of [lags, dead]) card.update([], `Could not be loaded: ${/** @type {Error} */ (error).message}`);
    }
  }
  return { element: h("div", { class: "grid-2" }, lags.element, dead.element), start: () => poll(signal, POLL_MS, load) };
}

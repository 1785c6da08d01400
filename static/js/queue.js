// One queue: its jobs, and below them its figures and its settings.

import { pageActions, pauseButton } from "./actions.js";
import * as api from "./api.js";
import { chart } from "./chart.js";
import { single } from "./directory.js";
import { button, h, iconButton, pagedTable, tile } from "./dom.js";
import { findingsList } from "./findings.js";
import { amount, count, plural, span } from "./format.js";
import { placeOf } from "./groups.js";
import { HOUR, queueRecorder } from "./history.js";
import { mayListJobs } from "./job_filters.js";
import { jobsCard } from "./jobs.js";
import { deletionDialog } from "./preview.js";
import { pendingLetters, queueFindings, queueSettings, queueStateOf, settingsDialog } from "./queues.js";
import { resetDialog } from "./reset.js";
import { may } from "./session.js";
import { facts } from "./settings.js";
import { delayedCard } from "./single_messages.js";
import { UNFINISHED } from "./states.js";
import { topicHref } from "./topics.js";
import { waitingKeysCard } from "./waiting_keys.js";

const EXITS = {
  dead_lettered: "Dead-lettered", dropped: "Dropped without a letter", cancelled: "Cancelled", replaced: "Replaced by key or unique name",
  skipped: "Compacted or skipped", expired: "Expired", purged: "Passed over by a reset", detached: "Removed with their topic",
};

const PRIORITIES = { critical: "Critical", high: "High", normal: "Normal", low: "Low" };

/** @typedef {(report?: api.QueueReport) => [value: string, note: string]} ReportTile */

/** @type {ReportTile} */
function workersOf(report) {
  if (report === undefined) return ["–", "unknown"];
  const { busy_workers: busy, idle_workers: idle } = report;
  return [amount(busy + idle), `${count(busy)} busy, ${count(idle)} idle`];
}

/** @type {ReportTile} */
function oldestDueOf(report) {
  if (report?.oldest_due_ms === undefined) return ["–", "unknown"];
  return report.due === 0 ? ["–", "nothing is due"] : [span(report.oldest_due_ms), `${plural(report.due, "message")} due`];
}

/** Fills the page of the queue `name`. */
export function queue(root, signal, name) {
  const findings = findingsList({ quiet: true });
  const tiles = Object.fromEntries([...UNFINISHED.map(({ field, label }) => [field, tile(label)]), ...["Dead letters", "Workers", "Oldest due"].map((label) => [label, tile(label)])]);
  const priorities = Object.entries(PRIORITIES).map(([key, label]) => ({ key, ...tile(label) }));
  const prioritiesPart = h("section", { class: "section priorities", hidden: true },
    h("h2", {}, "Priorities"), h("dl", { class: "tiles" }, priorities.map((one) => one.element)));
  const messages = chart({
    ...HOUR, title: "Messages", format: amount, floor: 10,
    series: UNFINISHED.map(({ field, label }) => ({ name: label, of: (s) => s[field] })),
  });
  const draw = queueRecorder([messages], signal, name);
  const mayAlter = may("alter", "group", name);
  let found = null;

  const offsetsOf = (chosen) => resetDialog("queue", name, found.partitions, {
    intro: "The queue restarts at the new offsets. Messages that are running there can no longer be acknowledged.",
    chosen,
    done: () => load(),
  });

  const { action, outcome } = pageActions(() => load());
  const pause = pauseButton(action, (route) => api.controlQueue(name, route));
  const setOffsets = button("Set offsets", { icon: "seek", onclick: () => offsetsOf() });
  const change = button("Change", { icon: "edit", onclick: () => settingsDialog(found, () => load()) });

  const partitions = pagedTable("Partitions", [
    { label: "Partition", align: "main", sort: placeOf, node: (at) => h("a", { href: topicHref(at.topic, "partitions") }, placeOf(at)) },
    { label: "Done up to", align: "end", text: (at) => count(at.done) },
    ...UNFINISHED.map(({ field, label }) => ({ label, align: "end", sort: (at) => at[field], text: (at) => count(at[field]) })),
    { label: "Dead", align: "end", sort: (at) => at.dead, text: (at) => count(at.dead) },
    { label: "Expired", align: "end", text: (at) => count(at.expired) },
    mayAlter && { label: "Actions", align: "end", node: (at) => may("read", "topic", at.topic) && iconButton(`Set the offset in ${placeOf(at)}`, "seek", { onclick: () => offsetsOf({ topic: at.topic, partition: at.partition }) }) },
  ].filter(Boolean), placeOf);
  const jobs = jobsCard(name, signal, () => load());
  const keys = waitingKeysCard("queues", name, signal);
  const later = delayedCard("queues", name, signal, () => load());
  const settings = h("div", { class: "queue-settings" });
  const exits = h("div", {});
  const exitsPart = h("section", { class: "card section" }, h("div", { class: "card-head" }, h("h2", {}, "Left without being accepted")), exits);
  const body = h("div", {},
    outcome,
    findings.element,
    jobs.element,
    later.element,
    h("dl", { class: "tiles" }, Object.values(tiles).map((one) => one.element)),
    messages.element,
    prioritiesPart,
    keys.element,
    h("section", { class: "section" }, h("h2", {}, "Partitions"), partitions.element),
    exitsPart,
    h("section", { class: "card section" },
      h("div", { class: "card-head" }, h("h2", {}, "Settings"), change),
      settings));

  function remove() {
    deletionDialog({
      kind: "queue",
      name,
      intro: "This deletes the queue's delivery state. Its topics are not changed. A running worker creates the queue again with the same settings, and gets the unfinished messages, but no finished ones. A queue that you create with this name starts over.",
    });
  }

  let settled = null;
  function paint(health, report) {
    const now = found;
    const mayOnTopics = (operation) => now.topics.every((topic) => may(operation, "topic", topic));
    setOffsets.hidden = !(mayAlter && mayOnTopics("read"));
    change.hidden = setOffsets.hidden || !may("create", "group", name) || (now.dead_letter !== undefined && !may("write", "topic", now.dead_letter));
    const isPaused = now.paused ?? false;
    pause.update({ isPaused, mayChange: !setOffsets.hidden });
    findings.update(queueFindings(now, health, report));
    tiles.ready.set(amount(now.counts.ready), "for a worker or a retry");
    const locks = now.oldest_lock_ms === undefined ? "not yet acknowledged" : `oldest lock: ${span(now.oldest_lock_ms)}`;
    tiles.in_flight.set(amount(now.counts.in_flight), now.dying ? `${count(now.dying)} being dead-lettered` : locks);
    tiles.delayed.set(amount(now.counts.delayed), "due later");
    tiles["Dead letters"].set(pendingLetters(now), now.counts.dead === 0 ? "none so far" : `${count(now.counts.dead)} in total`);
    tiles.Workers.set(...workersOf(report));
    tiles["Oldest due"].set(...oldestDueOf(report));
    prioritiesPart.hidden = now.ready_by_priority === undefined;
    for (const { key, set } of priorities) set(amount(now.ready_by_priority?.[key] ?? 0), "waiting");
    jobs.update(now);
    keys.update(now, isPaused, now);
    // The list of jobs has them for those who may read it.
    later.update({ topics: now.topics, delayed: mayListJobs(now) ? 0 : now.counts.delayed, mayAlter });
    partitions.update(now.partitions);
    const { counts, partitions: _, exits: left, dying, oldest_lock_ms: __, pending_dead_letters: ___, ready_by_priority: byPriority, ...rest } = now;
    const told = { ...rest, hasPriorities: byPriority !== undefined };
    const ways = Object.entries(EXITS).filter(([key]) => left[key]);
    const listed = facts(ways.map(([key, label]) => [label, count(left[key]), key]));
    if (exits.textContent !== listed.textContent) exits.replaceChildren(listed);
    exitsPart.hidden = ways.length === 0;
    if (settled !== JSON.stringify(told)) settings.replaceChildren(queueSettings(now));
    settled = JSON.stringify(told);
    draw(now.counts);
  }

  const load = single(root, signal, {
    title: "Queues",
    noun: "queue",
    name,
    stateOf: queueStateOf,
    buttons: [
      pause.element,
      setOffsets,
      may("delete", "group", name) && button("Delete", { icon: "trash", kind: "quiet-danger", title: "Delete this queue", onclick: remove }),
    ],
    body,
    async load(health) {
      const [described, report] = await Promise.all([api.queue(name, signal), api.queueReport(name, signal)]);
      found = described;
      paint(health, report);
      return found;
    },
  });
}

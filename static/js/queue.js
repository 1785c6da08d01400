// One queue: where its messages are, which died and why, and its settings.

import { pageActions, pauseButton } from "./actions.js";
import * as api from "./api.js";
import { keySearch } from "./by_key.js";
import { chart } from "./chart.js";
import { single } from "./directory.js";
import { button, h, iconButton, pagedTable, setText, tile } from "./dom.js";
import { findingsList } from "./findings.js";
import { amount, count, plural, span } from "./format.js";
import { placeOf } from "./groups.js";
import { HOUR, queueRecorder } from "./history.js";
import { jobsCard } from "./jobs.js";
import { letterList, reasonsCard, redriveDialog, waitingIn } from "./letters.js";
import { deletionDialog } from "./preview.js";
import { follow, queueFindings, queueSettings, queueStateOf, settingsDialog } from "./queues.js";
import { resetDialog } from "./reset.js";
import { may } from "./session.js";
import { facts } from "./settings.js";
import { delayedCard, letterChooser } from "./single_messages.js";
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
  const findings = findingsList({ well: "Healthy: the queue has no problems." });
  const tiles = Object.fromEntries([...UNFINISHED.map(({ field, label }) => [field, tile(label)]), ...["Dead letters", "Workers", "Oldest due"].map((label) => [label, tile(label)])]);
  const priorities = Object.entries(PRIORITIES).map(([key, label]) => ({ key, ...tile(label) }));
  const prioritiesPart = h("section", { class: "section priorities", hidden: true },
    h("h2", {}, "Priorities"), h("dl", { class: "tiles" }, priorities.map((one) => one.element)));
  const messages = chart({
    ...HOUR, title: "Messages", format: amount, floor: 10,
    series: UNFINISHED.map(({ field, label }) => ({ name: label, of: (s) => s[field] })),
  });
  const look = follow(name);
  const draw = queueRecorder([messages], signal, name);
  const mayAlter = may("alter", "group", name);
  let found = null;

  const offsetsOf = (chosen) => resetDialog("queue", name, found.queue.partitions, {
    intro: "The queue restarts at the new offsets. Messages that are running there can no longer be acknowledged.",
    chosen,
    done: () => load(),
  });
  const redrive = () => redriveDialog("queues", name, found.box, () => load());

  const { action, outcome } = pageActions(() => load());
  const pause = pauseButton(action, (route) => api.controlQueue(name, route));
  const setOffsets = button("Set offsets", { icon: "seek", onclick: () => offsetsOf() });
  const change = button("Change", { icon: "edit", onclick: () => settingsDialog(found.queue, () => load()) });

  const partitions = pagedTable("Partitions", [
    { label: "Partition", align: "main", sort: placeOf, node: (at) => h("a", { href: topicHref(at.topic, "partitions") }, placeOf(at)) },
    { label: "Done up to", align: "end", text: (at) => count(at.done) },
    ...UNFINISHED.map(({ field, label }) => ({ label, align: "end", sort: (at) => at[field], text: (at) => count(at[field]) })),
    { label: "Dead", align: "end", sort: (at) => at.dead, text: (at) => count(at.dead) },
    { label: "Expired", align: "end", text: (at) => count(at.expired) },
    mayAlter && { label: "Actions", align: "end", node: (at) => may("read", "topic", at.topic) && iconButton(`Set the offset in ${placeOf(at)}`, "seek", { onclick: () => offsetsOf({ topic: at.topic, partition: at.partition }) }) },
  ].filter(Boolean), placeOf);
  const letters = letterList();
  const reasons = reasonsCard();
  const lettersHead = h("h2", {}, "Dead letters");
  const sendBack = button("Redrive", { icon: "refresh", onclick: redrive });
  const chooser = letterChooser("queues", name, () => load());
  const jobs = jobsCard(name, signal);
  const keys = waitingKeysCard("queues", name, signal);
  const later = delayedCard("queues", name, signal, () => load());
  const byKey = keySearch("queues", name, signal, () => load());
  const all = h("a", { class: "button quiet" }, "Open the dead-letter topic");
  const lettersPart = h("section", { class: "section" },
    h("div", { class: "card-head wrap" }, lettersHead, h("div", { class: "row" }, all, chooser.element, sendBack)), letters.element);
  const settings = h("div", {});
  const exits = h("div", {});
  const exitsPart = h("section", { class: "card section" }, h("div", { class: "card-head" }, h("h2", {}, "Left without being accepted")), exits);
  const body = h("div", {},
    outcome,
    findings.element,
    h("dl", { class: "tiles" }, Object.values(tiles).map((one) => one.element)),
    jobs.element,
    h("div", { class: "grid-2 top-aligned" }, messages.element, reasons.element),
    prioritiesPart,
    keys.element,
    byKey.element,
    later.element,
    lettersPart,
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
    const { queue: now, box } = found;
    const mayOnTopics = (operation) => now.topics.every((topic) => may(operation, "topic", topic));
    const mayRedrive = mayAlter && mayOnTopics("write");
    setOffsets.hidden = !(mayAlter && mayOnTopics("read"));
    change.hidden = setOffsets.hidden || !may("create", "group", name) || (now.dead_letter !== undefined && !may("write", "topic", now.dead_letter));
    const isPaused = now.paused ?? false;
    pause.update({ isPaused, mayChange: !setOffsets.hidden });
    findings.update(queueFindings(found, health, report).map(({ letters: dead, ...told }) => (dead && mayRedrive ? { ...told, link: ["Redrive", redrive] } : told)));
    tiles.ready.set(amount(now.counts.ready), "for a worker or a retry");
    const locks = now.oldest_lock_ms === undefined ? "not yet acknowledged" : `oldest lock: ${span(now.oldest_lock_ms)}`;
    tiles.in_flight.set(amount(now.counts.in_flight), now.dying ? `${count(now.dying)} being dead-lettered` : locks);
    tiles.delayed.set(amount(now.counts.delayed), "due later");
    tiles["Dead letters"].set(waitingIn(box), box.denied ? "you may not read them" : now.counts.dead === 0 ? "none so far" : `${count(now.counts.dead)} in total`);
    tiles.Workers.set(...workersOf(report));
    tiles["Oldest due"].set(...oldestDueOf(report));
    prioritiesPart.hidden = now.ready_by_priority === undefined;
    for (const { key, set } of priorities) set(amount(now.ready_by_priority?.[key] ?? 0), "waiting");
    setText(lettersHead, `Dead letters (${waitingIn(box)})`);
    lettersPart.hidden = box.letters.length === 0;
    sendBack.hidden = (box.waiting.length === 0 && !box.more) || !mayRedrive;
    if (now.dead_letter !== undefined) all.href = topicHref(now.dead_letter);
    letters.update(box);
    reasons.update(box);
    reasons.element.hidden = box.waiting.length === 0;
    chooser.update({ topics: now.topics, letters: box.waiting, mayAlter: may("alter", "group", name) });
    jobs.update(now);
    keys.update(now, isPaused, now);
    later.update({ topics: now.topics, delayed: now.counts.delayed, mayAlter: may("alter", "group", name) });
    const letterTopics = now.dead_letter === undefined ? now.topics : [now.dead_letter];
    byKey.update({ topics: now.topics, letterTopics, isEmpty: now.counts.delayed + now.counts.dead + box.letters.length === 0, mayAlter });
    partitions.update(now.partitions);
    const { counts, partitions: _, exits: left, dying, oldest_lock_ms: __, ready_by_priority: byPriority, ...rest } = now;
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
      const [described, report] = await Promise.all([look(signal), api.queueReport(name, signal)]);
      found = described;
      paint(health, report);
      return found;
    },
  });
}

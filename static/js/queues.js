// Queues: how one is and what holds it up, in words, its settings, and the list of them.

import * as api from "./api.js";
import { BASE_URL } from "./base.js";
import { FormError, formDialog } from "./dialog.js";
import { directory } from "./directory.js";
import { button, command, field, h, notice, toast } from "./dom.js";
import { FAIRNESS_FIELDS, QUEUE_LIMIT_FIELDS, fairnessFacts, queueLimitFacts } from "./fairness.js";
import { count, exactSpan, plural, spanText } from "./format.js";
import { healthFindings } from "./health.js";
import { mayReadLetters } from "./job_filters.js";
import { editDialog } from "./preview.js";
import { curl, mayAny } from "./session.js";
import { facts, readCount, readNames, settingsForm } from "./settings.js";
import { UNFINISHED } from "./states.js";

/** Where the page of a queue is. */
export const queueHref = (name) => `#/queues/${encodeURIComponent(name)}`;

/** @type {(consumer: { pending_dead_letters?: number }) => string} The dead letters that are neither redriven nor discarded. */
export const pendingLetters = ({ pending_dead_letters: pending }) => (pending === undefined ? "?" : count(pending));

/** The node's findings about a queue, with what its report and its description add. */
export function queueFindings(queue, health, report) {
  const found = healthFindings(health).map((one) => {
    if (one.state !== "dead_letters") return one;
    return mayReadLetters(queue) ? { ...one, hint: undefined, link: ["Show the dead jobs", `${queueHref(queue.queue)}?jobs=dead`] }
      : { ...one, hint: `reading them and their reasons needs the read permission on topic ${queue.dead_letter}` };
  });
  if (queue.warning) found.push({ severity: "warning", text: queue.warning });
  if (queue.dead_letter_error) found.push({ severity: "warning", text: `${plural(queue.dying, "dead letter")} cannot be copied: ${queue.dead_letter_error}` });
  // Health names a cause only once it has become a problem.
  const cause = report?.held_by;
  if (cause && !health?.problems.some((one) => (one.held_by ?? one.state) === cause)) {
    found.push({ severity: "notice", text: `the queue is held back, because ${report.detail}`, hint: report.hint });
  }
  return found;
}

/** What a queue is doing: a state for colours, and words. */
export function queueStateOf(queue) {
  if (queue.paused) return { state: "degraded", text: "Paused" };
  if (queue.warning) return { state: "degraded", text: "Full" };
  const { ready, in_flight: taken, delayed } = queue.counts;
  if (taken !== 0) return { state: "ready", text: "Processing" };
  if (ready !== 0) return { state: "unknown", text: "Messages waiting" };
  return { state: "ready", text: delayed === 0 ? "Empty" : "Only delayed messages" };
}

const RETENTION = { true: "Keeps unacknowledged messages", false: "May delete unacknowledged messages" };
const FIELDS = [
  { name: "topics", label: "Topics", initial: "same as the queue's name", hint: "The topics to deliver from. Missing topics are created.", read: readNames, write: (topics) => topics.join(", ") },
  { name: "lock", label: "Lock duration", default: "30 s", hint: "The visibility timeout: after it, an unacknowledged message is delivered again.", read: spanText, write: exactSpan },
  { name: "max_deliveries", label: "Maximum deliveries", default: "5", hint: "After this many failed deliveries, a message is dead-lettered.", read: readCount, write: String, mode: "numeric" },
  { name: "dead_letter", label: "Dead-letter topic", initial: "QUEUE.dead-letters", hint: "Enter “(none)” to drop failed messages.", read: (text) => (text === "(none)" ? "" : text), write: (topic) => topic ?? "(none)" },
  { name: "backoff", label: "Retry backoff", default: "1 s", hint: "Doubles with each failed delivery.", read: spanText, write: exactSpan, advanced: true },
  { name: "max_backoff", label: "Maximum backoff", default: "1 m", hint: "The upper limit of the retry backoff.", read: spanText, write: exactSpan, advanced: true },
  { name: "max_in_flight", label: "Maximum running per partition", default: "10000", hint: "Messages that workers have, and have not acknowledged.", read: readCount, write: String, mode: "numeric", advanced: true },
  ...QUEUE_LIMIT_FIELDS,
  ...FAIRNESS_FIELDS,
  { name: "keep_unfinished", label: "Retention", initial: "Keeps unacknowledged messages", options: RETENTION, read: (text) => text === "true", advanced: true },
];
/** What cannot be changed later. */
const ONLY_NEW = [
  { name: "start", label: "Start from", initial: "The oldest message", options: { latest: "New messages only" } },
  { name: "latest_per_key", label: "Records per key", initial: "Every record", options: { true: "Latest only" }, hint: "With “Latest only”, a newer record replaces an undelivered one, and a tombstone cancels it.", read: (text) => text === "true" },
  { name: "key_ordered", label: "Ordering", initial: "Unordered", options: { true: "FIFO per key" }, read: (text) => text === "true" },
];

/** The settings of a queue as a list. */
export function queueSettings(queue) {
  return facts([
    ["Topics", queue.topics.join(", "), "topics"],
    ["Lock duration", exactSpan(queue.lock_ms), "lock"],
    ["Maximum deliveries", queue.max_deliveries === 2 ** 32 - 1 ? "Unlimited" : count(queue.max_deliveries), "max_deliveries"],
    ["Retry backoff", `${exactSpan(queue.backoff_ms)}, doubled up to ${exactSpan(queue.max_backoff_ms)}`, "backoff, max_backoff"],
    ["Records per key", queue.latest_per_key ? "Latest only" : "Every record", "latest_per_key"],
    ["Ordering", queue.key_ordered ? "FIFO per key" : "Unordered", "key_ordered"],
    ["Dead-letter topic", queue.dead_letter ?? "None: failed messages are dropped", "dead_letter"],
    ["Retention", RETENTION[queue.keep_unfinished], "keep_unfinished"],
    ["Maximum running per partition", count(queue.max_in_flight), "max_in_flight"],
    ...queueLimitFacts(queue),
    ...fairnessFacts(queue, queue),
  ]);
}

/** Changes settings of a queue. */
export function settingsDialog(queue, done) {
  const named = { topics: queue.queue, dead_letter: `${queue.queue}.dead-letters` };
  const fields = FIELDS.map((setting) => ({ default: named[setting.name], ...setting }));
  const form = settingsForm({ ...queue, lock: queue.lock_ms, backoff: queue.backoff_ms, max_backoff: queue.max_backoff_ms, keep_unfinished: String(queue.keep_unfinished) }, fields);
  editDialog({ kind: "queue", name: queue.queue, content: form.element, read: form.read, done });
}

function createDialog() {
  const name = h("input", { type: "text", name: "queue", required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false", maxlength: 236, placeholder: "emails" });
  const form = settingsForm(null, [FIELDS[0], ...ONLY_NEW, ...FIELDS.slice(1)]);
  formDialog({
    title: "Create a queue",
    content: [field("Name", name, "Letters, digits, “.”, “_” and “-”."), form.element],
    action: "Create queue",
    async submit() {
      const chosen = name.value.trim();
      if (chosen === "") throw new FormError("Give the queue a name.", name);
      await api.put({ kind: "queue", name: chosen, isNew: true, settings: form.read() });
      toast(`Queue ${chosen} created.`);
      location.hash = queueHref(chosen);
    },
  });
  name.focus();
}

/** Fills the page with the list of queues. */
export function queues(root, signal) {
  const number = (of) => ({ found }) => (found ? count(of(found.counts)) : "–");
  const create = () => button("Create queue", { icon: "plus", kind: "primary", onclick: createDialog });
  directory(root, signal, {
    title: "Queues",
    noun: "queue",
    href: queueHref,
    async list() {
      const { queues, missing } = await api.queues(signal);
      return { names: queues.map(({ queue }) => queue), summaries: new Map(queues.map((one) => [one.queue, one])), missing };
    },
    describe: (name) => api.queue(name, signal),
    stateOf: queueStateOf,
    columns: [
      ...UNFINISHED.map(({ field: state, label }) => ({ label, align: "end", sort: ({ summary }) => summary[state], text: number((counts) => counts[state]) })),
      { label: "Dead letters", align: "end", sort: ({ summary }) => summary.pending_dead_letters, text: ({ summary }) => pendingLetters(summary) },
    ],
    actions: mayAny("create", "group") ? [create()] : [],
    nothing: notice("empty", "No queues yet", "A queue delivers each message of its topics until a consumer acknowledges it. Create one here, or by acquiring a message:",
      create(), command(`${curl()} -X POST ${BASE_URL}/v1/queues/emails/acquire`)),
  });
}

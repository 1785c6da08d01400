// Queues: how one is and what holds it up, in words, its settings, and the list of them.

import * as api from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { directory } from "./directory.js";
import { button, command, field, h, notice, toast } from "./dom.js";
import { count, exactSpan, parseSpan, plural, span } from "./format.js";
import { placeOf } from "./groups.js";
import { letterBox, reasonsOf, waitingIn } from "./letters.js";
import { unchanged } from "./pace.js";
import { curl } from "./session.js";
import { facts, readCount, settingsForm } from "./settings.js";

/** A queue of which nobody takes a message for so long waits for consumers. */
const IDLE_MS = 8_000;
/** Consumers that finish nothing for so long are worth a word. */
const SLOW_MS = 60_000;

/** Where the page of a queue is. */
const queueHref = (name) => `#/queues/${encodeURIComponent(name)}`;

/** Follows a queue: `still` is for how long its consumers have done nothing. */
export function follow(name) {
  const look = letterBox();
  const still = unchanged();
  return async (signal) => {
    const queue = await api.queue(name, signal);
    const moves = queue.partitions.map((at) => [at.done, at.in_flight, at.dead]);
    return { queue, still: still(JSON.stringify(moves)), box: await look(queue, signal) };
  };
}

/** What holds a queue up, the worst first. `brief` is the same in a few words. */
export function queueFindings({ queue, still, box }) {
  const found = [];
  const warn = (brief, text, more) => found.push({ severity: "warning", brief, text, ...more });
  const { ready, in_flight: taken, dead } = queue.counts;
  if (ready !== 0 && taken === 0 && IDLE_MS <= still) {
    warn("Nobody takes messages", `no consumer has taken a message for ${span(still)}, and ${plural(ready, "message")} ${ready === 1 ? "is" : "are"} ready`, {
      hint: `start a consumer, such as pilgrimage consume --group ${queue.queue} --queue`,
    });
  }
  const full = queue.partitions.find((at) => queue.max_in_flight <= at.in_flight);
  if (full) {
    warn("Consumers have all they may", `consumers have ${plural(full.in_flight, "message")} of ${placeOf(full)}, the most that the queue hands out at once`, {
      hint: "it goes on as soon as some are acknowledged, or their locks end",
    });
  } else if (taken !== 0 && SLOW_MS <= still) {
    found.push({ severity: "notice", text: `consumers have ${plural(taken, "message")} and have finished none for ${span(still)}` });
  }
  if (box.waiting.length !== 0) {
    const [[reason, same]] = reasonsOf(box.waiting);
    const why = same.length === box.waiting.length && !box.more ? `because of “${reason}”` : `${count(same.length)} of them because of “${reason}”`;
    warn(`${waitingIn(box)} dead`, `${waitingIn(box)} ${box.waiting.length === 1 ? "message has" : "messages have"} died, ${why}`, {
      hint: "mend what made them fail, then send them back",
      letters: true,
    });
  }
  if (dead !== 0 && queue.dead_letter === undefined) {
    warn("Dead messages dropped", `${plural(dead, "message")} died and ${dead === 1 ? "was" : "were"} dropped: the queue keeps no dead letters`);
  }
  return found;
}

/** How a queue is: a state for colours, and words. */
export function queueStateOf(found) {
  const worst = queueFindings(found).find((one) => one.brief !== undefined);
  if (worst) return { state: "degraded", text: worst.brief };
  const { ready, in_flight: taken, delayed } = found.queue.counts;
  if (taken !== 0) return { state: "ready", text: "At work" };
  if (ready !== 0) return { state: "unknown", text: "Messages wait" };
  return { state: "ready", text: delayed === 0 ? "Empty" : "Nothing is due" };
}

const names = (text) => text.split(/[\s,]+/).filter((name) => name !== "");
const spanText = (text) => `${parseSpan(text)}ms`;
const RETENTION = { true: "Waits for messages to be finished", false: "Deletes unfinished messages, too" };
const FIELDS = [
  { name: "topics", label: "Topics", unset: "the one of its own name", hint: "Whose messages it hands out. One that does not exist is made.", read: names, write: (topics) => topics.join(", ") },
  { name: "lock", label: "A consumer has a message for", unset: "30 s", hint: "Then others get it.", read: spanText, write: exactSpan },
  { name: "max_deliveries", label: "Deliveries at most", unset: "5", hint: "A message that none of them finished is dead.", read: readCount, write: String, mode: "numeric" },
  { name: "dead_letter", label: "Dead letters go to", unset: "its name and .dead-letters", hint: "A topic; “nowhere” drops them.", read: (text) => (text === "nowhere" ? "" : text), write: (topic) => topic ?? "nowhere" },
  { name: "backoff", label: "Pause after a failure", unset: "1 s", hint: "Each further one doubles it.", read: spanText, write: exactSpan, advanced: true },
  { name: "max_backoff", label: "Longest pause", unset: "1 m", hint: "The pause does not grow beyond it.", read: spanText, write: exactSpan, advanced: true },
  { name: "max_in_flight", label: "In flight at most", unset: "10000", hint: "Messages of one partition that consumers have at once.", read: readCount, write: String, mode: "numeric", advanced: true },
  { name: "keep_unfinished", label: "Retention", unset: "Waits for messages to be finished", options: RETENTION, read: (text) => text === "true", advanced: true },
];
/** What cannot be changed later. */
const ONLY_NEW = [
  { name: "start", label: "Begins with", unset: "All messages that are there", options: { latest: "Messages that come from now on" } },
  { name: "key_ordered", label: "Order", unset: "None: as fast as possible", options: { true: "One after another for each key" }, read: (text) => text === "true" },
];

/** The settings of a queue as a list. */
export function queueSettings(queue) {
  return facts([
    ["Topics", queue.topics.join(", "), "topics"],
    ["A consumer has a message for", exactSpan(queue.lock_ms), "lock"],
    ["Deliveries at most", count(queue.max_deliveries), "max_deliveries"],
    ["Pause after a failure", `${exactSpan(queue.backoff_ms)}, doubled up to ${exactSpan(queue.max_backoff_ms)}`, "backoff, max_backoff"],
    ["Order", queue.key_ordered ? "One after another for each key" : "None", "key_ordered"],
    ["Dead letters go to", queue.dead_letter ?? "Nowhere: they are dropped", "dead_letter"],
    ["Retention", RETENTION[queue.keep_unfinished], "keep_unfinished"],
    ["In flight at most", `${count(queue.max_in_flight)} of each partition`, "max_in_flight"],
  ]);
}

/** Changes settings of a queue. */
export function settingsDialog(queue, done) {
  const form = settingsForm({ ...queue, lock: queue.lock_ms, backoff: queue.backoff_ms, max_backoff: queue.max_backoff_ms, keep_unfinished: String(queue.keep_unfinished) }, FIELDS);
  formDialog({
    title: `Settings of ${queue.queue}`,
    content: form.element,
    action: "Save",
    async submit() {
      await api.putQueue(queue.queue, form.read());
      toast("Settings saved.");
      done();
    },
  });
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
      const { queues: known, missing } = await api.queues();
      if (missing) throw new FormError(`Whether there is a queue ${chosen} already is not known at the moment: ${missing}`);
      if (known.some(({ queue }) => queue === chosen)) throw new FormError(`There is a queue ${chosen} already. It is changed on its own page.`, name);
      await api.putQueue(chosen, form.read());
      toast(`Queue ${chosen} created.`);
      location.hash = queueHref(chosen);
    },
  });
  name.focus();
}

/** Fills the page with the list of queues. */
export function queues(root, signal) {
  const followed = new Map();
  const number = (of) => ({ found }) => (found ? count(of(found.queue.counts)) : "–");
  const create = () => button("Create queue", { icon: "plus", kind: "primary", onclick: createDialog });
  directory(root, signal, {
    title: "Queues",
    noun: "queue",
    href: queueHref,
    async list() {
      const { queues, missing } = await api.queues(signal);
      return { names: queues.map(({ queue }) => queue), missing };
    },
    describe(name) {
      if (!followed.has(name)) followed.set(name, follow(name));
      return followed.get(name)(signal);
    },
    stateOf: queueStateOf,
    columns: [
      { label: "Ready", align: "end", text: number((counts) => counts.ready) },
      { label: "In flight", align: "end", text: number((counts) => counts.in_flight) },
      { label: "Delayed", align: "end", text: number((counts) => counts.delayed) },
      { label: "Dead letters", align: "end", text: ({ found }) => (found ? waitingIn(found.box) : "–") },
    ],
    actions: [create()],
    nothing: notice("empty", "No queues yet", "A queue hands out the messages of its topics one by one, and again until somebody has finished them. Create one, or take a first message:",
      create(), command(`${curl()} -X POST ${location.origin}/v1/queues/emails/acquire`)),
  });
}

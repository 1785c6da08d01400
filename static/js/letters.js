// Dead letters: the messages that a queue has given up, why, and which of them were sent back.

import * as api from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { button, field, gauge, h, painted, setText, table, toast } from "./dom.js";
import { count, plural } from "./format.js";
import { redriveGroup } from "./groups.js";
import { positionLink } from "./links.js";
import { deadLetters, pathOf } from "./single_messages.js";
import { keyCell, lineWithLinks, recordHead, tracedKey, valueCell } from "./record.js";
import { may } from "./session.js";

/** The newest letters that are looked at. */
const MOST = 100;
/** So many are listed until all are asked for. */
const FIRST = 15;
/** For so long the list of groups is as good as new. */
const GROUPS_MS = 2000;
/** To redrive or discard single letters moves no offset, so the list is read again after this long. */
const LIST_MS = 10_000;
/** So many reasons are told apart. */
const REASONS = 5;
const NONE = { letters: [], waiting: [], more: false };
/** Nobody says how many there are. */
const UNKNOWN = { ...NONE, unknown: true };
/** The user may not read the dead-letter topic, in which `unread` letters wait. */
const deniedBox = (unread) => ({ ...NONE, denied: true, unread });

/** A dead letter with its source and reason. `back` maps a partition to the offset up to which it was redriven. */
export function letterOf(record, back) {
  const told = (name) => record.headers.find(([header]) => header === `dead-letter-${name}`)?.[1] ?? "";
  return {
    record,
    topic: told("topic"),
    partition: told("partition"),
    offset: told("offset"),
    attempts: Number(told("attempts")),
    reason: told("reason") || "no reason given",
    back: Number(record.offset) < (back.get(record.partition) ?? 0),
  };
}

/** Names of the groups, asked for once for all queues of a page. */
let asked = { at: -Infinity, names: null };
function knownGroups() {
  const now = performance.now();
  if (GROUPS_MS < now - asked.at) {
    const names = api.groups().then(({ groups, missing }) => ({ missing, names: new Set(groups.map(({ group }) => group)) }));
    asked = { at: now, names };
    names.catch(() => { asked = { at: -Infinity, names: null }; });
  }
  return asked.names;
}

/**
 * Looks at the dead letters of a queue again and again, and reads them only when there are others.
 * Gives the newest, those of them that are `waiting`, and whether there are `more` of these.
 */
export function letterBox() {
  let [seen, readAt] = [null, -Infinity];
  let box = UNKNOWN;
  async function look({ queue, dead_letter: topic, counts }, signal) {
    if (counts.dead === 0) {
      // There may be some from before the queue was reset, or no topic yet.
      const { topics } = await api.topics({ prefix: topic, limit: 1, signal });
      if (topics[0]?.name !== topic) return NONE;
    }
    const [partitions, groups] = await Promise.all([api.partitions(topic, signal), knownGroups()]);
    if (partitions.some(({ state }) => state !== "online")) return box;
    const isKnown = groups.names.has(redriveGroup(queue));
    if (!isKnown && groups.missing) return box;
    const redriven = isKnown ? await api.group(redriveGroup(queue), signal) : { offsets: [] };
    const back = new Map(redriven.offsets.filter((at) => at.topic === topic).map((at) => [at.partition, at.offset]));
    if (!may("read", "topic", topic)) {
      const unread = partitions.reduce((total, p) => total + Math.max(0, p.high_watermark - Math.max(p.log_start, back.get(p.partition) ?? 0)), 0);
      // Any other topic may also hold the letters of other queues.
      return deniedBox(topic === `${queue}.dead-letters` ? unread : Math.min(unread, counts.dead));
    }
    const now = JSON.stringify([topic, partitions.map((p) => [p.log_start, p.high_watermark]), ...back]);
    const version = `${now} ${api.changeCount()}`;
    if (version === seen && performance.now() - readAt < LIST_MS) return box;
    const { records, isFull } = await deadLetters(pathOf("queues", queue), { limit: MOST }, signal);
    const letters = records.map((record) => letterOf(record, back));
    const oldest = new Map(records.map((record) => [record.partition, Number(record.offset)]));
    const more = isFull && partitions.some((p) => Math.max(p.log_start, back.get(p.partition) ?? 0) < (oldest.get(p.partition) ?? p.high_watermark));
    box = { letters, waiting: letters.filter((letter) => !letter.back), more };
    [seen, readAt] = [version, performance.now()];
    return box;
  }
  return async (queue, signal) => {
    if (queue.dead_letter === undefined) return NONE;
    try {
      return await look(queue, signal);
    } catch (error) {
      // Whoever deletes the topic deletes the letters.
      if (error.code === "topic_not_found") return NONE;
      if (signal.aborted) throw error;
      if (error.denied) return deniedBox(queue.counts.dead);
      // The queue itself has answered.
      return box;
    }
  };
}

/** How many letters are known to wait. */
export const waitingCount = ({ waiting, unread }) => unread ?? waiting.length;

/** How many letters wait, in words. */
export const waitingIn = (box) => (box.unknown ? "?" : `${count(waitingCount(box))}${box.more ? "+" : ""}`);

/** The reasons of letters, the most frequent first: `[reason, letters]`. Those that differ only in numbers are one, with # for these. */
export function reasonsOf(letters) {
  const alike = Map.groupBy(letters, ({ reason }) => reason.replace(/\d+/g, "#"));
  const reasons = [...alike].map(([pattern, same]) => [same.every(({ reason }) => reason === same[0].reason) ? same[0].reason : pattern, same]);
  return reasons.sort(([, a], [, b]) => b.length - a.length);
}

/** What a count of reasons covers, if that is not every pending letter. */
export const sampleOf = ({ waiting, more }) => (more ? ` among the newest ${count(waiting.length)} letters` : "");

/** A card of the reasons of those that wait. */
export function reasonsCard() {
  let most = 0;
  const list = table("Dead letters by reason", [
    { label: "Reason", align: "main", text: ([reason]) => reason },
    { label: "Messages", align: "end", paint: painted(() => gauge(([, letters]) => letters.length, () => most)) },
  ], ([reason]) => reason);
  const heading = h("h2", {}, "Failure reasons");
  return {
    element: h("section", { class: "card flush titled" }, heading, list.element),
    update(box) {
      const all = reasonsOf(box.waiting);
      const reasons = all.slice(0, REASONS);
      setText(heading, `${REASONS < all.length ? `Top ${REASONS} of ${count(all.length)} failure` : "Failure"} reasons${sampleOf(box)}`);
      most = reasons[0]?.[1].length ?? 0;
      list.update(reasons);
    },
  };
}

function letterLine({ record, topic, partition, offset, attempts, reason, back }) {
  return lineWithLinks(record, [
    h("span", { class: "letter-from" }, positionLink({ topic, partition, offset })),
    h("span", { class: "letter-attempts" }, count(attempts), h("span", { class: "letter-word" }, attempts === 1 ? " delivery" : " deliveries")),
    h("span", { class: "letter-reason" }, back && h("span", { class: "badge" }, "redriven"), reason),
    record.key === null ? keyCell(record) : h("span", { class: "record-key" }, tracedKey(record, topic)),
    valueCell(record),
  ]);
}

/** The list of letters, each of which opens. */
export function letterList() {
  const list = h("ol", { class: "records", "aria-label": "Dead letters, newest first" });
  const rest = button("Show all", { onclick: () => show(MOST * 100) });
  const more = h("div", { class: "row center" }, rest);
  let [shown, listed] = [[], ""];
  function show(most) {
    list.replaceChildren(...shown.slice(0, most).map(letterLine));
    more.hidden = shown.length <= most;
  }
  return {
    element: h("div", {}, h("div", { class: "card flush letters" }, recordHead(["Written", "Message", "Deliveries", "Reason", "Key", "Value"]), list), more),
    update({ letters }) {
      // Lines that were opened stay open until there are others.
      const now = letters.map(({ record, back }) => `${record.partition}:${record.offset}:${back}`).join();
      if (now === listed) return;
      [shown, listed] = [letters, now];
      show(FIRST);
    },
  };
}

/** Shows what would go where, asks, and sends dead letters back. */
export function redriveDialog(kind, name, { waiting, more }, done) {
  const told = h("span", { class: "progress-text", role: "status" });
  const stop = button("Stop", { onclick: () => { stop.disabled = true; } });
  const progress = h("div", { class: "row between redrive-progress", hidden: true }, told, stop);
  const most = h("input", { type: "text", name: "max", inputmode: "numeric", autocomplete: "off", value: String(more ? 1000 : waiting.length) });
  const where = table("Messages to redrive", [
    { label: "To topic", align: "main", text: ([topic]) => topic },
    { label: "Reason", align: "wrap", text: ([, reason]) => reason },
    { label: "Messages", align: "end", text: ([, , letters]) => count(letters.length) },
  ], ([topic, reason]) => `${topic} ${reason}`);
  const topics = Map.groupBy(waiting, (letter) => letter.topic);
  where.update([...topics].flatMap(([topic, letters]) => reasonsOf(letters).map(([reason, same]) => [topic, reason, same])));
  formDialog({
    title: `Redrive the dead letters of ${name}?`,
    intro: "The messages are appended to their original topics again. Other queues, subscriptions and groups skip them.",
    content: [
      h("div", { class: "card flush preview-table", tabindex: "0", role: "region", "aria-label": "Messages to redrive" }, where.element),
      more && h("p", { class: "hint" }, `This counts only the newest ${count(waiting.length)} dead letters. Older ones are redriven first, and may have other reasons.`),
      field("Maximum messages", most, "Partition by partition, oldest first."),
      progress,
    ],
    action: "Redrive",
    async submit() {
      if (!/^[1-9]\d{0,8}$/.test(most.value.trim())) throw new FormError("Enter the number of messages to redrive, such as 10.", most);
      const max = Number(most.value);
      let total = 0;
      [progress.hidden, stop.disabled, told.textContent] = [false, false, "Redriving…"];
      try {
        for await (total of api.redrive(pathOf(kind, name), max)) {
          told.textContent = `${count(total)} of up to ${count(max)} redriven`;
          if (stop.disabled) break;
        }
      } catch (error) {
        // A second attempt takes only the rest.
        most.value = String(max - total);
        throw error;
      } finally {
        progress.hidden = true;
        done();
      }
      toast(`${plural(total, "dead letter")} redriven.`);
    },
  });
}

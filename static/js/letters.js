// A subscription's pending dead letters: the records that it has given up, and why.

import * as api from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { button, field, h, table, toast } from "./dom.js";
import { count, plural } from "./format.js";
import { positionLink } from "./links.js";
import { pathOf } from "./single_messages.js";
import { keyCell, lineWithLinks, recordHead, tracedKey, valueCell } from "./record.js";

/** So many are listed until all are asked for. */
const FIRST = 15;

/** A dead letter with its source and reason. */
export function letterOf(record) {
  const told = (name) => record.headers.find(([header]) => header === `dead-letter-${name}`)?.[1] ?? "";
  return {
    record,
    topic: told("topic"),
    partition: told("partition"),
    offset: told("offset"),
    attempts: Number(told("attempts")),
    reason: told("reason") || "no reason given",
  };
}

/** The reasons of letters, the most frequent first: `[reason, letters]`. Those that differ only in numbers are one, with # for these. */
function reasonsOf(letters) {
  const alike = Map.groupBy(letters, ({ reason }) => reason.replace(/\d+/g, "#"));
  const reasons = [...alike].map(([pattern, same]) => [same.every(({ reason }) => reason === same[0].reason) ? same[0].reason : pattern, same]);
  return reasons.sort(([, a], [, b]) => b.length - a.length);
}

function letterLine({ record, topic, partition, offset, attempts, reason }) {
  return lineWithLinks(record, [
    h("span", { class: "letter-from" }, positionLink({ topic, partition, offset })),
    h("span", { class: "letter-attempts" }, count(attempts), h("span", { class: "letter-word" }, attempts === 1 ? " delivery" : " deliveries")),
    h("span", { class: "letter-reason" }, reason),
    record.key === null ? keyCell(record) : h("span", { class: "record-key" }, tracedKey(record, topic)),
    valueCell(record),
  ]);
}

/** The list of letters, each of which opens. */
export function letterList() {
  const list = h("ol", { class: "records", "aria-label": "Dead letters, newest first" });
  const rest = button("Show all", { onclick: () => show(Infinity) });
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
      const now = letters.map(({ record }) => `${record.partition}:${record.offset}`).join();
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

// A subscription's pending dead letters: the records that it has given up, and why.

import { button, h } from "./dom.js";
import { count } from "./format.js";
import { positionLink } from "./links.js";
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

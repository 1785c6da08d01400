// Replica moves: how far each is, and a way to take its move back.

import * as api from "./api.js";
import { button, h, painted, setText, table, toast } from "./dom.js";
import { bytes, count } from "./format.js";
import { isAdmin } from "./session.js";
import { topicHref } from "./topics.js";

/** One row for each copy that comes; a move that only takes copies away has one row as well. */
function rowsOf(moves) {
  return moves.flatMap((move) => {
    const name = `${move.topic}/${move.partition}`;
    const row = { name, topic: move.topic, partition: move.partition, from: move.removing.join(", ") };
    if (move.adding.length === 0) return [{ ...row, copy: null, key: name }];
    return move.adding.map((copy) => ({ ...row, copy, key: `${name} ${copy.node}` }));
  });
}

function shareOf(copy) {
  if (copy === null || copy.total === null) return null;
  return copy.total === 0 ? 1 : copy.copied / copy.total;
}

function words(copy) {
  if (copy === null) return "Finishing";
  if (copy.in_sync) return "In sync, finishing";
  if (copy.total === null) return "Unknown: the leader does not respond";
  return `${count(copy.copied)} of ${count(copy.total)} records, ${bytes(copy.bytes)} in total`;
}

function progress() {
  const bar = h("progress", { max: 1, "aria-label": "Progress" });
  const text = h("span", { class: "progress-text" });
  return {
    element: h("div", { class: "progress" }, bar, text),
    set({ copy }) {
      const share = shareOf(copy);
      if (share === null) bar.removeAttribute("value");
      else bar.value = share;
      setText(text, words(copy));
    },
  };
}

/** A card of moves; hidden while there are none. */
export function movesCard() {
  async function cancel(row) {
    try {
      await api.cancelReassign(row.topic, row.partition);
      toast(`The move of ${row.name} is cancelled.`);
    } catch (error) {
      toast(error.message);
    }
  }
  const list = table("Replica moves", [
    { label: "Partition", align: "main", node: (row) => h("a", { href: topicHref(row.topic, "partitions") }, row.name) },
    { label: "To", text: (row) => row.copy?.node ?? "–" },
    { label: "From", text: (row) => (row.from === "" ? "–" : row.from) },
    { label: "Progress", paint: painted(progress) },
    { label: "Actions", align: "end", node: (row) => isAdmin() && button("Cancel", { kind: "quiet", "aria-label": `Cancel the move of ${row.name}`, onclick: () => cancel(row) }) },
  ], (row) => row.key);
  const heading = h("h2", {}, "Replica moves");
  const element = h("section", { class: "section", hidden: true }, heading, h("div", { class: "card flush scroll" }, list.element));
  return {
    element,
    update(moves) {
      element.hidden = moves.length === 0;
      setText(heading, `Replica moves (${count(moves.length)})`);
      list.update(rowsOf(moves));
    },
  };
}

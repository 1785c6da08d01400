// Records that are not, or were not, what they should be.

import { h, table } from "./dom.js";
import { bytes, count, shortTime } from "./format.js";
import { nodeHref } from "./nodes.js";

/** A section with the damage that these nodes tell of; it is not there while there is none. */
export function damageCard() {
  const list = table("Corrupt records", [
    { label: "Partition", align: "main", text: (range) => `${range.topic}/${range.partition}` },
    { label: "On node", node: (range) => h("a", { href: nodeHref(range.node) }, range.node) },
    { label: "Offsets", text: (range) => (range.from < range.to ? `${count(range.from)} to ${count(range.to - 1)}` : `after ${count(range.from)}`) },
    { label: "Size", align: "end", text: (range) => bytes(range.bytes) },
    { label: "Found", text: (range) => shortTime(Date.parse(range.found_at)) },
    { label: "Status", align: "wrap", text: (range) => range.text },
  ], (range) => `${range.node} ${range.topic}/${range.partition} ${range.from} ${range.found_at}`);
  const element = h("section", { class: "section", hidden: true }, h("h2", {}, "Corrupt records"),
    h("div", { class: "card flush scroll" }, list.element));
  return {
    element,
    update(nodes, only = () => true) {
      const ranges = nodes.flatMap((node) => (node.report?.damage ?? []).map((range) => ({ ...range, node: node.id })));
      const shown = ranges.filter(only).reverse();
      list.update(shown);
      element.hidden = shown.length === 0;
    },
  };
}

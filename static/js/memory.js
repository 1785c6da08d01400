// Who uses how much of each node's memory and connections.

import { json } from "./api.js";
import { h, table } from "./dom.js";
import { bytes, count, percent } from "./format.js";

/**
 * @typedef {{name: string, unit: string, size: number, used: number, users: {user: string, used: number}[]}} Part
 * @typedef {{node: string, limit: ?number, resident: number, parts: Part[]}} NodeMemory
 * @typedef {Part & {node: string}} Row
 */

/** Users of a budget that are named. */
const NAMED = 3;

/**
 * @param {Row} row
 * @param {number} n
 */
const amount = (row, n) => (row.unit === "bytes" ? bytes(n) : count(n));

/** @type {{label: string, align?: string, text: (row: Row) => string}[]} */
const COLUMNS = [
  { label: "Budget", align: "main", text: (row) => row.name.replaceAll("_", " ") },
  { label: "Used", align: "end", text: (row) => amount(row, row.used) },
  { label: "Size", align: "end", text: (row) => amount(row, row.size) },
  { label: "Full", align: "end", text: (row) => percent(row.used, row.size) },
  { label: "Largest users", text: (row) => row.users.slice(0, NAMED).map(({ user, used }) => `${user} ${amount(row, used)}`).join(", ") || "–" },
];

/**
 * The memory of a node that has a limit, and its budgets. Rows stay while a budget is unused, so the table keeps still.
 * @param {NodeMemory} memory
 * @returns {Row[]}
 */
function rowsOf({ node, limit, resident, parts }) {
  const all = limit === null ? [] : [{ name: "all memory", unit: "bytes", size: limit, used: resident, users: [] }];
  return [...all, ...parts].map((part) => ({ ...part, node }));
}

/**
 * The section shows one node at a time, and is hidden until `load` has succeeded.
 * @param {AbortSignal} signal
 */
export function memorySection(signal) {
  /** @type {NodeMemory[]} */
  let nodes = [];
  const budgets = table("Memory and connections", COLUMNS, (row) => row.name);
  const choice = h("select", { "aria-label": "Node whose budgets are shown", onchange: paint });
  const element = h("section", { class: "section", id: "memory", hidden: true },
    h("div", { class: "card-head" }, h("h2", {}, "Memory and connections"), choice),
    h("div", { class: "card flush scroll" }, budgets.element));

  function paint() {
    const shown = nodes.find(({ node }) => node === choice.value);
    element.hidden = !shown;
    budgets.update(shown ? rowsOf(shown) : []);
  }

  return {
    element,
    async load() {
      // The page reports a node that fails, since it requests the cluster too.
      nodes = await json("GET", "/v1/cluster/memory", { signal }).then(({ body }) => body.nodes, () => []);
      const names = nodes.map(({ node }) => node);
      if (names.join() !== [...choice.options].map(({ value }) => value).join()) {
        const chosen = choice.value;
        choice.replaceChildren(...names.map((name) => new Option(name, name, false, name === chosen)));
      }
      choice.hidden = names.length < 2;
      paint();
    },
  };
}

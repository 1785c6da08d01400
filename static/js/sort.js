// The order of a table's rows, which the reader chooses and the address keeps.

import { param, setParams } from "./address.js";
import { byName } from "./format.js";

/**
 * `sort` gives the value to compare, which is not the formatted text: 9 KiB is less than 1 MiB.
 * @typedef {{ label: string, align?: string, sort?: (row: any) => string | number | null | undefined }} Column
 */

const idOf = (/** @type {Column} */ { label }) => label.toLowerCase().replace(/\W+/g, "-");

/**
 * @param {Column[]} columns
 * @param {string} name The parameter of the address, with a value such as `size` or `-size`.
 */
export function rowOrder(columns, name) {
  const wanted = param(name) ?? "";
  let chosen = columns.find((column) => column.sort && idOf(column) === wanted.replace(/^-/, ""));
  let descending = wanted.startsWith("-");
  return {
    isChosen: () => chosen !== undefined,
    /**
     * The column's `aria-sort`.
     * @param {Column} column
     */
    direction: (column) => (column !== chosen ? null : descending ? "descending" : "ascending"),
    /**
     * Sorts by a column, or reverses its order. Numbers start with the largest.
     * @param {Column} column
     */
    choose(column) {
      descending = column === chosen ? !descending : column.align === "end";
      chosen = column;
      setParams({ [name]: `${descending ? "-" : ""}${idOf(column)}` });
    },
    /**
     * Equal rows keep their order, and unknown values come last in both directions.
     * @template Row
     * @param {Row[]} rows
     * @returns {Row[]}
     */
    sorted(rows) {
      const valueOf = chosen?.sort;
      if (valueOf === undefined) return rows;
      const pairs = rows.map((row) => ({ row, value: valueOf(row) ?? null }));
      pairs.sort(({ value: a }, { value: b }) => {
        if (a === null || b === null) return Number(a === null) - Number(b === null);
        const order = typeof a === "number" && typeof b === "number" ? a - b : byName(String(a), String(b));
        return descending ? -order : order;
      });
      return pairs.map(({ row }) => row);
    },
  };
}

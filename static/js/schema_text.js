// A schema as text, and the changes between two versions.

import { diffLines } from "./diff.js";
import { h, notice } from "./dom.js";
import { plural } from "./format.js";
import { pretty } from "./json.js";

/** @typedef {import("./schema_api.js").Definition} Definition */

/** @type {Record<string, string>} */
export const TYPES = { AVRO: "Avro", JSON: "JSON Schema", PROTOBUF: "Protobuf" };
/** A longer schema is shown without colours, which take an element for each token. */
const COLOURED_CHARACTERS = 64 * 1024;
/** Unchanged lines that are shown around a change. */
const CONTEXT = 6;
const DIFF_LINES_MAX = 5000;

/** @param {Definition} definition */
export const typeOf = (definition) => definition.schemaType ?? "AVRO";

/**
 * The schema, indented.
 * @param {Definition} definition
 */
export function textOf(definition) {
  return typeOf(definition) === "PROTOBUF" ? definition.schema.trimEnd() : pretty(definition.schema).map(([, text]) => text).join("");
}

/** @param {Definition} definition */
export function schemaView(definition) {
  const plain = typeOf(definition) === "PROTOBUF" || COLOURED_CHARACTERS < definition.schema.length;
  const content = plain ? textOf(definition)
    : pretty(definition.schema).map(([kind, text]) => (kind === "mark" ? text : h("span", { class: `json-${kind}` }, text)));
  return h("pre", { class: "code schema-text", tabindex: "0", "aria-label": "Schema" }, content);
}

/**
 * The schema and everything else in which two versions can differ.
 * @param {Definition} definition
 */
function linesOf(definition) {
  const { references = [], metadata, ruleSet } = definition;
  return [
    textOf(definition),
    `type: ${typeOf(definition)}`,
    ...references.map(({ name, subject, version }) => `reference: ${name} is ${subject} version ${version}`),
    ...Object.entries({ metadata, ruleSet }).filter(([, value]) => value).map(([name, value]) => `${name}: ${JSON.stringify(value, null, 2)}`),
  ].join("\n").split("\n");
}

/**
 * @param {Definition} old
 * @param {Definition} now
 */
export function diffView(old, now) {
  const lines = diffLines(linesOf(old), linesOf(now));
  const isChange = (/** @type {import("./diff.js").Line} */ line) => line.mark !== " ";
  if (!lines.some(isChange)) return notice("empty", "No changes", "Both versions have the same schema.");
  const rows = [];
  let skipped = 0;
  const gap = (/** @type {string} */ text) => h("span", { class: "diff-gap" }, text);
  for (const [at, { mark, text }] of lines.entries()) {
    if (DIFF_LINES_MAX <= rows.length) {
      rows.push(gap(`${plural(lines.length - at, "more line")}; “pilgrimage schema diff” shows all`));
      break;
    }
    if (!lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(isChange)) {
      skipped += 1;
      continue;
    }
    if (0 < skipped) rows.push(gap(plural(skipped, "unchanged line")));
    skipped = 0;
    rows.push(h({ " ": "span", "-": "del", "+": "ins" }[mark], {}, `${mark} ${text}`));
  }
  if (0 < skipped) rows.push(gap(plural(skipped, "unchanged line")));
  return h("pre", { class: "code schema-text diff", tabindex: "0", "aria-label": "Changes" }, h("span", { class: "diff-lines" }, rows));
}

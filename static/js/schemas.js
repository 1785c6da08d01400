// The list of the schema registry's subjects.

import { linkSearch } from "./address.js";
import { json, listed } from "./api.js";
import { BASE_URL } from "./base.js";
import { button, failure, h, noneVisible, notice, pagedTable, poll, setText } from "./dom.js";
import { count, plural } from "./format.js";
import * as registry from "./schema_api.js";
import { registerDialog } from "./schema_form.js";
import { TYPES, typeOf } from "./schema_text.js";
import { isAdmin, mayAny } from "./session.js";
import { topicHref } from "./topics.js";

const POLL_INTERVAL_MS = 5000;
/** The details come with the text of every schema, so they are read less often than the names. */
const DETAILS_INTERVAL_MS = 60_000;

/** @typedef {{ type?: string, version?: number, topics: string[] }} Details */

/**
 * What the caller may see of each subject.
 * @param {AbortSignal} signal
 * @returns {Promise<Map<string, Details>>}
 */
async function detailsOf(signal) {
  /** @type {[{ body: registry.Version[] }, any]} */
  const [latest, { topics }] = await Promise.all([json("GET", "/schemas", { query: { latestOnly: true }, signal }), listed("topics", signal, { details: true })]);
  /** @type {Map<string, Details>} */
  const found = new Map(latest.body.map((one) => [one.subject, { type: TYPES[typeOf(one)], version: one.version, topics: [] }]));
  for (const { name, details } of topics) {
    for (const subject of new Set([details?.schema.key?.subject, details?.schema.value?.subject])) found.get(subject)?.topics.push(name);
  }
  return found;
}

/**
 * @param {HTMLElement} cell
 * @param {string[]} topics
 */
function paintTopics(cell, topics) {
  if (cell.textContent === topics.join(", ")) return;
  cell.replaceChildren(...topics.flatMap((topic) => [", ", h("a", { href: topicHref(topic) }, topic)]).slice(1));
}

/**
 * A link to the page of a subject.
 * @param {string} subject
 * @param {number} [version] By default the latest.
 */
export const subjectHref = (subject, version) => `#/schemas/${encodeURIComponent(subject)}${version === undefined ? "" : `/${version}`}`;

/**
 * Fills the page with the list of subjects.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export function schemas(root, signal) {
  const search = h("input", { type: "search", placeholder: "Search…", "aria-label": "Search subjects", autocomplete: "off", spellcheck: "false" });
  const summary = h("p", { class: "subtitle" }, "Loading");
  const errors = h("div", {});
  const body = h("div", {}, notice("loading", "Loading subjects"));
  const link = (/** @type {string} */ subject) => h("a", { class: "strong", href: subjectHref(subject) }, subject);
  /** @type {Map<string, Details>} */
  let details = new Map();
  let [detailed, detailedAt] = ["", -Infinity];
  const type = (/** @type {string} */ subject) => details.get(subject)?.type;
  const version = (/** @type {string} */ subject) => details.get(subject)?.version;
  const table = pagedTable("Subjects", [
    { label: "Subject", align: "main", sort: String, node: link },
    { label: "Type", sort: type, text: (/** @type {string} */ subject) => type(subject) ?? "?" },
    { label: "Version", align: "end", sort: version, text: (/** @type {string} */ subject) => String(version(subject) ?? "?") },
    {
      label: "Bound topics", align: "wrap anywhere",
      paint: (/** @type {HTMLElement} */ cell, /** @type {string} */ subject) => paintTopics(cell, details.get(subject)?.topics ?? []),
    },
  ], String);
  const nothing = isAdmin()
    ? notice("empty", "No schemas yet", `Register one here, or give a Confluent serializer ${BASE_URL} as its registry URL.`)
    : noneVisible("subject");
  const noMatch = notice("empty", "No subject matches the search");
  /** @type {string[] | null} */
  let subjects = null;

  function paint() {
    if (subjects === null) return;
    const wanted = search.value.trim().toLowerCase();
    const found = subjects.filter((subject) => subject.toLowerCase().includes(wanted));
    table.update(found);
    setText(summary, `${wanted === "" ? "" : `${count(found.length)} of `}${plural(subjects.length, "subject")}`);
    const shown = subjects.length === 0 ? nothing : found.length === 0 ? noMatch : table.element;
    if (body.firstChild !== shown) body.replaceChildren(shown);
  }

  const register = () => registerDialog(null, ({ subject, version }) => { location.hash = subjectHref(subject, version); });
  linkSearch(search);
  search.addEventListener("input", paint);
  root.append(
    h("div", { class: "page-head" },
      h("div", {}, h("h1", { tabindex: "-1" }, "Schemas"), summary),
      h("div", { class: "row" }, search, mayAny("write", "subject") && button("Register schema", { icon: "plus", kind: "primary", onclick: register }))),
    errors, body);
  poll(signal, POLL_INTERVAL_MS, async () => {
    try {
      subjects = await registry.subjects(signal);
      paint();
      const names = JSON.stringify(subjects);
      if (names !== detailed || DETAILS_INTERVAL_MS < performance.now() - detailedAt) {
        details = await detailsOf(signal);
        [detailed, detailedAt] = [names, performance.now()];
        paint();
      }
      errors.replaceChildren();
    } catch (error) {
      if (signal.aborted) return;
      errors.replaceChildren(failure("The subjects could not be read", error));
      if (subjects !== null) return;
      body.replaceChildren();
      setText(summary, "");
    }
  });
}

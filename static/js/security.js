// What the pages for users, API keys and ACLs share: tabs, a searchable list, and form parts.

import { linkSearch } from "./address.js";
import { button, denied, failure, h, notice, pagedTable, poll, setText } from "./dom.js";
import { count, plural, time } from "./format.js";
import { isAdmin, isAnonymous } from "./session.js";

const POLL_INTERVAL_MS = 5000;
const TABS = [["users", "Users"], ["api-keys", "API keys"], ["acls", "ACLs"]];

/** The built-in roles and what they grant. */
export const ROLES = {
  admin: "Everything, including users and nodes",
  operator: "Manage, read and write topics and groups",
  producer: "Write to all topics",
  consumer: "Read all topics, in any group or queue",
  viewer: "See settings and state, but no records",
};

/**
 * A column of `pagedTable`.
 * @template Row
 * @typedef {{ label: string, align?: string, text?: (row: Row) => string, node?: (row: Row) => unknown }} Column
 */

/**
 * @template Row
 * @typedef {object} Listing
 * @property {string} title The label of its tab.
 * @property {string} noun What one row is.
 * @property {() => Promise<Row[]>} list
 * @property {(row: Row) => string} key
 * @property {Column<Row>[]} columns Those that have a `text` are searched and sortable.
 * @property {[label: string, open: () => void]} create
 * @property {string} empty What rows are for; shown while there are none.
 */

/**
 * Fills the page with a list. Returns a function that reloads it.
 * @template Row
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {Listing<Row>} listing
 * @returns {() => Promise<void>}
 */
export function securityPage(root, signal, { title, noun, list, key, columns, create: [label, open], empty }) {
  const heading = h("h1", { tabindex: "-1" }, title);
  if (!isAdmin()) {
    root.append(h("div", { class: "page-head" }, heading), denied("Only users with the admin role can manage users, API keys and ACLs"));
    return async () => {};
  }
  const search = h("input", { type: "search", placeholder: "Search…", "aria-label": `Search ${noun}s`, autocomplete: "off", spellcheck: "false" });
  const summary = h("p", { class: "subtitle" }, "Loading");
  const errors = h("div", {});
  const body = h("div", { class: "security" }, notice("loading", `Loading ${noun}s`));
  const table = pagedTable(title, columns.map((column) => ({ ...column, sort: column.text })), key);
  const nothing = notice("empty", `No ${noun}s yet`, empty);
  const noMatch = notice("empty", `No ${noun} matches the search`);
  /** @type {Row[] | null} */
  let rows = null;
  let latest = 0;

  function paint() {
    if (rows === null) return;
    const wanted = search.value.trim().toLowerCase();
    const found = rows.filter((row) => columns.some(({ text }) => text?.(row).toLowerCase().includes(wanted)));
    table.update(found);
    setText(summary, `${wanted === "" ? "" : `${count(found.length)} of `}${plural(rows.length, noun)}`);
    const shown = rows.length === 0 ? nothing : found.length === 0 ? noMatch : table.element;
    if (body.firstChild !== shown) body.replaceChildren(shown);
  }

  async function load() {
    // A poll that started before a change must not overwrite the reload that follows it.
    const mine = ++latest;
    try {
      const listed = await list();
      if (mine !== latest) return;
      rows = listed;
      errors.replaceChildren();
      paint();
    } catch (error) {
      if (signal.aborted || mine !== latest) return;
      errors.replaceChildren(failure(`The ${noun}s could not be read`, error));
      if (rows !== null) return;
      body.replaceChildren();
      setText(summary, "");
    }
  }

  linkSearch(search);
  search.addEventListener("input", paint);
  root.append(
    h("div", { class: "page-head" },
      h("div", {}, heading, summary),
      h("div", { class: "row" }, search, button(label, { icon: "plus", kind: "primary", onclick: open }))),
    h("nav", { class: "tabs", "aria-label": "Security" }, TABS.map(([path, name]) =>
      h("a", { href: `#/${path}`, "aria-current": name === title ? "page" : undefined }, name))),
    errors, body);
  if (isAnonymous()) errors.before(notice("warning", "Authentication is off", "Users, API keys and ACLs take effect when the node is started with --auth."));
  poll(signal, POLL_INTERVAL_MS, load);
  return async () => {
    await load();
    // A deleted row takes the keyboard focus with it.
    if (document.activeElement === document.body) heading.focus({ preventScroll: true });
  };
}

/**
 * A timestamp to the minute, in the reader's time zone.
 * @param {string} timestamp RFC 3339.
 */
export const minute = (timestamp) => time(Date.parse(timestamp)).slice(0, 16);

/**
 * A text field that the browser neither completes nor corrects.
 * @param {string} name
 * @param {Record<string, unknown>} props
 * @returns {HTMLInputElement}
 */
export function textInput(name, props = {}) {
  return h("input", { type: "text", name, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...props });
}

/**
 * A group of checkboxes. `read()` returns the checked values.
 * @param {string} legend
 * @param {string} name
 * @param {Record<string, string>} options Each value with its explanation.
 * @param {string[]} checked
 */
export function checkboxes(legend, name, options, checked = []) {
  /** @type {HTMLInputElement[]} */
  const boxes = Object.keys(options).map((value) => h("input", { type: "checkbox", name, value, checked: checked.includes(value) }));
  return {
    element: h("fieldset", { class: "choices rights" }, h("legend", {}, legend), boxes.map((box) =>
      h("label", { class: "choice" }, box, h("span", { class: "strong" }, box.value), h("span", { class: "hint" }, options[box.value])))),
    first: boxes[0],
    read: () => boxes.filter((box) => box.checked).map((box) => box.value),
  };
}

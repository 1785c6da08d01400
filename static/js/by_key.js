// Finds the pending dead letters and the delayed messages of one key, in a queue or a subscription.

import { formDialog } from "./dialog.js";
import { button, failure, field, h, sentence, setText, table } from "./dom.js";
import { count, plural, shortTime } from "./format.js";
import { letterOf } from "./letters.js";
import { positionLink } from "./links.js";
import { valueCell } from "./record.js";
import { may } from "./session.js";
import { cancelDialog, changeLetters, deadLetters, delayedPage, pathOf } from "./single_messages.js";

/**
 * @typedef {import("./single_messages.js").Kind} Kind
 * @typedef {import("./single_messages.js").Delayed} Delayed
 * @typedef {import("./single_messages.js").Letter} Letter
 * @typedef {import("./single_messages.js").Stored} Stored
 * @typedef {{ id: string, position: import("./links.js").Position, state: string, record: Stored, actions: () => unknown[] }} Row
 * @typedef {{ topics: string[], letterTopics: string[], isEmpty: boolean, mayAlter: boolean }} State
 *   `letterTopics` are those that a user must be able to read to list the dead letters.
 */

/** Most dead letters, and most delayed messages, of one search. */
const SHOWN = 100;

/**
 * @param {string} path
 * @param {string} key
 * @param {AbortSignal} signal
 * @returns {Promise<{ letters: Letter[], warning: string | null }>} Newest first. The node warns if it left older letters out.
 */
async function lettersOf(path, key, signal) {
  const { records, warning } = await deadLetters(path, { key, limit: SHOWN }, signal);
  return { letters: records.map(letterOf), warning };
}

/**
 * @param {string} path
 * @param {string} key
 * @param {AbortSignal} signal
 */
async function delayedOf(path, key, signal) {
  /** @type {Delayed[]} */
  const found = [];
  /** @type {string | null | undefined} */
  let token;
  while (token !== null && found.length < SHOWN) {
    const page = await delayedPage(path, { key, limit: SHOWN - found.length, page_token: token }, signal);
    found.push(...page.found);
    token = page.token;
  }
  return found;
}

/**
 * A search form, whose results a user who may change the queue or subscription can redrive, discard or cancel.
 * @param {Kind} kind
 * @param {string} name
 * @param {AbortSignal} signal
 * @param {() => void} reload Loads the page's data again.
 */
export function keySearch(kind, name, signal, reload) {
  /** @type {State} */
  let known = { topics: [], letterTopics: [], isEmpty: true, mayAlter: false };
  let [running, searched] = [new AbortController(), ""];
  signal.addEventListener("abort", () => running.abort());
  const mayRead = (/** @type {string[]} */ topics) => topics.every((topic) => may("read", "topic", topic));

  const list = table("Messages of the key", [
    { label: "Message", align: "main", node: (/** @type {Row} */ row) => positionLink(row.position) },
    { label: "State", align: "wrap anywhere", text: (/** @type {Row} */ row) => row.state },
    { label: "Value", align: "wrap anywhere", node: (/** @type {Row} */ row) => valueCell(row.record) },
    { label: "Actions", align: "end", node: (/** @type {Row} */ row) => h("div", { class: "row" }, known.mayAlter && row.actions()) },
  ], (/** @type {Row} */ row) => row.id);
  const results = h("div", { class: "card flush scroll", hidden: true }, list.element);
  const [status, errors] = [h("p", { class: "hint", role: "status" }), h("div", {})];
  const input = h("input", { type: "text", name: "message-key", required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const form = h("form", { class: "filters" }, field("Key", input), button("Find", { type: "submit" }));
  form.addEventListener("submit", (/** @type {Event} */ event) => {
    event.preventDefault();
    search(input.value);
  });
  const element = h("section", { class: "section by-key", hidden: true }, h("h2", {}, "Find a dead letter or delayed message"), form, status, errors, results);

  function changed() {
    search(searched);
    reload();
  }

  /** @type {(letter: Letter) => Row} */
  function letterRow({ record, topic, partition, offset, reason }) {
    const place = `${topic}/${partition}:${offset}`;
    /** @type {(label: string, intro: string) => HTMLElement} */
    const action = (label, intro) => button(label, {
      kind: "quiet",
      "aria-label": `${label} ${place}`,
      onclick: () => formDialog({
        title: `${label} the dead letter of ${place}?`,
        intro,
        content: [],
        action: label,
        submit: () => changeLetters(kind, name, label.toLowerCase(), [record]).then(changed),
      }),
    });
    const actions = () => [
      known.topics.every((one) => may("write", "topic", one)) && action("Redrive", `${name} delivers the message again.`),
      action("Discard", "The letter is no longer listed, and cannot be redriven."),
    ];
    return { id: `letter ${record.partition}:${record.offset}`, position: { topic, partition, offset }, state: `Dead since ${shortTime(record.timestamp)}: ${reason}`, record, actions };
  }

  /** @type {(message: Delayed) => Row} */
  function delayedRow(message) {
    const { topic, due, record } = message;
    const place = `${topic}/${record.partition}:${record.offset}`;
    const actions = () => [button("Cancel", { kind: "quiet-danger", "aria-label": `Cancel ${place}`, onclick: () => cancelDialog(kind, name, message, changed) })];
    return { id: place, position: { ...record, topic }, state: `Due ${shortTime(due)}`, record, actions };
  }

  /** @param {string} key */
  async function search(key) {
    running.abort();
    [running, searched] = [new AbortController(), key];
    const { signal: own } = running;
    const path = pathOf(kind, name);
    errors.replaceChildren();
    results.hidden = true;
    setText(status, "Searching…");
    try {
      const [{ letters, warning }, delayed] = await Promise.all([
        mayRead(known.letterTopics) ? lettersOf(path, key, own) : { letters: [], warning: null },
        mayRead(known.topics) ? delayedOf(path, key, own) : [],
      ]);
      const rows = [...letters.map(letterRow), ...delayed.map(delayedRow)];
      list.update(rows);
      results.hidden = rows.length === 0;
      const found = rows.length === 0 && warning === null
        ? `No pending dead letter or delayed message has the key “${key}”.`
        : `Found ${plural(letters.length, "dead letter")} and ${plural(delayed.length, "delayed message")}.${warning === null ? "" : ` ${sentence(warning)}`}`;
      const isCut = SHOWN <= Math.max(letters.length, delayed.length);
      const isPartial = !mayRead([...known.letterTopics, ...known.topics]);
      setText(status, `${found}${isCut ? ` Only ${count(SHOWN)} of each kind are shown.` : ""}${isPartial ? " Topics that you may not read were not searched." : ""}`);
    } catch (error) {
      if (own.aborted) return;
      setText(status, "");
      errors.replaceChildren(failure("The search failed", error));
    }
  }

  /** @param {State} state */
  function update(state) {
    known = state;
    element.hidden = (state.isEmpty && searched === "") || !(mayRead(state.topics) || mayRead(state.letterTopics));
  }
  return { element, update };
}

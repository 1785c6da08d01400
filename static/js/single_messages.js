// Single messages of a queue or a subscription: the delayed ones, and chosen dead letters.

import { json, request } from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { button, failure, field, h, table, toast } from "./dom.js";
import { count, plural, shortTime } from "./format.js";
import { elements, members } from "./json.js";
import { positionLink } from "./links.js";
import { decode, tracedKey, valueCell } from "./record.js";
import { may } from "./session.js";

/**
 * @typedef {"queues" | "subscriptions"} Kind
 * @typedef {{ partition: number, offset: string, timestamp: number, key: string | null }} Stored
 * @typedef {{ topic: string, due: number, record: Stored }} Delayed
 * @typedef {{ record: Stored, topic: string, partition: string, offset: string, reason: string }} Letter
 */

const DELAYED_SHOWN = 25;
/** A page may be empty although there are more, and each reads the log. */
const PAGES = 4;
const DELAYED_POLL_MS = 10_000;

export const pathOf = (/** @type {Kind} */ kind, /** @type {string} */ name) => `/v1/${kind}/${encodeURIComponent(name)}`;
const idOf = (/** @type {Stored} */ { partition, offset }) => `${partition}:${offset}`;
const placeOf = (/** @type {Delayed} */ { topic, record }) => `${topic}/${idOf(record)}`;

/**
 * The newest dead letters, newest first. The node warns if it left older ones out of a search by key.
 * @param {string} path The route of the queue or subscription.
 * @param {{ limit: number, key?: string }} query
 * @param {AbortSignal} signal
 * @returns {Promise<{ records: Stored[], warning: string | null }>}
 */
export async function deadLetters(path, query, signal) {
  const response = await request("GET", `${path}/dead-letters`, { query, signal });
  const text = await response.text();
  // JSON.parse would round the numbers in their values.
  const body = members(text);
  const topic = JSON.parse(body.get("topic") ?? "null");
  const records = elements(body.get("records") ?? "[]").map((/** @type {string} */ raw) => /** @type {any} */ ({ ...decode(raw), topic })).reverse();
  return { records, warning: response.headers.get("Pilgrimage-Warning") };
}

/**
 * One page of delayed messages, and the token of the next; null after the last.
 * @param {string} path
 * @param {{ limit: number, page_token?: string | null, key?: string }} query
 * @param {AbortSignal} signal
 * @returns {Promise<{ found: Delayed[], token: string | null }>}
 */
export async function delayedPage(path, query, signal) {
  // JSON.parse would round the numbers in their values.
  const body = members(await (await request("GET", `${path}/delayed`, { query, signal })).text());
  const found = elements(body.get("messages") ?? "[]").map((/** @type {string} */ raw) => {
    const message = members(raw);
    return { topic: JSON.parse(message.get("topic")), due: Number(message.get("due")), record: /** @type {any} */ (decode(message.get("record"))) };
  });
  return { found, token: JSON.parse(body.get("next_page_token") ?? "null") };
}

/**
 * @param {string} path
 * @param {AbortSignal} signal
 */
async function firstDelayed(path, signal) {
  /** @type {Delayed[]} */
  const found = [];
  /** @type {string | null | undefined} */
  let token;
  for (let page = 0; page < PAGES && token !== null && found.length < DELAYED_SHOWN; page++) {
    const next = await delayedPage(path, { limit: DELAYED_SHOWN - found.length, page_token: token }, signal);
    found.push(...next.found);
    token = next.token;
  }
  return found;
}

/**
 * Asks whether to cancel a message, and cancels it.
 * @param {Kind} kind
 * @param {string} name
 * @param {Delayed} message
 * @param {() => void} done
 */
export function cancelDialog(kind, name, message, done) {
  const { topic, record } = message;
  formDialog({
    title: `Cancel message ${placeOf(message)}?`,
    intro: `${name} will not deliver it. The record stays in its topic, and other consumers still get it.`,
    content: [],
    action: "Cancel message",
    dismiss: "Keep message",
    kind: "danger",
    async submit() {
      await request("DELETE", `${pathOf(kind, name)}/messages/${encodeURIComponent(topic)}/${record.partition}/${record.offset}`);
      toast("Message cancelled.");
      done();
    },
  });
}

/**
 * Redrives or discards dead letters, and says how many.
 * @param {Kind} kind
 * @param {string} name
 * @param {string} action `redrive` or `discard`.
 * @param {Stored[]} records
 */
export async function changeLetters(kind, name, action, records) {
  const chosen = records.map((record) => `{"partition":${record.partition},"offset":${record.offset}}`);
  const { body } = await json("POST", `${pathOf(kind, name)}/dead-letters/${action}`, { body: `{"letters":[${chosen}]}` });
  toast(`${plural(body.redriven ?? body.discarded, "dead letter")} ${"redriven" in body ? "redriven" : "discarded"}.`);
}

/**
 * The first delayed messages, which a user who may change the queue or subscription can cancel.
 * @param {Kind} kind
 * @param {string} name
 * @param {AbortSignal} signal
 * @param {() => void} reload Loads the page's data again.
 */
export function delayedCard(kind, name, signal, reload) {
  let [total, readAt, mayCancel] = [0, -Infinity, false];
  const list = table("Delayed messages", [
    { label: "Message", align: "main", node: (/** @type {Delayed} */ { topic, record }) => positionLink({ ...record, topic }) },
    { label: "Due", text: (/** @type {Delayed} */ { due }) => shortTime(due) },
    { label: "Key", node: (/** @type {Delayed} */ { topic, record }) => tracedKey(record, topic) },
    { label: "Value", align: "wrap anywhere", node: (/** @type {Delayed} */ { record }) => valueCell(record) },
    { label: "Actions", align: "end", node: (/** @type {Delayed} */ message) => button("Cancel", /** @type {any} */ ({
      kind: "quiet-danger", "aria-label": `Cancel ${placeOf(message)}`, hidden: !mayCancel, onclick: () => cancel(message),
    })) },
  ], placeOf);
  const notes = h("div", {});
  const element = h("section", { class: "section delayed", hidden: true }, h("h2", {}, "Delayed messages"), h("div", { class: "card flush scroll" }, list.element), notes);

  /** @param {Delayed} message */
  function cancel(message) {
    cancelDialog(kind, name, message, () => {
      readAt = -Infinity;
      reload();
    });
  }

  /** @param {{ topics: string[], delayed: number, mayAlter: boolean }} state */
  async function update({ topics, delayed, mayAlter }) {
    mayCancel = mayAlter;
    element.hidden = delayed === 0 || !topics.every((topic) => may("read", "topic", topic));
    const now = performance.now();
    if (element.hidden || (delayed === total && now - readAt < DELAYED_POLL_MS)) return;
    [total, readAt] = [delayed, now];
    try {
      const found = await firstDelayed(pathOf(kind, name), signal);
      // A later read has started.
      if (readAt !== now) return;
      list.update(found);
      notes.replaceChildren(found.length < delayed ? h("p", { class: "hint" }, `The first ${count(found.length)} of ${count(delayed)}, by partition and offset.`) : "");
    } catch (error) {
      notes.replaceChildren(failure("The delayed messages could not be read", error));
    }
  }
  return { element, update };
}

/**
 * A button that asks which dead letters to redrive or discard. It shows once `update` has letters for a user who may
 * change the queue or subscription.
 * @param {Kind} kind
 * @param {string} name
 * @param {() => void} reload Loads the dead letters again.
 */
export function letterChooser(kind, name, reload) {
  /** @type {{ topics: string[], letters: Letter[] }} */
  let known = { topics: [], letters: [] };
  const element = button("Choose letters", /** @type {any} */ ({ hidden: true, onclick: choose }));

  function choose() {
    const boxes = known.letters.map((letter) => ({ letter, box: h("input", { type: "checkbox", name: idOf(letter.record) }) }));
    const mayRedrive = known.topics.every((topic) => may("write", "topic", topic));
    const action = h("select", { name: "action" }, mayRedrive && h("option", { value: "redrive" }, "Redrive"), h("option", { value: "discard" }, "Discard"));
    formDialog({
      title: `Dead letters of ${name}`,
      intro: "Redriven letters are delivered again. Discarded ones are no longer listed, and cannot be redriven.",
      content: [
        field("Action", action),
        ...boxes.map(({ letter: { topic, partition, offset, reason }, box }) => h("label", { class: "check" }, box, `${topic}/${partition}:${offset}, ${reason}`)),
      ],
      action: "Apply",
      async submit() {
        const chosen = boxes.filter(({ box }) => box.checked).map(({ letter }) => letter.record);
        if (chosen.length === 0) throw new FormError("Choose at least one dead letter.", boxes[0].box);
        await changeLetters(kind, name, action.value, chosen);
        reload();
      },
    });
  }

  /** @param {{ topics: string[], letters: Letter[], mayAlter: boolean }} state */
  function update(state) {
    known = state;
    element.hidden = !state.mayAlter || state.letters.length === 0;
  }
  return { element, update };
}

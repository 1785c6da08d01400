// The attempts of a push subscription: the latest ones, and on request those that the cluster keeps.

import { formDialog } from "./dialog.js";
import { button, failure, h, notice, setText, table, toast } from "./dom.js";
import { count, shortTime } from "./format.js";
import { positionLink } from "./links.js";
import { binaryKey, recordFacts } from "./record.js";
import { may } from "./session.js";
import * as api from "./subscription_api.js";
import { canResend, readTrace } from "./trace_api.js";

/** @typedef {import("./subscription_api.js").Attempt} Attempt */
/** @typedef {import("./subscription_api.js").Position} Position */

const PAGE = 50;

export const resultOf = (/** @type {Attempt} */ { error, status }) => error ?? `Accepted (${status})`;
const keyOf = (/** @type {Attempt} */ { key = "–", key_base64: binary }) => (binary === undefined ? key : binaryKey(binary));
const placeOf = (/** @type {Position} */ { topic = "(deleted)", partition, offset }) => `${topic}/${partition}:${offset}`;

/** @param {Attempt} attempt */
function messageOf(attempt) {
  const { topic, partition = 0, offset, records } = attempt;
  return h("span", {}, topic === undefined ? placeOf(attempt) : positionLink({ topic, partition, offset: String(offset) }), 1 < records && ` and ${count(records - 1)} more`);
}

/**
 * @param {string} name
 * @param {Position} position
 * @param {() => void} [done]
 */
export function resendDialog(name, position, done) {
  formDialog({
    title: `Send ${placeOf(position)} to ${name} again?`,
    intro: "The endpoint gets this record once more, with a new webhook-id unless the subscription has stable ids. The request is not retried.",
    content: [],
    action: "Send again",
    async submit() {
      const { error, status } = await api.resend(name, position);
      if (error !== undefined) throw new Error(error);
      toast(`The endpoint accepted the record: status ${status}.`);
      done?.();
    },
  });
}

/**
 * Shows an attempt's response and its record, which can be sent again once the subscription has finished it.
 * @param {string} name
 * @param {Attempt} attempt
 * @param {boolean} maySend
 * @param {AbortSignal} signal
 */
async function attemptDialog(name, attempt, maySend, signal) {
  const { topic, partition, offset, records } = attempt;
  const facts = { Response: resultOf(attempt), Duration: `${count(attempt.duration_ms)} ms`, "webhook-id": attempt.id };
  const payload = h("div", {});
  const dialog = formDialog({
    title: `Attempt ${count(attempt.attempt)}, at ${shortTime(attempt.timestamp)}`,
    content: [
      h("dl", { class: "facts" }, Object.entries(facts).map(([label, value]) => h("div", {}, h("dt", {}, label), h("dd", {}, value)))),
      h("p", { class: "hint" }, "The body of a response is never shown, so that a subscription cannot be used to read other servers."),
      payload,
    ],
    action: "Close",
    kind: "plain",
    cancel: false,
    async submit() {},
  });
  signal.addEventListener("abort", () => dialog.close());
  if (topic === undefined || !may("read", "topic", topic)) return;
  payload.append(notice("loading", "Loading the record"));
  try {
    const [traced] = (await readTrace(topic, { partition, offset, fold: true }, signal)).records;
    if (traced === undefined) {
      payload.replaceChildren(notice("empty", "The record is no longer stored"));
      return;
    }
    const isFinished = traced.consumers.some((one) => one.name === name && canResend(one));
    const resend = () => {
      dialog.close();
      resendDialog(name, attempt);
    };
    payload.replaceChildren(h("div", {},
      h("div", { class: "card-head wrap" },
        h("h3", {}, records === 1 ? "Record" : `The first of ${count(records)} records`), maySend && isFinished && button("Send again", { onclick: resend })),
      recordFacts(traced.record)));
  } catch (error) {
    payload.replaceChildren(failure("The record could not be read", error));
  }
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
export function attemptsCard(name, signal) {
  /** @type {Attempt[]} */
  let latest = [];
  /** @type {Attempt[]} */
  let kept = [];
  /** @type {string | undefined} */
  let token;
  let [maySend, searches] = [false, 0];
  const list = table("Attempts, newest first", [
    { label: "Time", text: (/** @type {Attempt} */ one) => shortTime(one.timestamp) },
    { label: "Message", align: "wrap", node: messageOf },
    { label: "Key", align: "wrap anywhere", text: keyOf },
    { label: "Attempt", align: "end", text: (/** @type {Attempt} */ one) => count(one.attempt) },
    { label: "Duration", align: "end", text: (/** @type {Attempt} */ one) => `${count(one.duration_ms)} ms` },
    {
      label: "Result", align: "main anywhere", text: resultOf,
      paint: (/** @type {HTMLElement} */ cell, /** @type {Attempt} */ one) => cell.classList.toggle("failed", one.error !== undefined),
    },
    {
      label: "Action", align: "end",
      node: (/** @type {Attempt} */ one) => button("Open", {
        "aria-label": `Open attempt ${one.attempt} of ${placeOf(one)}`, onclick: () => attemptDialog(name, one, maySend, signal),
      }),
    },
  ], (/** @type {Attempt} */ one) => `${one.id} ${one.attempt} ${one.timestamp}`);
  const choices = { latest: "Latest on this node", all: "History", failed: "History of failures" };
  const choice = h("select", { name: "attempts", "aria-label": "Which attempts to show", onchange: () => search(undefined) },
    Object.entries(choices).map(([value, label]) => h("option", { value }, label)));
  const card = h("div", { class: "card flush scroll attempts" }, list.element);
  const noneYet = notice("empty", "No attempts yet", "The history also has those from before a restart or a failover.");
  const remark = h("p", { "aria-live": "polite" });
  const errors = h("div", {});
  const older = button("Show older", { hidden: true, onclick: () => search(token) });

  function paint() {
    const isLive = choice.value === "latest";
    const shown = isLive ? latest : kept;
    list.update(shown);
    card.hidden = shown.length === 0;
    noneYet.hidden = !isLive || shown.length !== 0;
    older.hidden = token === undefined;
  }

  /**
   * A search may read the whole history, so it runs only on request.
   * @param {string | undefined} from
   */
  async function search(from) {
    const own = ++searches;
    if (from === undefined) kept = [];
    token = undefined;
    errors.replaceChildren();
    setText(remark, "");
    paint();
    if (choice.value === "latest") return;
    try {
      const page = await api.attempts(name, { limit: PAGE, failed: choice.value === "failed" ? "true" : undefined, page_token: from }, signal);
      if (own !== searches) return;
      [kept, token] = [[...kept, ...page.attempts], page.next_page_token];
      if (token === undefined && page.kept_from !== undefined) setText(remark, `Attempts before ${shortTime(page.kept_from)} may be missing.`);
      else if (kept.length === 0) setText(remark, "The history has no such attempts.");
      paint();
    } catch (error) {
      if (own === searches) errors.replaceChildren(failure("The attempts could not be read", error));
    }
  }

  return {
    element: h("section", { class: "section" }, h("div", { class: "card-head wrap" }, h("h2", {}, "Attempts"), choice), errors, card, noneYet, remark, older),
    /**
     * @param {Attempt[]} attempts
     * @param {boolean} mayResend
     */
    update(attempts, mayResend) {
      [latest, maySend] = [attempts, mayResend];
      paint();
    },
  };
}

// A topic's Trace tab: the records of one key or position, and what each group, queue and subscription has done with them.

import { param, setParams } from "./address.js";
import { button, denied, failure, field, h, notice, pagedTable, sentence, setText, stateDot } from "./dom.js";
import { limitLabel } from "./fairness.js";
import { count, plural, shortTime, time } from "./format.js";
import { groupId } from "./group_id.js";
import { jobHref, mayOpenJobs } from "./links.js";
import { recordLine } from "./record.js";
import { may } from "./session.js";
import { messageState } from "./states.js";
import { resendDialog } from "./subscription_attempts.js";
import { canResend, readTrace } from "./trace_api.js";

/**
 * @typedef {import("./trace_api.js").Attempt} Attempt
 * @typedef {import("./trace_api.js").Consumer} Consumer
 * @typedef {import("./trace_api.js").Unsearched} Unsearched
 * @typedef {import("./trace_api.js").Search} Search
 */

/** @type {Record<string, string>} */
const KINDS = { group: "Consumer group", queue: "Queue", subscription: "Subscription" };
/** The most partitions for which a search can be continued with a button. */
const CONTINUATIONS = 5;

/** @param {Consumer} consumer */
function stateOf({ state, limit }) {
  const dot = stateDot(() => (limit === undefined ? messageState(state) : { state: "degraded", text: `Held back: ${limitLabel(limit).toLowerCase()}` }));
  dot.set(null);
  return dot.element;
}

/** @param {Attempt} attempt */
function attemptLine({ timestamp, attempt, duration_ms: ms, status, error }) {
  return h("li", { class: error === undefined ? undefined : "failed" },
    `${shortTime(timestamp)}, attempt ${count(attempt)}, ${count(ms)} ms: ${error ?? `status ${status}`}`);
}

/** @param {Consumer} consumer */
function detailsOf({ due, deliveries, detail, attempts = [] }) {
  const parts = [detail, deliveries && plural(deliveries, "delivery", "deliveries"), due && `due ${shortTime(due)}`];
  return h("div", {}, parts.filter(Boolean).join("; "),
    attempts.length !== 0 && h("ol", { class: "trace-attempts", "aria-label": "Attempts, oldest first" }, attempts.map(attemptLine)));
}

/**
 * One step of the timeline: a record and its consumers.
 * @param {string} topic
 * @param {import("./trace_api.js").Traced} traced
 * @param {() => void} reload Runs the trace again.
 */
function step(topic, { record, consumers, excluded }, reload) {
  const place = `${topic}/${record.partition}:${record.offset}`;
  const link = (/** @type {Consumer} */ { kind, name }) => h("a", { href: `#/${kind}s/${encodeURIComponent(name)}` }, kind === "group" ? groupId(name) : name);
  const mayResend = (/** @type {Consumer} */ one) => canResend(one) && (may("read", "group", one.name) || may("alter", "group", one.name));
  const resend = (/** @type {Consumer} */ one) => mayResend(one)
    && button("Send again", { "aria-label": `Send again: ${place} to ${one.name}`, onclick: () => resendDialog(one.name, record, reload) });
  const hasJob = (/** @type {Consumer} */ { kind, name, state }) => kind === "queue" && state !== "excluded" && mayOpenJobs(name, topic);
  const id = `${topic}:${record.partition}:${record.offset}:${record.timestamp}`;
  const action = (/** @type {Consumer} */ one) => (hasJob(one) ? h("a", { href: jobHref(one.name, id), "aria-label": `Open job: ${place} in ${one.name}` }, "Open job") : resend(one));
  const list = pagedTable(`Consumers of ${place}`, [
    { label: "Consumer", align: "main", node: link },
    { label: "Type", text: (/** @type {Consumer} */ { kind }) => KINDS[kind] ?? kind },
    { label: "State", node: stateOf },
    { label: "Details", align: "wrap anywhere", node: detailsOf },
    ...(consumers.some((one) => mayResend(one) || hasJob(one)) ? [{ label: "Action", align: "end", node: action }] : []),
  ], (/** @type {Consumer} */ { kind, name }) => `${kind} ${name}`);
  // Among a thousand filtered subscriptions, the few that want the record must be on the first page.
  const isBystander = (/** @type {Consumer} */ { state }) => Number(state === "excluded" || state === "skipped");
  list.update(consumers.sort((a, b) => isBystander(a) - isBystander(b)));
  return h("li", {},
    h("h2", {}, `${time(record.timestamp)}: ${place}`),
    h("div", { class: "card flush" }, h("ol", { class: "records", "aria-label": place }, recordLine(record))),
    consumers.length !== 0 && list.element,
    excluded !== 0 && h("p", { class: "hint folded" }, `${plural(excluded, "subscription excludes", "subscriptions exclude")} this record.`),
    consumers.length + excluded === 0 && h("p", { class: "hint" }, "No consumer that you may see reads this topic."));
}

/**
 * @param {number} records
 * @param {Search} search
 * @param {Unsearched | undefined} within
 */
function summary(records, { since, unsearched }, within) {
  const where = within === undefined ? "" : ` in partition ${within.partition}${within.before === undefined ? "" : ` below offset ${count(within.before)}`}`;
  const back = since === undefined ? "" : `, back to ${time(since)}`;
  const extent = unsearched.length === 0 ? `The search reached the oldest stored record${back}.`
    : `The search covered only a part${back}: older records may be in ${plural(unsearched.length, "partition")}.`;
  return `Found ${plural(records, "record")}${where}. ${extent}`;
}

/**
 * Fills the Trace tab. The key or position is part of the address, so a trace can be linked.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {string} topic
 */
export function traceTab(root, signal, topic) {
  if (!may("read", "topic", topic)) {
    root.append(denied(`a trace needs the read permission on topic ${topic}`));
    return;
  }
  let running = new AbortController();
  signal.addEventListener("abort", () => running.abort());
  const input = h("input", { type: "text", name: "trace-key", required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false", value: param("key") ?? "" });
  const form = h("form", { class: "filters", role: "search", "aria-label": "Trace by key" }, field("Key", input), button("Trace", { type: "submit", kind: "primary" }));
  const position = h("input", { type: "text", name: "trace-position", required: true, autocomplete: "off", pattern: "[0-9]+:[0-9]+", placeholder: "0:42", value: param("position") ?? "" });
  const positionForm = h("form", { class: "filters", role: "search", "aria-label": "Trace by position" },
    field("Or partition:offset", position), button("Trace record", { type: "submit" }));
  const status = h("p", { class: "hint", role: "status" }, "Enter a key or a position to see its records, and their state in every group, queue and subscription.");
  const results = h("div", {});
  let reload = () => {};
  const all = h("input", { type: "checkbox", name: "trace-all", checked: param("all") === "true", onchange: () => reload() });
  const unfold = h("label", { class: "check" }, all, "List the subscriptions that exclude a record");
  root.append(h("section", { class: "trace" }, form, positionForm, unfold, status, results));

  /**
   * @param {{ key: string } | { position: string }} target
   * @param {Unsearched} [within]
   */
  async function trace(target, within) {
    running.abort();
    running = new AbortController();
    const { signal: own } = running;
    const shown = { key: "", position: "", ...target };
    reload = () => trace(target, within);
    setParams({ ...shown, all: all.checked ? "true" : "" });
    [input.value, position.value] = [shown.key, shown.position];
    const [partition, offset] = shown.position.split(":");
    const query = { ...("key" in target ? { ...target, ...within } : { partition, offset }), fold: !all.checked };
    setText(status, "Searching…");
    results.replaceChildren();
    try {
      const { records, search, warnings } = await readTrace(topic, query, own);
      const further = search.unsearched.slice(0, CONTINUATIONS).map((rest) => button(`Search further back in partition ${rest.partition}`, { onclick: () => trace(target, rest) }));
      const extent = "key" in target ? summary(records.length, search, within) : `Found ${plural(records.length, "record")} at ${target.position}.`;
      setText(status, search.attempts_since === undefined ? extent : `${extent} Attempts before ${time(search.attempts_since)} may be missing.`);
      results.replaceChildren(
        ...warnings.map((text) => notice("warning", "The trace is incomplete", sentence(text))),
        h("div", { class: "row" }, further),
        h("ol", { class: "timeline", "aria-label": "Records, oldest first" }, records.map((one) => step(topic, one, reload))));
    } catch (error) {
      if (own.aborted) return;
      setText(status, "");
      results.replaceChildren(failure("The trace failed", error));
    }
  }

  form.addEventListener("submit", (/** @type {Event} */ event) => {
    event.preventDefault();
    trace({ key: input.value });
  });
  positionForm.addEventListener("submit", (/** @type {Event} */ event) => {
    event.preventDefault();
    trace({ position: position.value });
  });
  // The field would drop the line breaks of a linked key.
  const linked = param("key");
  if (linked) trace({ key: linked });
  else if (position.value !== "") trace({ position: position.value });
}

// A push subscription's settings as a list, and the dialogs that create one, change it, replay it and rotate its secret.

import { objectPath, put, request } from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { button, copyText, field, h, notice, toast } from "./dom.js";
import { FAIRNESS_FIELDS, fairnessFacts } from "./fairness.js";
import { count, exactSpan, spanText } from "./format.js";
import { editDialog, previewDialog } from "./preview.js";
import { minute, textInput } from "./security.js";
import { facts, readCount, settingsForm } from "./settings.js";
import * as api from "./subscription_api.js";
import { timeField } from "./time_field.js";

/** @typedef {import("./subscription_api.js").Subscription} Subscription */

/** @param {string} name */
export const subscriptionHref = (name) => `#/subscriptions/${encodeURIComponent(name)}`;

/** @param {Subscription} subscription */
export const endpointOf = ({ url, redacted }) => (redacted ? `${url} (path hidden)` : url);

const limitText = (/** @type {number | undefined} */ ms) => (ms === undefined ? "never" : exactSpan(ms));
const readList = (/** @type {string} */ text) => text.split(",").map((item) => item.trim()).filter((item) => item !== "");
const EVENT_TYPE_FROM = "header:event-type";
const NUMBER = { read: readCount, write: String, mode: "numeric" };
const DURATION = { read: spanText, write: exactSpan };
const LIMIT = { read: (/** @type {string} */ text) => (/^never$/i.test(text) ? text : spanText(text)), write: limitText };

/** @type {any[]} Fields of `settingsForm`. */
const FIELDS = [
  {
    name: "topics", label: "Topics", initial: "orders, payments", hint: "Missing topics are created.",
    read: (/** @type {string} */ text) => text.split(/[\s,]+/).filter((name) => name !== ""),
    write: (/** @type {string[]} */ topics) => topics.join(", "),
  },
  { name: "concurrency", label: "Concurrency", default: "16", hint: "Maximum requests in flight.", ...NUMBER },
  { name: "rate_limit", label: "Rate limit", default: "0", hint: "Requests per second; 0 sets no limit.", ...NUMBER, advanced: true },
  ...FAIRNESS_FIELDS,
  { name: "batch", label: "Records per request", default: "1", hint: "With more than 1, every body is a JSON batch.", ...NUMBER, advanced: true },
  { name: "timeout", label: "Timeout", default: "30 s", hint: "How long the endpoint has to respond.", ...DURATION, advanced: true },
  { name: "max_deliveries", label: "Maximum deliveries", default: "10", hint: "After this many failed deliveries, a record is dead-lettered.", ...NUMBER, advanced: true },
  {
    name: "give_up_after", label: "Give up after", default: "never", advanced: true,
    hint: "A record that is undelivered this long after it was due is dead-lettered, also during an outage. Such as 1 d, or “never”.",
    ...LIMIT,
  },
  { name: "pause_after", label: "Pause after", default: "never", hint: "The subscription pauses when its endpoint has been down for this long. Such as 3 d, or “never”.", ...LIMIT, advanced: true },
  {
    name: "stable_ids", label: "Stable ids", initial: "Default (yes)", options: { true: "Yes", false: "No" }, advanced: true,
    hint: "A record keeps its webhook-id when it is replayed, resent or redriven, so the endpoint can skip it.",
    read: (/** @type {string} */ text) => text === "true",
    write: (/** @type {boolean | undefined} */ isOn) => String(isOn ?? false),
  },
  { name: "backoff", label: "Retry backoff", default: "1 s", hint: "Doubles with each failed delivery.", ...DURATION, advanced: true },
  { name: "max_backoff", label: "Maximum backoff", default: "10 m", hint: "The upper limit of the retry backoff.", ...DURATION, advanced: true },
];
const SECRET_FIELD = { name: "secret", label: "Signing secret", initial: "generated", hint: "To use one that the endpoint already has, enter it with its whsec_ prefix." };
const START_FIELD = {
  name: "start", label: "Start from", initial: "Not chosen", options: { latest: "New records only", earliest: "The oldest record" },
  hint: "Choose this if a topic that you add has records.", write: () => "",
};
const CREATION_FIELDS = [
  SECRET_FIELD,
  START_FIELD,
  { name: "latest_per_key", label: "Records per key", initial: "Every record", options: { true: "Latest only" }, hint: "With “Latest only”, a newer record replaces an undelivered one, and a tombstone cancels it.", read: (/** @type {string} */ text) => text === "true" },
  { name: "key_ordered", label: "Ordering", initial: "Unordered", options: { true: "FIFO per key" }, read: (/** @type {string} */ text) => text === "true" },
];

/**
 * A filter's conditions, each written like the query parameter of a read.
 * @param {import("./subscription_api.js").Filter} filter
 */
const conditions = (filter) => Object.entries(filter).flatMap(([kind, values]) => [values].flat().map((value) => `${kind}=${value}`));

/** @param {Subscription} one */
export function settingsList(one) {
  const overlap = one.previous_secret_expires_at;
  return facts([
    ["Endpoint", endpointOf(one), "url"],
    ["Topics", one.topics.join(", "), "topics"],
    ["Event types", one.event_types?.join(", ") || (one.redacted ? "Hidden" : "All"), "event_types"],
    ...(one.event_types?.length ? [["Event type from", one.event_type_from ?? EVENT_TYPE_FROM, "event_type_from"]] : []),
    ["Filter", one.redacted ? "Hidden" : conditions(one.filter).join(", ") || "None", "filter"],
    ["Records per key", one.latest_per_key ? "Latest only" : "Every record", "latest_per_key"],
    ["Ordering", one.key_ordered ? "FIFO per key" : "Unordered", "key_ordered"],
    ["Concurrency", count(one.concurrency), "concurrency"],
    ["Rate limit", one.rate_limit === 0 ? "None" : `${count(one.rate_limit)} requests/s`, "rate_limit"],
    ...fairnessFacts(one),
    ["Records per request", count(one.batch), "batch"],
    ["Timeout", exactSpan(one.timeout_ms), "timeout"],
    ["Maximum deliveries", count(one.max_deliveries), "max_deliveries"],
    ["Give up after", limitText(one.give_up_after_ms), "give_up_after"],
    ["Pause after", limitText(one.pause_after_ms), "pause_after"],
    ["Stable ids", one.stable_ids ? "Yes" : "No", "stable_ids"],
    ["Retry backoff", `${exactSpan(one.backoff_ms)}, doubled up to ${exactSpan(one.max_backoff_ms)}`, "backoff, max_backoff"],
    ["Extra headers", one.header_count === 0 ? "None" : `${count(one.header_count)}, never shown`, "headers"],
    ["Dead-letter topic", one.dead_letter, "dead_letter"],
    ["Owner", one.owner ?? "None", "owner"],
    ...(overlap === undefined ? [] : [["Previous secret", `Also signs until ${minute(overlap)}`, "previous_secret_expires_at"]]),
  ]);
}

/** @param {HTMLTextAreaElement} area */
const linesOf = (area) => area.value.split("\n").map((line) => line.trim()).filter((line) => line !== "");

/** @param {HTMLTextAreaElement} area */
function readFilter(area) {
  /** @type {import("./subscription_api.js").Filter} */
  const filter = {};
  for (const line of linesOf(area)) {
    const [, kind, value] = /^(\w+)=(.*)$/.exec(line) ?? [];
    if (kind === "header" || kind === "json" || kind === "any_header" || kind === "any_json") (filter[kind] ??= []).push(value);
    else if (kind !== "key" && kind !== "text") throw new FormError(`Filter: “${line}” does not start with key=, header=, json=, text=, any_header= or any_json=.`, area);
    else if (kind in filter) throw new FormError(`Filter: there can be only one ${kind}= condition.`, area);
    else filter[kind] = value;
  }
  return filter;
}

/** @param {HTMLTextAreaElement} area */
function readHeaders(area) {
  const headers = new Map();
  for (const line of linesOf(area).filter((text) => text !== "(none)" && text !== "{}")) {
    const [, name, value] = /^([^:\s]+)\s*:\s*(.*)$/.exec(line) ?? [];
    if (name === undefined) throw new FormError("Extra headers: write each as NAME: VALUE.", area);
    if (headers.has(name.toLowerCase())) throw new FormError(`Extra headers: ${name} is given twice.`, area);
    headers.set(name.toLowerCase(), value);
  }
  return Object.fromEntries(headers);
}

/**
 * The form for a new subscription, or for `current`. `read()` returns what was entered or changed.
 * @param {Subscription | null} current
 */
function subscriptionForm(current) {
  // The node returns the URL without its credentials and query, so it is never sent back.
  const url = textInput("url", { inputmode: "url", placeholder: current?.url ?? "https://example.com/hooks/orders" });
  const area = (/** @type {object} */ props) => h("textarea", { rows: 2, spellcheck: "false", autocapitalize: "off", autocomplete: "off", ...props });
  const filter = area({ name: "filter", value: conditions(current?.filter ?? {}).join("\n"), placeholder: 'json=/city:"Bern"' });
  const savedFilter = filter.value;
  const types = textInput("event_types", { value: current?.event_types?.join(", "), placeholder: "all" });
  const typeFrom = textInput("event_type_from", { value: current?.event_type_from, placeholder: EVENT_TYPE_FROM });
  const [savedTypes, savedTypeFrom] = [types.value, typeFrom.value];
  const headers = area({ name: "headers", placeholder: "Authorization: Bearer …" });
  const settings = current
    ? settingsForm({ ...current, timeout: current.timeout_ms, backoff: current.backoff_ms, max_backoff: current.max_backoff_ms, give_up_after: current.give_up_after_ms, pause_after: current.pause_after_ms }, [...FIELDS, START_FIELD])
    : settingsForm(null, [...FIELDS, ...CREATION_FIELDS]);
  const headersHint = current?.header_count
    ? "Leave this empty to keep the stored ones, or enter “(none)” to remove them. With a new URL, enter them again: they are never sent to another endpoint."
    : "They are never shown again.";
  const headersField = field("Extra headers", headers, `One per line. ${headersHint}`);
  settings.element.querySelector("details .fields").append(
    field("Event type from", typeFrom, "Where a record has its type: header:NAME, or a JSON pointer such as /type."),
    field("Filter", filter, "One condition per line: key=KEY, header=NAME:VALUE, json=/POINTER:JSON or text=TEXT. Of the lines with any_header= or any_json=, one each must match."),
    headersField);
  const hiddenParts = notice("plain", "The URL has hidden parts",
    "It has a user name, a password or a query, which is never shown. A URL that you enter replaces all of it, so include those.");
  hiddenParts.hidden = true;
  // A user who may not compare it gets the warning too.
  if (current) api.hasUrl(current.name, current.url).catch(() => false).then((isWhole) => { hiddenParts.hidden = isWhole; });
  return {
    url,
    elements: [
      field("Endpoint URL", url, current ? "Leave this empty to keep it. Entering a URL makes you the owner." : "Each record is sent to it as a signed POST."),
      hiddenParts,
      // Stored headers belong to the URL, so their field moves up to it.
      Boolean(current?.header_count) && headersField,
      field("Event types", types, "Such as invoice.paid, invoice.failed. Leave this empty for all types. A record must also pass the filter."),
      settings.element,
    ],
    read() {
      const patch = /** @type {Record<string, unknown>} */ (settings.read());
      if (url.value.trim() !== "") patch.url = url.value.trim();
      if (types.value !== savedTypes) patch.event_types = readList(types.value);
      if (typeFrom.value !== savedTypeFrom) patch.event_type_from = typeFrom.value.trim() || EVENT_TYPE_FROM;
      if (filter.value !== savedFilter) patch.filter = readFilter(filter);
      if (headers.value.trim() !== "") patch.headers = readHeaders(headers);
      return patch;
    },
  };
}

/**
 * Shows a new secret. It leaves the page with the dialog.
 * @param {Subscription} subscription
 */
function secretDialog({ name, secret }) {
  const copy = button("Copy", { icon: "copy", onclick: () => copyText(secret).then((done) => { if (done) copy.lastChild.textContent = "Copied"; }) });
  formDialog({
    title: `Signing secret of ${name}`,
    intro: "Copy the secret now: it is shown only once. The endpoint verifies deliveries with it, using a Standard Webhooks library.",
    content: h("div", { class: "secret" }, h("pre", { class: "code", tabindex: "0", "aria-label": "Signing secret" }, secret), copy),
    action: "Done",
    cancel: false,
    async submit() {},
  });
  copy.focus();
}

/** Creates a subscription, opens its page and shows its generated secret. */
export function createDialog() {
  const name = textInput("subscription", { required: true, maxlength: 128, placeholder: "billing" });
  const form = subscriptionForm(null);
  const dialog = formDialog({
    title: "Create a subscription",
    content: [field("Name", name, "Letters, digits, “.”, “_” and “-”."), ...form.elements],
    action: "Create subscription",
    async submit() {
      const chosen = name.value.trim();
      if (chosen === "") throw new FormError("Give the subscription a name.", name);
      const patch = form.read();
      if (patch.url === undefined) throw new FormError("Enter the endpoint's URL.", form.url);
      if (patch.topics === undefined) throw new FormError("Enter at least one topic.", dialog.querySelector("[name=topics]"));
      const created = await put({ kind: "subscription", name: chosen, isNew: true, settings: patch });
      dialog.close();
      location.hash = subscriptionHref(chosen);
      if (patch.secret === undefined) secretDialog(created);
    },
  });
  name.focus();
}

/**
 * @param {Subscription} subscription
 * @param {() => void} done
 */
export function settingsDialog(subscription, done) {
  const form = subscriptionForm(subscription);
  editDialog({ kind: "subscription", name: subscription.name, content: form.elements, read: form.read, done });
}

/**
 * @param {string} name
 * @param {() => void} done
 */
export function rotateDialog(name, done) {
  const form = settingsForm(null, /** @type {any[]} */ ([
    { name: "overlap", label: "Overlap", default: "24 h", hint: "Enter 0 s if a secret has leaked. That also ends earlier overlaps.", read: spanText },
    SECRET_FIELD,
  ]));
  const dialog = formDialog({
    title: `Rotate the secret of ${name}?`,
    intro: "During the overlap, deliveries are signed with both the current and the new secret. Give the endpoint the new one before it ends.",
    content: form.element,
    action: "Rotate secret",
    async submit() {
      /** @type {{ overlap?: string, secret?: string }} */
      const wanted = form.read();
      const rotated = await api.rotateSecret(name, wanted);
      dialog.close();
      if (wanted.secret === undefined) secretDialog(rotated);
      else toast("Secret rotated.");
      done();
    },
  });
}

/**
 * @param {string} name
 * @param {() => void} done
 */
export function replayDialog(name, done) {
  const since = timeField("Since", "since");
  previewDialog({
    title: `Replay ${name}?`,
    intro: "Each record gets a new webhook-id, unless the subscription has stable ids.",
    content: [since.element, h("p", { class: "hint" }, "Such as -1h, 2027-01-04 14:00, 2027-01-04 14:00 UTC or earliest.")],
    action: "Replay",
    isIntended: true,
    step: () => ({ action: "replay", kind: "subscription", name, settings: { since: since.read() } }),
    async send(query, { settings }) {
      await request("POST", `${objectPath("subscription", name)}/replay`, { query, body: JSON.stringify(settings) });
      toast("The records are queued again.");
      done();
    },
  });
  since.control.select();
}

// A push subscription's settings as a list, and the dialogs that create one, change it, replay it and rotate its secret.

import { FormError, formDialog } from "./dialog.js";
import { button, copyText, field, h, toast } from "./dom.js";
import { FAIRNESS_FIELDS, fairnessFacts } from "./fairness.js";
import { count, exactSpan, parseSpan } from "./format.js";
import { settingsPreview } from "./preview.js";
import { minute, textInput } from "./security.js";
import { facts, readCount, settingsForm } from "./settings.js";
import * as api from "./subscription_api.js";

/** @typedef {import("./subscription_api.js").Subscription} Subscription */

/** @param {string} name */
export const subscriptionHref = (name) => `#/subscriptions/${encodeURIComponent(name)}`;

/** @param {Subscription} subscription */
export const endpointOf = ({ url, redacted }) => (redacted ? `${url} (path hidden)` : url);

const readDuration = (/** @type {string} */ text) => `${parseSpan(text)}ms`;
const limitText = (/** @type {number | undefined} */ ms) => (ms === undefined ? "never" : exactSpan(ms));
const readList = (/** @type {string} */ text) => text.split(",").map((item) => item.trim()).filter((item) => item !== "");
const EVENT_TYPE_FROM = "header:event-type";
const NUMBER = { read: readCount, write: String, mode: "numeric" };
const DURATION = { read: readDuration, write: exactSpan };
const LIMIT = { read: (/** @type {string} */ text) => (/^never$/i.test(text) ? text : readDuration(text)), write: limitText };

/** @type {any[]} Fields of `settingsForm`. */
const FIELDS = [
  {
    name: "topics", label: "Topics", unset: "orders, payments", hint: "Missing topics are created.",
    read: (/** @type {string} */ text) => text.split(/[\s,]+/).filter((name) => name !== ""),
    write: (/** @type {string[]} */ topics) => topics.join(", "),
  },
  { name: "concurrency", label: "Concurrency", unset: "16", hint: "Maximum requests in flight.", ...NUMBER },
  { name: "rate_limit", label: "Rate limit", unset: "0", hint: "Requests per second; 0 sets no limit.", ...NUMBER, advanced: true },
  ...FAIRNESS_FIELDS,
  { name: "batch", label: "Records per request", unset: "1", hint: "With more than 1, every body is a JSON batch.", ...NUMBER, advanced: true },
  { name: "timeout", label: "Timeout", unset: "30 s", hint: "How long the endpoint has to respond.", ...DURATION, advanced: true },
  { name: "max_deliveries", label: "Maximum deliveries", unset: "10", hint: "After this many failed deliveries, a record is dead-lettered.", ...NUMBER, advanced: true },
  {
    name: "give_up_after", label: "Give up after", unset: "never", advanced: true,
    hint: "A record that is undelivered this long after it was due is dead-lettered, also during an outage. Such as 1 d, or “never”.",
    ...LIMIT,
  },
  { name: "pause_after", label: "Pause after", unset: "never", hint: "The subscription pauses when its endpoint has been down for this long. Such as 3 d, or “never”.", ...LIMIT, advanced: true },
  {
    name: "stable_ids", label: "Stable ids", unset: "Default (yes)", options: { true: "Yes", false: "No" }, advanced: true,
    hint: "A record keeps its webhook-id when it is replayed, resent or redriven, so the endpoint can skip it.",
    read: (/** @type {string} */ text) => text === "true",
    write: (/** @type {boolean | undefined} */ isOn) => String(isOn ?? false),
  },
  { name: "backoff", label: "Retry backoff", unset: "1 s", hint: "Doubles with each failed delivery.", ...DURATION, advanced: true },
  { name: "max_backoff", label: "Maximum backoff", unset: "10 m", hint: "The upper limit of the retry backoff.", ...DURATION, advanced: true },
];
const SECRET_FIELD = { name: "secret", label: "Signing secret", unset: "generated", hint: "To use one that the endpoint already has, enter it with its whsec_ prefix." };
const START_FIELD = {
  name: "start", label: "Start from", unset: "Not chosen", options: { latest: "New records only", earliest: "The oldest record" },
  hint: "Choose this if a topic that you add has records.", write: () => "",
};
const CREATION_FIELDS = [
  SECRET_FIELD,
  START_FIELD,
  { name: "latest_per_key", label: "Records per key", unset: "Every record", options: { true: "Latest only" }, hint: "With “Latest only”, a newer record replaces an undelivered one, and a tombstone cancels it.", read: (/** @type {string} */ text) => text === "true" },
  { name: "key_ordered", label: "Ordering", unset: "Unordered", options: { true: "FIFO per key" }, read: (/** @type {string} */ text) => text === "true" },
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
  for (const line of linesOf(area).filter((text) => text !== "(none)")) {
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
  const more = settings.element.querySelector("details");
  more.querySelector(".fields").append(
    field("Event type from", typeFrom, "Where a record has its type: header:NAME, or a JSON pointer such as /type."),
    field("Filter", filter, "One condition per line: key=KEY, header=NAME:VALUE, json=/POINTER:JSON or text=TEXT. Of the lines with any_header= or any_json=, one each must match."),
    field("Extra headers", headers, `One per line; they are never shown again.${current?.header_count ? " Leave this empty to keep the stored ones, or enter “(none)” to remove them." : ""}`));
  return {
    url,
    elements: [
      field("Endpoint URL", url, current ? "Leave this empty to keep it. Entering a URL makes you the owner." : "Each record is sent to it as a signed POST."),
      field("Event types", types, "Such as invoice.paid, invoice.failed. Leave this empty for all types. A record must also pass the filter."),
      settings.element,
    ],
    read() {
      const patch = /** @type {Record<string, unknown>} */ (settings.read());
      if (url.value.trim() !== "") patch.url = url.value.trim();
      if (types.value !== savedTypes) patch.event_types = readList(types.value);
      if (typeFrom.value !== savedTypeFrom) patch.event_type_from = typeFrom.value.trim() || EVENT_TYPE_FROM;
      try {
        if (filter.value !== savedFilter) patch.filter = readFilter(filter);
        if (headers.value.trim() !== "") patch.headers = readHeaders(headers);
      } catch (error) {
        more.open = true;
        throw error;
      }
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
      // Browsers remove "." and ".." from a path.
      if (/^\.{0,2}$/.test(chosen)) throw new FormError("Give the subscription a name.", name);
      const patch = form.read();
      if (patch.url === undefined) throw new FormError("Enter the endpoint's URL.", form.url);
      if (patch.topics === undefined) throw new FormError("Enter at least one topic.", dialog.querySelector("[name=topics]"));
      const created = await api.create(chosen, patch);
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
  const preview = settingsPreview("subscription", subscription.name);
  formDialog({
    title: `Settings of ${subscription.name}`,
    content: [form.elements, preview.element],
    action: "Save",
    async submit() {
      const settings = form.read();
      await preview.save(settings, (query) => api.change(subscription.name, settings, query));
      toast("Settings saved.");
      done();
    },
  });
}

/**
 * @param {string} name
 * @param {() => void} done
 */
export function rotateDialog(name, done) {
  const form = settingsForm(null, /** @type {any[]} */ ([
    { name: "overlap", label: "Overlap", unset: "24 h", hint: "Enter 0 s if a secret has leaked. That also ends earlier overlaps.", read: readDuration },
    SECRET_FIELD,
  ]));
  form.element.querySelector("details").remove();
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
  const since = textInput("since", { required: true, placeholder: "-1h" });
  formDialog({
    title: `Replay ${name}?`,
    intro: "The endpoint gets all records since this time again, each with a new webhook-id unless the subscription has stable ids.",
    content: field("Since", since, "Such as -1h, 2026-01-31, 2026-01-31T09:00:00Z or earliest."),
    action: "Replay",
    async submit() {
      await api.replay(name, since.value.trim());
      toast("The records are sent again.");
      done();
    },
  });
  since.focus();
}

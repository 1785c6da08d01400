// One webhook source: its URL, counts, events, refusals and settings.

import { json } from "./api.js";
import { BASE_URL } from "./base.js";
import { single } from "./directory.js";
import { button, copyText, h, setText, table, tile } from "./dom.js";
import { findingsList } from "./findings.js";
import { amount, count, shortTime } from "./format.js";
import { healthFindings } from "./health.js";
import { deletionDialog } from "./preview.js";
import { facts } from "./settings.js";
import { eventsCard } from "./source_events.js";
import { SCHEMES, sourceDialog } from "./source_form.js";
import { lastAccepted, stateOf } from "./sources.js";
import { topicHref } from "./topics.js";

/**
 * @typedef {import("./health.js").Health} Health
 * @typedef {import("./sources.js").Refusal} Refusal
 * @typedef {import("./sources.js").Source} Source
 */

/** @param {Source} one */
function settingsList(one) {
  return facts([
    ["Topic", h("a", { href: topicHref(one.topic) }, one.topic), "topic"],
    ["Verification", SCHEMES[one.verify] ?? one.verify, "verify"],
    ["Header", one.header, "header"],
    ["Prefix", one.prefix, "prefix"],
    ["Encoding", one.encoding, "encoding"],
    ["Secrets", `${count(one.secret_count)}, never shown`, "secrets"],
    ["Key from", one.key_from ?? "No key", "key_from"],
    ["Event id from", one.id_from, "id_from"],
    ["Event type from", one.event_type_from, "event_type_from"],
    ["Owner", one.owner ?? "None", "owner"],
  ].filter(([, value]) => value));
}

/**
 * @param {Source} source
 * @param {Health | undefined} report
 */
function findingsOf({ warning, missing = [] }, report) {
  // The warning names the cause, and is newer than the health.
  const findings = warning === undefined ? healthFindings(report) : [{ severity: "critical", text: warning.replace(/\.$/, "") }];
  if (missing.length !== 0) findings.push({ severity: "notice", text: `the counts and refusals leave out nodes that do not respond: ${missing.join(", ")}` });
  return findings;
}

/**
 * Fills the page of the source `name`.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {string} name
 */
export function source(root, signal, name) {
  const path = `/v1/sources/${encodeURIComponent(name)}`;
  const health = findingsList({ quiet: true });
  const [accepted, duplicates, refused, last] = ["Accepted", "Duplicates", "Refused", "Last accepted"].map((label) => tile(label));
  const url = h("pre", { class: "code" });
  const columns = [
    { label: "Time", text: (/** @type {Refusal} */ one) => shortTime(one.timestamp) },
    { label: "Code", text: (/** @type {Refusal} */ one) => one.code },
    { label: "Reason", align: "main anywhere", text: (/** @type {Refusal} */ one) => one.detail },
  ];
  const byIndex = (/** @type {{ index: number }} */ one) => one.index;
  const refusals = table("Refusals, newest first", columns, byIndex);
  const events = table("Refused events, newest first", [{ label: "Event id", align: "wrap anywhere", text: (/** @type {Refusal} */ one) => one.event_id ?? "–" }, ...columns], byIndex);
  const refusedCard = h("section", { class: "section refused-events" }, h("h2", {}, "Events to send again"), h("div", { class: "card flush scroll" }, events.element));
  const refusalsCard = h("section", { class: "section refusals" }, h("h2", {}, "Latest refusals"), h("div", { class: "card flush scroll" }, refusals.element));
  const stored = eventsCard(name, signal);
  const settings = h("div", {});
  const change = button("Change", { icon: "edit" });
  const remove = button("Delete", {
    icon: "trash",
    kind: "quiet-danger",
    title: "Delete this source",
    onclick: () => deletionDialog({ kind: "source", name, intro: "The provider's requests will be refused, and the secrets are deleted. The topic is kept." }),
  });

  /** @param {Source} one */
  function paint(one) {
    change.hidden = !one.may_change;
    change.onclick = () => sourceDialog(load, one);
    remove.hidden = !one.may_delete;
    setText(url, BASE_URL + one.path);
    accepted.set(amount(one.accepted), "since the nodes started");
    duplicates.set(amount(one.duplicates), "events that were stored before");
    refused.set(amount(one.refused), "since the nodes started");
    refusals.update((one.recent_refusals ?? []).map((refusal, index) => ({ ...refusal, index })));
    refusalsCard.hidden = !one.recent_refusals?.length;
    events.update((one.refused_events ?? []).map((refusal, index) => ({ ...refusal, index })));
    refusedCard.hidden = !one.refused_events?.length;
    const list = settingsList(one);
    if (list.textContent !== settings.textContent) settings.replaceChildren(list);
  }

  const load = single(root, signal, {
    title: "Sources",
    noun: "source",
    name,
    stateOf,
    buttons: [remove],
    body: h("div", {},
      health.element,
      h("dl", { class: "tiles" }, [accepted, duplicates, refused, last].map((one) => one.element)),
      h("section", { class: "card section source-url" },
        h("h2", {}, "URL for the provider"),
        h("div", { class: "secret" }, url, button("Copy", { icon: "copy", onclick: () => copyText(url.textContent) })),
        h("p", { class: "hint" }, "If the provider reaches the cluster through another proxy or a tunnel, use its address instead.")),
      refusedCard,
      stored.element,
      refusalsCard,
      h("section", { class: "card section" }, h("div", { class: "card-head" }, h("h2", {}, "Settings"), change), settings)),
    async load(/** @type {Health | undefined} */ report) {
      const { body: one } = await json("GET", path, { signal });
      paint(one);
      health.update(findingsOf(one, report));
      // The nodes forget this time when they restart. A slow read of the topic must not hold up the page.
      stored.update(one).then((newest) => last.set(lastAccepted({ ...one, last_accepted_at: one.last_accepted_at ?? newest }), "in your time zone"));
      return one;
    },
  });
}

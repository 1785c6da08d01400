// The list of topics, and the dialog that creates one.

import { linkSearch, param, setParams } from "./address.js";
import * as api from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { announce, button, curlHint, field, h, markStale, notice, noneVisible, painted, poll, setText, stateDot, table, toast } from "./dom.js";
import { bytes, compact, count, plural } from "./format.js";
import { recall, remember } from "./place.js";
import { isAdmin, mayAny } from "./session.js";
import { compacts, retention, settingsForm } from "./settings.js";

const PAGE = 100;
/** The most that one list answers. */
const MOST = 1000;
/** The node lists by name, so any other order needs all topics. This many are read for it. */
const MAX_SORTED = 10_000;

/** Whether the cluster itself owns the topic. */
export const isInternal = (name) => ["__groups", "__audit", "__pilgrimage_attempts", "__pilgrimage_event_ids"].includes(name);

function healthOf({ health, unknown_partitions: unknown }) {
  if (health?.without_leader) return { state: "down", text: `${count(health.without_leader)} offline` };
  if (health?.under_min_in_sync) return { state: "down", text: `${count(health.under_min_in_sync)} below min in-sync` };
  if (unknown !== 0) return { state: "degraded", text: `${count(unknown)} not responding` };
  if (health?.under_replicated) return { state: "degraded", text: `${count(health.under_replicated)} under-replicated` };
  return { state: "ready", text: "Healthy" };
}

/**
 * The link to a topic's page.
 * @param {string} name
 * @param {string} [tab]
 */
export function topicHref(name, tab) {
  const base = `#/topics/${encodeURIComponent(name)}`;
  return tab ? `${base}/${tab}` : base;
}

/** Asks for a name and settings, creates the topic and goes to it. */
export function createDialog() {
  const name = h("input", {
    type: "text", name: "topic", required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false", maxlength: 249, placeholder: "orders",
  });
  const settings = settingsForm(null);
  const dialog = formDialog({
    title: "Create a topic",
    content: [field("Name", name, "Letters, digits, “.”, “_” and “-”."), settings.element],
    action: "Create topic",
    async submit() {
      const chosen = name.value.trim();
      if (chosen === "") throw new FormError("Give the topic a name.", name);
      const { created } = await api.createTopic(chosen, settings.read());
      toast(created ? `Topic ${chosen} created.` : `Topic ${chosen} already exists with these settings.`);
      location.hash = topicHref(chosen);
    },
  });
  name.focus();
  return dialog;
}

/** Fills the page with the list of topics. */
export function topics(root, signal) {
  const search = h("input", { type: "search", placeholder: "Name contains…", "aria-label": "Show topics whose name contains", autocomplete: "off", spellcheck: "false" });
  const internal = h("input", { type: "checkbox", name: "internal", checked: param("internal") === "true" });
  const summary = h("p", { class: "subtitle" }, "Loading");
  const errors = h("div", {});
  const body = h("div", {}, notice("loading", "Loading topics"));
  const more = h("div", { class: "row center" });
  const previous = new Map();
  let limit = recall("limit") ?? PAGE;
  let wanted = "";

  const rateOf = (row) => previous.get(row.id)?.rate ?? null;
  const list = table("Topics", [
    { label: "Topic", align: "main", sort: (row) => row.name, node: (row) => [h("a", { class: "strong", href: topicHref(row.name) }, row.name), isInternal(row.name) && h("span", { class: "badge" }, "internal")] },
    { label: "Health", sort: (row) => ["down", "degraded", "ready"].indexOf(healthOf(row).state), paint: painted(() => stateDot(healthOf)) },
    { label: "Partitions", align: "end", sort: (row) => row.partitions, text: (row) => count(row.partitions) },
    { label: "Replication", align: "end", sort: (row) => row.replication_factor, text: (row) => count(row.replication_factor) },
    { label: "Records", align: "end", sort: (row) => row.records, text: (row) => (row.unknown_partitions === 0 ? `${compacts(row) && 0 < row.records ? "≤ " : ""}${count(row.records)}` : row.records === 0 ? "?" : `${count(row.records)} + ?`) },
    { label: "Rate", align: "end", sort: rateOf, text: (row) => (rateOf(row) === null ? "–" : `${compact(rateOf(row))}/s`) },
    { label: "Size", align: "end", sort: (row) => row.bytes + (row.remote_bytes ?? 0), text: (row) => (row.remote_bytes ? `${bytes(row.bytes)} local, ${bytes(row.remote_bytes)} remote` : bytes(row.bytes)) },
    { label: "Retention", text: retention },
  ], (row) => row.id, { onSort: load });
  const card = h("div", { class: "card flush scroll" }, list.element);

  function learnRates(rows) {
    const at = performance.now();
    const seen = new Set(rows.map((row) => row.id));
    for (const id of previous.keys()) if (!seen.has(id)) previous.delete(id);
    for (const row of rows) {
      if (row.unknown_partitions !== 0) {
        // Whoever is heard again has not written all that it has at once.
        previous.delete(row.id);
        continue;
      }
      const last = previous.get(row.id);
      // Retention and trimming also change the count; a fall says nothing about writes.
      const rate = last ? Math.max(0, ((row.records - last.records) * 1000) / (at - last.at)) : null;
      previous.set(row.id, { at, records: row.records, rate });
    }
  }

  function paint({ topics: all, next_page_token: rest }, unhealthy) {
    const health = new Map(unhealthy.map((topic) => [topic.name, topic]));
    const rows = all.filter((row) => internal.checked || !isInternal(row.name)).map((row) => ({ ...row, health: health.get(row.name) }));
    const hidden = all.length === rows.length ? "" : `, ${count(all.length - rows.length)} internal hidden`;
    if (rows.length === 0) {
      const nothing = wanted === "" && !isAdmin() ? noneVisible("topic") : wanted === ""
        ? notice("empty", "No topics yet", "Create one here, or send a message with curl. A topic is created on first use.",
          button("Create a topic", { icon: "plus", kind: "primary", onclick: createDialog }), curlHint("greetings"))
        : notice("empty", `No topic name contains “${wanted}”`, hidden && "Select “Show internal topics” to include those.");
      body.replaceChildren(nothing);
    } else {
      list.update(list.order.sorted(rows).slice(0, limit));
      if (body.firstChild !== card) body.replaceChildren(card);
    }
    setText(summary, `${rest ? "The first " : ""}${plural(rows.length, "topic")}${hidden}`);
    more.replaceChildren();
    const cut = rest || limit < rows.length;
    if (cut && limit < MOST) more.append(button("Show more", { onclick: () => { limit = Math.min(MOST, limit * 5); remember("limit", limit); load(); } }));
    if (cut && limit === MOST) more.append(h("p", { class: "hint" }, "There are more topics. Search by name to find one."));
  }

  async function read(contains) {
    const sorted = list.order.isChosen();
    const all = await api.topics({ contains, limit: sorted ? MOST : limit, signal });
    while (sorted && all.next_page_token !== undefined && all.topics.length < MAX_SORTED) {
      const page = await api.topics({ contains, limit: MOST, page_token: all.next_page_token, signal });
      all.topics.push(...page.topics);
      all.next_page_token = page.next_page_token;
    }
    return all;
  }

  async function load() {
    const sorted = list.order.isChosen();
    const asked = search.value.trim();
    try {
      const [page, unhealthy] = await Promise.all([read(asked), api.topicHealth(signal)]);
      if (asked !== search.value.trim() || sorted !== list.order.isChosen()) return;
      if (asked !== wanted) announce(plural(page.topics.length, "topic"));
      wanted = asked;
      errors.replaceChildren();
      markStale(body, false);
      learnRates(page.topics);
      paint(page, unhealthy);
    } catch (error) {
      if (signal.aborted) return;
      errors.replaceChildren(notice("error", "The topics could not be read", error.message));
      markStale(body, true);
      if (body.firstChild !== card) {
        body.replaceChildren();
        setText(summary, "");
      }
    }
  }

  linkSearch(search);
  search.addEventListener("input", () => { limit = PAGE; load(); });
  internal.addEventListener("change", () => { setParams({ internal: internal.checked ? "true" : "" }); load(); });
  root.append(
    h("div", { class: "page-head" },
      h("div", {}, h("h1", { tabindex: "-1" }, "Topics"), summary),
      h("div", { class: "row" }, isAdmin() && h("label", { class: "check" }, internal, "Show internal topics"), search,
        mayAny("create", "topic") && button("Create topic", { icon: "plus", kind: "primary", onclick: createDialog }))),
    errors, body, more);
  poll(signal, 2000, load);
}

// The list of webhook sources.

import { listed } from "./api.js";
import { directory } from "./directory.js";
import { button, h, notice } from "./dom.js";
import { count, shortTime } from "./format.js";
import { mayAny } from "./session.js";
import { SCHEMES, sourceDialog } from "./source_form.js";

/**
 * @typedef {{ timestamp: number, code: string, detail: string, event_id?: string }} Refusal
 * @typedef {{ name: string, topic: string, verify: string, key_from?: string, header?: string, prefix?: string, encoding?: string, path: string,
 *   secret_count: number, owner?: string, may_change: boolean, may_delete: boolean, accepted: number, duplicates: number, refused: number,
 *   last_accepted_at?: number, warning?: string, notice?: string, id_from?: string, event_type_from?: string,
 *   recent_refusals?: Refusal[], refused_events?: Refusal[], missing?: string[] }} Source
 */

/**
 * A source's state, as a colour and as text. Anyone can cause a refusal, so refusals alone raise no alarm.
 * @param {Source} source
 */
export function stateOf({ warning, notice: doubt, accepted, duplicates, refused }) {
  if (warning !== undefined) return { state: "down", text: "Refusing events" };
  if (doubt !== undefined) return { state: "unknown", text: "All requests refused" };
  if (accepted + duplicates !== 0) return { state: "ready", text: "Active" };
  return { state: "unknown", text: refused === 0 ? "No requests since the nodes started" : "All requests refused" };
}

export const lastAccepted = (/** @type {Source} */ { last_accepted_at: at }) => (at === undefined ? "–" : shortTime(at).replace(/\.\d+$/, ""));

/**
 * Fills the page with the list of sources.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export function sources(root, signal) {
  /** @type {Map<string, Source>} */
  let known = new Map();
  /** @type {(label: string, align: string, field: keyof Source, text: (one: Source) => string) => object} */
  const column = (label, align, field, text) => ({
    label,
    align,
    sort: (/** @type {{ summary: Source }} */ row) => row.summary[field],
    text: (/** @type {{ summary: Source }} */ row) => text(row.summary),
  });
  const href = (/** @type {string} */ name) => `#/sources/${encodeURIComponent(name)}`;
  const create = button("New source", { icon: "plus", kind: "primary", onclick: () => sourceDialog((name) => { location.hash = href(name); }) });
  directory(root, signal, {
    title: "Sources",
    noun: "source",
    href,
    async list() {
      /** @type {Source[]} */
      const all = /** @type {any} */ (await listed("sources", signal)).sources;
      known = new Map(all.map((one) => [one.name, one]));
      const silent = [...new Set(all.flatMap((one) => one.missing ?? []))];
      return { names: [...known.keys()], summaries: known, missing: silent.length === 0 ? undefined : `The counts leave out nodes that do not respond: ${silent.join(", ")}.` };
    },
    describe: (/** @type {string} */ name) => known.get(name),
    stateOf,
    columns: [
      column("Topic", "wrap anywhere", "topic", (one) => one.topic),
      column("Verification", "wrap", "verify", (one) => SCHEMES[one.verify] ?? one.verify),
      column("Accepted", "end", "accepted", (one) => count(one.accepted)),
      column("Refused", "end", "refused", (one) => count(one.refused)),
      column("Last accepted", "end", "last_accepted_at", lastAccepted),
    ],
    actions: /** @type {any} */ (mayAny("read", "group") && mayAny("write", "topic") ? [create] : []),
    nothing: notice("empty", "No sources yet", "A source is a URL that verifies a provider's webhooks and appends them to a topic. To create one:",
      h("code", {}, "pilgrimage source set billing --topic payments --verify stripe --secret-stdin")),
  });
}

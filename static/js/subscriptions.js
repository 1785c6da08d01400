// The list of push subscriptions.

import { directory } from "./directory.js";
import { button, notice } from "./dom.js";
import { compact, count } from "./format.js";
import { mayAny } from "./session.js";
import * as api from "./subscription_api.js";
import { createDialog, endpointOf, subscriptionHref } from "./subscription_forms.js";

/** @typedef {import("./subscription_api.js").Subscription} Subscription */
/** @typedef {{ summary: Subscription }} Row */

/** @type {Record<string, { label: string, has: (one: Subscription, health?: import("./health.js").Health) => boolean }>} */
const STATES = {
  active: { label: "Active", has: ({ state }) => state === "active" },
  probing: { label: "Endpoint failing", has: ({ state }) => state === "probing" },
  paused: { label: "Paused", has: ({ state }) => state === "paused" },
  endpoint: { label: "Any endpoint problem", has: (_, health) => health?.problems.some((problem) => problem.endpoint) ?? false },
};

/**
 * A subscription's state, as a colour and as text.
 * @param {Subscription} subscription
 */
export function stateOf({ state, node, backlog }) {
  if (state === "paused") return { state: "degraded", text: "Paused" };
  if (state === "probing" && backlog === 0) return { state: "unknown", text: "Last request failed" };
  if (state === "probing") return { state: "down", text: "Endpoint failing" };
  return node === undefined ? { state: "unknown", text: "Waiting for a node" } : { state: "ready", text: "Active" };
}

/**
 * Fills the page with the list of subscriptions.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export function subscriptions(root, signal) {
  /** @type {Map<string, Subscription>} */
  let known = new Map();
  /** @type {(of: (one: Subscription) => string) => (row: { found?: Subscription }) => string} */
  const text = (of) => ({ found }) => (found ? of(found) : "–");
  const create = () => button("Create subscription", { icon: "plus", kind: "primary", onclick: createDialog });
  directory(root, signal, {
    title: "Subscriptions",
    noun: "subscription",
    href: subscriptionHref,
    async list() {
      known = new Map((await api.list(signal)).map((one) => [one.name, one]));
      return { names: [...known.keys()], summaries: known };
    },
    describe: (/** @type {string} */ name) => known.get(name),
    stateOf,
    states: STATES,
    columns: [
      { label: "Topics", align: "wrap", text: text((one) => one.topics.join(", ")) },
      { label: "Endpoint", align: "wrap anywhere", text: text(endpointOf) },
      { label: "Backlog", align: "end", sort: (/** @type {Row} */ row) => row.summary.backlog, text: text((one) => (one.backlog === undefined ? "?" : count(one.backlog))) },
      { label: "Records/s", align: "end", sort: (/** @type {Row} */ row) => row.summary.rate, text: text((one) => compact(one.rate)) },
    ],
    actions: /** @type {any} */ (mayAny("read", "group") && mayAny("read", "topic") ? [create()] : []),
    nothing: notice("empty", "No subscriptions yet", "A subscription sends each record of its topics to an HTTP endpoint as a signed POST, and retries until the endpoint accepts it.", create()),
  });
}

// The status in the header, and the banner below it. It is green only while everything is known to work.

import { markStale, sentence, setText } from "./dom.js";
import { isOfEndpoint } from "./endpoints.js";
import { time } from "./format.js";

/**
 * @typedef {{ findings: import("./health.js").Finding[], nodes: { id: string, report: object | null }[] }} Cluster
 * @typedef {{ node: { state: string } | null, ready: boolean | null, error: import("./api.js").ApiError | null, heardAt: number | null,
 *   cluster?: Cluster | null }} Observed
 * @typedef {{ state: string, text: string, detail?: string }} Status
 */

/**
 * The worst of a cluster's own problems. Those of subscriptions' endpoints are for their owners.
 * @param {Cluster} cluster
 * @returns {Status}
 */
export function clusterStatus({ findings, nodes }) {
  const worst = (/** @type {string} */ severity) => findings.find((one) => one.severity === severity && !isOfEndpoint(one))?.text;
  const critical = worst("critical");
  if (critical !== undefined) return { state: "down", text: "Critical", detail: critical };
  // A finding about a silent node takes some seconds.
  const silent = nodes.find(({ report }) => !report);
  const warning = worst("warning") ?? (silent && `node ${silent.id} does not respond`);
  return warning === undefined ? { state: "ready", text: "Healthy" } : { state: "degraded", text: "Degraded", detail: warning };
}

/** @type {(observed: Observed) => Status & { banner?: string }} */
function headerStatus({ node, ready, error, heardAt, cluster }) {
  if (error) {
    const age = heardAt === null ? "" : ` The figures below are from ${time(heardAt).slice(0, 19)}.`;
    const banner = `${sentence(error.message)}${age} Retrying every second.`;
    // The node is up when it refuses a user who is over a limit.
    return error.status === 429 ? { state: "degraded", text: "Rate limited", banner } : { state: "down", text: "Offline", banner };
  }
  const status = cluster && clusterStatus(cluster);
  if (status?.state === "down") return { ...status, banner: sentence(status.detail) };
  if (ready === false) return { state: "degraded", text: "Degraded", banner: node ? `The node is degraded: ${node.state}` : "The node is not ready." };
  if (ready === null || (node && cluster === undefined)) return { state: "unknown", text: "Connecting" };
  if (node && cluster === null) return { state: "unknown", text: "Health unknown" };
  return status?.state === "degraded" ? status : { state: "ready", text: "Ready" };
}

/** @param {Observed} observed */
export function showStatus(observed) {
  const { state, text, detail, banner: message = "" } = headerStatus(observed);
  const [status, words, banner, main] = ["status", "status-text", "banner", "main"].map((id) => /** @type {HTMLElement} */ (document.getElementById(id)));
  status.dataset.state = banner.dataset.state = state;
  status.title = detail === undefined ? "" : sentence(detail);
  setText(words, text);
  setText(banner, message);
  banner.hidden = message === "";
  markStale(main, observed.error !== null);
}

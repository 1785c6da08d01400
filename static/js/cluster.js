// The cluster: its health in words, its nodes and what each carries, what is moved, and how they
// agree with one another.

import * as api from "./api.js";
import { bars } from "./bars.js";
import { failure, h, markStale, painted, poll, setText, stateDot, table, tile } from "./dom.js";
import { findingsList } from "./findings.js";
import { bytes, compact, count, percent, plural, span } from "./format.js";
import { withConsumerLink } from "./health.js";
import { transactionsSection } from "./kafka_transactions.js";
import { clusterLevels } from "./level.js";
import { memorySection } from "./memory.js";
import { retentionHold } from "./retention_hold.js";
import { movesCard } from "./moves.js";
import { hasCurrentCounts, metadataRole, nodeHref, stateOf } from "./nodes.js";
import { objectStoreSection } from "./object_store.js";

const sum = (list, of) => list.reduce((total, one) => total + of(one), 0);
const perSecond = (n) => `${bytes(Math.round(n))}/s`;
const currentOf = (name) => (node) => (hasCurrentCounts(node) ? node[name] : null);
const countOf = (name, node) => (hasCurrentCounts(node) ? count(node[name]) : "?");
const loadOf = (name) => (node) => node.report?.load[name] ?? null;
const used = (node) => (node.report ? node.report.disk_total - node.report.disk_free : null);

const MEASURES = [
  { label: "Leaders", of: currentOf("leads"), format: (n) => plural(n, "partition") },
  { label: "Replicas", of: (node) => node.replicas, format: (n, node) => `${count(n)}, ${countOf("in_sync", node)} in sync` },
  { label: "Written", of: loadOf("bytes_in"), format: perSecond },
  { label: "Read", of: loadOf("bytes_out"), format: perSecond },
  { label: "Replicated", of: loadOf("copied_bytes"), format: perSecond },
  { label: "CPU", of: loadOf("cpu"), format: (n) => `${(100 * n).toFixed(0)} % of a core`, most: (nodes) => Math.max(1, ...nodes.map((node) => node.report?.load.cpu ?? 0)) },
  {
    label: "Disk", of: (node) => (node.report ? used(node) / node.report.disk_total : null), most: () => 1,
    format: (n, node) => `${(100 * n).toFixed(0)} % used, ${bytes(node.report.disk_free)} free`,
  },
];

/** The table of nodes, which the overview shows too. */
export function nodesTable() {
  return table("Nodes", [
    { label: "Node", align: "main", sort: (node) => node.id, node: (node) => h("a", { class: "strong", href: nodeHref(node.id) }, node.id) },
    { label: "State", paint: painted(() => stateDot(stateOf)) },
    { label: "Role", text: metadataRole },
    { label: "Leaders", align: "end", sort: currentOf("leads"), text: (node) => countOf("leads", node) },
    { label: "In sync", align: "end", text: (node) => `${countOf("in_sync", node)} of ${count(node.replicas)}` },
    { label: "Written", align: "end", sort: loadOf("bytes_in"), text: (node) => (node.report ? perSecond(node.report.load.bytes_in) : "–") },
    { label: "Read", align: "end", sort: loadOf("bytes_out"), text: (node) => (node.report ? perSecond(node.report.load.bytes_out) : "–") },
    { label: "Disk free", align: "end", sort: (node) => node.report?.disk_free, text: (node) => (node.report ? bytes(node.report.disk_free) : "–") },
    { label: "Rack", text: (node) => node.rack ?? "–" },
    { label: "Uptime", align: "end", sort: (node) => node.report?.uptime_ms, text: (node) => (node.report ? span(node.report.uptime_ms) : "–") },
  ], (node) => node.number);
}

/** Whom a node's gossip has not heard of lately, of those that are at work. */
function unheard(node, nodes) {
  const live = nodes.filter((other) => other.status === "active" || other.status === "draining");
  return live.filter((other) => !node.report.hears.includes(other.id)).map((other) => other.id);
}

function agreementTable(nodes, levels) {
  const entries = (node, of) => (node.report ? count(of(node.report.metadata) ?? 0) : "–");
  return table("Metadata and gossip", [
    { label: "Node", align: "main", text: (node) => node.id },
    { label: "Role", text: metadataRole },
    { label: "Levels", text: levels.ofNode },
    { label: "Raft leader", text: (node) => node.report?.metadata.leader ?? "–" },
    { label: "Term", align: "end", text: (node) => entries(node, (m) => m.term) },
    { label: "Last entry", align: "end", text: (node) => entries(node, (m) => m.last_log) },
    { label: "Applied", align: "end", text: (node) => entries(node, (m) => m.applied) },
    { label: "Snapshot", align: "end", text: (node) => entries(node, (m) => m.snapshot) },
    { label: "Last heartbeat", align: "end", text: (node) => (node.silent_ms === null ? "–" : node.silent_ms < 1000 ? `${node.silent_ms} ms` : span(node.silent_ms)) },
    {
      label: "Gossip reaches",
      text(node) {
        if (!node.report) return "–";
        const missing = unheard(node, nodes());
        return missing.length === 0 ? "All" : `All but ${missing.join(", ")}`;
      },
    },
  ], (node) => node.number);
}

/** Fills the page of the cluster. */
export function cluster(root, signal) {
  const subtitle = h("p", { class: "subtitle" }, "Loading");
  const errors = h("div", {});
  const health = findingsList();
  const tiles = Object.fromEntries(["Nodes", "Partitions", "In-sync replicas", "Written", "Read", "Lowest free disk"].map((label) => [label, tile(label)]));
  const load = bars("Load by node", MEASURES);
  const nodes = nodesTable();
  const moves = movesCard();
  let known = [];
  const levels = clusterLevels(signal);
  const store = objectStoreSection(signal);
  const transactions = transactionsSection(signal);
  const hold = retentionHold(signal);
  const memory = memorySection(signal);
  const agreement = agreementTable(() => known, levels);
  const body = h("div", { hidden: true },
    health.element,
    hold.element,
    h("dl", { class: "tiles" }, Object.values(tiles).map((one) => one.element)),
    load.element,
    h("section", { class: "section" }, h("h2", {}, "Nodes"), h("div", { class: "card flush scroll" }, nodes.element)),
    transactions.element,
    moves.element,
    store.element,
    memory.element,
    h("section", { class: "section" }, h("h2", {}, "Metadata and gossip"), levels.element, h("div", { class: "card flush scroll" }, agreement.element)));
  root.append(
    h("div", { class: "page-head" }, h("div", {}, h("h1", { tabindex: "-1" }, "Cluster"), subtitle),
      h("a", { class: "button plain", href: "#/cluster/autoscaler" }, "Autoscaler")),
    errors, body);

  function paint(found) {
    known = found.nodes;
    const live = known.filter((node) => node.report && (node.status === "active" || node.status === "draining"));
    const reports = known.flatMap((node) => node.report ?? []);
    const led = found.controller === null ? "no controller" : `controller ${found.controller}`;
    setText(subtitle, `${plural(known.length, "node")}, ${led} in term ${count(found.term)}, seen from ${found.node}`);
    health.update(found.findings.map(withConsumerLink));
    tiles.Nodes.set(count(known.length), live.length === known.length ? "all active" : `${count(live.length)} active`);
    const { total, without_leader, under_replicated } = found.partitions;
    const isCurrent = known.every(hasCurrentCounts);
    tiles.Partitions.set(count(total), !isCurrent ? "their leaders are unknown" : without_leader === 0 ? "all have a leader" : `${count(without_leader)} without a leader`);
    const copies = sum(known, (node) => node.replicas);
    const inSync = sum(known, (node) => node.in_sync);
    if (isCurrent) tiles["In-sync replicas"].set(copies === 0 ? "–" : percent(inSync, copies), under_replicated === 0 ? `${count(copies)} in total` : `${plural(under_replicated, "partition")} under-replicated`);
    else tiles["In-sync replicas"].set("?", "some nodes do not respond");
    const unknown = reports.length === known.length ? "" : " + ?";
    tiles.Written.set(perSecond(sum(reports, (report) => report.load.bytes_in)) + unknown, `${compact(sum(reports, (report) => report.load.records_in))} records/s`);
    tiles.Read.set(perSecond(sum(reports, (report) => report.load.bytes_out)) + unknown, `${compact(sum(reports, (report) => report.load.records_out))} records/s`);
    const fullest = known.filter((node) => node.report).sort((a, b) => a.report.disk_free - b.report.disk_free)[0];
    if (fullest) tiles["Lowest free disk"].set(bytes(fullest.report.disk_free), `on ${fullest.id}`);
    load.update(known);
    nodes.update(known);
    moves.update(found.moves);
    agreement.update(known);
    body.hidden = false;
  }

  poll(signal, 2000, async () => {
    try {
      const [found] = await Promise.all([api.cluster(signal), levels.load(), store.load(), hold.load(), transactions.load(), memory.load()]);
      paint(found);
      markStale(body, false);
      errors.replaceChildren();
    } catch (error) {
      if (signal.aborted) return;
      markStale(body, true);
      errors.replaceChildren(failure("The cluster could not be read", error));
      if (error.denied) body.hidden = true;
      if (body.hidden) setText(subtitle, "");
    }
  });
}

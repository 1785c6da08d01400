// One node: how it is, what it does, what it holds, and how it leaves.

import * as api from "./api.js";
import { chart } from "./chart.js";
import { damageCard } from "./damage.js";
import { button, failure, h, markStale, notice, poll, stateDot, table, tile } from "./dom.js";
import { findingsList } from "./findings.js";
import { byName, bytes, compact, count, plural, span, time } from "./format.js";
import { HOUR, loadRecorder } from "./history.js";
import { meter } from "./meter.js";
import { movesCard } from "./moves.js";
import { drainDialog, hasCurrentCounts, metadataRole, removeDialog, replaceDialog, stateOf, undrain } from "./nodes.js";
import { ROLES } from "./placement.js";
import { isAdmin } from "./session.js";
import { topicHref } from "./topics.js";

const PAGE = 50;
const perSecond = (n) => `${bytes(Math.round(n))}/s`;

/** What may be asked of the node as it is. */
function actions(node, nodes, reload) {
  if (!isAdmin()) return [];
  const wanted = [];
  const others = nodes.length > 1;
  if (node.draining) wanted.push(button("Cancel drain", { onclick: () => undrain(node, reload) }));
  else if (others && node.status !== "fenced") wanted.push(button("Drain", { icon: "leave", onclick: () => drainDialog(node, reload) }));
  if (others && node.replaced_by === undefined && (node.replicas !== 0 || node.status !== "fenced")) {
    wanted.push(button("Replace", { icon: "move", onclick: () => replaceDialog(node, nodes, reload) }));
  }
  if (node.status === "fenced" && node.replicas === 0) {
    wanted.push(button("Remove", { icon: "trash", kind: "quiet-danger", onclick: () => removeDialog(node) }));
  }
  return wanted;
}

function held(root, signal, name, isThere) {
  const list = table("Partitions of this node", [
    { label: "Partition", align: "main", node: (row) => h("a", { href: topicHref(row.topic, "partitions") }, `${row.topic}/${row.partition}`) },
    { label: "Replica", text: (row) => (ROLES[row.copy.role] ?? row.copy.role) + (row.copy.eligible ? ", eligible to lead" : "") },
    { label: "Leader", text: (row) => row.leader ?? "none" },
    { label: "In sync", align: "end", text: (row) => `${row.in_sync} of ${row.replicas}` },
    { label: "Lag", align: "end", text: (row) => (row.copy.lag === null ? "–" : row.copy.lag === 0 ? "none" : plural(row.copy.lag, "record")) },
    { label: "Size", align: "end", text: (row) => (row.bytes === null ? "–" : bytes(row.bytes)) },
  ], (row) => `${row.topic}/${row.partition}`);
  const nothing = h("p", { class: "records-empty", hidden: true }, "This node has no replicas.");
  const card = h("div", { class: "card flush scroll" }, list.element, nothing);
  const pager = h("div", { class: "row center", hidden: true });
  /** Tokens of the pages before this one, the present one's last. */
  const tokens = [undefined];
  let next;
  const turn = (step) => () => { step(); load(); };
  const back = button("Previous", { onclick: turn(() => tokens.pop()) });
  const on = button("Next", { onclick: turn(() => tokens.push(next)) });
  pager.append(back, on);
  root.append(h("section", { class: "section" }, h("h2", {}, "Partitions"), card, pager));

  async function load() {
    if (!isThere()) return;
    const asked = tokens.at(-1);
    let page;
    try {
      page = await api.heldBy(name, { limit: PAGE, page_token: asked, signal });
    } catch {
      // Why is shown above: the node's own description has failed as well.
      return;
    }
    if (asked !== tokens.at(-1)) return;
    next = page.next_page_token;
    list.update(page.partitions);
    const empty = page.partitions.length === 0;
    nothing.hidden = !empty;
    list.element.hidden = empty;
    pager.hidden = next === undefined && tokens.length === 1;
    back.disabled = tokens.length === 1;
    on.disabled = next === undefined;
  }
  poll(signal, 3000, load);
}

/** Fills the page of the node `name`. */
export function node(root, signal, name) {
  const badge = h("div", { class: "row" });
  const buttons = h("div", { class: "row" });
  const errors = h("div", {});
  const health = findingsList({ quiet: true, links: false, only: (finding) => finding.node === name });
  const tiles = Object.fromEntries(["Leaders", "Replicas", "Written", "Read", "CPU", "Memory"].map((label) => [label, tile(label)]));
  const charts = [
    chart({
      ...HOUR, title: "Throughput", format: perSecond, floor: 1024, base: 1024,
      series: [{ name: "Written", of: (s) => s.bytes_in }, { name: "Read", of: (s) => s.bytes_out }, { name: "Replicated", of: (s) => s.copied_bytes }],
    }),
    chart({ ...HOUR, title: "CPU", format: (n) => `${n.toFixed(0)} %`, floor: 10, series: [{ name: "Of one core", of: (s) => 100 * s.cpu }] }),
  ];
  const drawn = h("div", { class: "grid-2" }, charts.map((one) => one.element));
  const disk = meter("Disk", ["Message logs", "Other files", "Free"]);
  const facts = h("dl", { class: "facts" });
  const moves = movesCard();
  const damage = damageCard();
  const body = h("div", { hidden: true },
    health.element,
    h("dl", { class: "tiles" }, Object.values(tiles).map((one) => one.element)),
    drawn,
    h("div", { class: "grid-2 top-aligned" }, h("section", { class: "card" }, h("h2", {}, "About"), facts), disk.element),
    damage.element,
    moves.element);
  root.append(
    h("div", { class: "page-head" },
      h("div", {}, h("p", { class: "crumbs" }, h("a", { href: "#/cluster" }, "Cluster")), h("h1", { tabindex: "-1", class: "name" }, name), badge),
      buttons),
    errors, body);

  const record = loadRecorder(charts, signal, name);
  let state = null;
  let offered = null;
  let listed = false;

  function setFacts(found, cluster) {
    const report = found.report;
    const rows = [
      ["Address", found.url === "" ? "none" : found.url],
      ["Peer address", found.peer === "" ? "none" : found.peer],
      ...(found.kafka_address ? [["Kafka address", found.kafka_address]] : []),
      ...Object.entries(found.kafka_listeners ?? {}).map(([name, address]) => [`Kafka address (${name})`, address]),
      ["Rack", found.rack ?? "none"],
      ["Metadata", report ? `${metadataRole(found)}; entry ${count(report.metadata.applied ?? 0)} of ${count(report.metadata.last_log ?? 0)} applied in term ${count(report.metadata.term)}` : metadataRole(found)],
      ["Gossip reaches", report ? report.hears.toSorted(byName).join(", ") : "unknown"],
      ["Last heartbeat", found.silent_ms === null ? "unknown" : found.silent_ms < 1000 ? "just now" : `${span(found.silent_ms)} ago`],
      ["Uptime", report ? span(report.uptime_ms) : "–"],
      ["Registered", time(Date.parse(found.registered_at)).slice(0, 19)],
      ["Version", report?.version ?? "unknown"],
      ["Node ID", `${found.number}, incarnation ${count(found.incarnation)}`],
      ["Cluster", cluster.cluster_id],
    ];
    facts.replaceChildren(...rows.map(([label, value]) => h("div", {}, h("dt", {}, label), h("dd", {}, value))));
  }

  function paint(found, cluster) {
    if (state === null) {
      state = stateDot(stateOf);
      badge.append(state.element);
    }
    state.set(found);
    // Buttons that stay the same keep the focus.
    const offer = JSON.stringify([found.draining, found.status, found.replicas === 0, found.replaced_by, cluster.nodes.length]);
    if (offered !== offer) {
      offered = offer;
      buttons.replaceChildren(...actions(found, cluster.nodes, load));
    }
    health.update(cluster.findings);
    const isCurrent = hasCurrentCounts(found);
    tiles.Leaders.set(isCurrent ? count(found.leads) : "?", found.under_replicated === 0 ? plural(found.leads, "partition").replace(/^\S+ /, "") : `${count(found.under_replicated)} under-replicated`);
    tiles.Replicas.set(count(found.replicas), `${isCurrent ? count(found.in_sync) : "?"} in sync`);
    const report = found.report;
    if (report) {
      const { load: rates } = report;
      tiles.Written.set(perSecond(rates.bytes_in), `${compact(rates.records_in)} records/s`);
      tiles.Read.set(perSecond(rates.bytes_out), `${compact(rates.records_out)} records/s`);
      tiles.CPU.set(`${(100 * rates.cpu).toFixed(0)} %`, "of one core");
      tiles.Memory.set(bytes(report.memory), "resident");
      const other = Math.max(0, report.disk_total - report.disk_free - report.bytes);
      disk.set(`${bytes(report.disk_free)} free of ${bytes(report.disk_total)}`, [report.bytes, other, report.disk_free], report.disk_total);
    } else {
      for (const label of ["Written", "Read", "CPU", "Memory"]) tiles[label].set("–");
    }
    drawn.hidden = !report;
    record(report?.load ?? null);
    disk.element.hidden = !report;
    setFacts(found, cluster);
    damage.update([found]);
    moves.update(cluster.moves.filter((move) => move.removing.includes(name) || move.adding.some((copy) => copy.node === name)));
    body.hidden = false;
    if (!listed) {
      listed = true;
      held(body, signal, name, () => !body.hidden);
    }
  }

  async function load() {
    try {
      const cluster = await api.cluster(signal);
      const found = cluster.nodes.find((one) => one.id === name);
      if (found) {
        errors.replaceChildren();
        markStale(body, false);
        paint(found, cluster);
        return;
      }
      errors.replaceChildren(notice("empty", "There is no such node", "It may have been removed, or the URL is mistyped.",
        h("a", { class: "button plain", href: "#/cluster" }, "Back to the cluster")));
      body.hidden = true;
      buttons.replaceChildren();
      badge.hidden = true;
    } catch (error) {
      if (signal.aborted) return;
      markStale(body, true);
      errors.replaceChildren(failure("The node could not be read", error));
      if (error.denied) body.hidden = true;
    }
  }
  poll(signal, 2000, load);
}

// The cluster at a glance: health, throughput, nodes, lags and dead letters; then the node that serves the page.

import * as api from "./api.js";
import { backlogCards } from "./backlog.js";
import { chart } from "./chart.js";
import { nodesTable } from "./cluster.js";
import { curlHint, failure, h, markStale, notice, poll, setText, tile } from "./dom.js";
import { endpointsSection, isOfEndpoint } from "./endpoints.js";
import { findingsList } from "./findings.js";
import { amount, bytes, compact, count, percent, plural, span, time } from "./format.js";
import { withConsumerLink } from "./health.js";
import { HOUR, loadRecorder, totalLoad } from "./history.js";
import { kafkaSection } from "./kafka.js";
import { meter } from "./meter.js";
import { watch } from "./monitor.js";
import { isAdmin, user } from "./session.js";
import { clusterStatus } from "./status.js";
import { isInternal } from "./topics.js";

const CLUSTER_POLL_MS = 2000;
const TOPICS_POLL_MS = 5000;
/** The totals cover one page of topics. */
const MAX_TOPICS = 1000;

const rate = (value) => `${compact(value)}/s`;
const byteRate = (value) => `${bytes(Math.round(value))}/s`;

/** The overview for a user who may not describe the cluster. */
function limitedOverview() {
  const link = (label, href, kind = "plain") => h("a", { class: `button ${kind}`, href }, label);
  return notice("empty denied", "You may not see the state of the cluster",
    "Load, health and nodes need the describe permission on the cluster. These pages list what you have access to:",
    link("Topics", "#/topics", "primary"), link("Groups", "#/groups"), link("Queues", "#/queues"));
}

/** A state for the colour, a word, and a note. */
function healthOf(cluster, findings) {
  const { state, text, detail } = clusterStatus(cluster);
  const having = (severity) => findings.filter((finding) => finding.severity === severity).length;
  if (having("critical") !== 0) return [state, text, plural(having("critical"), "critical problem")];
  return [state, text, having("warning") === 0 ? detail ?? "nodes and partitions" : plural(having("warning"), "warning")];
}

function clusterCharts() {
  const both = (unit) => [{ name: "Written", of: (s) => s[`${unit}_in`] }, { name: "Read", of: (s) => s[`${unit}_out`] }];
  return [
    chart({ ...HOUR, title: "Records", format: rate, floor: 10, series: both("records") }),
    chart({ ...HOUR, title: "Throughput", format: byteRate, floor: 1024, base: 1024, series: both("bytes") }),
    chart({ ...HOUR, title: "Disk syncs", format: rate, floor: 4, series: [{ name: "All nodes", of: (s) => s.fsyncs }] }),
    chart({ ...HOUR, title: "CPU cores in use", format: (n) => n.toFixed(2), floor: 0.1, series: [{ name: "All nodes", of: (s) => s.cpu }] }),
  ];
}

/** The figures that only the node that serves the page reports. */
function thisNode() {
  const charts = [
    chart({ title: "Requests", format: rate, floor: 4, series: [{ name: "Served", of: (s) => s.requests }] }),
    chart({ title: "Disk sync latency", format: (n) => `${n.toFixed(n < 10 ? 2 : 0)} ms`, floor: 1, series: [{ name: "Mean", of: (s) => s.fsync_ms }] }),
  ];
  const disk = meter("Disk", ["Message logs", "Other files", "Free"]);
  const saving = meter("Log compression", ["Stored", "Saved"]);
  const facts = [
    ["Version", (node) => node.version],
    ["Started", (node) => time(Date.parse(node.started_at)).slice(0, 19)],
    ["Uptime", (node) => span(Date.now() - Date.parse(node.started_at))],
    ["Memory", (node) => bytes(node.memory)],
    ["Connections", (node) => count(node.connections)],
    ["Data directory", (node) => node.storage],
    ["Brokers in this process", (node) => node.brokers.join(", ")],
  ].map(([label, of]) => ({ label, of, value: h("dd", {}) }));
  const heading = h("h2", {}, "This node");
  return {
    element: h("section", { class: "section" }, heading,
      h("div", { class: "grid-2" }, charts.map((one) => one.element)),
      h("div", { class: "grid-3" }, disk.element, saving.element,
        h("section", { class: "card" }, h("h2", {}, "Process"), h("dl", { class: "facts" }, facts.map(({ label, value }) => h("div", {}, h("dt", {}, label), value)))))),
    update(node, samples, now) {
      setText(heading, `This node: ${node.id}`);
      for (const one of charts) one.update(samples, now);
      for (const { of, value } of facts) setText(value, of(node));
      const other = Math.max(0, node.disk_total - node.disk_free - node.bytes);
      disk.set(`${bytes(node.disk_free)} free of ${bytes(node.disk_total)}`, [node.bytes, other, node.disk_free], node.disk_total);
      const saved = Math.max(0, node.unpacked_bytes - node.bytes);
      saving.set(`${percent(saved, node.unpacked_bytes)} saved of ${bytes(node.unpacked_bytes)} written`, [Math.min(node.bytes, node.unpacked_bytes), saved], node.unpacked_bytes);
    },
  };
}

/** Fills the overview page. */
export function overview(root, signal) {
  const subtitle = h("p", { class: "subtitle" }, "Loading");
  const errors = h("div", {});
  const findings = findingsList({ quiet: true });
  const endpoints = endpointsSection();
  const tiles = Object.fromEntries(["Health", "Nodes", "Topics", "Records stored", "Written", "Read"].map((label) => [label, tile(label)]));
  const charts = clusterCharts();
  const record = loadRecorder(charts, signal);
  const partial = h("p", { class: "hint chart-note", hidden: true });
  const backlog = backlogCards(signal);
  const nodes = nodesTable();
  const local = thisNode();
  const kafka = kafkaSection(signal);
  let localId = null;
  const welcome = h("div", { class: "welcome", hidden: true }, notice("empty", "No topics yet",
    "Create one here, or send a message with curl. A topic is created on first use.",
    h("a", { class: "button primary", href: "#/topics" }, "Go to topics"), curlHint("greetings")));

  // Hidden until it is known that the user may see it.
  const body = h("div", { hidden: !isAdmin() },
    errors, findings.element, welcome,
    h("dl", { class: "tiles" }, Object.values(tiles).map((one) => one.element)),
    endpoints.element,
    h("div", { class: "grid-2" }, charts.slice(0, 2).map((one) => one.element)),
    partial,
    backlog.element,
    h("section", { class: "section" }, h("h2", {}, "Nodes"), h("div", { class: "card flush scroll" }, nodes.element)),
    h("div", { class: "grid-2" }, charts.slice(2).map((one) => one.element)),
    local.element,
    kafka.element);
  root.append(h("div", { class: "page-head" }, h("div", {}, h("h1", { tabindex: "-1" }, "Overview"), subtitle)), body);

  function setHealth(state, text, note) {
    tiles.Health.element.dataset.state = state;
    tiles.Health.set(text, note);
  }

  async function loadCluster() {
    let cluster;
    try {
      cluster = await api.cluster(signal);
    } catch (error) {
      if (signal.aborted) return;
      setHealth("unknown", "Unknown");
      markStale(body, true);
      // The banner reports an unreachable node.
      if (error.status !== 0) errors.replaceChildren(failure("The cluster could not be loaded", error));
      return;
    }
    errors.replaceChildren();
    markStale(body, false);
    const controller = cluster.controller === null ? "no controller" : `controller ${cluster.controller}`;
    setText(subtitle, `Cluster of ${plural(cluster.nodes.length, "node")}, ${controller}`);
    const own = cluster.findings.filter((finding) => !isOfEndpoint(finding));
    endpoints.update(cluster.findings.filter(isOfEndpoint));
    findings.update(own.map(withConsumerLink));
    setHealth(...healthOf(cluster, own));
    const silent = cluster.nodes.filter((node) => !node.report).map((node) => node.id);
    tiles.Nodes.set(count(cluster.nodes.length), silent.length === 0 ? "all online" : `${count(silent.length)} not responding`);
    partial.hidden = silent.length === 0;
    setText(partial, `The rates and charts lack the load of nodes that do not respond: ${silent.join(", ")}.`);
    const load = totalLoad(cluster.nodes.flatMap((node) => node.report?.load ?? []));
    const unknown = silent.length === 0 ? "" : " + ?";
    tiles.Written.set(byteRate(load.bytes_in) + unknown, `${compact(load.records_in)} records/s`);
    tiles.Read.set(byteRate(load.bytes_out) + unknown, `${compact(load.records_out)} records/s`);
    nodes.update(cluster.nodes);
    kafka.show(cluster.nodes.find((node) => node.id === localId)?.kafka_address);
    await record(load);
  }

  async function loadTopics() {
    const page = await api.topics({ limit: MAX_TOPICS, signal }).catch(() => null);
    // `loadCluster` reports a failure.
    if (page === null) return;
    const topics = page.topics.filter(({ name }) => !isInternal(name));
    const sum = (field) => topics.reduce((total, topic) => total + topic[field], 0);
    const more = page.next_page_token === undefined ? "" : "+";
    const unknown = sum("unknown_partitions") === 0 ? more : "+";
    welcome.hidden = topics.length !== 0 || !isAdmin();
    tiles.Topics.set(count(topics.length) + more, plural(sum("partitions"), "partition") + more);
    tiles["Records stored"].set(amount(sum("records")) + unknown, bytes(sum("bytes")) + unknown);
  }

  let started = false;
  watch(signal, ({ node, samples, now, error, denial }) => {
    if (denial) {
      setText(subtitle, `Logged in to ${location.host}${user() === null ? "" : ` as ${user().name}`}`);
      if (body.isConnected) body.replaceWith(limitedOverview());
      return;
    }
    if (error) setHealth("unknown", "Unknown");
    if (!node) {
      // The node is up when it refuses a user who is over a limit; the banner says so.
      if (error && error.status !== 429) setText(subtitle, "The node does not respond");
      return;
    }
    body.hidden = false;
    localId = node.id;
    local.update(node, samples, now);
    if (started) return;
    started = true;
    poll(signal, CLUSTER_POLL_MS, loadCluster);
    poll(signal, TOPICS_POLL_MS, loadTopics);
    backlog.start();
  });
}

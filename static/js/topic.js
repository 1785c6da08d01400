// One topic: its figures, and the tabs with messages, partitions, schema and settings.

import { pageActions } from "./actions.js";
import * as api from "./api.js";
import { browserLinkDialog } from "./browser_link.js";
import { compactionTab } from "./compaction.js";
import { damageCard } from "./damage.js";
import { messages } from "./messages.js";
import { button, failure, h, iconButton, markStale, notice, pagedTable, painted, poll, setText } from "./dom.js";
import { encryptionOf } from "./encryption.js";
import { bytes, compact, count, percent, plural, time } from "./format.js";
import { transactionsSection } from "./kafka_transactions.js";
import { SET_BY_KAFKA, mirrorOf, mirrorSection } from "./mirror.js";
import { isDenied } from "./monitor.js";
import { offloadButton } from "./object_store.js";
import { leaderDialog, reassignDialog, replicaBadges } from "./placement.js";
import { deletionDialog, editDialog } from "./preview.js";
import { recordPage } from "./record_page.js";
import { isAdmin, may, user } from "./session.js";
import { compacts, fieldsWithout, settingsForm, settingsList } from "./settings.js";
import { consumersTab } from "./topic_consumers.js";
import { schemaTab } from "./topic_schema.js";
import { createDialog, topicHref } from "./topics.js";
import { traceTab } from "./trace.js";
import { trimDialog } from "./trim.js";

const TABS = [["messages", "Messages"], ["trace", "Trace"], ["partitions", "Partitions"], ["consumers", "Consumers"], ["schema", "Schema"], ["compaction", "Compaction"], ["settings", "Settings"]];

const isOnline = (partition) => partition.state === "online";
const sum = (list, of) => list.reduce((total, one) => total + of(one), 0);

/** Nobody says what a partition holds that has no leader: it is not empty. */
const known = (format, field) => (partition) => (isOnline(partition) ? format(partition[field]) : "?");

/** The list of partitions; `nodes()` are those of the cluster, where there are several to choose from. */
function partitionsTab(root, { name: topic, tiered }, nodes, encryption, reload) {
  const current = (row) => rows.find((p) => p.partition === row.partition) ?? row;
  const action = (label, icon, dialog) => (row) => iconButton(`${label} of ${topic}/${row.partition}`, icon, {
    onclick: () => dialog(topic, current(row), nodes(), reload),
  });
  const trim = (row) => iconButton(`Trim ${topic}/${row.partition}`, "trash", { onclick: () => trimDialog(topic, current(row), reload) });
  const actions = [
    ...(1 < nodes().length && isAdmin() ? [action("Leader", "crown", leaderDialog), action("Replicas", "move", reassignDialog)] : []),
    ...(may("alter", "topic", topic) ? [trim] : []),
  ];
  const list = pagedTable("Partitions", [
    { label: "Partition", align: "main", sort: (p) => p.partition, text: (p) => String(p.partition) },
    { label: "State", sort: (p) => p.state, text: (p) => p.state },
    { label: "Leader", sort: (p) => p.leader, text: (p) => p.leader ?? "none" },
    { label: "Epoch", align: "end", text: (p) => count(p.leader_epoch) },
    { label: "Replicas", align: "wrap", paint: painted(replicaBadges) },
    { label: "Log start", align: "end", text: known(count, "log_start") },
    { label: "High watermark", align: "end", sort: (p) => p.high_watermark, text: known(count, "high_watermark") },
    { label: "Log end", align: "end", text: known(count, "log_end") },
    { label: "Segments", align: "end", text: known(count, "segments") },
    { label: tiered ? "Local size" : "Size", align: "end", sort: (p) => p.bytes, text: known(bytes, "bytes") },
    ...(tiered ? [
      { label: "Remote size", align: "end", text: (p) => bytes(p.remote_bytes) },
      { label: "Uploaded to", align: "end", text: (p) => count(p.uploaded_to) },
    ] : []),
    { label: "Saved", align: "end", text: (p) => percent(Math.max(0, p.unpacked_bytes - p.bytes), p.unpacked_bytes) },
    { label: "Encrypted", text: encryption.ofPartition },
    ...(actions.length === 0 ? [] : [{ label: "Actions", align: "end", node: (row) => h("span", { class: "row tight nowrap" }, actions.map((one) => one(row))) }]),
  ], (p) => p.partition);
  let rows = [];
  const damage = damageCard();
  root.append(list.element, damage.element);
  return (partitions) => {
    rows = partitions;
    list.update(partitions);
    damage.update(nodes(), (range) => range.topic === topic);
  };
}

function settingsTab(root, topic, reload) {
  const edit = () => {
    const form = settingsForm(topic, fieldsWithout(topic.isMirror ? SET_BY_KAFKA : []));
    const save = ({ name, settings }, query) => api.changeTopic(name, settings, query);
    editDialog({ kind: "topic", name: topic.name, content: form.element, read: form.read, save, done: reload });
  };
  root.append(h("div", { class: "card" },
    h("div", { class: "card-head" }, h("h2", {}, "Settings"), may("alter", "topic", topic.name) && button("Change", { icon: "edit", onclick: edit })),
    settingsList(topic)));
}

/** The nodes of the cluster, for the tab that needs them; none if the user may not describe it. */
async function nodesFor(tab, signal) {
  if (tab !== "partitions" || isDenied()) return [];
  try {
    return (await api.cluster(signal)).nodes;
  } catch (error) {
    if (error.denied) return [];
    throw error;
  }
}

function figure(label) {
  const value = h("dd", {}, "–");
  return { element: h("div", {}, h("dt", {}, label), value), set: (text) => setText(value, text) };
}

/** The tab with which a topic opens: its messages, if the user can do anything there. */
export const firstTab = (name) => (may("read", "topic", name) || may("write", "topic", name) ? "messages" : "partitions");

/** Fills the page of the topic `name`. `position` is the partition and offset of a linked record, or empty. */
export async function topic(root, signal, name, tab, position = []) {
  const head = h("div", { class: "page-head" },
    h("div", {}, h("p", { class: "crumbs" }, h("a", { href: "#/topics" }, "Topics")), h("h1", { tabindex: "-1", class: "name" }, name)));
  const body = h("div", {}, notice("loading", "Loading the topic"));
  root.append(head, body);

  let found;
  let partitions;
  let nodes = [];
  let mirror;
  const encryption = encryptionOf(name, signal);
  try {
    [found, partitions, nodes, mirror] = await Promise.all([api.topic(name, signal), api.partitions(name, signal), nodesFor(tab, signal), mirrorOf(name, signal), encryption.load()]);
  } catch (error) {
    if (signal.aborted) return;
    const missing = error.code === "topic_not_found";
    const back = h("a", { class: "button plain", href: "#/topics" }, "Back to topics");
    body.replaceChildren(missing
      ? notice("empty", "There is no such topic", error.message, may("create", "topic", name) && button("Create a topic", { icon: "plus", kind: "primary", onclick: createDialog }), back)
      : failure("The topic could not be read", error, back));
    return;
  }

  found.isMirror = mirror !== undefined && mirror.moved_at === undefined;
  // In a compacted topic, many offsets have no record, and the Compaction tab shows a second saving.
  const labels = compacts(found) ? { Records: "Offsets", Saved: "Saved by compression" } : {};
  // The gaps of a mirror outlast its move.
  if (mirror) labels.Records = "Offsets";
  if (found.tiered) labels.Size = "Local size";
  const figures = Object.fromEntries(["Records", "Rate", "Size", ...(found.tiered ? ["Remote size"] : []), "Saved", "Partitions", "Encryption", "Created"].map((id) => [id, figure(labels[id] ?? id)]));
  figures.Created.set(time(Date.parse(found.created_at)).slice(0, 16));
  const errors = h("div", {});
  const panel = h("div", {});
  const visible = () => sum(partitions, (p) => p.high_watermark - p.log_start);
  const transactions = transactionsSection(signal, name);
  const { action, outcome } = pageActions(refresh);
  head.append(h("div", { class: "row" },
    user() !== null && may("read", "topic", name) && button("Browser link", { icon: "key", title: "Copy a link that reads without a login", onclick: () => browserLinkDialog(name) }),
    found.tiered && may("alter", "topic", name) && offloadButton(action, name),
    may("delete", "topic", name) && button("Delete", { icon: "trash", kind: "quiet-danger", title: "Delete this topic", onclick: () => deletionDialog({ kind: "topic", name, intro: "The deletion cannot be undone." }) })));
  body.replaceChildren(
    ...(mirror ? [mirrorSection(mirror, signal)] : []),
    h("dl", { class: "figures" }, Object.values(figures).map((one) => one.element)),
    errors,
    outcome,
    transactions.element,
    h("nav", { class: "tabs", "aria-label": `Topic ${name}` }, TABS.filter(([id]) => id !== "compaction" || compacts(found)).map(([id, label]) =>
      h("a", { href: topicHref(name, id), "aria-current": id === tab ? "page" : undefined }, label))),
    panel);

  let updateTab = () => {};
  if (position.length !== 0) recordPage(panel, signal, name, position);
  else if (tab === "messages") messages(panel, signal, found, () => partitions);
  else if (tab === "trace") traceTab(panel, signal, name);
  else if (tab === "consumers") consumersTab(panel, signal, name);
  else if (tab === "partitions") updateTab = partitionsTab(panel, found, () => nodes, encryption, refresh);
  else if (tab === "schema") schemaTab(panel, signal, name);
  else if (tab === "compaction") compactionTab(panel, signal, found);
  else if (tab === "settings") {
    settingsTab(panel, found, () => {
      if (signal.aborted) return;
      root.replaceChildren();
      topic(root, signal, name, tab);
    });
  } else panel.append(notice("empty", "There is no such tab.", "Choose one of the tabs above."));

  let last = null;
  function paint() {
    const at = performance.now();
    const end = sum(partitions, (p) => p.log_end);
    const offline = partitions.filter((p) => !isOnline(p));
    if (offline.length !== 0) last = null;
    if (last) figures.Rate.set(`${compact(Math.max(0, ((end - last.end) * 1000) / (at - last.at)))}/s`);
    if (offline.length === 0) last = { at, end };
    const stored = sum(partitions, (p) => p.bytes);
    const appended = sum(partitions, (p) => p.unpacked_bytes);
    const unknown = offline.length === 0 ? "" : " + ?";
    figures.Records.set(count(visible()) + unknown);
    figures.Size.set(bytes(stored) + unknown);
    figures["Remote size"]?.set(bytes(sum(partitions, (p) => p.remote_bytes)));
    figures.Saved.set(percent(Math.max(0, appended - stored), appended));
    figures.Partitions.set(count(partitions.length));
    figures.Encryption.set(encryption.summary());
    if (0 < offline.length) {
      errors.replaceChildren(notice("error", `${plural(offline.length, "partition")} not online`, offline.slice(0, 5).map((p) => `${p.partition}: ${p.state}`).join("; ")));
    } else errors.replaceChildren();
    updateTab(partitions);
  }
  async function refresh() {
    try {
      [partitions, nodes] = await Promise.all([api.partitions(name, signal), nodesFor(tab, signal), encryption.load(), transactions.load()]);
      markStale(body, false);
      paint();
    } catch (error) {
      if (signal.aborted) return;
      markStale(body, true);
      errors.replaceChildren(failure(error.code === "topic_not_found" ? "The topic has been deleted" : "The partitions could not be read", error));
    }
  }
  paint();
  const stop = new AbortController();
  signal.addEventListener("abort", () => stop.abort());
  await poll(stop.signal, 2000, async () => {
    if (!root.contains(panel)) {
      stop.abort();
      return;
    }
    await refresh();
  });
}

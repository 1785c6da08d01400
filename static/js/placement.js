// Where a partition's copies are and who leads it: in words, and the dialogs that change it.

import * as api from "./api.js";
import { FormError } from "./dialog.js";
import { field, h, icon, select, toast } from "./dom.js";
import { byName, count } from "./format.js";
import { stateOf } from "./nodes.js";
import { previewDialog } from "./preview.js";

/** The name of each role of a replica. */
export const ROLES = { leader: "leader", in_sync: "in sync", behind: "out of sync", coming: "being added", going: "being removed" };

function replicaBadge({ node, role, lag, eligible }) {
  const notes = [ROLES[role] ?? role, lag && role !== "in_sync" && `lag ${count(lag)}`, eligible && "eligible to lead"].filter(Boolean).join(", ");
  return h("span", { class: "badge replica", title: `${node}: ${notes}`, data: { role } },
    node, role === "leader" && icon("crown"), " ", h("span", { class: role === "in_sync" || role === "leader" ? "visually-hidden" : "replica-role" }, notes));
}

/** A table cell with a badge for each replica of a partition, sorted by node. */
export function replicaBadges() {
  const element = h("span", { class: "replicas" });
  let shown = null;
  return {
    element,
    set({ copies, unclean_epochs: unclean = [] }) {
      const key = JSON.stringify([copies, unclean]);
      if (key === shown) return;
      shown = key;
      element.replaceChildren(...copies.toSorted((a, b) => byName(a.node, b.node)).map(replicaBadge));
      if (unclean.length !== 0) element.append(h("span", { class: "hint" }, `Unclean election in epoch ${unclean.map(count).join(", ")}: records may have been lost`));
    },
  };
}

/** Carries out the step that sets a partition's `replicas` or its `leader`. */
function place(route, { name, settings: { partition, ...body } }, query) {
  return api.request("PUT", `${api.objectPath("topic", name)}/partitions/${partition}/${route}`, { query, body: JSON.stringify(body) });
}

/** Chooses the nodes of a partition's copies. */
export function reassignDialog(topic, partition, nodes, done) {
  const name = `${topic}/${partition.partition}`;
  const staying = partition.copies.filter((copy) => copy.role !== "going").map((copy) => copy.node);
  const boxes = nodes.map((node) => {
    const box = h("input", { type: "checkbox", name: "node", value: node.id, checked: staying.includes(node.id), disabled: node.status !== "active" && !staying.includes(node.id) });
    box.addEventListener("input", fill);
    return { node, box };
  });
  const first = h("select", { name: "preferred" });
  const chosen = () => boxes.filter(({ box }) => box.checked).map(({ node }) => node.id);
  function fill() {
    const before = first.value || staying[0];
    first.replaceChildren(...chosen().map((id) => h("option", { value: id, selected: id === before }, id)));
  }
  fill();
  previewDialog({
    title: `Move ${name}`,
    content: [
      h("fieldset", { class: "choices" }, h("legend", {}, "Replicas on"), boxes.map(({ node, box }) =>
        h("label", { class: "choice" }, box, h("span", { class: "strong" }, node.id), h("span", { class: "hint" }, stateOf(node).text, node.rack === undefined ? "" : `, rack ${node.rack}`)))),
      field("Preferred leader", first, "It leads whenever it is in sync."),
    ],
    action: "Move",
    isIntended: true,
    step() {
      const wanted = chosen();
      if (wanted.length === 0) throw new FormError("Choose at least one node.", boxes[0].box);
      const order = [first.value, ...wanted.filter((id) => id !== first.value)];
      return { action: "reassign", kind: "topic", name: topic, settings: { partition: partition.partition, nodes: order } };
    },
    async send(query, step) {
      await place("replicas", step, query);
      toast(`Moving the replicas of ${name}.`);
      done();
    },
  });
}

/** Chooses who leads a partition; one that nobody leads can be given up to an incomplete copy. */
export function leaderDialog(topic, partition, nodes, done) {
  const name = `${topic}/${partition.partition}`;
  const unclean = partition.leader === null;
  const live = nodes.filter((node) => node.status === "active" || node.status === "draining").map((node) => node.id);
  const able = partition.copies.filter((copy) => (unclean ? live.includes(copy.node) : copy.role === "in_sync")).map((copy) => copy.node);
  if (unclean && able.length === 0) {
    recoverDialog(topic, done);
    return;
  }
  const choice = select(able.map((id) => [id, id]), able[0], { name: "leader" });
  const wording = unclean ? {
    title: `Unclean election for ${name}?`,
    intro: "No replica that is known to have every record is online. Start the offline nodes instead if you can.",
    action: "Accept data loss",
    kind: "danger",
    typedName: topic,
  } : {
    title: `Leader of ${name}`,
    intro: `Node ${partition.leader} is the leader. Producers pause briefly while another in-sync replica takes over.`,
    action: "Elect leader",
  };
  previewDialog({
    ...wording,
    content: field("New leader", choice),
    step() {
      if (able.length === 0) throw new FormError("No other replica is in sync.", choice);
      return { action: "elect", kind: "topic", name: topic, settings: { partition: partition.partition, node: choice.value, unclean } };
    },
    async send(query, step) {
      await place("leader", step, query);
      toast(`Node ${choice.value} leads ${name}.`);
      done();
    },
  });
}

function recoverDialog(topic, done) {
  previewDialog({
    title: `Recover ${topic}?`,
    intro: "No replica of this partition is on an active node. Start the offline nodes instead if you can. If their disks are lost, the partition restarts empty, as do all other such partitions of the topic.",
    action: "Accept data loss",
    kind: "danger",
    typedName: topic,
    step: () => ({ action: "recover", kind: "topic", name: topic }),
    async send(query) {
      const { partitions } = await api.recover(topic, query);
      toast(`Recovered partitions of ${topic}: ${partitions.map((one) => one.partition).join(", ") || "none"}.`);
      done();
    },
  });
}

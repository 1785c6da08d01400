// Where a partition's copies are and who leads it: in words, and the dialogs that change it.

import * as api from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { field, h, icon, notice, select, toast } from "./dom.js";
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

/** Chooses the nodes of a partition's copies. */
export function reassignDialog(topic, partition, nodes, done) {
  const name = `${topic}/${partition.partition}`;
  const staying = partition.copies.filter((copy) => copy.role !== "going").map((copy) => copy.node);
  const boxes = nodes.map((node) => {
    const box = h("input", { type: "checkbox", name: "node", value: node.id, checked: staying.includes(node.id), disabled: node.status !== "active" && !staying.includes(node.id) });
    box.addEventListener("change", fill);
    return { node, box };
  });
  const first = h("select", { name: "preferred" });
  const chosen = () => boxes.filter(({ box }) => box.checked).map(({ node }) => node.id);
  function fill() {
    const before = first.value || staying[0];
    first.replaceChildren(...chosen().map((id) => h("option", { value: id, selected: id === before }, id)));
  }
  fill();
  formDialog({
    title: `Move ${name}`,
    intro: "New replicas are created first. The old ones are deleted once the new ones are in sync.",
    content: [
      h("fieldset", { class: "choices" }, h("legend", {}, "Replicas on"), boxes.map(({ node, box }) =>
        h("label", { class: "choice" }, box, h("span", { class: "strong" }, node.id), h("span", { class: "hint" }, stateOf(node).text, node.rack === undefined ? "" : `, rack ${node.rack}`)))),
      field("Preferred leader", first, "The controller also balances leaders across the nodes."),
    ],
    action: "Move",
    async submit() {
      const wanted = chosen();
      if (wanted.length === 0) throw new FormError("Choose at least one node.", boxes[0].box);
      const order = [first.value, ...wanted.filter((id) => id !== first.value)];
      await api.reassign(topic, partition.partition, order);
      toast(`Moving the replicas of ${name}.`);
      done();
    },
  });
}

/** Chooses who leads a partition; one that nobody leads can be given up to an incomplete copy. */
export function leaderDialog(topic, partition, nodes, done) {
  const name = `${topic}/${partition.partition}`;
  if (partition.leader === null) {
    uncleanDialog(topic, partition, nodes, done);
    return;
  }
  const able = partition.copies.filter((copy) => copy.role === "in_sync").map((copy) => copy.node);
  const choice = select(able.map((id) => [id, id]), able[0], { name: "leader" });
  formDialog({
    title: `Leader of ${name}`,
    intro: `Node ${partition.leader} is the leader. Another in-sync replica can take over without data loss. Producers pause briefly. The choice may not last, because the controller keeps the leaders balanced.`,
    content: able.length === 0 ? notice("plain", "No other replica is in sync.") : field("New leader", choice),
    action: "Elect leader",
    async submit() {
      if (able.length === 0) throw new FormError("There is no in-sync replica to choose.", choice);
      await api.elect(topic, partition.partition, choice.value, false);
      toast(`Node ${choice.value} leads ${name}.`);
      done();
    },
  });
}

function uncleanDialog(topic, partition, nodes, done) {
  const name = `${topic}/${partition.partition}`;
  const live = nodes.filter((node) => node.status === "active" || node.status === "draining").map((node) => node.id);
  const able = partition.copies.map((copy) => copy.node).filter((id) => live.includes(id));
  if (able.length === 0) {
    recoverDialog(topic, done);
    return;
  }
  const choice = select(able.map((id) => [id, id]), able[0], { name: "leader" });
  const typed = h("input", { type: "text", name: "confirm", autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  formDialog({
    title: `Unclean election for ${name}?`,
    intro: "No replica that is known to have every record is online. If an out-of-sync replica becomes the leader, the records that it lacks are lost permanently. Start the offline nodes instead if you can.",
    content: [field("New leader", choice), field(`Type “${topic}” to confirm`, typed)],
    action: "Accept data loss",
    kind: "danger",
    async submit() {
      if (typed.value.trim() !== topic) throw new FormError(`Type “${topic}” to accept the data loss.`, typed);
      await api.elect(topic, partition.partition, choice.value, true);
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

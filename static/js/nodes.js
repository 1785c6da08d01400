// Nodes: how one is in words, and the dialogs that let it come and go.

import * as api from "./api.js";
import { formDialog } from "./dialog.js";
import { field, select, toast } from "./dom.js";
import { plural, span } from "./format.js";
import { previewDialog } from "./preview.js";

/** Where the page of a node is. */
export function nodeHref(node) {
  return `#/cluster/nodes/${encodeURIComponent(node)}`;
}

/** How a node is: a state for colours, and words. */
export function stateOf(node) {
  const going = node.replaced_by !== undefined ? "being replaced" : "draining";
  if (node.status === "fenced") {
    const silent = node.silent_ms === null ? "Offline" : `Offline for ${span(node.silent_ms)}`;
    return { state: "down", text: node.draining ? `${silent}, ${going}` : silent };
  }
  if (node.status === "starting") return { state: "degraded", text: "Starting" };
  if (node.report === null) return { state: "degraded", text: "Not responding" };
  if (node.draining) {
    const left = node.replicas === 0 ? "no replicas left" : `${plural(node.replicas, "replica")} left`;
    return { state: "degraded", text: `${going[0].toUpperCase()}${going.slice(1)}, ${left}` };
  }
  if (node.report.problems.length !== 0) return { state: "degraded", text: "Active, with problems" };
  return { state: "ready", text: "Active" };
}

/** Whether its counts of leaders and in-sync replicas are current. Until a controller fences a silent node, the metadata keeps its old ones. */
export const hasCurrentCounts = (node) => Boolean(node.report) || node.status === "fenced";

/** What a node does for the metadata. */
export function metadataRole(node) {
  return node.controller ? "Controller" : node.voter ? "Voter" : "Learner";
}

/** Asks, then makes a node give everything away. */
export function drainDialog(node, done) {
  previewDialog({
    title: `Drain ${node.id}?`,
    intro: "The node gives up its leaderships now, and its replicas a few at a time. You can cancel the drain.",
    action: "Drain node",
    step: () => ({ action: "drain", kind: "node", name: node.id }),
    async send(query) {
      await api.drain(node.id, true, query);
      toast(`Node ${node.id} is draining.`);
      done();
    },
  });
}

/** Lets a node keep what it has; needs no question. */
export async function undrain(node, done) {
  try {
    await api.drain(node.id, false);
    toast(`Node ${node.id} is no longer draining.`);
  } catch (error) {
    toast(error.message);
  }
  done();
}

/** Asks who gets what a node has, and has it replaced. */
export function replaceDialog(node, nodes, done) {
  const heirs = nodes.filter((other) => other.number !== node.number && other.status === "active" && !other.draining);
  const heir = select([["", "Any nodes with free space"], ...heirs.map((other) => [other.id, `Node ${other.id}`])], "", { name: "by" });
  const away = node.status === "fenced";
  previewDialog({
    title: `Replace ${node.id}?`,
    intro: away
      ? `Start the node again if you can. Otherwise, its replicas are rebuilt from the other replicas, and it is removed.`
      : `Its replicas move to other nodes. The node is removed once you stop it.`,
    content: field("Move its replicas to", heir, "To swap one node for another, start the new one with --join first, then choose it here."),
    action: "Replace node",
    step: () => ({ action: "replace", kind: "node", name: node.id }),
    async send(query) {
      await api.replaceNode(node.id, heir.value === "" ? null : heir.value, query);
      toast(`Node ${node.id} is being replaced.`);
      done();
    },
  });
}

/** Asks, then has a node forgotten. */
export function removeDialog(node) {
  formDialog({
    title: `Remove ${node.id}?`,
    intro: "The node is offline and has no replicas. To return, it must join the cluster as a new node.",
    content: [],
    action: "Remove node",
    kind: "danger",
    async submit() {
      await api.removeNode(node.id);
      toast(`Node ${node.id} removed.`);
      location.hash = "#/cluster";
    },
  });
}

// The autoscaler: node count, load and targets over time, and the latest decisions.

import * as api from "./api.js";
import { policyDialog } from "./autoscaler-policy.js";
import { chart } from "./chart.js";
import { button, failure, h, notice, poll, sentence, setText, table, tile, toast } from "./dom.js";
import { bytes, count, plural, time } from "./format.js";
import { isAdmin } from "./session.js";

/**
 * @typedef {{ cpu: number, bytes_in_per_second: number, disk: number }} Load
 * @typedef {{ at: string, action: string, from: number, to: number, reason: string }} Decision
 * @typedef {{ nodes: number, desired: number, load: Load, target: import("./autoscaler-policy.js").Target }} Point
 * @typedef {{ policy: import("./autoscaler-policy.js").Policy, provider: string | null, nodes: number, desired: number,
 *   reason: string, load: Load | null, decisions: Decision[], step: { phase: string, node: string | null } | null,
 *   failure: { message: string, attempts: number, retry_at: string } | null }} State
 */

const POLL_MS = 2500;
/** The history spans an hour, with a point about every five seconds. */
const HISTORY = { windowMs: 3_600_000, gapMs: 20_000 };

/** @param {number} share */
const percent = (share) => `${Number((100 * share).toFixed(1))} %`;
/** @param {number} n */
const perSecond = (n) => `${bytes(Math.round(n))}/s`;
/** @param {string} at */
const toSecond = (at) => time(Date.parse(at)).slice(0, 19);

/** @type {{ key: keyof Load, title: string, format: (n: number) => string, floor: number, base?: number }[]} */
const MEASURES = [
  { key: "cpu", title: "CPU per node", format: percent, floor: 0.1 },
  { key: "bytes_in_per_second", title: "Bytes in per node", format: perSecond, floor: 1024, base: 1024 },
  { key: "disk", title: "Disk per node", format: percent, floor: 1 },
];

/** @type {Record<string, string>} */
const ACTIONS = { scale_out: "Scale out", scale_in: "Scale in", grow_partitions: "Add partitions", hold: "Hold", cancel: "Cancel", fail: "Failed" };

function historyCharts() {
  const nodes = chart({
    ...HISTORY, title: "Nodes", format: count, counts: true,
    series: [
      { name: "Nodes", of: (/** @type {Point} */ point) => point.nodes },
      { name: "Desired", of: (/** @type {Point} */ point) => point.desired, dashed: true },
    ],
  });
  return [nodes, ...MEASURES.map(({ key, ...look }) => chart({
    ...HISTORY, ...look,
    series: [
      { name: "Load", of: (/** @type {Point} */ point) => point.load[key] },
      { name: "Target", of: (/** @type {Point} */ point) => point.target[key] ?? null, dashed: true },
    ],
  }))];
}

function decisionsTable() {
  /** @type {{ label: string, align?: string, text: (decision: Decision) => string }[]} */
  const columns = [
    { label: "Time", text: ({ at }) => toSecond(at) },
    { label: "Decision", text: ({ action }) => ACTIONS[action] ?? action },
    {
      label: "Size",
      text: ({ action, from, to }) => `${from === to ? "" : `${count(from)} → `}${plural(to, action === "grow_partitions" ? "partition" : "node")}`,
    },
    { label: "Reason", align: "wrap", text: ({ reason }) => sentence(reason) },
  ];
  return table("Latest decisions", columns, JSON.stringify);
}

/** @param {State} state */
function summary({ policy, provider, reason }) {
  if (!policy.enabled) return "Disabled: no nodes are added or removed.";
  return `Enabled${provider === null ? "" : `, with the ${provider} provider`}. ${sentence(reason)}`;
}

/** @param {State} state */
function activity({ policy, step }) {
  if (step !== null) return `${step.phase} ${step.node ?? "new nodes"}`;
  return policy.enabled ? `up after ${policy.scale_up_after}, down after ${policy.scale_down_after}` : "";
}

/**
 * Fills the page of the autoscaler.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export function autoscaler(root, signal) {
  /** @type {State} */
  let state;
  /** Counts this page's changes, so that a read which began before one does not undo it. */
  let changes = 0;
  const subtitle = h("p", { class: "subtitle" }, "Loading");
  const errors = h("div", {});
  const providerFailure = h("div", {});
  const edit = button("Edit policy", { icon: "edit", kind: "primary", hidden: true, onclick: () => policyDialog(state.policy, changed) });
  const off = button("Disable", { hidden: true, onclick: disable });
  const nodes = tile("Nodes");
  const desired = tile("Desired");
  const loads = MEASURES.map((measure) => ({ ...measure, ...tile(measure.title) }));
  const charts = historyCharts();
  const drawn = h("div", { class: "grid-2", hidden: true }, charts.map((one) => one.element));
  const decisions = decisionsTable();
  const decided = h("div", { class: "card flush scroll" }, decisions.element);
  const undecided = notice("empty", "No decisions yet", "Each change of the cluster's size is listed here with its reason.");
  const body = h("div", { hidden: true },
    providerFailure,
    h("dl", { class: "tiles" }, [nodes, desired, ...loads].map((one) => one.element)),
    drawn,
    h("section", { class: "section" }, h("h2", {}, "Latest decisions"), decided, undecided));
  root.append(
    h("div", { class: "page-head" },
      h("div", {}, h("p", { class: "crumbs" }, h("a", { href: "#/cluster" }, "Cluster")), h("h1", { tabindex: "-1" }, "Autoscaler"), subtitle),
      h("div", { class: "row" }, off, edit)),
    errors, body);

  /** @param {State} next */
  function paint(next) {
    const isNewFailure = JSON.stringify(next.failure) !== JSON.stringify(state?.failure);
    state = next;
    const { policy, load, failure: failed } = state;
    setText(subtitle, summary(state));
    edit.hidden = !isAdmin();
    off.hidden = !isAdmin() || !policy.enabled;
    // Screen readers announce the notice each time that it is replaced.
    if (isNewFailure) {
      providerFailure.replaceChildren(failed === null ? "" : notice("error", "Scaling failed",
        `${sentence(failed.message)} This was attempt ${count(failed.attempts)}; the next is at ${toSecond(failed.retry_at)}.`));
    }
    nodes.set(count(state.nodes), policy.enabled ? `minimum ${policy.min_nodes}, maximum ${policy.max_nodes}` : "");
    desired.set(policy.enabled ? count(state.desired) : "–", activity(state));
    for (const { key, format, set } of loads) {
      const target = policy.target[key];
      set(load === null ? "–" : format(load[key]), target === undefined ? "no target" : `target ${format(target)}`);
    }
    decisions.update(state.decisions);
    decided.hidden = state.decisions.length === 0;
    undecided.hidden = !decided.hidden;
    body.hidden = false;
  }

  /** @param {(Point & { at: string })[]} points */
  function draw(points) {
    const samples = points.map((point) => ({ ...point, at: Date.parse(point.at) }));
    // While points arrive, the newest is the present: the browser's clock may differ from the controller's.
    const now = Math.max(samples.at(-1)?.at ?? 0, state.load === null ? Date.now() : 0);
    const recent = samples.filter((sample) => now - sample.at <= HISTORY.windowMs);
    drawn.hidden = recent.length === 0;
    for (const one of charts) one.update(recent, now);
  }

  /** @param {State} next */
  function changed(next) {
    changes += 1;
    paint(next);
  }

  async function disable() {
    try {
      const { policy } = await api.autoscaler();
      changed(await api.putAutoscaler({ ...policy, enabled: false }));
      edit.focus();
      toast("Autoscaler disabled.");
    } catch (error) {
      toast(`The autoscaler could not be disabled: ${/** @type {Error} */ (error).message}`);
    }
  }

  poll(signal, POLL_MS, async () => {
    try {
      const before = changes;
      const [next, points] = await Promise.all([api.autoscaler(signal), api.autoscalerHistory(signal)]);
      if (changes === before) paint(next);
      draw(points);
      errors.replaceChildren();
    } catch (error) {
      if (signal.aborted) return;
      errors.replaceChildren(failure("The autoscaler could not be read", error));
      if (/** @type {api.ApiError} */ (error).denied) body.hidden = true;
      if (body.hidden) setText(subtitle, "");
    }
  });
}

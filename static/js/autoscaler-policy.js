// The dialog that edits the autoscaler's policy.

import * as api from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { field, h, toast } from "./dom.js";
import { exactBytes, parseSize } from "./format.js";
import { readCount } from "./settings.js";

/**
 * @typedef {{ cpu?: number, bytes_in_per_second?: number, disk?: number }} Target
 * @typedef {{ enabled: boolean, min_nodes: number | null, max_nodes: number | null, target: Target,
 *   scale_up_after: string, scale_down_after: string }} Policy
 */

/** @param {string} text */
function readPercent(text) {
  const digits = /^(\d*\.?\d+)\s*%?$/.exec(text)?.[1];
  // Dividing by 100 would turn 33.3 into 0.33299999999999996.
  const share = Number(`${digits}e-2`);
  if (!(0 < share && share <= 1)) throw new Error(`“${text}” is not a percentage above 0 and at most 100.`);
  return share;
}

/** @param {number} share */
const writePercent = (share) => `${Number((100 * share).toPrecision(12))} %`;

/** @param {number} n */
const writeSize = (n) => (n % 1e6 === 0 ? `${n / 1e6} MB` : exactBytes(n));

/**
 * A text field. `read` gives `undefined` if it is empty and may be.
 * @template T
 * @param {{ name: string, label: string, hint: string, optional?: boolean }} about
 * @param {T | null | undefined} value
 * @param {(text: string) => T} parse
 * @param {(value: T) => string} [write]
 */
function input({ name, label, hint, optional }, value, parse, write = String) {
  const control = h("input", {
    type: "text", name, value: value == null ? "" : write(value), autocomplete: "off", spellcheck: "false", placeholder: optional && "no target",
  });
  return {
    element: field(label, control, hint),
    read() {
      const text = control.value.trim();
      if (text === "" && optional) return undefined;
      if (text === "") throw new FormError(`${label} must not be empty.`, control);
      try {
        return parse(text);
      } catch (error) {
        throw new FormError(`${label}: ${/** @type {Error} */ (error).message}`, control);
      }
    },
  };
}

/**
 * Saving enables the autoscaler.
 * @param {Policy} policy
 * @param {(state: import("./autoscaler.js").State) => void} saved
 */
export function policyDialog(policy, saved) {
  const { target } = policy;
  const min = input({ name: "min_nodes", label: "Minimum nodes", hint: "Three tolerate the loss of one." }, policy.min_nodes, readCount);
  const max = input({ name: "max_nodes", label: "Maximum nodes", hint: "No load adds nodes beyond this." }, policy.max_nodes, readCount);
  const cpu = input({ name: "cpu", label: "CPU target", hint: "Of a node's cores, such as 60 %.", optional: true }, target.cpu, readPercent, writePercent);
  const disk = input({ name: "disk", label: "Disk target", hint: "Of a node's disk, such as 70 %.", optional: true }, target.disk, readPercent, writePercent);
  const bytesIn = input({ name: "bytes_in_per_second", label: "Bytes in target", hint: "Per second and node, such as 20 MB.", optional: true },
    target.bytes_in_per_second, parseSize, writeSize);
  const up = input({ name: "scale_up_after", label: "Scale up after", hint: "How long the load must be above a target." }, policy.scale_up_after, String);
  const down = input({ name: "scale_down_after", label: "Scale down after", hint: "How long fewer nodes must have been enough." }, policy.scale_down_after, String);
  const dialog = formDialog({
    title: "Autoscaler policy",
    intro: "The target that needs the most nodes decides. Without targets, only the minimum and maximum apply.",
    content: [[min, max], [cpu, disk], [bytesIn], [up, down]].map((row) => h("div", { class: "fields two" }, row.map((one) => one.element))),
    action: policy.enabled ? "Save" : "Save and enable",
    async submit() {
      saved(await api.putAutoscaler({
        enabled: true,
        min_nodes: min.read(),
        max_nodes: max.read(),
        target: { cpu: cpu.read(), disk: disk.read(), bytes_in_per_second: bytesIn.read() },
        scale_up_after: up.read(),
        scale_down_after: down.read(),
      }));
      toast("Policy saved.");
    },
  });
  dialog.querySelector("input").focus();
}

// The checkboxes of a list of jobs, and the buttons that act on the checked ones.

import { button, h, setText } from "./dom.js";
import { count } from "./format.js";
import { ACTIONS, mayApply } from "./job_actions.js";
import { rowKey } from "./job_api.js";

/** @typedef {import("./job_api.js").Job} Job */

/**
 * @param {string} queue
 * @param {(action: import("./job_actions.js").Action, jobs: Job[]) => void} apply
 * @param {() => void} changed Paints the rows again.
 */
export function jobSelection(queue, apply, changed) {
  /** @type {Set<string>} */
  let checked = new Set();
  /** @type {Job[]} The shown jobs with which the user can do something. */
  let offered = [];
  const isOffered = (/** @type {Job} */ job) => ACTIONS.some((action) => mayApply(action, queue, job));
  const targets = (/** @type {import("./job_actions.js").Action} */ action) => offered.filter((job) => checked.has(rowKey(job)) && mayApply(action, queue, job));

  const all = h("input", { type: "checkbox", name: "select-page", onchange: () => set(all.checked ? offered.map(rowKey) : []) });
  const summary = h("span", {});
  const buttons = ACTIONS.map((action) => button(action.label, { kind: action.isFinal ? "quiet-danger" : "plain", onclick: () => apply(action, targets(action)) }));
  const element = h("div", { class: "row job-selection", hidden: true }, h("label", { class: "check" }, all, summary), buttons);

  /** @param {Iterable<string>} keys */
  function set(keys) {
    checked = new Set(keys);
    changed();
  }

  /** @param {Job[]} jobs Those of the page. */
  function update(jobs) {
    offered = jobs.filter(isOffered);
    checked = checked.intersection(new Set(offered.map(rowKey)));
    element.hidden = offered.length === 0;
    all.checked = checked.size !== 0 && checked.size === offered.length;
    all.indeterminate = checked.size !== 0 && !all.checked;
    setText(summary, checked.size === 0 ? "Select this page" : `${count(checked.size)} selected`);
    ACTIONS.forEach((action, index) => {
      const { length } = targets(action);
      buttons[index].hidden = length === 0;
      setText(buttons[index].lastChild, `${action.label} (${count(length)})`);
    });
  }

  /** The checkbox of one row. */
  function cell() {
    let key = "";
    const box = h("input", { type: "checkbox", onchange: () => set(checked.symmetricDifference(new Set([key]))) });
    /** @param {Job} job */
    function show(job) {
      key = rowKey(job);
      Object.assign(box, { checked: checked.has(key), hidden: !isOffered(job), ariaLabel: `Select ${job.id}` });
    }
    return { element: box, set: show };
  }
  return { element, update, cell, isEmpty: () => checked.size === 0, clear: () => set([]) };
}

// Retrying or discarding all dead jobs of a filter, in steps that show their progress and can be stopped.

import { formDialog } from "./dialog.js";
import { button, failure, h, setText, toast } from "./dom.js";
import { count, plural } from "./format.js";
import { handleFailures, readFailures } from "./job_api.js";
import { errorTable } from "./job_errors.js";

/** Few enough for Stop to take effect within a moment. */
const STEP_JOBS = 500;

/**
 * Shows the jobs that the node counts, and takes none that has died since.
 * @param {import("./job_actions.js").Action} action Retry or Discard.
 * @param {string} queue
 * @param {import("./job_api.js").Filter} filter
 * @param {() => unknown} reload
 * @returns {HTMLDialogElement}
 */
export function bulkDialog({ label, outcome, effect, isFinal }, queue, filter, reload) {
  const [errors, summary] = [errorTable(), h("p", { class: isFinal && "loss" })];
  const preview = h("div", { class: "preview", "aria-live": "polite" }, h("p", { class: "hint" }, "Counting the jobs…"));
  const bar = h("progress", { "aria-label": `Jobs ${outcome}` });
  const status = h("span", { class: "progress-text", role: "status" });
  const stop = button("Stop", { onclick: () => { stop.disabled = true; } });
  const progress = h("div", { class: "search-progress", hidden: true }, h("div", { class: "progress" }, bar, status), stop);
  /** @type {import("./job_api.js").Failures} */
  let counted;
  /** @type {string | undefined} After a failure, the next attempt continues here. */
  let until;
  let total = 0;
  /** A step whose response was lost may have taken jobs that no later one counts. */
  let isExact = true;

  function showProgress() {
    if (!counted.partial) Object.assign(bar, { max: counted.count, value: total });
    setText(status, `${count(total)} of ${count(counted.count)}${counted.partial ? "+" : ""} ${outcome}`);
  }

  async function submit() {
    [progress.hidden, stop.disabled] = [false, false];
    stop.focus();
    try {
      // Browsers let Escape close the dialog after all, and Stop with it.
      while (until !== undefined && !stop.disabled && dialog.open) {
        showProgress();
        const step = await handleFailures(queue, label.toLowerCase(), { ...filter, until, limit: STEP_JOBS });
        [total, until] = [total + step.count, step.until];
      }
    } catch (error) {
      isExact &&= /** @type {import("./api.js").ApiError} */ (error).outcome !== "unknown";
      throw error;
    } finally {
      progress.hidden = true;
      await reload();
    }
    toast(`${until === undefined ? "" : "Stopped. "}${isExact ? "" : "At least "}${plural(total, "job")} ${outcome}.`);
  }

  const scope = [filter.task && `of task ${filter.task}`, filter.key && `with the key “${filter.key}”`, filter.error && "with this error"].filter(Boolean);
  const dialog = formDialog({
    title: `${label} all dead jobs${scope.length === 0 ? "" : " of this filter"}?`,
    intro: `${effect} Jobs that die from now on are left.`,
    content: [preview, progress],
    action: `${label} all`,
    kind: isFinal ? "danger" : "primary",
    submit,
  });
  const confirm = /** @type {HTMLButtonElement} */ (dialog.querySelector("[type=submit]"));
  confirm.disabled = true;
  readFailures(queue, filter).then((failures) => {
    [counted, until] = [failures, failures.until];
    errors.update(failures);
    setText(summary, `This ${label === "Retry" ? "retries" : "discards"} ${failures.partial ? "at least " : ""}${[plural(failures.count, "job"), ...scope].join(" ")}.`);
    preview.replaceChildren(summary, errors.element);
    confirm.disabled = failures.count === 0 && !failures.partial;
  }, (error) => preview.replaceChildren(failure("The jobs could not be counted", error)));
  return dialog;
}

// The list of jobs on a queue's page.

import { announce, button, failure, h, setText } from "./dom.js";
import { plural } from "./format.js";
import { DISCARD, RETRY, actionDialog } from "./job_actions.js";
import { listJobs } from "./job_api.js";
import { bulkDialog } from "./job_bulk.js";
import { failureCounter, stateCounts } from "./job_counts.js";
import { errorTable } from "./job_errors.js";
import { jobFilters, mayReadLetters } from "./job_filters.js";
import { jobSelection } from "./job_selection.js";
import { listTable } from "./job_table.js";
import { tokenPager } from "./pager.js";
import { recall, remember } from "./place.js";
import { may } from "./session.js";

/**
 * @typedef {import("./job_actions.js").Action} Action
 * @typedef {import("./job_api.js").Job} Job
 * @typedef {import("./job_filters.js").Queue} Queue
 */

const PAGE = 25;
/** The node reads a record for each job, so this is slower than the page's own polling. */
const POLL_MS = 3000;
/** A long search is repeated only after so many times its duration. */
const SEARCH_BACKOFF = 4;

/**
 * A read that can be repeated at once, or only when it is due. `read` learns whether it is still the latest.
 * @param {(isLatest: () => boolean) => Promise<void>} read
 */
function paced(read) {
  let [dueAt, reads] = [0, 0];
  async function now() {
    const [own, began] = [++reads, performance.now()];
    dueAt = Infinity;
    await read(() => own === reads);
    if (own === reads) dueAt = performance.now() + Math.max(POLL_MS, SEARCH_BACKOFF * (performance.now() - began));
  }
  return { now, ifDue: () => dueAt <= performance.now() && now() };
}

/**
 * The section of jobs. It is hidden from a user who may read neither the queue's topics nor its dead letters.
 * @param {string} name The queue's.
 * @param {AbortSignal} signal
 * @param {() => Promise<unknown>} reloadPage Describes the queue again, and calls `update`.
 */
export function jobsCard(name, signal, reloadPage) {
  /** @type {Queue} */
  let queue;
  /** @type {Job[]} */
  let shown = [];
  const [page, countFailures] = [paced(readPage), failureCounter(signal)];
  // Apart, because grouping many failures takes longer.
  const counts = [paced(showStates), paced(showFailures)];
  const { element: pager, tokens, show: showPager } = tokenPager(page.now);
  tokens.push(...recall("jobs") ?? []);

  const filters = jobFilters(name, search);
  const groups = errorTable((error) => filters.choose({ error }));
  const selection = jobSelection(name, apply, paintRows);
  const list = listTable(name, { checkbox: selection.cell, apply, chooseTask: (task) => filters.choose({ task }) });
  const [retryAll, discardAll] = [RETRY, DISCARD].map((action) => button(`${action.label} all`, {
    kind: action.isFinal ? "quiet-danger" : "plain",
    hidden: true,
    onclick: () => keepFocus(bulkDialog(action, name, { ...filters.filter }, reload)),
  }));
  const heading = h("h2", { tabindex: "-1", class: "visually-hidden" }, "Jobs");
  const card = h("div", { class: "card flush scroll job-list", hidden: true }, list.element);
  const [note, errors] = [h("p", { class: "hint" }, "Loading the jobs"), h("div", {})];
  const element = h("section", { class: "jobs", hidden: true }, heading, filters.element, filters.chosenError, groups.element,
    h("div", { class: "row between job-tools" }, selection.element, h("div", { class: "row job-bulk" }, retryAll, discardAll)), errors, card, pager, note);

  function paintRows() {
    selection.update(shown);
    list.update(shown);
    card.hidden = shown.length === 0;
    // Beside a selection, "all" could be taken for all of that.
    const mayHandle = shown.length !== 0 && selection.isEmpty() && filters.current().query.letters === "pending" && may("alter", "group", name);
    retryAll.hidden = !mayHandle || !queue.topics.every((topic) => may("write", "topic", topic));
    discardAll.hidden = !mayHandle;
  }

  async function search() {
    [tokens.length, shown, pager.hidden] = [0, [], true];
    paintRows();
    groups.update();
    setText(note, "Loading the jobs");
    for (const one of counts) one.now();
    await page.now();
    announce(shown.length === 0 ? note.textContent : `${plural(shown.length, "job")} shown.`);
  }

  async function reload() {
    selection.clear();
    await reloadPage();
    await Promise.all([page, ...counts].map((one) => one.now()));
  }

  /** @type {(dialog: HTMLDialogElement, cell?: Element | null) => void} The button that has opened a dialog may be gone when it closes. */
  function keepFocus(dialog, cell) {
    dialog.addEventListener("close", () => {
      if (document.activeElement?.matches(".jobs *") && document.activeElement.checkVisibility()) return;
      const successor = cell?.isConnected ? cell.querySelector("a, button") : null;
      (successor ?? heading).focus({ preventScroll: true });
    });
  }

  /** @type {(action: Action, jobs: Job[]) => void} */
  function apply(action, jobs) {
    const cell = document.activeElement?.closest("td");
    keepFocus(actionDialog(action, name, jobs, reload), cell);
  }

  /** @param {string} [next] */
  function whyEmpty(next) {
    if (next !== undefined) return "No job has been found yet. Next searches further.";
    const [{ id }, { task, key, error }] = [filters.current(), filters.query()];
    const words = [tokens.length !== 0 && "further", id !== "all" && id, "jobs", task && "of this task", key && "with this key", error && "with this error"];
    return `There are no ${words.filter(Boolean).join(" ")}.`;
  }

  /** @type {(isLatest: () => boolean) => Promise<void>} */
  async function readPage(isLatest) {
    const query = filters.query();
    try {
      const { jobs, token } = await listJobs(name, { ...query, limit: PAGE, page_token: tokens.at(-1) }, signal);
      if (!isLatest()) return;
      shown = jobs.map((job) => ({ ...job, isHandled: query.letters === "handled", letterTopic: queue.dead_letter }));
      showPager(token);
      remember("jobs", tokens);
      const seesErrors = queue.dead_letter === undefined || mayReadLetters(queue);
      setText(note, jobs.length === 0 ? whyEmpty(token) : seesErrors ? "" : "Last errors need the read permission on the dead-letter topic.");
      errors.replaceChildren();
    } catch (cause) {
      if (!isLatest() || signal.aborted) return;
      const error = /** @type {import("./api.js").ApiError} */ (cause);
      // A token is refused once its topic has left the queue.
      if (error.status === 400 && tokens.splice(0).length !== 0) return page.now();
      [shown, pager.hidden] = [[], true];
      setText(note, "");
      errors.replaceChildren(failure("The jobs could not be read", error));
    }
    paintRows();
  }

  /** @param {() => boolean} isLatest */
  async function showStates(isLatest) {
    const figures = await stateCounts(queue, filters.filter, signal);
    if (isLatest()) filters.showCounts(figures);
  }

  /** @param {() => boolean} isLatest */
  async function showFailures(isLatest) {
    const { figures, errors: failures } = await countFailures(queue, filters.filter, filters.current());
    if (!isLatest()) return;
    filters.showCounts(figures);
    groups.update(filters.filter.error === "" ? failures : undefined);
  }

  /** @param {Queue} described */
  function update(described) {
    queue = described;
    element.hidden = !filters.update(queue);
    if (element.hidden) return;
    // Rows must not move under a user who is choosing among them.
    if (selection.isEmpty()) page.ifDue();
    for (const one of counts) one.ifDue();
  }
  return { element, update };
}

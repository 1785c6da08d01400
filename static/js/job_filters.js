// The tabs and the search of a queue's jobs. The address keeps the choice, so it outlasts a visit to a job.

import { param, setParams } from "./address.js";
import { button, field, h, setText } from "./dom.js";
import { amount } from "./format.js";
import { parseId } from "./job_api.js";
import { jobHref, mayOpenJobs } from "./links.js";
import { may } from "./session.js";

/**
 * @typedef {{ queue: string, topics: string[], partitions: { topic: string }[], dead_letter?: string, counts: { dead: number }, pending_dead_letters?: number }} Queue
 * @typedef {{ id: string, label: string, query: { state?: string, letters?: string } }} Tab
 * @typedef {{ count?: number, isPartial?: boolean }} Figure
 */

/** @type {(label: string, query?: Tab["query"]) => Tab} */
const tab = (label, query = { state: label.toLowerCase() }) => ({ id: label.toLowerCase(), label, query });

/** @type {(queue: Queue) => boolean} */
export const mayReadTopics = ({ topics }) => topics.every((topic) => may("read", "topic", topic));

/** @type {(queue: Queue) => boolean} Whether the user may list the queue's jobs by state, which also reads their results. */
export const mayListJobs = ({ queue, topics }) => topics.every((topic) => mayOpenJobs(queue, topic));

/** @type {(queue: Queue) => boolean} */
export const mayReadLetters = ({ dead_letter: topic }) => topic !== undefined && may("read", "topic", topic);

/** @type {(queue: Queue) => Tab[]} The lists that the user may read. Only the letters tell pending failures from handled ones. */
export function tabsOf(queue) {
  const failures = mayReadLetters(queue) ? [tab("Dead", { letters: "pending" }), tab("Handled", { letters: "handled" })] : null;
  if (!mayListJobs(queue)) return [...(mayReadTopics(queue) ? [tab("Running and retrying", {})] : []), ...failures ?? []];
  const states = (/** @type {string[]} */ ...labels) => labels.map((label) => tab(label));
  return [...states("All", "Waiting", "Delayed", "Running", "Retrying", "Done"), ...failures ?? states("Dead"), ...states("Cancelled", "Expired")];
}

/**
 * @param {string} name The queue's.
 * @param {() => void} changed
 */
export function jobFilters(name, changed) {
  const [task, key] = ["job-task", "job-key"].map((id) => h("input", {
    type: "search", name: id, value: param(id) ?? "", autocomplete: "off", autocapitalize: "off", spellcheck: "false",
  }));
  const filter = { task: task.value.trim(), key: key.value, error: param("job-error") ?? "" };
  const segments = h("div", { class: "segments", role: "group", "aria-label": "State of the jobs" });
  const errorText = h("span", { class: "job-text" });
  const chosenError = h("div", { class: "row chosen-error" }, errorText, button("Show all errors", { onclick: () => choose({ error: "" }) }));
  const form = h("form", { class: "filters", role: "search", onsubmit, oninput }, field("Task", task), field("Key, or a job's id", key), button("Search", { type: "submit" }));
  /** @type {Tab[]} */
  let tabs = [];
  /** @type {string[]} */
  let topics = [];
  let chosen = param("jobs");
  const current = () => tabs.find(({ id }) => id === chosen) ?? tabs[0];

  function paint() {
    const { id, query } = current();
    for (const segment of segments.children) segment.setAttribute("aria-pressed", String(segment.value === id));
    if (query.letters === undefined) filter.error = "";
    setText(errorText, `Error: ${filter.error}`);
    chosenError.hidden = filter.error === "";
    form.hidden = (query.state ?? query.letters) === undefined;
  }

  /** @param {{ id?: string, task?: string, error?: string }} [change] */
  function choose({ id = current().id, task: taskName = task.value.trim(), error = filter.error } = {}) {
    [chosen, task.value] = [id, taskName];
    Object.assign(filter, { task: taskName, key: key.value, error });
    paint();
    // The button that had the focus may be hidden now.
    if (!document.activeElement?.closest(".filters, .segments")) segments.querySelector("[aria-pressed=true]").focus();
    setParams({ jobs: id === tabs[0].id ? "" : id, "job-task": filter.task, "job-key": filter.key, "job-error": filter.error });
    changed();
  }

  /** @param {{ target: HTMLInputElement }} event */
  function oninput({ target }) {
    if (target.value === "") choose();
  }

  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    // An id is often copied from JSON, with its quotes.
    const id = key.value.replace(/^[\s"'`]+|[\s"'`,]+$/g, "");
    if (topics.includes(parseId(id)?.topic ?? "")) location.hash = jobHref(name, id);
    else choose();
  }

  /** @type {(queue: Queue) => boolean} Returns whether the user may read any list. */
  function update(queue) {
    const offered = tabsOf(queue);
    topics = queue.partitions.map(({ topic }) => topic);
    if (JSON.stringify(offered) !== JSON.stringify(tabs)) {
      tabs = offered;
      segments.replaceChildren(...tabs.map(({ id, label }) =>
        h("button", { type: "button", class: "segment", value: id, onclick: () => choose({ id }) }, label, " ", h("span", { class: "segment-count" }))));
    }
    if (tabs.length !== 0) paint();
    return tabs.length !== 0;
  }

  /** @param {Record<string, Figure>} figures Those of some tabs, by their ids. */
  function showCounts(figures) {
    for (const [id, { count, isPartial }] of Object.entries(figures)) {
      const element = segments.querySelector(`[value=${id}] .segment-count`);
      if (element === null) continue;
      setText(element, count === undefined ? "?" : `${amount(count)}${isPartial ? "+" : ""}`);
      element.title = isPartial ? "At least so many. Older jobs were not counted." : "";
    }
  }

  /** @type {() => import("./job_api.js").Filter & { state?: string }} The parameters of the chosen list. The one without a state has no filters. */
  const query = () => (form.hidden ? {} : { ...current().query, ...filter });
  return { element: h("div", { class: "job-filters" }, segments, form), chosenError, filter, current, query, choose, update, showCounts };
}

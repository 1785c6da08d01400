// The jobs on a queue's page, by state, task and key, and the form that opens any job.

import { param, setParams } from "./address.js";
import { announce, button, failure, field, h, setText } from "./dom.js";
import { plural } from "./format.js";
import { ID_FORMAT, listJobs, parseId } from "./job_api.js";
import { retryDialog } from "./job_retry.js";
import { basicTable, filteredTable } from "./job_table.js";
import { jobHref, mayOpenJobs } from "./links.js";
import { tokenPager } from "./pager.js";
import { recall, remember } from "./place.js";
import { may } from "./session.js";

/**
 * @typedef {import("./job_api.js").Job} Job
 * @typedef {{ topics: string[], dead_letter?: string }} Queue
 */

const STATES = ["All", "Waiting", "Delayed", "Running", "Retrying", "Done", "Dead", "Cancelled", "Expired"];
const PAGE = 25;
/** The node reads a record for each job, so this is slower than the page's own polling. */
const POLL_MS = 3000;
/** A long search is repeated only after so many times its duration. */
const SEARCH_BACKOFF = 4;

/**
 * The choice of a state, a task and a key. The address keeps it, so it outlasts a visit to a job.
 * @param {() => void} changed
 */
function jobFilters(changed) {
  const [task, key] = ["job-task", "job-key"].map((name) => h("input", {
    type: "search", name, value: param(name) ?? "", autocomplete: "off", autocapitalize: "off", spellcheck: "false",
  }));
  const typed = () => ({ task: task.value.trim(), key: key.value });
  const query = { state: STATES.map((label) => label.toLowerCase()).find((state) => state === param("jobs")) ?? "all", ...typed() };
  const choices = STATES.map((label) => h("button", { type: "button", class: "segment", value: label.toLowerCase(), onclick: () => apply(label.toLowerCase()) }, label));
  const paint = () => choices.forEach((choice) => choice.setAttribute("aria-pressed", String(choice.value === query.state)));

  function apply(state = query.state) {
    Object.assign(query, { state, ...typed() });
    setParams({ jobs: state === "all" ? "" : state, "job-task": query.task, "job-key": query.key });
    paint();
    changed();
  }
  /** @param {{ target: HTMLInputElement }} event */
  function oninput({ target }) {
    if (target.value === "") apply();
  }
  /** @param {string} name */
  function chooseTask(name) {
    task.value = name;
    apply();
  }
  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    apply();
  }
  paint();
  const element = h("form", { class: "filters", hidden: true, onsubmit, oninput },
    h("div", { class: "segments", role: "group", "aria-label": "State of the jobs" }, choices),
    field("Task", task), field("Key", key), button("Filter", { type: "submit" }));
  return { element, query, chooseTask };
}

/** @param {string} queue */
function openForm(queue) {
  const input = h("input", { type: "text", name: "job-id", required: true, autocomplete: "off", autocapitalize: "off", spellcheck: "false", placeholder: "TOPIC:PARTITION:OFFSET:TIMESTAMP" });
  const mistake = h("p", { class: "hint mistake", role: "alert" });
  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    // An id is often copied from JSON, with its quotes.
    const id = input.value.replace(/^[\s"'`]+|[\s"'`,]+$/g, "");
    if (parseId(id) === null) setText(mistake, ID_FORMAT);
    else location.hash = jobHref(queue, id);
  }
  return h("form", { class: "filters", onsubmit, oninput: () => setText(mistake, "") }, field("Open a job by its id", input), button("Open", { type: "submit" }), mistake);
}

/**
 * The section of jobs. It is hidden from a user who may not read the queue's topics. Without the right to read
 * the results, it has no filters and lists the running and retrying jobs.
 * @param {string} queue
 * @param {AbortSignal} signal
 */
export function jobsCard(queue, signal) {
  const { element: pager, tokens, show: showPager } = tokenPager(read);
  tokens.push(...recall("jobs") ?? []);
  let [dueAt, reads, seesErrors] = [0, 0, true];
  let [isFiltered, mayFilter] = [false, false];

  const filters = jobFilters(search);
  const [basic, filtered] = [basicTable(queue), filteredTable(queue, retry, chooseTask)];
  const heading = h("h2", { tabindex: "-1" }, "Jobs");
  const card = h("div", { class: "card flush scroll", hidden: true });
  const [note, errors, form] = [h("p", { class: "hint" }), h("div", {}), h("div", { class: "job-opener" }, openForm(queue))];
  const element = h("section", { class: "section jobs", hidden: true }, heading, filters.element, errors, card, pager, note, form);

  async function search() {
    tokens.length = 0;
    [card.hidden, pager.hidden] = [true, true];
    setText(note, "Loading the jobs");
    await read();
    announce(card.hidden ? note.textContent : `${plural(card.querySelectorAll("tbody tr").length, "job")} shown.`);
  }

  /** @param {string} id */
  function retry(id) {
    const cell = document.activeElement?.closest("td");
    // The button that had the focus has become a link, or has left the page.
    retryDialog(queue, id, read).addEventListener("close", () => (cell?.isConnected ? cell.firstElementChild : heading)?.focus({ preventScroll: true }));
  }

  /** @param {string} name */
  function chooseTask(name) {
    // The search hides the button that has the focus.
    heading.focus();
    filters.chooseTask(name);
  }

  /** @param {string} [next] */
  function whyEmpty(next) {
    if (!isFiltered) return pager.hidden ? "No job is running or waiting for a retry." : "The records of this page's jobs have been deleted.";
    if (next !== undefined) return "No job has been found yet. Next searches older ones.";
    const { state, task, key } = filters.query;
    return `There are no ${tokens.length === 0 ? "" : "older "}${state === "all" ? "" : `${state} `}jobs${task === "" ? "" : " of this task"}${key === "" ? "" : " with this key"}.`;
  }

  /** @type {(jobs: Job[], token?: string) => void} */
  function show(jobs, token) {
    const list = isFiltered ? filtered : basic;
    list.update(jobs);
    if (card.firstChild !== list.element) card.replaceChildren(list.element);
    setText(heading, isFiltered ? "Jobs" : "Running and retrying jobs");
    filters.element.hidden = !isFiltered;
    card.hidden = jobs.length === 0;
    showPager(token);
    remember("jobs", tokens);
    setText(note, jobs.length === 0 ? whyEmpty(token) : seesErrors ? "" : "Last errors need the read permission on the dead-letter topic.");
    errors.replaceChildren();
  }

  /** @returns {Promise<void>} */
  async function read() {
    const [own, began] = [++reads, performance.now()];
    dueAt = Infinity;
    // A page token belongs to one kind of list.
    if (tokens.length === 0 || own === 1) isFiltered = mayFilter;
    try {
      const { jobs, token } = await listJobs(queue, { ...(isFiltered && filters.query), limit: PAGE, page_token: tokens.at(-1) }, signal);
      if (own !== reads) return;
      // The jobs of the last page have ended.
      if (!isFiltered && jobs.length === 0 && token === undefined && tokens.pop() !== undefined) return read();
      show(jobs, token);
      dueAt = performance.now() + Math.max(POLL_MS, SEARCH_BACKOFF * (performance.now() - began));
    } catch (cause) {
      if (own !== reads || signal.aborted) return;
      const error = /** @type {import("./api.js").ApiError} */ (cause);
      // A token is refused once its topic has left the queue.
      if (error.status === 400 && tokens.splice(0).length !== 0) return read();
      filters.element.hidden = !isFiltered;
      card.hidden = true;
      pager.hidden = true;
      setText(note, "");
      errors.replaceChildren(failure("The jobs could not be read", error));
      dueAt = performance.now() + POLL_MS;
    }
  }

  /** @param {Queue} settings */
  function update({ topics, dead_letter: letters }) {
    element.hidden = !topics.every((topic) => may("read", "topic", topic));
    if (element.hidden) return;
    seesErrors = letters === undefined || may("read", "topic", letters);
    mayFilter = topics.some((topic) => mayOpenJobs(queue, topic));
    form.firstChild.hidden = !mayFilter;
    if (dueAt <= performance.now()) read();
  }
  return { element, update };
}

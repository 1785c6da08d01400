// A list of jobs as a table.

import { button, h, painted, setText, stateDot, table } from "./dom.js";
import { count, plural, shortTime } from "./format.js";
import { RETRY, RUN_NOW, mayApply } from "./job_actions.js";
import { parseId, rowKey } from "./job_api.js";
import { progressBar } from "./job_progress.js";
import { jobHref, keyLink, mayOpenJobs, positionLink, recordHref } from "./links.js";
import { binaryKey, decode, preview } from "./record.js";
import { messageState } from "./states.js";

/**
 * @typedef {import("./job_api.js").Job} Job
 * @typedef {Job & NonNullable<ReturnType<typeof parseId>>} Row
 */

/** @type {(job: Job) => { state: string, text: string }} */
export const jobState = ({ state }) => messageState(state);

/** @type {(job: Job, topic: string) => HTMLElement | undefined} */
export function jobKey({ key, key_base64: binary }, topic) {
  if (binary !== undefined) return keyLink(binaryKey(binary), null);
  return key === undefined ? undefined : keyLink(key, topic);
}

/**
 * An input or a result in the form of a record's value.
 * @param {string} [json]
 * @param {string} [base64]
 */
export function jobValue(json, base64) {
  if (json === undefined) return base64 === undefined ? undefined : decode(JSON.stringify({ value_base64: base64 }));
  const isText = json.startsWith('"');
  return { kind: isText ? "text" : "json", text: isText ? JSON.parse(json) : json, data: null, schemaId: null };
}

/** A due time differs by a millisecond from one read to the next, so it is shown without them. */
export const toSeconds = (/** @type {string} */ time) => time.replace(/\.\d+$/, "");

/** @type {(ms?: number) => string} */
const moment = (ms) => (ms === undefined ? "" : toSeconds(shortTime(ms)));

/** @type {(value: ReturnType<typeof jobValue>) => string} */
const line = (value) => (value === undefined ? "" : preview(value));

/** @type {(job: Job) => string} */
function outcomeOf(job) {
  if (job.state !== "done") return job.last_error ?? "";
  if (job.result_error !== undefined) return `No result: ${job.result_error}`;
  return job.result_expired ? "The result has expired." : line(jobValue(job.result));
}

/** @type {(label: string, of: (row: Row) => string) => object} A column of users' text, cut to two lines. */
const textColumn = (label, of) => ({
  label,
  align: "wrap anywhere",
  paint: painted(() => {
    const element = h("span", { class: "job-text" });
    return { element, set: (/** @type {Row} */ row) => setText(element, of(row)) };
  }),
});

/** @type {(children: import("./job_api.js").Children) => string} */
export const childrenEnded = ({ total, ended }) => `${count(ended)} of ${plural(total, "child", "children")} ended`;

/** @type {(job: Job) => number | undefined} A job cannot expire after its first attempt has begun. */
export const expiryOf = ({ state, expires_at: at }) => (["not_reached", "delayed", "expired"].includes(state) ? at : undefined);

/** A state, and below it the attempt, the due time, the expiry, the children and the progress. */
function stateCell() {
  const [state, detail, progress] = [stateDot(jobState), h("div", { class: "hint" }), h("div", {})];
  /** @param {Row} row */
  function set(row) {
    const [{ attempt = 0, due, children }, expiry] = [row, expiryOf(row)];
    state.set(row);
    setText(detail, [
      1 < attempt && `attempt ${count(attempt)}`,
      due !== undefined && `due ${moment(due)}`,
      expiry !== undefined && `${row.state === "expired" ? "at" : "expires"} ${moment(expiry)}`,
      children !== undefined && childrenEnded(children),
      row.letter !== undefined && `at ${moment(row.ended_at)}`,
    ].filter(Boolean).join(", "));
    progress.replaceChildren(progressBar(row.progress) ?? "");
  }
  return { element: h("div", {}, state.element, detail, progress), set };
}

/**
 * A job's position, and below it its priority, its unique name, the jobs that it leads to and its letter.
 * @param {string} queue
 * @param {boolean} linksParent
 */
function jobCell(queue, linksParent) {
  const element = h("div", {});
  /** @param {Row} row */
  function set(row) {
    const mayOpen = mayOpenJobs(queue, row.topic);
    const link = (/** @type {string} */ label, /** @type {string | undefined} */ id) =>
      mayOpen && id !== undefined && h("a", { href: jobHref(queue, id), "aria-label": `${label} ${id}` }, label);
    const details = h("div", { class: "hint job-details" },
      row.priority !== undefined && h("span", {}, `${row.priority} priority`),
      row.unique !== undefined && h("span", { class: "unique", title: `Unique name: ${row.unique}` }, `unique: ${row.unique}`),
      linksParent && link("Parent", row.parent),
      link("Successor", row.successor),
      // It outlasts the job's record.
      row.letter !== undefined && h("a", { href: recordHref({ ...row.letter, topic: row.letterTopic ?? "", offset: String(row.letter.offset) }), "aria-label": `Dead letter of ${row.id}` }, "Dead letter"));
    if (element.firstChild === null) element.append(positionLink(row, mayOpen ? jobHref(queue, row.id) : undefined), details);
    else if (!details.isEqualNode(element.lastChild)) element.lastChild.replaceWith(details);
  }
  return { element, set };
}

/** @type {(task: string, choose?: (task: string) => void) => HTMLElement} A task's name, which filters a list that has filters. */
const taskName = (task, choose) => (choose
  ? h("button", { type: "button", class: "task", title: `Show only the jobs of ${task}`, onclick: () => choose(task) }, task)
  : h("span", { class: "task", title: task }, task));

/**
 * @param {string} queue
 * @param {{ chooseTask?: (task: string) => void, linksParent?: boolean }} options
 */
const nameColumns = (queue, { chooseTask, linksParent = true }) => [
  { label: "Job", align: "main", paint: painted(() => jobCell(queue, linksParent)) },
  // The style sheet hides this column while no row has a task.
  { label: "Task", align: "task-column", node: (/** @type {Row} */ { task }) => task && taskName(task, chooseTask) },
  { label: "Key", node: (/** @type {Row} */ row) => jobKey(row, row.topic) },
  { label: "State", align: "wrap", paint: painted(stateCell) },
];

const VALUE_COLUMNS = [textColumn("Input", (row) => line(jobValue(row.input, row.input_base64))), textColumn("Result or error", outcomeOf)];

/** @type {(caption: string, columns: object[]) => { element: HTMLElement, update: (jobs: Job[]) => void }} */
function jobTable(caption, columns) {
  const list = table(caption, columns, rowKey);
  return { element: list.element, update: (jobs) => list.update(jobs.map((job) => ({ ...job, ...parseId(job.id) }))) };
}

/** The table of one job's children. */
export const childrenTable = (/** @type {string} */ queue) =>
  jobTable("Children, in the order of their spawn", [...nameColumns(queue, { linksParent: false }), ...VALUE_COLUMNS]);

/**
 * The table of a queue's page.
 * @param {string} queue
 * @param {object} controls
 * @param {() => { element: HTMLElement, set: (job: Job) => void }} controls.checkbox
 * @param {(action: import("./job_actions.js").Action, jobs: Job[]) => void} controls.apply
 * @param {(task: string) => void} controls.chooseTask
 */
export function listTable(queue, { checkbox, apply, chooseTask }) {
  /** @type {(cell: HTMLElement, row: Row) => void} */
  function paintAction(cell, row) {
    const action = [RETRY, RUN_NOW].find((one) => mayApply(one, queue, row));
    const control = action === undefined
      ? row.retried_as !== undefined && h("a", { href: jobHref(queue, row.retried_as), "aria-label": `Retried as ${row.retried_as}` }, "Retried")
      : button(action.label, { "aria-label": `${action.label} ${row.id}`, onclick: () => apply(action, [row]) });
    if (!control) cell.replaceChildren();
    else if (!control.isEqualNode(cell.firstChild)) cell.replaceChildren(control);
  }
  return jobTable("Jobs", [
    { label: "Select", align: "select-column", paint: painted(checkbox) },
    ...nameColumns(queue, { chooseTask }),
    { label: "Submitted", align: "wrap", text: (/** @type {Row} */ row) => moment(row.timestamp) },
    ...VALUE_COLUMNS,
    { label: "Actions", align: "end", paint: paintAction },
  ]);
}

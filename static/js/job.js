// One job of a queue: its state, its input, its progress as it is reported, and its result or error.
// The node follows a replaced job or a parent to its successor, so the page shows that one, and says so.

import { formDialog } from "./dialog.js";
import { button, copyText, denied, failure, h, notice, poll, sentence, setText, stateDot, toast } from "./dom.js";
import { count, span, time } from "./format.js";
import { RETRY, RUN_NOW, actionDialog, mayApply } from "./job_actions.js";
import { ID_FORMAT, changeJob, decodeJob, followJob, hasEnded, isTemporary, parseId, readJob } from "./job_api.js";
import { childrenCard } from "./job_children.js";
import { progressBar, progressCard } from "./job_progress.js";
import { expiryOf, jobKey, jobState, jobValue, toSeconds } from "./job_table.js";
import { jobHref, mayOpenJobs, positionLink, traceHref } from "./links.js";
import { queueHref } from "./queues.js";
import { valuePart } from "./record.js";
import { may } from "./session.js";

/** @typedef {import("./job_api.js").Job} Job */

const STATE_EVENTS = ["start", "retrying", "resumed"];
/** The stream has no event for a job that becomes due. */
const POLL_MS = 2000;

/** @type {(id: string) => HTMLElement[]} An id that wraps between its numbers. */
const idParts = (id) => id.split(/(?=:)/).map((part) => h("span", { class: "id-part" }, part));

/** @type {(queue: string, id: string, kind: string) => HTMLElement} */
const jobLink = (queue, id, kind) => h("a", { class: kind, href: jobHref(queue, id) }, idParts(id));

/** @type {(ms: number) => string} The clocks of two nodes may differ. */
const duration = (ms) => (ms < 1000 ? `${Math.max(0, ms)} ms` : span(ms));

/**
 * @param {string} queue
 * @param {Job} job
 * @param {NonNullable<ReturnType<typeof parseId>>} place
 */
function factsOf(queue, job, place) {
  const { task, started_at: started, ended_at: ended, retried_as: copy, unique, priority, parent } = job;
  const expiry = expiryOf(job);
  const trace = h("a", { href: traceHref(place.topic, { position: `${place.partition}:${place.offset}` }) }, "Trace");
  const rows = [
    ["Task", task !== undefined && h("a", { href: `${queueHref(queue)}?${new URLSearchParams({ "job-task": task })}` }, task)],
    ["Key", jobKey(job, place.topic) ?? "None"],
    ["Unique name", unique],
    ["Priority", priority],
    ["Parent", parent !== undefined && parent !== job.id && jobLink(queue, parent, "parent")],
    ["Record", h("span", { class: "row" }, positionLink(place), trace)],
    ["Submitted", time(place.timestamp)],
    ["Started", started !== undefined && time(started)],
    ["Ended", ended !== undefined && time(ended)],
    ["Ran for", started !== undefined && ended !== undefined && duration(ended - started)],
    ["Attempt", job.attempt !== undefined && count(job.attempt)],
    ["Progress", progressBar(job.progress)],
    ["Due", job.due !== undefined && toSeconds(time(job.due))],
    ["Expiry", expiry !== undefined && toSeconds(time(expiry))],
    ["Retried as", copy !== undefined && jobLink(queue, copy, "retried-as")],
  ];
  return rows.filter(([, value]) => value).map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)));
}

/** @type {(queue: string, job: Job) => HTMLElement[]} */
function successorNotice(queue, { id, successor, parent, children }) {
  if (successor === undefined) return [];
  const spawned = `${parent === id ? "This job has" : "This job leads to a later one that has"} spawned children, and the successor runs once all have ended.`;
  const why = children === undefined ? "A newer job with the same unique name has replaced this one." : spawned;
  return [notice("plain", "This page shows the successor", [`${why} The state, input, progress and result are those of `, jobLink(queue, successor, "successor"), "."])];
}

/** @type {(queue: string, job: Job) => string} */
function cancelIntro(queue, { id, successor, children }) {
  const target = successor === undefined ? "this job" : "the job's successor";
  const withChildren = children !== undefined && children.ended < children.total ? " and all children that have not ended" : "";
  const first = successor === undefined && withChildren === "" ? "" : `This cancels ${target}${withChildren}. `;
  return `${first}Queue ${queue} will not deliver ${successor ?? id} again, and stores no result for it. A worker that runs it is told when it next renews its lock. This cannot be undone.`;
}

/** @type {(value: ReturnType<typeof jobValue>, place: import("./links.js").Position, absent: string) => HTMLElement} */
const valueOr = (value, place, absent) => (value === undefined ? h("p", { class: "hint" }, absent) : valuePart({ ...value, ...place }));

/**
 * Fills the page of a job. `queue` and `id` come from the address.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {string} queue
 * @param {string} id
 */
export function job(root, signal, queue, id) {
  const state = stateDot(jobState);
  const cancel = button("Cancel job", { kind: "quiet-danger", hidden: true, onclick: confirm });
  const open = (/** @type {Job | undefined} */ copy) => signal.aborted || location.assign(jobHref(queue, copy?.id ?? id));
  /** The shown job, under the id of the one whose state it has. */
  const target = () => ({ .../** @type {Job} */ (shown), id: shown?.successor ?? id });
  const retry = button("Retry", { icon: "refresh", kind: "primary", hidden: true, onclick: () => actionDialog(RETRY, queue, [target()], open) });
  const runNow = button("Run now", {
    icon: "play",
    hidden: true,
    onclick: () => actionDialog(RUN_NOW, queue, [target()], read).addEventListener("close", () => runNow.hidden && heading.focus()),
  });
  const heading = h("h1", { tabindex: "-1", class: "name" }, idParts(id));
  const errors = h("div", {}, notice("loading", "Loading the job"));
  const back = h("a", { class: "button plain", href: queueHref(queue) }, "Back to the queue");
  const actions = h("div", { class: "row", hidden: true }, button("Copy id", { icon: "copy", onclick: () => copyText(id) }), retry, runNow, cancel);
  state.element.hidden = true;
  state.element.setAttribute("role", "status");
  root.append(
    h("div", { class: "page-head job-head" },
      h("div", {}, h("p", { class: "crumbs" }, h("a", { href: "#/queues" }, "Queues"), " / ", h("a", { href: queueHref(queue) }, queue)), heading, state.element),
      actions),
    errors);

  const place = parseId(id);
  if (place === null) {
    errors.replaceChildren(notice("empty", "This is not the id of a job", ID_FORMAT, back));
    return;
  }
  if (!mayOpenJobs(queue, place.topic)) {
    errors.replaceChildren(denied(`a job needs the read permission on topics ${place.topic} and ${queue}.results`, back));
    return;
  }

  const facts = h("dl", { class: "facts" });
  const errorText = h("p", {});
  const stack = h("pre", { class: "code value stack", tabindex: "0", "aria-label": "Stack trace" });
  const lastError = h("section", { class: "card section last-error" }, h("h2", {}, "Last error"), errorText, stack);
  const [successor, input, result] = [h("div", { class: "job-successor" }), h("div", {}), h("div", {})];
  const inputPart = h("section", { class: "card section job-input" }, h("div", { class: "card-head" }, h("h2", {}, "Input")), input);
  const children = childrenCard(queue, signal);
  const resultPart = h("section", { class: "card section job-result" }, h("div", { class: "card-head" }, h("h2", {}, "Result")), result);
  const progress = progressCard();
  const streamErrors = h("div", {});
  progress.element.append(streamErrors);
  const body = h("div", { class: "job", hidden: true },
    successor, h("div", { class: "card" }, facts), lastError, children.element, inputPart, resultPart, progress.element);
  root.append(body);

  const settled = new AbortController();
  /** @type {Job | null} */
  let shown = null;
  /** The id of the job whose input is shown. */
  let inputOf = "";

  /** @type {(now: Job, hasInput?: boolean) => Promise<void>} */
  const show = async (now, hasInput = false) => {
    // A slow read must not undo the end.
    if (shown !== null && hasEnded(shown) && !hasEnded(now)) return;
    const rows = factsOf(queue, now, place);
    if (facts.textContent !== rows.map((row) => row.textContent).join("")) facts.replaceChildren(...rows);
    if (shown?.successor !== now.successor) successor.replaceChildren(...successorNotice(queue, now));
    const source = now.successor ?? id;
    const sourcePlace = parseId(source) ?? place;
    if (inputOf !== source) {
      inputOf = hasInput ? source : "";
      input.replaceChildren(valueOr(jobValue(now.input, now.input_base64), sourcePlace, hasInput ? "No input is stored." : "Loading"));
    }
    if (now.result === undefined || shown?.result !== now.result) {
      const unstored = now.result_error === undefined ? "No result is stored." : `No result is stored: ${now.result_error}`;
      const absent = now.result_expired ? `The result has expired. The retention of ${queue}.results has deleted it.` : unstored;
      result.replaceChildren(valueOr(jobValue(now.result), sourcePlace, absent));
    }
    shown = now;
    state.set(now);
    setText(errorText, now.last_error ?? "");
    lastError.hidden = now.last_error === undefined;
    setText(stack, now.stack ?? "");
    stack.hidden = now.stack === undefined;
    retry.hidden = !mayApply(RETRY, queue, target());
    runNow.hidden = !mayApply(RUN_NOW, queue, target());
    resultPart.hidden = now.state !== "done";
    cancel.hidden = hasEnded(now) || !may("alter", "group", queue);
    for (const part of [state.element, actions, body]) part.hidden = false;
    errors.replaceChildren();
    // Cancelled children may end later than their parent.
    const areChildrenFinal = await children.update(now);
    if (hasEnded(now) && inputOf === source && areChildrenFinal) settled.abort();
  };

  function confirm() {
    formDialog({
      title: "Cancel this job?",
      intro: cancelIntro(queue, /** @type {Job} */ (shown)),
      content: [],
      action: "Cancel job",
      dismiss: "Keep job",
      kind: "danger",
      async submit() {
        const ended = await changeJob(queue, id, "cancel");
        show(ended);
        toast(ended.state === "cancelled" ? "Job cancelled." : `The job had already ended, as ${jobState(ended).text.toLowerCase()}.`);
      },
    }).addEventListener("close", () => cancel.hidden && heading.focus());
  }

  const follow = () => followJob(queue, id, signal, {
    events(batch) {
      streamErrors.replaceChildren();
      progress.add(batch);
      const end = batch.find(({ name }) => name === "end");
      if (end) show(decodeJob(end.data));
      else if (batch.some(({ name }) => STATE_EVENTS.includes(name))) read();
    },
    failed: (error) => streamErrors.replaceChildren(isTemporary(error)
      ? h("p", { class: "hint" }, `${sentence(error.message)} Reconnecting.`)
      : failure("The progress could not be read", error)),
  });

  let [reads, newestShown] = [0, 0];
  async function read() {
    const own = ++reads;
    try {
      // An input can be large, and changes only with the successor.
      const needsInput = inputOf === "";
      const now = await readJob(queue, id, signal, needsInput ? { input: true } : {});
      if (own < newestShown) return;
      newestShown = own;
      if (shown === null) follow();
      await show(now, needsInput);
    } catch (cause) {
      if (signal.aborted || settled.signal.aborted) return;
      const error = /** @type {import("./api.js").ApiError} */ (cause);
      if (!isTemporary(error)) {
        settled.abort();
        for (const part of [state.element, actions, body]) part.hidden = true;
      }
      if (error.notFound) errors.replaceChildren(notice("empty", "There is no such job", sentence(error.message), back));
      else errors.replaceChildren(failure("The job could not be read", error));
    }
  }
  poll(AbortSignal.any([signal, settled.signal]), POLL_MS, read);
}

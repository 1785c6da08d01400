// The children of a job: how many have ended, and their outcomes page by page.

import { failure, h, setText } from "./dom.js";
import { listChildren } from "./job_api.js";
import { childrenEnded, childrenTable } from "./job_table.js";
import { tokenPager } from "./pager.js";

const PAGE = 25;

/**
 * The section on the page of a parent or of its `then`.
 * @param {string} queue
 * @param {AbortSignal} signal
 */
export function childrenCard(queue, signal) {
  const [list, pager] = [childrenTable(queue), tokenPager(read)];
  const summary = h("p", { class: "hint", role: "status" });
  const card = h("div", { class: "card flush scroll", hidden: true }, list.element);
  const errors = h("div", {});
  const element = h("section", { class: "section jobs job-children", hidden: true },
    h("div", { class: "card-head wrap" }, h("h2", {}, "Children"), summary), errors, card, pager.element);
  let [parent, reads, isFinal] = ["", 0, false];
  /** Whether all children had ended at the last update. */
  let haveEnded = false;

  async function read() {
    const [own, hadEnded] = [++reads, haveEnded];
    try {
      const { jobs, token } = await listChildren(queue, parent, { limit: PAGE, page_token: pager.tokens.at(-1) }, signal);
      if (own !== reads) return;
      isFinal = hadEnded;
      list.update(jobs);
      card.hidden = jobs.length === 0;
      pager.show(token);
      errors.replaceChildren();
    } catch (error) {
      if (own !== reads || signal.aborted) return;
      card.hidden = true;
      pager.show();
      errors.replaceChildren(failure("The children could not be read", error));
    }
  }

  /** @type {(job: import("./job_api.js").Job) => Promise<boolean>} Returns whether nothing that it shows can change. */
  async function update({ id, parent: named = id, children }) {
    element.hidden = children === undefined;
    if (children === undefined) return true;
    // A `then` can spawn children of its own.
    if (parent !== named) [parent, isFinal, pager.tokens.length] = [named, false, 0];
    haveEnded = children.ended === children.total;
    setText(summary, `${childrenEnded(children)}.`);
    if (!isFinal) await read();
    return isFinal;
  }
  return { element, update };
}

// The line that shows a hold on deletion by age, with the button that ends it.

import { json } from "./api.js";
import { formDialog } from "./dialog.js";
import { button, h, setText } from "./dom.js";
import { minute } from "./security.js";
import { isAdmin } from "./session.js";

/**
 * @typedef {{ends_at: string, expiring: {topic: string, at: string}[]}} RetentionHold
 * @typedef {{hold: ?RetentionHold}} ClusterTime
 */

/** Topics that the dialog names; the others are counted. */
const NAMED = 20;

/**
 * The line is hidden unless `load` has found a hold.
 * @param {AbortSignal} signal
 */
export function retentionHold(signal) {
  /** @type {?RetentionHold} */
  let hold = null;
  const text = h("span", {});
  const resume = button("Resume retention", { onclick: confirm });
  const element = h("p", { class: "subtitle", hidden: true }, text, resume);

  /** @param {?ClusterTime} time */
  function show(time) {
    hold = time?.hold ?? null;
    element.hidden = hold === null;
    resume.hidden = !isAdmin();
    setText(text, hold ? `Deletion by age is held until ${minute(hold.ends_at)}. ` : "");
  }

  function confirm() {
    const topics = hold?.expiring.map(({ topic }) => topic) ?? [];
    const more = NAMED < topics.length ? ` and ${topics.length - NAMED} more` : "";
    formDialog({
      title: "Resume retention",
      intro: topics.length === 0 ? "No records are past their retention."
        : `This deletes the records that are past their retention, in: ${topics.slice(0, NAMED).join(", ")}${more}.`,
      content: null,
      action: "Resume",
      kind: "danger",
      submit: async () => show((await json("POST", "/v1/cluster/resume-retention")).body),
    });
  }

  return {
    element,
    async load() {
      // The page reports a node that fails, since it requests the cluster too.
      show(await json("GET", "/v1/cluster/time", { signal }).then(({ body }) => body, () => null));
    },
  };
}

// The line that shows a hold on deletion by age, with the button that ends it.

import { json } from "./api.js";
import { button, h, setText } from "./dom.js";
import { previewDialog } from "./preview.js";
import { minute } from "./security.js";
import { isAdmin } from "./session.js";

/** @typedef {{hold: ?{ends_at: string}}} ClusterTime */

/**
 * The line is hidden unless `load` has found a hold.
 * @param {AbortSignal} signal
 */
export function retentionHold(signal) {
  const text = h("span", {});
  const resume = button("Resume retention", { onclick: confirm });
  const element = h("p", { class: "subtitle", hidden: true }, text, resume);

  /** @param {?ClusterTime} time */
  function show(time) {
    const hold = time?.hold ?? null;
    element.hidden = hold === null;
    resume.hidden = !isAdmin();
    setText(text, hold ? `Deletion by age is held until ${minute(hold.ends_at)}. ` : "");
  }

  function confirm() {
    previewDialog({
      title: "Resume retention",
      intro: "Records are deleted by age again, which cannot be undone.",
      action: "Resume",
      kind: "danger",
      step: () => ({ action: "resume_retention", kind: "cluster", name: "" }),
      send: async (query) => show((await json("POST", "/v1/cluster/resume-retention", { query })).body),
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

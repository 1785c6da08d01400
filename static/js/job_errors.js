// Dead jobs by error, as the node has grouped them.

import { gauge, h, painted, setText, table } from "./dom.js";
import { count, plural } from "./format.js";

/**
 * @typedef {import("./job_api.js").Failures} Failures
 * @typedef {Failures["errors"][number]} Group
 */

/** @param {(error: string) => void} [choose] Makes each error a button. */
export function errorTable(choose) {
  let most = 0;
  const name = (/** @type {Group} */ { error }) => h("span", { class: "job-text" }, error);
  const list = table("Dead jobs by error", [
    {
      label: "Error",
      align: "main",
      node: (/** @type {Group} */ group) => (choose ? h("button", { type: "button", title: "Show only these jobs", onclick: () => choose(group.error) }, name(group)) : name(group)),
    },
    { label: "Jobs", align: "end", paint: painted(() => gauge((/** @type {Group} */ group) => group.count, () => most)) },
  ], (/** @type {Group} */ group) => group.error);
  const note = h("p", { class: "hint" });
  const element = h("div", { class: "job-errors" },
    h("div", { class: "card flush preview-table", tabindex: "0", role: "region", "aria-label": "Dead jobs by error" }, list.element), note);

  /** @param {Failures} [failures] */
  function update({ count: all, partial, errors } = { count: 0, partial: false, errors: [] }) {
    const others = errors.reduce((rest, group) => rest - group.count, all);
    most = errors[0]?.count ?? 0;
    list.update(errors);
    setText(note, [others !== 0 && `Other errors: ${plural(others, "job")}.`, partial && `These are the errors of the newest ${count(all)} jobs only.`].filter(Boolean).join(" "));
    element.hidden = errors.length === 0;
  }
  update();
  return { element, update };
}

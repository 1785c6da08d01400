// What is wrong, in words, and what can be done about it.

import { announce, h, icon, setText } from "./dom.js";
import { nodeHref } from "./nodes.js";
import { topicHref } from "./topics.js";

const LABELS = { critical: "Critical", warning: "Warning", notice: "Notice" };
const ICONS = { critical: "alert", warning: "alert", notice: "info" };

/** A sentence begins with a capital and ends with a full stop. */
const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}.`;

/** A hint, in which a command of the command line is set as such. */
function hint(text) {
  if (text.includes("`")) return h("p", { class: "finding-hint" }, sentence(text).split("`").map((part, n) => (n % 2 === 0 ? part : h("code", {}, part))));
  const at = text.indexOf("pilgrimage ");
  if (at === -1) return h("p", { class: "finding-hint" }, sentence(text));
  const before = text.slice(0, at);
  return h("p", { class: "finding-hint" }, `${before.slice(0, 1).toUpperCase()}${before.slice(1)}`, h("code", {}, text.slice(at)));
}

function line(finding, links) {
  const link = finding.link ?? (finding.node !== undefined ? [`Node ${finding.node}`, nodeHref(finding.node)]
    : finding.topic !== undefined ? [`Topic ${finding.topic}`, topicHref(finding.topic, "partitions")] : null);
  const text = h("span", {});
  const element = h("li", { class: "finding", data: { severity: finding.severity } },
    icon(ICONS[finding.severity] ?? "info"),
    h("div", { class: "finding-text" },
      h("p", {}, h("span", { class: "visually-hidden" }, `${LABELS[finding.severity] ?? finding.severity}: `), text),
      finding.hint !== undefined && hint(finding.hint)),
    links && link && (typeof link[1] === "function" ? h("button", { type: "button", onclick: link[1] }, link[0]) : h("a", { href: link[1] }, link[0])));
  return { element, text };
}

/**
 * The list of findings. `quiet` shows nothing at all when all is well, else `well` is said; `only`
 * picks those to show; `links` lead to what they are about: a finding's own `link` is a label, by
 * which it is known, and where to, or what to do.
 */
export function findingsList({ quiet = false, only = () => true, links = true, well: fine = "Healthy: every partition has a leader, and all replicas are in sync." } = {}) {
  const list = h("ul", { class: "findings" });
  const well = h("p", { class: "well" }, icon("check"), fine);
  const element = h("section", { class: "card health", "aria-label": "Health", hidden: true }, list, well);
  let shown = null;
  let lines = [];
  return {
    element,
    update(findings) {
      const kept = findings.filter(only);
      // A text that counts seconds changes in place, so that links keep the focus and can be clicked.
      const key = JSON.stringify(kept.map(({ text, ...rest }) => rest));
      if (key !== shown) {
        const worst = kept.find((finding) => finding.severity === "critical");
        if (shown !== null && worst && !shown.includes("critical")) announce(sentence(worst.text));
        shown = key;
        lines = kept.map((finding) => line(finding, links));
        list.replaceChildren(...lines.map((one) => one.element));
        list.hidden = kept.length === 0;
        well.hidden = kept.length !== 0;
        element.hidden = quiet && kept.length === 0;
      }
      kept.forEach((finding, n) => setText(lines[n].text, sentence(finding.text)));
    },
  };
}

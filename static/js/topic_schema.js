// The tab that shows and changes the subjects that a topic is bound to.

import { button, failure, field, h, notice, select, toast } from "./dom.js";
import { previewDialog } from "./preview.js";
import * as registry from "./schema_api.js";
import { subjectHref } from "./schemas.js";
import { may } from "./session.js";

const PARTS = /** @type {const} */ ([["value", "Values"], ["key", "Keys"]]);

/**
 * @param {string} topic
 * @param {registry.Binding} current
 * @param {string[]} subjects
 * @param {() => void} done
 */
function bindDialog(topic, current, subjects, done) {
  const controls = PARTS.map(([part]) => {
    const bound = current[part]?.subject;
    // The user may not be allowed to list the subject that is bound.
    const names = bound === undefined || subjects.includes(bound) ? subjects : [bound, ...subjects];
    return select([["", "Not validated"], ...names.map((name) => [name, name])], bound ?? "", { name: part });
  });
  previewDialog({
    title: `Schema of ${topic}`,
    intro: subjects.length === 0 ? "There are no subjects to choose from. Register a schema first." : "Records that the topic has already are not checked.",
    content: h("div", { class: "fields" }, PARTS.map(([, label], at) => field(label, controls[at]))),
    action: "Save",
    isIntended: true,
    step() {
      const chosen = PARTS.map(([part], at) => /** @type {const} */ ([part, { subject: controls[at].value }]));
      return { action: "bind", kind: "topic", name: topic, settings: Object.fromEntries(chosen.filter(([, { subject }]) => subject !== "")) };
    },
    async send(query, { settings }) {
      await registry.bind(topic, settings, query);
      toast("Schema saved.");
      done();
    },
  });
}

/**
 * Fills the tab.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {string} topic
 */
export async function schemaTab(root, signal, topic) {
  root.replaceChildren(notice("loading", "Loading the schema"));
  try {
    const [binding, subjects] = await Promise.all([registry.binding(topic, signal), registry.subjects(signal)]);
    const change = () => bindDialog(topic, binding, subjects, () => schemaTab(root, signal, topic));
    root.replaceChildren(h("div", { class: "card topic-schema" },
      h("div", { class: "card-head" }, h("h2", {}, "Schema"), may("alter", "topic", topic) && button("Change", { icon: "edit", onclick: change })),
      h("dl", { class: "facts settings" }, PARTS.map(([part, label]) => {
        const subject = binding[part]?.subject;
        return h("div", {}, h("dt", {}, label), h("dd", {}, subject === undefined ? "Not validated" : h("a", { href: subjectHref(subject) }, subject)));
      })),
      h("p", { class: "hint" }, "A topic that is bound to a subject refuses records that do not match it.")));
  } catch (error) {
    if (!signal.aborted) root.replaceChildren(failure("The topic's schema could not be read", error));
  }
}

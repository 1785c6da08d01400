// One subject: a version, its changes against another, and the subject's compatibility level.

import { param, setParams } from "./address.js";
import { formDialog } from "./dialog.js";
import { button, copyText, failure, field, h, iconButton, notice, select, toast } from "./dom.js";
import { deletionDialog } from "./preview.js";
import * as registry from "./schema_api.js";
import { registerDialog } from "./schema_form.js";
import { TYPES, diffView, schemaView, textOf, typeOf } from "./schema_text.js";
import { subjectHref } from "./schemas.js";
import { may } from "./session.js";

const LEVELS = {
  BACKWARD: "reads data of the latest version",
  BACKWARD_TRANSITIVE: "reads data of all versions",
  FORWARD: "is readable by the latest version",
  FORWARD_TRANSITIVE: "is readable by all versions",
  FULL: "both, with the latest version",
  FULL_TRANSITIVE: "both, with all versions",
  NONE: "is not checked",
};

/**
 * @param {string} name
 * @param {string} current
 * @param {() => void} done
 */
function levelDialog(name, current, done) {
  const level = select(Object.entries(LEVELS).map(([key, meaning]) => [key, `${key}: ${meaning}`]), current, { name: "level" });
  formDialog({
    title: `Compatibility of ${name}`,
    content: field("Rule for a new version", level, "Existing versions are not checked again."),
    action: "Save",
    async submit() {
      await registry.setLevel(name, level.value);
      toast("Compatibility level saved.");
      done();
    },
  });
}

/** @param {registry.Version} version */
function factsOf({ subject: own, guid, references = [], metadata, ruleSet }) {
  // A reference that names no context is in that of its schema.
  const contextOf = (/** @type {string} */ subject) => /^:\.[^:]*:/.exec(subject)?.[0] ?? "";
  const qualified = (/** @type {string} */ subject) => (contextOf(subject) === "" ? contextOf(own) + subject : subject);
  const link = (/** @type {registry.Reference} */ { name, subject, version }) =>
    h("div", {}, `${name}: `, h("a", { href: subjectHref(qualified(subject), version) }, `${subject} version ${version}`));
  const json = (/** @type {unknown} */ value) => value && h("code", {}, JSON.stringify(value, null, 2));
  const facts = { GUID: h("code", {}, guid), References: 0 < references.length && references.map(link), Metadata: json(metadata), Rules: json(ruleSet) };
  return h("dl", { class: "facts" }, Object.entries(facts).map(([label, value]) => value && h("div", {}, h("dt", {}, label), h("dd", {}, value))));
}

/**
 * The card that shows `version`, alone or compared with another.
 * @param {registry.Version} version
 * @param {number[]} numbers All versions, ascending.
 * @param {AbortSignal} signal
 */
function versionCard(version, numbers, signal) {
  const options = numbers.toReversed().map((number, at) => [String(number), at === 0 ? `${number} (latest)` : String(number)]);
  const own = String(version.version);
  const shown = select(options, own, { name: "version" });
  const other = select([["", "Nothing"], ...options.filter(([number]) => number !== own)], param("compare"), { name: "compare" });
  const view = h("div", {}, schemaView(version));
  shown.addEventListener("change", () => { location.hash = subjectHref(version.subject, Number(shown.value)); });

  /** @param {string} number */
  async function comparison(number) {
    try {
      const [old, now] = [await registry.version(version.subject, number, signal), version].sort((a, b) => a.version - b.version);
      return [h("h3", {}, `Changes from version ${old.version} to version ${now.version}`), diffView(old, now)];
    } catch (error) {
      return [failure(`Version ${number} could not be read`, error)];
    }
  }
  async function compare() {
    const wanted = other.value;
    setParams({ compare: wanted });
    const content = wanted === "" ? [schemaView(version)] : await comparison(wanted);
    if (other.value === wanted) view.replaceChildren(...content);
  }
  other.addEventListener("change", compare);
  if (other.value !== "") compare();
  return h("div", { class: "card schema-version" },
    h("div", { class: "filters" },
      field("Version", shown),
      1 < numbers.length && field("Compare with", other),
      iconButton("Copy the schema", "copy", { onclick: () => copyText(textOf(version)) })),
    view, factsOf(version));
}

/**
 * Fills the page of the subject `name`.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {string} name
 * @param {string} number A version, or `latest`.
 */
export async function subject(root, signal, name, number) {
  const head = h("div", { class: "page-head subject-head" },
    h("div", {}, h("p", { class: "crumbs" }, h("a", { href: "#/schemas" }, "Schemas")), h("h1", { tabindex: "-1", class: "name" }, name)));
  const body = h("div", {}, notice("loading", "Loading the subject"));
  root.replaceChildren(head, body);

  let numbers, version, level;
  try {
    [numbers, version, level] = await Promise.all([
      registry.versions(name, signal), registry.version(name, encodeURIComponent(number), signal), registry.level(name, signal),
    ]);
  } catch (thrown) {
    if (signal.aborted) return;
    const error = /** @type {registry.Failure} */ (thrown);
    const back = h("a", { class: "button plain", href: "#/schemas" }, "Back to schemas");
    body.replaceChildren(error.notFound
      ? notice("empty", `There is no such ${error.code === registry.SUBJECT_NOT_FOUND ? "subject" : "version"}`, error.message, back)
      : failure("The subject could not be read", error, back));
    return;
  }

  const reload = () => {
    if (!signal.aborted) subject(root, signal, name, number);
  };
  const remove = () => deletionDialog({
    kind: "schema",
    noun: "subject",
    name,
    intro: "This is a soft delete: the versions disappear from lists and checks, and existing records can still be decoded.",
    remove: (_, query) => registry.deleteSubject(name, query),
  });
  const register = () => registerDialog(version, (registered) => { location.hash = subjectHref(name, registered.version); });
  head.append(h("div", { class: "row" },
    may("delete", "subject", name) && button("Delete", { icon: "trash", kind: "quiet-danger", title: "Delete this subject", onclick: remove }),
    may("alter", "subject", name) && button("Compatibility", { icon: "edit", onclick: () => levelDialog(name, level, reload) }),
    may("write", "subject", name) && button("New version", { icon: "plus", kind: "primary", onclick: register })));
  const figures = { Type: TYPES[typeOf(version)], "Schema id": version.id, Versions: numbers.length, Compatibility: level };
  body.replaceChildren(
    h("dl", { class: "figures subject-figures" }, Object.entries(figures).map(([label, value]) => h("div", {}, h("dt", {}, label), h("dd", {}, String(value))))),
    versionCard(version, numbers, signal));
}

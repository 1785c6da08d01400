// The dialog that checks and registers a schema.

import { FormError, formDialog } from "./dialog.js";
import { button, field, h, iconButton, notice, select, toast } from "./dom.js";
import * as registry from "./schema_api.js";
import { TYPES, textOf, typeOf } from "./schema_text.js";
import { textInput } from "./security.js";

/**
 * The rows for a schema's references.
 * @param {registry.Reference[]} initial
 */
function referenceRows(initial) {
  const rows = h("div", { class: "reference-rows" });
  /** @param {Partial<registry.Reference>} reference */
  function add({ name, subject, version }) {
    const row = h("div", { class: "reference-row" },
      textInput("reference-name", { value: name, "aria-label": "Name in the schema", placeholder: "name or import path" }),
      textInput("reference-subject", { value: subject, "aria-label": "Referenced subject", placeholder: "subject" }),
      textInput("reference-version", { value: version, "aria-label": "Referenced version", placeholder: "latest", inputmode: "numeric" }),
      iconButton("Remove this reference", "close", { onclick: () => {
        row.dispatchEvent(new Event("input", { bubbles: true }));
        row.remove();
      } }));
    rows.append(row);
    return row;
  }
  initial.forEach(add);
  return {
    element: rows,
    add: () => add({}).firstChild.focus(),
    /** @returns {registry.Reference[]} */
    read: () => [...rows.children].flatMap((row) => {
      const [name, subject, version] = row.querySelectorAll("input");
      if (name.value === "" && subject.value === "") return [];
      const missing = [name, subject].find((input) => input.value.trim() === "");
      if (missing) throw new FormError("A reference needs a name and a subject.", missing);
      if (!/^(\d{1,9}|latest|)$/.test(version.value.trim())) throw new FormError("A reference's version is a number, or empty for the latest.", version);
      return [{ name: name.value.trim(), subject: subject.value, version: /\d/.test(version.value) ? Number(version.value) : -1 }];
    }),
  };
}

/**
 * Opens the dialog. With `base` it proposes a new version of that subject.
 * @param {registry.Version | null} base
 * @param {(registered: registry.Version) => void} done
 */
export function registerDialog(base, done) {
  const subject = textInput("subject", { required: true, placeholder: "orders-value" });
  const type = select(Object.entries(TYPES), base ? typeOf(base) : "AVRO", { name: "type" });
  const text = h("textarea", { name: "schema", rows: 14, wrap: "off", spellcheck: "false", autocapitalize: "off", value: base ? textOf(base) : "" });
  const references = referenceRows(base?.references ?? []);
  const verdict = h("div", { class: "verdict", "aria-live": "polite" });
  const addsVersion = h("input", { type: "checkbox", name: "consent" });
  const question = h("label", { class: "check consent", hidden: true }, addsVersion, "Add a version to the existing subject, also for the topics that are bound to it");
  subject.addEventListener("input", () => { [question.hidden, addsVersion.checked] = [true, false]; });
  let edits = 0;

  /** @returns {[string, registry.Definition]} */
  function read() {
    const name = base?.subject ?? subject.value.trim();
    if (name === "") throw new FormError("Name the subject.", subject);
    if (text.value.trim() === "") throw new FormError("Enter the schema.", text);
    return [name, { schema: text.value, schemaType: type.value, references: references.read(), metadata: base?.metadata, ruleSet: base?.ruleSet }];
  }

  async function verdictNotice() {
    try {
      const { is_compatible, messages = [] } = await registry.check(...read());
      if (is_compatible) return notice("compatible", "Compatible", "The schema meets the subject's compatibility level.");
      const refusal = notice("error", "Not compatible");
      refusal.append(h("ul", {}, messages.map((message) => h("li", {}, message))));
      return refusal;
    } catch (thrown) {
      const error = /** @type {registry.Failure} */ (thrown);
      error.control?.focus();
      return notice("error", error.denied ? "Not allowed" : error.title ?? "The schema could not be checked", error.message);
    }
  }

  async function check() {
    const checked = edits;
    const result = await verdictNotice();
    // The verdict must be about the text that is shown.
    if (checked !== edits) return;
    verdict.replaceChildren(result);
    verdict.scrollIntoView({ block: "center" });
  }

  const dialog = formDialog({
    title: base ? `New version of ${base.subject}` : "Register a schema",
    content: [
      h("div", { class: "fields" }, !base && field("Subject", subject, "Serializers use TOPIC-value and TOPIC-key."), field("Type", type)),
      field("Schema", text),
      references.element,
      h("div", { class: "row between" },
        button("Reference", { icon: "plus", kind: "quiet", onclick: references.add }),
        button("Check compatibility", { icon: "check", onclick: check })),
      verdict,
      question,
    ],
    action: "Register",
    async submit() {
      verdict.replaceChildren();
      const registered = await registry.register(...read(), !base && !addsVersion.checked).catch((error) => {
        if (error.code === "exists") [question.hidden, error.control] = [false, addsVersion];
        throw error;
      });
      toast(`The schema is version ${registered.version} of ${registered.subject}.`);
      done(registered);
    },
  });
  dialog.classList.add("schema-dialog");
  dialog.addEventListener("input", () => {
    edits += 1;
    verdict.replaceChildren();
  });
  text.setSelectionRange(0, 0);
  (base ? text : subject).focus();
}

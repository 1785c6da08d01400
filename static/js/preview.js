// The dialogs for changes that can lose something. They show the node's dry run, and act only while it holds.

import * as api from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { field, h, notice, sentence, toast } from "./dom.js";
import { plural } from "./format.js";

/**
 * @typedef {{ action: string, kind: string, name: string, isNew?: boolean, settings?: any }} Step
 * @typedef {{ detail: string, field?: string, unit?: string, count?: number }} Loss
 * @typedef {{ losses?: Loss[], preview?: string, refusal?: { detail: string, field?: string, needs_force?: boolean } }} Result
 * @typedef {{ if_preview?: string, force?: boolean }} Query
 */

/**
 * @typedef {object} Options
 * @property {string} title
 * @property {string} [intro]
 * @property {unknown} [content]
 * @property {string} action The label of the button.
 * @property {"primary" | "danger"} [kind]
 * @property {boolean} [isIntended] Whether the losses are the purpose, as with `danger`. Otherwise they need the user's consent.
 * @property {() => Step} step Reads the form, and throws its mistakes.
 * @property {boolean} [isLive] Whether the preview follows the form. Otherwise it waits for the button.
 * @property {(step: Step) => Promise<Node>} [details] Loads more to show with the losses.
 * @property {string} [typedName] What the user must type to confirm.
 * @property {(query: Query, step: Step, losses: Loss[]) => Promise<unknown>} send
 */

/**
 * Opens a form whose change is sent on the condition of the preview that the user has seen.
 * @param {Options} options
 * @returns {HTMLDialogElement}
 */
export function previewDialog({ title, intro, content, action, kind = "primary", isIntended = kind === "danger", step: readStep, isLive = true, details, typedName, send }) {
  const fields = h("div", { class: "dialog-body" }, content);
  const view = h("div", { class: "preview", "aria-live": "polite" });
  const consent = h("input", { type: "checkbox", name: "consent" });
  const typed = h("input", { type: "text", name: "confirm", autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  /** @type {{ step: string, result?: Result } | undefined} The latest dry run. It has its `result` once that is shown. */
  let latest;

  /** @type {(name?: string) => HTMLInputElement | null} */
  const controlOf = (name = "") => fields.querySelector(`[name="${CSS.escape(name)}"]`);
  const needsConsent = (/** @type {Result} */ { losses, refusal }) => refusal?.needs_force || (losses !== undefined && !isIntended);

  /** @param {Loss} loss */
  function lossLine({ detail, field: name, unit, count }) {
    const cause = name === undefined ? "this" : `the change of “${controlOf(name)?.labels?.[0]?.textContent ?? name}”`;
    const counted = count === undefined ? `an unknown number of ${unit}` : plural(count, unit?.slice(0, -1), unit);
    return h("p", { class: "loss" }, sentence(`${cause} ${detail}${unit ? ` (${counted})` : ""}`));
  }

  /**
   * @param {typeof latest} run
   * @param {unknown[]} parts
   */
  function show(run, parts) {
    latest = run;
    consent.checked = false;
    view.ariaBusy = run !== undefined && run.result === undefined ? "true" : null;
    view.replaceChildren(...parts.filter(Boolean));
  }

  /**
   * Shows a new dry run, unless another has begun meanwhile.
   * @param {Step} step
   */
  async function load(step) {
    const pending = { step: JSON.stringify(step) };
    show(pending, [h("p", { class: "hint" }, "Checking what this gives up…")]);
    try {
      /** @type {Result} */
      const result = await api.dryRun(step);
      const { losses = [], preview, refusal } = result;
      const parts = [
        ...losses.map(lossLine),
        refusal && (isLive || refusal.needs_force) && h("p", { class: "hint" }, sentence(refusal.detail)),
        preview !== undefined && await details?.(step),
        needsConsent(result) && h("label", { class: "check consent" }, consent, "I accept these consequences"),
      ];
      if (latest === pending) show({ ...pending, result }, parts);
      return result;
    } catch (error) {
      if (latest === pending) show(undefined, [isLive && notice("plain", "The node could not try this change", /** @type {Error} */ (error).message)]);
      throw error;
    }
  }

  /** @type {(step: Step) => unknown} The preview itself shows a failure. */
  const reload = (step) => load(step).catch(() => {});

  function follow() {
    try {
      const step = readStep();
      if (latest?.step === JSON.stringify(step)) return;
      if (isLive) reload(step);
      else show(undefined, []);
    } catch (error) {
      show(undefined, [isLive && h("p", { class: "hint" }, /** @type {Error} */ (error).message)]);
    }
  }

  /**
   * The dry run that the user has agreed to. One that is new to them stands only if it has nothing to show.
   * @param {Step} step
   */
  async function agreed(step) {
    const seen = latest?.step === JSON.stringify(step) ? latest.result : undefined;
    const result = seen?.preview === undefined ? await load(step) : seen;
    if (result.preview === undefined) {
      if (step.action === "put" && !step.isNew) await api.checkExistence(step);
      throw Object.assign(new FormError(result.refusal?.detail, controlOf(result.refusal?.field)), { title: "The node refuses this" });
    }
    const isUnread = result !== seen && result.losses !== undefined;
    if (needsConsent(result) ? !consent.checked : isUnread) {
      throw Object.assign(new FormError("Read the consequences above, and then confirm them.", consent), { title: "Nothing has been changed yet" });
    }
    return result;
  }

  const dialog = formDialog({
    title,
    intro,
    content: [content !== undefined && fields, view, typedName !== undefined && field(`Type “${typedName}” to confirm`, typed)],
    action,
    kind,
    async submit() {
      const step = readStep();
      if (typedName !== undefined && typed.value.trim() !== typedName.trim()) throw new FormError(`Type “${typedName}” to confirm.`, typed);
      const { preview, refusal, losses = [] } = await agreed(step);
      try {
        await send({ if_preview: preview, force: refusal?.needs_force }, step, losses);
      } catch (thrown) {
        const error = /** @type {api.ApiError} */ (thrown);
        if (error.status === 409 || error.outcome === "unknown") reload(step);
        throw error;
      }
    },
  });
  for (const event of ["input", "change"]) fields.addEventListener(event, follow);
  follow();
  typed.focus();
  return dialog;
}

/**
 * Changes the settings of an object that exists.
 * @param {{ kind: string, name: string, title?: string, intro?: string, content: unknown, read: () => object | string, done: () => unknown,
 *   save?: (step: Step, query: Query) => Promise<unknown> }} options
 */
export function editDialog({ kind, name, title = `Settings of ${name}`, intro, content, read, done, save = api.put }) {
  return previewDialog({
    title,
    intro,
    content,
    action: "Save",
    isLive: false,
    step: () => ({ action: "put", kind, name, settings: read() }),
    async send(query, step) {
      await save(step, query);
      toast("Settings saved.");
      done();
    },
  });
}

/**
 * Deletes an object once its name has been typed, and goes to the list of its kind.
 * @param {{ kind: string, name: string, noun?: string, label?: string, intro: string, remove?: (step: Step, query: Query) => Promise<unknown> }} options
 */
export function deletionDialog({ kind, name, noun = kind, label = name, intro, remove = api.remove }) {
  return previewDialog({
    title: `Delete ${label}?`,
    intro,
    action: `Delete ${noun}`,
    kind: "danger",
    typedName: label,
    step: () => ({ action: "delete", kind, name }),
    async send(query, step) {
      await remove(step, query);
      toast(sentence(`${noun} ${label} deleted`));
      location.hash = `#/${kind}s`;
    },
  });
}

/**
 * The form of an object that runs as whoever has saved it last. Without `current`, it creates one under the name in `nameInput`.
 * @param {{ kind: string, current?: string, nameInput: HTMLInputElement, content: unknown, read: () => object | string,
 *   onSaved: (name: string) => void }} options
 */
export function ownedDialog({ kind, current, nameInput, content, read, onSaved }) {
  const intro = "You become its owner, and it writes with your permissions.";
  if (current !== undefined) return editDialog({ kind, name: current, intro, content, read, done: () => onSaved(current) });
  return formDialog({
    title: `New ${kind}`,
    intro,
    content,
    action: `Create ${kind}`,
    async submit() {
      const name = nameInput.value.trim();
      if (name === "") throw new FormError(`Name the ${kind}.`, nameInput);
      await api.put({ kind, name, isNew: true, settings: read() });
      toast(sentence(`${kind} ${name} created`));
      onSaved(name);
    },
  });
}

// Modal dialogs: the browser keeps the focus inside and gives it back at the end.

import { button, field, h, iconButton, notice, toast } from "./dom.js";

/**
 * Opens a form in a dialog. `submit` does the work; what it throws is shown in the dialog, which
 * stays open. Pressing Escape or Cancel closes it, but not while the work is under way: that would not stop it.
 * @param {{ title: string, intro?: string, content: unknown, action: string, kind?: string, cancel?: boolean, dismiss?: string, submit: () => Promise<void> }} options
 */
export function formDialog({ title, intro, content, action, kind = "primary", cancel = true, dismiss = "Cancel", submit }) {
  const errors = h("div", { "aria-live": "assertive" });
  const confirm = h("button", { type: "submit", class: `button ${kind}` }, h("span", {}, action));
  const close = () => dialog.close();
  const ways = [iconButton("Close", "close", { onclick: close }), button(dismiss, { onclick: close, hidden: !cancel })];
  const form = h("form", { class: "dialog-form", novalidate: true },
    h("div", { class: "dialog-head" }, h("h2", { id: "dialog-title" }, title), ways[0]),
    intro && h("p", { class: "dialog-intro" }, intro),
    h("div", { class: "dialog-body" }, content),
    errors,
    h("div", { class: "dialog-foot" }, ways[1], confirm));
  const dialog = h("dialog", { class: "dialog", "aria-labelledby": "dialog-title" }, form);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    if (confirm.disabled) return;
    for (const one of [confirm, ...ways]) one.disabled = true;
    errors.replaceChildren();
    try {
      await submit();
      close();
    } catch (error) {
      errors.replaceChildren(notice("error", error.denied ? "Not allowed" : error.title ?? "The request failed", error.message));
      // In a long form it would be below the visible part.
      errors.scrollIntoView({ block: "center" });
      error.control?.focus();
      // Browsers let who insists out all the same.
      if (!dialog.open) toast(error.message);
    } finally {
      for (const one of [confirm, ...ways]) one.disabled = false;
    }
  });
  dialog.addEventListener("cancel", (event) => {
    if (confirm.disabled) event.preventDefault();
  });
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * Deletes a `noun` (topic, group, queue, user, subject) by `remove(query)` once its name has been typed, and goes to the
 * page `list`. A `preview` is shown, and gives the query its condition.
 * @param {{ noun: string, name: string, intro: string, list?: string, remove: (query?: any) => Promise<unknown>,
 *   preview?: ReturnType<typeof import("./preview.js").actionPreview> }} options
 */
export function deletionDialog({ noun, name, intro, preview, remove, list = `${noun}s` }) {
  const typed = h("input", { type: "text", name: "confirm", autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  formDialog({
    title: `Delete ${name}?`,
    intro,
    content: [preview?.element, field(`Type the ${noun}'s name to confirm`, typed)],
    action: `Delete ${noun}`,
    kind: "danger",
    async submit() {
      if (typed.value.trim() !== name.trim()) throw new FormError(`Type “${name}” to delete it.`, typed);
      await (preview ? preview.run(remove) : remove());
      toast(`${noun[0].toUpperCase()}${noun.slice(1)} ${name} deleted.`);
      location.hash = `#/${list}`;
    },
  });
  typed.focus();
}

/** A mistake in a form: a sentence for people, and the control that holds it. */
export class FormError extends Error {
  constructor(message, control) {
    super(message);
    this.title = "Please check the form";
    this.control = control;
  }
}

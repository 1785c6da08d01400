// Modal dialogs: the browser keeps the focus inside and gives it back at the end.

import { runner } from "./actions.js";
import { pagePath } from "./address.js";
import { button, h, iconButton, toast } from "./dom.js";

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
  const run = runner(confirm, errors);
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    run(async () => {
      for (const one of ways) one.disabled = true;
      try {
        await submit();
        close();
      } catch (error) {
        // Browsers let who insists out all the same.
        if (!dialog.open) toast(error.message);
        throw error;
      } finally {
        for (const one of ways) one.disabled = false;
      }
    });
  });
  dialog.addEventListener("cancel", (event) => {
    if (ways[0].disabled) event.preventDefault();
  });
  // It belongs to its page, unless it is at work or shows something only once.
  const page = pagePath();
  const leave = () => cancel && !ways[0].disabled && pagePath() !== page && close();
  addEventListener("hashchange", leave);
  dialog.addEventListener("close", () => {
    removeEventListener("hashchange", leave);
    dialog.remove();
  });
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** A mistake in a form: a sentence for people, and the control that holds it. */
export class FormError extends Error {
  constructor(message, control) {
    super(message);
    this.title = "Please check the form";
    this.control = control;
  }
}

// Choosing a password: the form fields, and the dialog in which users change their own.

import * as api from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { field, h } from "./dom.js";

const MIN_BYTES = 8;
const MAX_BYTES = 1024;

/**
 * The fields for a new password and its confirmation. `read()` returns it or throws a `FormError`.
 * @param {string} label
 * @param {{ optional?: boolean }} options An optional password that is left empty reads as `undefined`.
 */
export function passwordFields(label, { optional = false } = {}) {
  const password = h("input", { type: "password", name: "password", autocomplete: "new-password" });
  const repeated = h("input", { type: "password", name: "repeated", autocomplete: "new-password" });
  const hint = `At least ${MIN_BYTES} characters.${optional ? " Leave it empty for a user who only needs API keys or a certificate." : ""}`;
  return {
    element: h("div", { class: "fields" }, field(label, password, hint), field("Repeat the password", repeated)),
    focus: () => password.focus(),
    /** @returns {string | undefined} */
    read() {
      if (optional && password.value === "" && repeated.value === "") return undefined;
      const size = new TextEncoder().encode(password.value).length;
      if (size < MIN_BYTES) throw new FormError(`The password needs at least ${MIN_BYTES} characters.`, password);
      if (MAX_BYTES < size) throw new FormError(`The password is longer than ${MAX_BYTES} bytes.`, password);
      if (password.value !== repeated.value) throw new FormError("The two passwords differ.", repeated);
      return password.value;
    },
  };
}

/**
 * Changes the password of the logged-in user, which ends the session.
 * @param {string} name
 * @param {() => void} done
 */
export function changePasswordDialog(name, done) {
  const current = h("input", { type: "password", name: "current", autocomplete: "current-password" });
  const fresh = passwordFields("New password");
  formDialog({
    title: "Change your password",
    intro: "This ends all of your sessions. Your API keys keep working.",
    content: [
      // Tells password managers which entry to update.
      h("input", { type: "text", name: "username", autocomplete: "username", value: name, hidden: true }),
      field("Current password", current),
      fresh.element,
    ],
    action: "Save",
    async submit() {
      if (current.value === "") throw new FormError("Enter your current password.", current);
      await api.changePassword(current.value, fresh.read()).catch((error) => {
        throw error.status === 403 ? new FormError("The current password is wrong.", current) : error;
      });
      done();
    },
  });
  current.focus();
}

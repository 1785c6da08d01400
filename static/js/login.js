// The login page. It leaves the address alone, so the page that was asked for follows.

import * as api from "./api.js";
import { FormError } from "./dialog.js";
import { button, field, h, notice, sentence } from "./dom.js";
import { isOffered, startSignOn } from "./sign_on.js";

/** @typedef {import("./session.js").Identity} Identity */

/**
 * The identity that the node sees after a login; `null` if it does not say, as for a user who is over a limit.
 * @returns {Promise<Identity | null>}
 */
export function newIdentity() {
  return api.identity().catch((error) => {
    if (error.status !== 401) return null;
    throw new Error("The browser did not keep the session cookie. Allow cookies for this site, and use HTTPS unless the node is on this machine. A proxy must forward the Cookie header.");
  });
}

/**
 * Logs in with a password.
 * @param {HTMLInputElement} username
 * @param {HTMLInputElement} password
 * @returns {Promise<Identity | null>}
 */
async function logIn(username, password) {
  if (username.value.trim() === "") throw new FormError("Enter your username.", username);
  if (password.value === "") throw new FormError("Enter your password.", password);
  await api.login(username.value.trim(), password.value).catch((error) => {
    if (error.status === 401 && error.code !== "forbidden") throw new Error("A proxy in front of the node refused the request. Reload the page, and log in to the proxy first.");
    if (error.status === 401) {
      password.value = "";
      throw new Error("The username or password is wrong.");
    }
    // 409: the node was restarted without authentication, so the console is open.
    if (error.status !== 409) throw error;
  });
  return newIdentity();
}

/**
 * Fills the page with the login form.
 * @param {HTMLElement} root
 * @param {string | undefined} reason Why the user has to log in again.
 * @param {(identity: Identity | null) => void} done
 * @param {{ failure?: Error, loggedOut?: boolean }} [after] A single sign-on that failed, or the user's own logout.
 */
export function loginPage(root, reason, done, { failure, loggedOut = false } = {}) {
  const username = h("input", { type: "text", name: "username", required: true, autocomplete: "username", autocapitalize: "off", spellcheck: "false" });
  const password = h("input", { type: "password", name: "password", required: true, autocomplete: "current-password" });
  const errors = h("div", {});
  const submit = h("button", { type: "submit", class: "button primary" }, h("span", {}, "Log in"));
  const showError = (/** @type {Error} */ error) => errors.replaceChildren(notice("error", "Login failed", sentence(error.message)));
  const signOn = h("div", { class: "sign-on" });
  const form = h("form", { class: "card login", method: "post", novalidate: true },
    h("div", {},
      h("h1", { tabindex: "-1" }, "Log in"),
      h("p", { class: "subtitle", role: "status" }, reason ?? `${location.host} requires authentication.`)),
    errors, signOn, field("Username", username), field("Password", password), submit);
  form.addEventListener("submit", (/** @type {Event} */ event) => {
    event.preventDefault();
    if (submit.disabled) return;
    submit.disabled = true;
    errors.replaceChildren();
    logIn(username, password).then(done, (error) => {
      submit.disabled = false;
      showError(error);
      (error.control ?? password).focus();
    });
  });
  root.append(form);
  username.focus();
  if (failure) showError(failure);
  // The provider is never opened without a click, so a failure cannot become a loop of redirects.
  isOffered().then((offered) => {
    if (!offered) return;
    const control = button("Log in with single sign-on", { kind: "primary", onclick: () => startSignOn(loggedOut).catch(showError) });
    signOn.append(control, h("p", { class: "hint" }, "or as a local user"));
    submit.classList.replace("primary", "plain");
    if (document.activeElement === username && username.value === "") control.focus();
  }, () => {
    // The password form still works, and reports a node that does not respond.
  });
}

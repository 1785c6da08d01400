// The user's menu in the header: name, roles, change password and log out.

import * as api from "./api.js";
import { button, h, toast } from "./dom.js";
import { time } from "./format.js";
import { changePasswordDialog } from "./password.js";
import { usesPassword } from "./session.js";

/** @type {Record<string, string>} */
const METHODS = { password: "HTTP Basic authentication", api_key: "an API key", certificate: "a client certificate", oidc: "an OIDC token" };

/**
 * The button and its menu.
 * @param {import("./session.js").Identity} identity
 * @param {(reason: string, after?: { loggedOut: boolean }) => void} ended Called when the user has ended the session.
 * @returns {HTMLElement[]}
 */
export function accountMenu({ name, display_name: shown = name, missing_claim: claim, roles, method, expires_at: expires }, ended) {
  function changePassword() {
    menu.hidePopover();
    changePasswordDialog(name, () => ended("Your password has been changed. Log in with the new one."));
  }
  function logOut() {
    menu.hidePopover();
    api.logout().then(() => ended("You have logged out.", { loggedOut: true }), (error) => {
      if (error.status !== 401) toast(`You are still logged in: ${error.message}`);
    });
  }

  const opener = button(shown, { icon: "user", kind: "quiet", popovertarget: "account-menu", "aria-label": `Account of ${shown}` });
  const menu = h("div", { id: "account-menu", class: "menu", popover: true },
    h("div", { class: "menu-head" },
      h("p", { class: "strong" }, shown),
      shown !== name && h("p", { class: "hint" }, name),
      h("p", { class: "hint" }, roles.length === 0 ? "No roles" : `Roles: ${roles.join(", ")}`),
      claim !== undefined && h("p", { class: "hint" }, `The identity provider sent no “${claim}” claim`),
      method !== "session" && h("p", { class: "hint" }, `Authenticated by ${METHODS[method] ?? method}`),
      expires !== undefined && h("p", { class: "hint" }, `Expires ${time(Date.parse(expires)).slice(0, 16)}`)),
    usesPassword() && button("Change password", { icon: "key", kind: "quiet", onclick: changePassword }),
    // The browser or a proxy sends every other credential by itself, so the console cannot drop it.
    method === "session" && button("Log out", { icon: "leave", kind: "quiet", onclick: logOut }));
  menu.addEventListener("beforetoggle", () => {
    const { bottom, right } = opener.getBoundingClientRect();
    menu.style.setProperty("top", `${bottom}px`);
    menu.style.setProperty("left", `${right}px`);
  });
  return [opener, menu];
}

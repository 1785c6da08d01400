// Single sign-on: the way to the OIDC provider and back. The node redeems the code, and sets the session cookie.

import { json, request } from "./api.js";
import { BASE_URL } from "./base.js";

/** Session storage belongs to one tab, so logins in several tabs do not disturb each other. */
const PENDING = "pilgrimage.sign-on";
const REDIRECT_URI = `${BASE_URL}/`;

/** @returns {Promise<boolean>} Whether the node offers single sign-on. */
export const isOffered = async () => (await json("GET", "/v1/login/methods")).body.oidc;

/**
 * Leaves for the provider's login page.
 * @param {boolean} askAgain Whether the provider should ask for credentials although it still has a session.
 */
export async function startSignOn(askAgain) {
  const { url, state, code_verifier } = (await json("POST", "/v1/login/oidc", { body: JSON.stringify({ redirect_uri: REDIRECT_URI }) })).body;
  sessionStorage.setItem(PENDING, JSON.stringify({ state, code_verifier, page: location.hash }));
  const target = new URL(url);
  if (askAgain) target.searchParams.set("prompt", "login");
  location.assign(target);
}

/** Whether the provider has just sent the browser back. */
export function isReturning() {
  const query = new URLSearchParams(location.search);
  return query.has("code") || query.has("error");
}

/** Starts the session, and restores the address of the page that was asked for. Throws a message for the user. */
export async function finishSignOn() {
  const query = new URLSearchParams(location.search);
  const pending = JSON.parse(sessionStorage.getItem(PENDING) ?? "null");
  sessionStorage.removeItem(PENDING);
  // Only the fragment is restored, so the way back cannot lead to another site. The code leaves the history.
  const page = new URL(REDIRECT_URI);
  page.hash = pending?.page ?? "";
  history.replaceState(null, "", page);
  // Checked first: anyone can write a link with an error text.
  if (pending === null || query.get("state") !== pending.state) throw new Error("This login was not started in this tab, or is already over. Try again.");
  if (query.has("error")) {
    throw new Error(`The identity provider refused the login: ${[query.get("error"), query.get("error_description")].filter(Boolean).join(": ")}`);
  }
  const body = JSON.stringify({ code: query.get("code"), code_verifier: pending.code_verifier, redirect_uri: REDIRECT_URI });
  await request("POST", "/v1/login/oidc/callback", { body });
}

// Who uses the console. The session token is an HttpOnly cookie, which no script reads or stores.

/**
 * The response of `GET /v1/whoami`.
 * @typedef {{ name: string, roles: string[], method: string, expires_at?: string }} Identity
 */

/** @type {Identity | null} */
let current = null;
let anonymous = false;

/** The authenticated user; `null` on a node without authentication, and while that is unknown. */
export const user = () => current;

/** @param {Identity | null} identity */
export function setUser(identity) {
  anonymous = identity?.method === "anonymous";
  current = anonymous ? null : identity;
}

/** Whether the node is known to require no credentials. */
export const isAnonymous = () => anonymous;

/** Whether admin operations are offered. The node decides; this only hides what it would deny. */
export const isAdmin = () => current === null || current.roles.includes("admin");

/**
 * Whether to offer an operation, as far as the user's roles tell.
 * @type {(operation: "read" | "write" | "alter", resource: "topic" | "group", name: string) => boolean}
 */
export const may = (operation) => operation === "read" || isAdmin() || current?.roles.includes("operator") === true;

/** Whether the user authenticated with a password, and not with a certificate or a token. */
export const usesPassword = () => current?.method === "session" || current?.method === "password";

/** The start of a `curl` command that authenticates as the user. */
export function curl() {
  if (current === null) return "curl";
  return usesPassword() ? `curl -u ${current.name}` : 'curl -H "Authorization: Bearer $PILGRIMAGE_TOKEN"';
}

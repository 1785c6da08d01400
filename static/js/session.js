// Who uses the console. The session token is an HttpOnly cookie, which no script reads or stores.

/**
 * The responses of `GET /v1/whoami` and `GET /v1/permissions`.
 * @typedef {{ effect: string, operations: string[], resource: string, name: string }} Rule
 * @typedef {{ name: string, roles: string[], method: string, expires_at?: string, display_name?: string, missing_claim?: string, rules?: Rule[] }} Identity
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
 * Whether to offer an operation, by the node's rule: something allows it, and nothing denies it. While the rules
 * are unknown, everything is offered.
 * @param {"read" | "write" | "create" | "alter" | "delete"} operation
 * @param {"topic" | "group" | "subject" | "transaction"} resource Queues and subscriptions count as groups.
 * @param {string} name
 * @returns {boolean}
 */
export function may(operation, resource, name) {
  if (resource === "topic" && ["__groups", "__audit", "__pilgrimage_attempts", "__pilgrimage_event_ids"].includes(name)) {
    const isOpen = operation === "read" || (operation === "alter" && name !== "__groups");
    if (!isOpen || !isAdmin()) return false;
  }
  if (current?.rules === undefined) return true;
  const rules = current.rules.filter((rule) => rule.resource === resource && (rule.operations.includes(operation) || rule.operations.includes("all")));
  const matching = rules.filter((rule) => (rule.name.endsWith("*") ? name.startsWith(rule.name.slice(0, -1)) : name === rule.name));
  if (matching.length !== 0) return matching.every((rule) => rule.effect === "allow");
  // The topic of a priority has the rights of its queue's topic.
  const base = resource === "topic" ? /^(.+)\.(?:critical|high|low)$/.exec(name)?.[1] : undefined;
  return base !== undefined && may(operation, resource, base);
}

/**
 * Whether there is any name for which `may` holds.
 * @param {Parameters<typeof may>[0]} operation
 * @param {Parameters<typeof may>[1]} resource
 */
export const mayAny = (operation, resource) => current?.rules?.some((rule) => may(operation, resource, rule.name)) ?? true;

/** Whether the user is known to have no role and no ACL that allows anything. */
export const hasNoRights = () => current?.rules?.every((rule) => rule.effect !== "allow") ?? false;

/** Whether the OIDC provider vouches for the user. No local user's name has a colon. */
export const usesOidc = () => current?.name.startsWith("oidc:") ?? false;

/** Whether the user authenticated with a password, and not with a certificate or a token. */
export const usesPassword = () => !usesOidc() && (current?.method === "session" || current?.method === "password");

/** The start of a `curl` command that authenticates as the user. */
export function curl() {
  if (current === null) return "curl";
  return usesPassword() ? `curl -u ${current.name}` : 'curl -H "Authorization: Bearer $PILGRIMAGE_TOKEN"';
}

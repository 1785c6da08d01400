// The public API of the node that served this page; nothing else is ever asked.

import { BASE_URL } from "./base.js";
import { byName } from "./format.js";
import { elements, members } from "./json.js";
import { isAnonymous, user } from "./session.js";

const jsonText = (value) => (typeof value === "string" ? value : JSON.stringify(value));

/** A request that failed: the node's problem document, or that no node answered. */
export class ApiError extends Error {
  constructor(detail, { status = 0, code = "unreachable", start_offset, outcome = "refused" } = {}) {
    super(detail);
    this.status = status;
    this.code = code;
    /** Where reading can go on. */
    this.start_offset = start_offset;
    /** `unknown` if a change may have been made all the same. */
    this.outcome = outcome;
    /** Whether the logged-in user lacks a permission. */
    this.denied = false;
  }

  /** Whether a node has said that something does not exist. The 404 of a proxy has no code of ours. */
  get notFound() {
    return this.status === 404 && !["unknown", "unreachable"].includes(this.code);
  }
}

async function problemOf(response) {
  // A proxy does not know what the node has done.
  const likely = response.status < 500 ? "refused" : "unknown";
  try {
    // The schema registry's errors have a `message` and an `error_code` instead.
    const { detail, title, message, code, error_code, start_offset, outcome } = await response.json();
    return new ApiError(detail || title || message, { status: response.status, code: code ?? error_code, start_offset, outcome: outcome ?? likely });
  } catch {
    return new ApiError(`The node responded with ${response.status} ${response.statusText}.`, { status: response.status, code: "unknown", outcome: likely });
  }
}

let unauthorized = () => {};

/** Calls `handler` whenever the node responds with 401. */
export function onUnauthorized(handler) {
  unauthorized = handler;
}

let warned = () => {};

/** Calls `handler` with the warning of each change that has one. */
export function onWarning(handler) {
  warned = handler;
}

/**
 * The reads that were denied, by signal and path. The node writes each denial to the audit log, so a
 * view, which has one signal, gets the first error again instead of polling the route.
 */
const denials = new WeakMap();

let changes = 0;

/** Grows with each change that this page sends, after which what it has cached may be outdated. */
export const changeCount = () => changes;

/**
 * Sends a request; returns its response, or throws an `ApiError`.
 * @param {string} method
 * @param {string} path
 * @param {{ query?: object, body?: string, headers?: object, signal?: AbortSignal, isRead?: boolean }} [options]
 */
export async function request(method, path, { query, body, headers: extra, signal, isRead = method === "GET" } = {}) {
  const denial = method === "GET" && denials.get(signal)?.get(path);
  if (denial) throw denial;
  const caller = user();
  const wanted = new URLSearchParams();
  for (const [name, value] of Object.entries(query ?? {})) {
    if (value !== undefined && value !== null && value !== "") wanted.set(name, value);
  }
  const address = wanted.size === 0 ? path : `${path}?${wanted}`;
  // A proxy may add an Authorization header of its own.
  const headers = { Accept: "application/json", "Pilgrimage-Values": "exact", "Pilgrimage-Prefer-Session": "true", ...extra };
  if (body !== undefined) headers["Content-Type"] = "application/json";
  let response;
  try {
    response = await fetch(BASE_URL + address, { method, headers, body, signal, cache: "no-store" });
  } catch (cause) {
    if (signal?.aborted && signal.reason.name !== "TimeoutError") throw cause;
    throw new ApiError(`No response from ${location.host}. Check that the node is running and reachable from here.`, { outcome: isRead ? "refused" : "unknown" });
  } finally {
    if (!isRead) changes += 1;
  }
  // Reads are polled, and would repeat their warning.
  const warning = !isRead && response.headers.get("Pilgrimage-Warning");
  if (warning) warned(warning);
  if (response.ok) return response;
  const error = await problemOf(response);
  if (isRead) error.outcome = "refused";
  // A late 401 for an earlier session must not end the current one.
  if (error.status === 401 && caller === user()) unauthorized();
  error.denied = error.status === 403 && error.code !== "origin_not_allowed" && !isAnonymous();
  if (error.denied && method === "GET" && signal) denials.set(signal, (denials.get(signal) ?? new Map()).set(path, error));
  throw error;
}

/** Sends a request; returns its status and its parsed body. */
export async function json(...args) {
  const response = await request(...args);
  return { status: response.status, body: response.status === 204 ? null : await response.json() };
}

/**
 * The route of a topic, group, queue, subscription, schedule, source, user or subject.
 * @param {string} kind
 * @param {string} name
 */
export function objectPath(kind, name) {
  // Browsers remove "." and ".." from a path, which would lead to another route.
  if (/^\.{0,2}$/.test(name)) throw new Error(`“${name}” is not a valid name.`);
  if (kind === "subject") return `/subjects/${encodeURIComponent(name)}/versions`;
  // A path may hold "@" and "+" as they are, which keeps names readable in the audit log.
  return `/v1/${kind}s/${encodeURIComponent(name).replace(/%40|%2B/g, decodeURIComponent)}`;
}

/**
 * Throws if an object is known to be missing, or with `isNew` to exist. This explains a refusal, which has no code for either.
 * @param {{ kind: string, name: string, isNew?: boolean }} target
 */
export async function checkExistence({ kind, name, isNew = false }) {
  const exists = await json("GET", objectPath(kind, name)).then(() => true, (error) => (error.notFound ? false : undefined));
  if (exists !== isNew) return;
  throw isNew ? new ApiError(`The ${kind} ${name} exists already, and was not changed.`, { status: 409, code: "exists" })
    : new ApiError(`There is no ${kind} ${name}. It may have been deleted, and was not created again.`, { status: 404, code: "missing" });
}

/**
 * The node's routes create what is missing and change what is there. This lets `send` do only the one that `isNew` says.
 * @template Result
 * @param {{ kind: string, name: string, isNew?: boolean }} target
 * @param {(headers: object) => Promise<Result>} send
 * @returns {Promise<Result>}
 */
export async function conditionally(target, send) {
  try {
    return await send({ [target.isNew ? "If-None-Match" : "If-Match"]: "*" });
  } catch (error) {
    if (error.status === 400 || error.status === 409) await checkExistence(target);
    throw error;
  }
}

/**
 * Creates or changes a queue, subscription, schedule, source or user, and returns it. `settings` may be JSON text.
 * @param {{ kind: string, name: string, isNew?: boolean, settings?: object | string }} change
 * @param {object} [query]
 */
export async function put(change, query) {
  const options = { query, body: jsonText(change.settings) };
  return (await conditionally(change, (headers) => json("PUT", objectPath(change.kind, change.name), { ...options, headers }))).body;
}

/**
 * Deletes an object.
 * @param {{ kind: string, name: string }} target
 * @param {object} [query]
 */
export async function remove({ kind, name }, query) {
  await json("DELETE", objectPath(kind, name), { query });
}

/**
 * A handler for a failed rotation. A secret is shown only once, so one whose response was lost can only be replaced.
 * @param {ApiError} error
 * @returns {never}
 */
export function adviseRotation(error) {
  if (error.outcome !== "unknown") throw error;
  throw Object.assign(error, { title: "The secret may have been rotated", advice: "Rotate it again. That does not shorten the overlap of the secret in use." });
}

/** The idempotency keys of the writes that may have been stored, by request. */
const unconfirmed = new Map();

/**
 * Sends a request that appends a record. After a lost response, the same request has the same idempotency key, and so
 * appends nothing more. `isRepeated` says that an earlier attempt had stored it.
 * @param {string} path
 * @param {{ query?: object, body?: string, headers?: object }} [options]
 */
export async function writeOnce(path, options = {}) {
  const id = JSON.stringify([path, options.query, options.body]);
  // `randomUUID` is missing without HTTPS.
  const key = unconfirmed.get(id) ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
  try {
    const response = await request("POST", path, { ...options, headers: { ...options.headers, "Idempotency-Key": key } });
    const body = await response.json().catch(() => Promise.reject(new ApiError("The response was cut off.", { outcome: "unknown" })));
    unconfirmed.delete(id);
    return { body, isRepeated: response.headers.has("Idempotent-Replayed") };
  } catch (error) {
    if (error.outcome === "unknown") {
      unconfirmed.set(id, key);
      Object.assign(error, { title: "The record may have been stored", advice: "You can send it again: it is stored only once." });
    }
    throw error;
  }
}

const topicPath = (topic) => `/v1/topics/${encodeURIComponent(topic)}`;

/** Where the records of a topic, or of one of its partitions, are read. */
export function recordsPath(topic, partition) {
  return partition === null ? `${topicPath(topic)}/records` : `${topicPath(topic)}/partitions/${partition}/records`;
}

/**
 * What a step would give up, and why the node would refuse it. Nothing is changed.
 * @param {{ action: string, kind: string, name: string, settings?: object | string }} step Its `settings` may be JSON text.
 */
export async function dryRun({ action, kind, name, settings }) {
  const step = JSON.stringify({ action, kind, name });
  const body = `{"step":${settings === undefined ? step : `{"settings":${jsonText(settings)},${step.slice(1)}`}}`;
  return (await json("POST", "/v1/dry-run", { body, isRead: true })).body;
}

/** The node, its load and its storage. */
export async function node(signal) {
  return (await json("GET", "/v1/node", { signal })).body;
}

/** Whether the node takes requests. Needs no permission. */
export async function isReady(signal) {
  try {
    return (await json("GET", "/readyz", { signal })).body.status === "ok";
  } catch (error) {
    if (error.status === 503) return false;
    throw error;
  }
}

/** A page of the topics whose names begin with `prefix` and have `contains` in them. */
export async function topics({ prefix = "", contains = "", limit, page_token = "", signal }) {
  return (await json("GET", "/v1/topics", { query: { prefix, contains, limit, page_token }, signal })).body;
}

/** The topics that have an offline or under-replicated partition. */
export async function topicHealth(signal) {
  return (await json("GET", "/v1/topic-health", { signal })).body.topics;
}

/** One topic and its settings. */
export async function topic(name, signal) {
  return (await json("GET", topicPath(name), { signal })).body;
}

/** Creates a topic; `created` is false when it stood there with the same settings. */
export async function createTopic(name, settings) {
  const { status } = await json("PUT", topicPath(name), { body: JSON.stringify(settings) });
  return { created: status === 201 };
}

/** Changes settings of a topic. */
export async function changeTopic(name, settings, query) {
  return (await json("PATCH", topicPath(name), { query, body: JSON.stringify(settings) })).body;
}

/** Deletes a partition's records below an offset. */
export async function trim(name, { partition, before }, query) {
  await json("DELETE", recordsPath(name, partition), { query: { before, ...query } });
}

/** Seals and compacts a topic; returns what was removed. */
export async function compactTopic(name) {
  return (await json("POST", `${topicPath(name)}/compact`)).body;
}

/** The partition and offset of a key's latest value; null if it has none. */
export async function keyPosition(name, key, partition, signal) {
  // Not through `query`, which would drop the empty key.
  const path = `${topicPath(name)}/keys?key=${encodeURIComponent(key)}${partition === null ? "" : `&partition=${partition}`}`;
  try {
    const response = await request("GET", path, { signal });
    await response.body?.cancel();
    return { partition: response.headers.get("pilgrimage-partition"), offset: response.headers.get("pilgrimage-offset") };
  } catch (error) {
    if (error.code === "record_not_found") return null;
    throw error;
  }
}

/** What is encrypted of a topic. */
export async function topicEncryption(name, signal) {
  return (await json("GET", `${topicPath(name)}/encryption`, { signal })).body;
}

/** The partitions of a topic. */
export async function partitions(name, signal) {
  return (await json("GET", `${topicPath(name)}/partitions`, { signal })).body.partitions;
}

/** A page of records as raw JSON texts, where to go on, and the `gaps` that were skipped. */
export async function records(name, partition, query, signal) {
  const page = members(await (await request("GET", recordsPath(name, partition), { query, signal })).text());
  return { records: elements(page.get("records") ?? "[]"), next: JSON.parse(page.get("next") ?? '""'), gaps: JSON.parse(page.get("gaps") ?? "[]") };
}

/** Appends one record to a topic that exists; `fields` maps its members to raw JSON, so that a value goes out as typed. */
export async function produce(name, fields, query) {
  const record = Object.entries(fields).map(([member, raw]) => `${JSON.stringify(member)}:${raw}`).join(",");
  const options = { query, body: `{"records":[{${record}}]}` };
  const { body, isRepeated } = await conditionally({ kind: "topic", name }, (headers) => writeOnce(`${topicPath(name)}/records`, { ...options, headers }));
  return { ...body, isRepeated };
}

const nodePath = (node) => `/v1/nodes/${encodeURIComponent(node)}`;

/** The cluster: its nodes, what is moved, and what is wrong. */
export async function cluster(signal) {
  const { body } = await json("GET", "/v1/cluster", { signal });
  body.nodes.sort((a, b) => byName(a.id, b.id));
  return body;
}

/** A page of the partitions of which a node has a copy. */
export async function heldBy(node, { limit, page_token, signal }) {
  return (await json("GET", `${nodePath(node)}/partitions`, { query: { limit, page_token }, signal })).body;
}

/** Makes a node give everything away, or keep what it has. */
export async function drain(node, wanted, query) {
  await json(wanted ? "POST" : "DELETE", `${nodePath(node)}/drain`, { query });
}

/** Gives what a node has to another one (`null`: to whichever), and has it forgotten. */
export async function replaceNode(node, by, query) {
  await request("PUT", `${nodePath(node)}/replacement`, { query, body: JSON.stringify(by === null ? {} : { by }) });
}

/** Forgets a node that holds nothing and is not at work. */
export async function removeNode(node) {
  await json("DELETE", nodePath(node));
}

/** The autoscaler's policy, load and latest decisions. */
export async function autoscaler(signal) {
  return (await json("GET", "/v1/autoscaler", { signal })).body;
}

/** Node count, load and targets of about the last hour, oldest first. */
export async function autoscalerHistory(signal) {
  return (await json("GET", "/v1/autoscaler/history", { signal })).body.points;
}

/** Replaces the autoscaler's policy and returns its new state. */
export async function putAutoscaler(policy) {
  return (await json("PUT", "/v1/autoscaler", { body: JSON.stringify(policy) })).body;
}

const partitionPath = (topic, partition) => `${topicPath(topic)}/partitions/${partition}`;

/** Takes back a move. */
export async function cancelReassign(topic, partition) {
  await json("DELETE", `${partitionPath(topic, partition)}/replicas`);
}

/** Lets the partitions of a topic go on whose complete copies are lost, without what only those had. */
export async function recover(topic, query) {
  return (await json("POST", `${topicPath(topic)}/recover`, { query, body: JSON.stringify({ accept_data_loss: true }) })).body;
}

const groupPath = (name) => `/v1/groups/${encodeURIComponent(name)}`;
const queuePath = (name) => `/v1/queues/${encodeURIComponent(name)}`;

/** All pages of a list, such as that of `groups` or `queues`, as one. */
export async function listed(what, signal, query) {
  const all = { [what]: [] };
  let page_token;
  do {
    const page = (await json("GET", `/v1/${what}`, { query: { ...query, limit: 1000, page_token }, signal })).body;
    all[what].push(...page[what]);
    all.missing ??= page.missing;
    page_token = page.next_page_token;
  } while (page_token !== undefined);
  return all;
}

/** The consumer groups, by name, and why some may be `missing`. */
export async function groups(signal) {
  return listed("groups", signal);
}

/** Who is in a group, who has what, and how far it is. */
export async function group(name, signal) {
  return (await json("GET", groupPath(name), { signal })).body;
}

/** The queues, by name, and why some may be `missing`. */
export async function queues(signal) {
  return listed("queues", signal);
}

/** What a queue does, and where its messages are. */
export async function queue(name, signal) {
  return (await json("GET", queuePath(name), { signal })).body;
}

/** @typedef {{ held_by?: string, detail?: string, hint?: string, due: number, oldest_due_ms?: number, busy_workers: number, idle_workers: number }} QueueReport */

/**
 * What holds a queue back, and its workers. There may be no report while a partition is offline.
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<QueueReport | undefined>}
 */
export function queueReport(name, signal) {
  return json("GET", `${queuePath(name)}/report`, { signal }).then(({ body }) => body, (error) => (signal.aborted ? Promise.reject(error) : undefined));
}

/**
 * Pauses or resumes a queue.
 * @param {string} name
 * @param {"pause" | "resume"} action
 */
export async function controlQueue(name, action) {
  await request("POST", `${queuePath(name)}/${action}`);
}

/** Sets offsets of a group, or of a queue; with `dry_run` it only says what would happen. */
export async function resetOffsets({ kind, name, settings }, query) {
  const options = { query, body: JSON.stringify(settings), isRead: settings.dry_run };
  return (await conditionally({ kind, name }, (headers) => json("PUT", `${objectPath(kind, name)}/offsets`, { ...options, headers }))).body.offsets;
}

/** The caller's name, roles and authentication method. */
export async function whoami(signal) {
  return (await json("GET", "/v1/whoami", { signal })).body;
}

/** The same with the caller's `rules`. If the node does not tell them, the last known ones stay. */
export async function identity(signal) {
  const found = await whoami(signal);
  if (found.method === "anonymous") return found;
  const known = user()?.name === found.name ? user().rules : undefined;
  const rules = await json("GET", "/v1/permissions", { signal }).then(({ body }) => [...body.rules, ...body.transaction_rules ?? []], () => known);
  return { ...found, rules };
}

/** Starts a session. The browser keeps its cookie; the token in the response is not read. */
export async function login(username, password) {
  await request("POST", "/v1/login", { body: JSON.stringify({ username, password }) });
}

/** Ends the session. */
export async function logout() {
  await request("POST", "/v1/logout");
}

/** Changes the caller's password, which ends all of the caller's sessions. */
export async function changePassword(current_password, password) {
  await request("POST", "/v1/password", { body: JSON.stringify({ current_password, password }) });
}

/** All users. */
export async function users(signal) {
  return (await json("GET", "/v1/users", { signal })).body.users;
}

/** All API keys, without their secrets. */
export async function apiKeys(signal) {
  return (await json("GET", "/v1/api-keys", { signal })).body.api_keys;
}

/** Issues a browser token. */
export async function createToken(token) {
  return (await json("POST", "/v1/tokens", { body: JSON.stringify(token) })).body;
}

/** Creates an API key with a name of its own, so a repeated request creates no second one. Only this response has its secret. */
export async function createApiKey(key) {
  return (await json("POST", "/v1/api-keys", { body: JSON.stringify(key), headers: { "If-None-Match": "*" } })).body;
}

/**
 * Gives an API key a new secret. Only this response has it.
 * @param {string} id
 * @param {{ overlap?: string, expires_in?: string }} rotation
 */
export async function rotateApiKey(id, rotation) {
  return (await json("POST", `/v1/api-keys/${encodeURIComponent(id)}/rotate`, { body: JSON.stringify(rotation) }).catch(adviseRotation)).body;
}

/** Revokes an API key. */
export async function deleteApiKey(id, query) {
  await json("DELETE", `/v1/api-keys/${encodeURIComponent(id)}`, { query });
}

/** All ACLs. */
export async function acls(signal) {
  const { body } = await json("GET", "/v1/acls", { signal });
  return [...body.acls, ...body.transaction_acls ?? []];
}

/** Adds an ACL; `created` is false if an equal one exists, and `warning` says why it may have no effect. */
export async function createAcl(rule, query) {
  const { status, body } = await json("POST", "/v1/acls", { query, body: JSON.stringify(rule) });
  return { created: status === 201, warning: body.warning };
}

/** Deletes an ACL. */
export async function deleteAcl(id, query) {
  await json("DELETE", `/v1/acls/${encodeURIComponent(id)}`, { query });
}

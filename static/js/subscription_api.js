// The routes of push subscriptions.

import { adviseRotation, dryRun, json, listed } from "./api.js";

/**
 * @typedef {{ timestamp: number, id: string, topic?: string, partition?: number, offset?: number, records: number,
 *   attempt: number, status?: number, error?: string, duration_ms: number, key?: string, key_base64?: string }} Attempt
 * @typedef {{ topic?: string, partition?: number, offset?: number | string }} Position
 * @typedef {{ key?: string, header?: string[], json?: string[], text?: string, any_header?: string[], any_json?: string[] }} Filter
 * @typedef {{ name: string, secret?: string, state: string, paused_reason?: string, topics: string[], url: string, filter: Filter, redacted: boolean,
 *   concurrency: number, rate_limit: number, key_ordered: boolean, timeout_ms: number, max_deliveries: number, backoff_ms: number,
 *   max_backoff_ms: number, header_count: number, batch: number, dead_letter: string, owner?: string, previous_secret_expires_at?: string,
 *   backlog?: number, counts?: { delayed: number, dead: number }, pending_dead_letters?: number, node?: string, delivered: number, failed: number, rate: number,
 *   latest_per_key?: boolean, stable_ids?: boolean, give_up_after_ms?: number, pause_after_ms?: number, warning?: string, last_error?: Attempt, recent_attempts?: Attempt[],
 *   fair?: boolean, key_concurrency?: number, key_rate?: string, event_types?: string[], event_type_from?: string }} Subscription
 */

const path = (/** @type {string} */ name) => `/v1/subscriptions/${encodeURIComponent(name)}`;

/** @type {(method: string, path: string, body?: unknown) => Promise<any>} */
const send = async (method, address, body) => (await json(method, address, { body: JSON.stringify(body) })).body;

/** @type {(signal: AbortSignal) => Promise<Subscription[]>} */
export const list = async (signal) => /** @type {any} */ (await listed("subscriptions", signal)).subscriptions;

/** @type {(name: string, signal: AbortSignal) => Promise<Subscription>} */
export const get = async (name, signal) => (await json("GET", path(name), { signal })).body;

/** @type {(name: string, url: string) => Promise<boolean>} Whether this is the whole stored URL, which no description has. */
export const hasUrl = async (name, url) => (await dryRun({ action: "compare", kind: "subscription", name, settings: { url } })).differs.length === 0;

/** @type {(name: string) => Promise<Subscription>} */
export const pause = (name) => send("POST", `${path(name)}/pause`);

/** @type {(name: string) => Promise<Subscription>} */
export const resume = (name) => send("POST", `${path(name)}/resume`);

/** @type {(name: string) => Promise<Attempt>} */
export const test = (name) => send("POST", `${path(name)}/test`);

/** @type {(name: string) => Promise<Subscription>} */
export const retry = (name) => send("POST", `${path(name)}/retry`);

/** @type {(name: string, of: Position) => Promise<Attempt>} Sends a record again. */
export const resend = (name, { topic = "", partition, offset }) => send("POST", `${path(name)}/messages/${encodeURIComponent(topic)}/${partition}/${offset}/resend`);

/** @type {(name: string, query: object, signal: AbortSignal) => Promise<{ attempts: Attempt[], kept_from?: number, next_page_token?: string }>} */
export const attempts = async (name, query, signal) => (await json("GET", `${path(name)}/attempts`, { query, signal })).body;

/** @type {(name: string, request: { overlap?: string, secret?: string }) => Promise<Subscription>} */
export const rotateSecret = (name, wanted) => send("POST", `${path(name)}/rotate-secret`, wanted).catch(adviseRotation);

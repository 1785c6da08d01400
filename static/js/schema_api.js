// The routes of the schema registry, and of a topic's schema.

import { conditionally, json } from "./api.js";

/**
 * @typedef {{ name: string, subject: string, version: number }} Reference
 * @typedef {{ schema: string, schemaType?: string, references?: Reference[], metadata?: unknown, ruleSet?: unknown }} Definition
 * @typedef {Definition & { subject: string, version: number, id: number, guid: string }} Version
 * @typedef {{ key?: { subject: string }, value?: { subject: string } }} Binding
 * @typedef {Error & { status?: number, code?: string | number, denied?: boolean, notFound?: boolean, title?: string, control?: HTMLElement }} Failure
 */

/** The registry's error code for a subject that does not exist. */
export const SUBJECT_NOT_FOUND = 40401;

/**
 * A subject as one path segment. Browsers remove "." and "..", which would lead to another route.
 * @param {string} subject
 */
function segment(subject) {
  if (subject === "." || subject === "..") throw new Error(`“${subject}” is not a valid subject.`);
  return encodeURIComponent(subject);
}

/** @type {(path: string, signal?: AbortSignal) => Promise<any>} */
const get = async (path, signal) => (await json("GET", path, { signal })).body;
/** @type {(method: string, path: string, body?: unknown, query?: object) => Promise<any>} */
const send = async (method, path, body, query) => (await json(method, path, { query, body: JSON.stringify(body) })).body;

/** @type {(signal?: AbortSignal) => Promise<string[]>} */
export const subjects = (signal) => get("/subjects", signal);

/** @type {(subject: string, signal: AbortSignal) => Promise<number[]>} */
export const versions = (subject, signal) => get(`/subjects/${segment(subject)}/versions`, signal);

/** @type {(subject: string, version: number | string, signal: AbortSignal) => Promise<Version>} */
export const version = (subject, number, signal) => get(`/subjects/${segment(subject)}/versions/${number}`, signal);

/** @type {(id: string) => Promise<Definition>} */
export const byId = (id) => get(`/schemas/ids/${id}`);

/** @type {(subject: string, definition: Definition, isNew: boolean) => Promise<Version>} Adds the first version of a subject, or a further one. */
export const register = (subject, definition, isNew) => conditionally({ kind: "subject", name: subject, isNew },
  async (headers) => (await json("POST", `/subjects/${segment(subject)}/versions`, { body: JSON.stringify(definition), headers })).body);

/** @type {(subject: string, definition: Definition) => Promise<{ is_compatible: boolean, messages?: string[] }>} */
export const check = (subject, definition) => send("POST", `/compatibility/subjects/${segment(subject)}/versions?verbose=true`, definition);

/** @type {(subject: string, query: object) => Promise<number[]>} */
export const deleteSubject = (subject, query) => send("DELETE", `/subjects/${segment(subject)}`, undefined, query);

/** @type {(subject: string, signal: AbortSignal) => Promise<string>} The level that applies, whether it is the subject's own or not. */
export const level = async (subject, signal) => (await get(`/config/${segment(subject)}?defaultToGlobal=true`, signal)).compatibilityLevel;

/** @type {(subject: string, level: string) => Promise<void>} */
export const setLevel = (subject, compatibility) => send("PUT", `/config/${segment(subject)}`, { compatibility });

const bindingPath = (/** @type {string} */ topic) => `/v1/topics/${encodeURIComponent(topic)}/schema`;

/** @type {(topic: string, signal?: AbortSignal) => Promise<Binding>} */
export const binding = (topic, signal) => get(bindingPath(topic), signal);

/** @type {(topic: string, binding: Binding, query: object) => Promise<void>} */
export const bind = (topic, wanted, query) => (wanted.key || wanted.value ? send("PUT", bindingPath(topic), wanted, query) : send("DELETE", bindingPath(topic), undefined, query));

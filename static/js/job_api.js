// The requests about a queue's jobs.

import { ApiError, json, request } from "./api.js";
import { poll } from "./dom.js";
import { elements, members } from "./json.js";
import { pathOf } from "./single_messages.js";

/**
 * @typedef {{
 *   id: string, state: string, key?: string, key_base64?: string, attempt?: number, due?: number, started_at?: number, ended_at?: number,
 *   input?: string, input_base64?: string, result?: string, result_error?: string, result_expired?: boolean, last_error?: string,
 *   stack?: string, retried_as?: string, task?: string, unique?: string, priority?: string, expires_at?: number,
 *   successor?: string, parent?: string, children?: Children, progress?: any, letter?: { partition: number, offset: number }, isHandled?: boolean, letterTopic?: string,
 * }} Job `input` and `result` are JSON text, because parsing would round their numbers. The page adds the last two for a `letter`.
 * @typedef {{ key?: string, task?: string, error?: string, letters?: string }} Filter
 * @typedef {Filter & { limit: number, state?: string, page_token?: string }} PageQuery
 * @typedef {{ count: number, partial: boolean, errors: { error: string, count: number }[], until?: string }} Failures
 * @typedef {{ total: number, ended: number }} Children
 * @typedef {{ name: string, data: string, id?: string }} JobEvent
 */

/** How many empty pages a list passes before it leaves the next one to the user. */
const EMPTY_PAGES = 4;
const RECONNECT_MS = 1000;
/** Three of the stream's heartbeats. */
const SILENCE_TIMEOUT_MS = 45_000;

const jobPath = (/** @type {string} */ queue, /** @type {string} */ id) => `${pathOf("queues", queue)}/jobs/${encodeURIComponent(id)}`;

export const ID_FORMAT = "A job's id is TOPIC:PARTITION:OFFSET:TIMESTAMP, as in mails:0:17:1795382203298.";

/**
 * The parts of a job's id; null if it is none.
 * @param {string} id
 */
export function parseId(id) {
  const [, topic, partition, offset, timestamp] = /^([\w.-]+):(\d+):(\d+):(-?\d+)$/.exec(id) ?? [];
  return topic === undefined ? null : { topic, partition, offset, timestamp: Number(timestamp) };
}

/** @type {(job: Job) => boolean} */
export const hasEnded = ({ state }) => !["not_reached", "delayed", "in_flight", "retrying"].includes(state);

/** @type {(error: ApiError) => boolean} Whether the same request may succeed later. */
export const isTemporary = ({ status = 0 }) => status === 0 || status === 429 || 500 <= status;

/** @type {(text: string) => Job} */
export function decodeJob(text) {
  const raw = members(text);
  return { ...JSON.parse(text), input: raw.get("input"), result: raw.get("result") };
}

/** @type {(queue: string, id: string, signal: AbortSignal, query?: object) => Promise<Job>} */
export const readJob = async (queue, id, signal, query) => decodeJob(await (await request("GET", jobPath(queue, id), { query, signal })).text());

/** @type {(job: Job) => string} A job that has died again after a reset has two letters. */
export const rowKey = ({ id, letter }) => `${id} ${letter?.partition}:${letter?.offset}`;

/** @type {(queue: string, id: string, route: "cancel" | "retry" | "run") => Promise<Job>} A retry returns the new job. */
export const changeJob = async (queue, id, route) => decodeJob(await (await request("POST", `${jobPath(queue, id)}/${route}`)).text());

/** @type {(queue: string, jobs: Job[], route: "redrive" | "discard") => Promise<{ changed: number }>} */
export async function changeLettersOf(queue, jobs, route) {
  const { body } = await json("POST", `${pathOf("queues", queue)}/dead-letters/${route}`, { body: JSON.stringify({ letters: jobs.map(({ letter }) => letter) }) });
  return { changed: body.redriven ?? body.discarded };
}

/** @type {(queue: string, query: Filter, signal: AbortSignal) => Promise<Record<string, number> & { at_least: string[] }>} */
export const countJobs = async (queue, query, signal) => (await json("GET", `${pathOf("queues", queue)}/job-counts`, { query, signal })).body;

/** @type {(queue: string, query: Filter & { limit?: number }, signal?: AbortSignal) => Promise<Failures>} */
export const readFailures = async (queue, query, signal) => (await json("GET", `${pathOf("queues", queue)}/failures`, { query, signal })).body;

/** @type {(queue: string, route: string, query: Filter & { until: string, limit: number }) => Promise<{ count: number, until?: string }>} One step of `retry` or `discard`. */
export const handleFailures = async (queue, route, query) => (await json("POST", `${pathOf("queues", queue)}/failures/${route}`, { query })).body;

/**
 * A page of jobs, and the token of the next.
 * @param {string} path
 * @param {PageQuery} query
 * @param {AbortSignal} signal
 * @returns {Promise<{ jobs: Job[], token?: string }>}
 */
async function readPage(path, query, signal) {
  let token = query.page_token;
  for (let passed = 0; ; passed++) {
    const response = await request("GET", path, { query: { ...query, page_token: token }, signal });
    const page = members(await response.text());
    const jobs = elements(page.get("jobs")).map(decodeJob);
    token = JSON.parse(page.get("next_page_token") ?? "null") ?? undefined;
    if (jobs.length !== 0 || token === undefined || passed === EMPTY_PAGES) return { jobs, token };
  }
}

/** @type {(queue: string, query: PageQuery, signal: AbortSignal) => ReturnType<typeof readPage>} */
export const listJobs = (queue, query, signal) => readPage(`${pathOf("queues", queue)}/jobs`, query, signal);

/** @type {(queue: string, parent: string, query: PageQuery, signal: AbortSignal) => ReturnType<typeof readPage>} */
export const listChildren = (queue, parent, query, signal) => readPage(`${jobPath(queue, parent)}/children`, query, signal);

/** @type {(block: string) => JobEvent} */
function eventOf(block) {
  const lines = block.split("\n");
  const values = (/** @type {string} */ field) => lines.filter((line) => line.startsWith(`${field}: `)).map((line) => line.slice(field.length + 2));
  return { name: values("event")[0] ?? "", data: values("data").join("\n"), id: values("id")[0] };
}

/**
 * The events of one connection, in the batches in which they arrive. Unlike `EventSource`, this sends the console's
 * headers and can read a refusal.
 * @param {string} path
 * @param {string} lastId
 * @param {AbortSignal} signal
 */
async function* batches(path, lastId, signal) {
  const response = await request("GET", path, { headers: { Accept: "text/event-stream", "Last-Event-ID": lastId }, signal });
  const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const blocks = (rest + chunk.value).split("\n\n");
    rest = blocks.pop() ?? "";
    yield blocks.map(eventOf);
  }
}

/**
 * Follows a job until it ends, and resumes after a temporary failure. A hidden page closes its stream, because a browser
 * opens only six connections to a node.
 * @param {string} queue
 * @param {string} id
 * @param {AbortSignal} signal
 * @param {{ events: (batch: JobEvent[]) => void, failed: (error: ApiError) => void }} on
 */
export function followJob(queue, id, signal, on) {
  const finished = new AbortController();
  let lastId = "";
  poll(AbortSignal.any([signal, finished.signal]), RECONNECT_MS, async () => {
    const connection = new AbortController();
    const close = () => connection.abort();
    document.addEventListener("visibilitychange", close, { signal: connection.signal });
    let silence = setTimeout(close, SILENCE_TIMEOUT_MS);
    try {
      for await (const batch of batches(jobPath(queue, id), lastId, AbortSignal.any([signal, connection.signal]))) {
        clearTimeout(silence);
        silence = setTimeout(close, SILENCE_TIMEOUT_MS);
        lastId = batch.findLast((event) => event.id !== undefined)?.id ?? lastId;
        on.events(batch);
        const last = batch.at(-1);
        if (last?.name === "end") finished.abort();
        if (last?.name === "problem") {
          const problem = JSON.parse(last.data);
          throw new ApiError(problem.detail, problem);
        }
      }
    } catch (cause) {
      if (signal.aborted || connection.signal.aborted) return;
      const error = cause instanceof ApiError ? cause : new ApiError("The connection to the node was lost.");
      if (!isTemporary(error)) finished.abort();
      on.failed(error);
    } finally {
      clearTimeout(silence);
      close();
    }
  });
}

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { startNode } from "./nodes.mjs";

const nodes = [];
// Each suite calls this inside `describe`, so that its nodes end with it.
export const stopNodesAfterwards = () => after(() => nodes.forEach((node) => node.kill()));

export async function start(flags, variables) {
  nodes.push(await startNode(process.env.BINARY, flags, variables));
  return nodes.at(-1);
}

export const range = (count) => Array.from({ length: count }, (_, index) => index);
export const sorted = (numbers) => [...numbers].sort((a, b) => a - b);

export async function until(what, holds) {
  const deadline = Date.now() + 120_000;
  while (!(await holds())) {
    assert.ok(Date.now() < deadline, `timed out waiting for ${what}`);
    await sleep(20);
  }
}

/** Stops the clock by which clients measure, so the test must run alone. Timers still fire. Returns a function that advances it. */
export function stopClock(t) {
  let now = performance.now();
  performance.now = () => now;
  t.after(() => delete performance.now);
  return (time) => (now += time);
}

export async function collect(records) {
  const all = [];
  for await (const record of records) all.push(record);
  return all;
}

export const values = async (client, topic, options) => (await collect(client.read(topic, options))).map((record) => record.value);

export async function fill(client, topic, all) {
  const producer = client.producer(topic);
  for (const value of all) await producer.send(value);
  await producer.close();
}

/** A request that bypasses the client. */
export async function http(node, method, path, body, headers) {
  const response = await fetch(node.url + path, { method, body: JSON.stringify(body), headers: { "content-type": "application/json", ...headers } });
  const text = await response.text();
  assert.ok(response.ok, `${path}: ${text}`);
  return text && JSON.parse(text);
}

/** Serves `handle(request, body, response)` until the test ends, and returns the URL. */
export async function serve(t, handle) {
  const server = createServer(async (request, response) => {
    try {
      await handle(request, Buffer.concat(await collect(request)), response);
    } catch {
      response.destroy();
    }
  });
  // After a stall, it would close an idle connection just as a client uses it.
  server.keepAliveTimeout = 0;
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    server.closeAllConnections();
  });
  return `http://127.0.0.1:${server.address().port}`;
}

/** A `fetch` that passes each request to `intercept({ path, body }, forward)`. */
export const intercepting = (intercept) => async (url, init) =>
  intercept({ path: new URL(url).pathname, body: init.body && JSON.parse(init.body) }, () => fetch(url, init));

/** A `fetch` that loses the response to every other request whose path matches, after the node has served it. */
export function losingResponses(pattern) {
  let count = 0;
  return intercepting(async ({ path }, forward) => {
    const response = await forward();
    if (!pattern.test(path) || count++ % 2) return response;
    await response.arrayBuffer();
    throw new TypeError("connection reset");
  });
}

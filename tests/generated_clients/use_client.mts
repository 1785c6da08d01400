// Uses openapi-fetch with the types that openapi-typescript generated. See `run`.

import assert from "node:assert/strict";
import createClient from "openapi-fetch";
import type { paths } from "./schema.js";

const client = createClient<paths>({ baseUrl: process.argv[2] });
const topic = "typescript";
const values = [{ id: 7 }, "text"];
const ofTopic = { path: { topic } };

/** The body of a response that must have succeeded. */
async function ok<T>(request: Promise<{ data?: T; error?: unknown }>): Promise<T> {
  const { data, error } = await request;
  assert.ok(data !== undefined, JSON.stringify(error));
  return data;
}

await ok(client.PUT("/v1/topics/{topic}", { params: ofTopic, body: { partitions: 1 } }));

const records = values.map((value) => ({ value, headers: [["a", "1"]] }));
const produced = await ok(client.POST("/v1/topics/{topic}/records", { params: ofTopic, body: { records } }));
assert.ok("records" in produced);
assert.deepEqual(produced.records.map(({ offset }) => offset), [0, 1]);

const page = await ok(client.GET("/v1/topics/{topic}/records", { params: { ...ofTopic, query: { from: "earliest" } } }));
assert.ok(typeof page === "object" && "records" in page);
assert.deepEqual(page.records.map(({ value, headers }) => ({ value, headers })), records);

const ofGroup = { path: { group: "typescript-group" } };
const polled = await ok(client.POST("/v1/groups/{group}/poll", { params: ofGroup, body: { topics: [topic], wait: "30s" } }));
assert.ok(typeof polled === "object");
assert.deepEqual(polled.records.map(({ value }) => value), values);
const { member, generation, next: commit } = polled;
await ok(client.POST("/v1/groups/{group}/poll", { params: ofGroup, body: { member, generation, commit } }));
assert.equal((await ok(client.GET("/v1/groups/{group}", { params: ofGroup }))).lag, 0);

const ofQueue = { path: { group: "typescript-queue" } };
const body = { topics: [topic], max: 10, wait: "30s" };
const { messages } = await ok(client.POST("/v1/queues/{group}/acquire", { params: ofQueue, body }));
assert.deepEqual(messages.map(({ value }) => value), values);
const accept = messages.map(({ token }) => token);
const accepted = await ok(client.POST("/v1/queues/{group}/acknowledge", { params: ofQueue, body: { accept } }));
assert.equal(accepted.acknowledged, 2);

const absent = await client.GET("/v1/topics/{topic}", { params: { path: { topic: "absent" } } });
assert.equal(absent.error?.code, "topic_not_found");

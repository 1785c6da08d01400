// A load of benches/breadth.py with the TypeScript client. It prints its CPU seconds.
// usage: node client.mjs PROJECT FEATURE URL COUNT FILE

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const [project, feature, url, countText, file] = process.argv.slice(2);
// The package is installed outside the checkout.
const { Client, Tasks } = createRequire(`${project}/`)("pilgrimage-client");

const TOPIC = "records";
const HANDLERS = 8;
const WAIT = 120_000;
const count = Number(countText);
const value = file.endsWith(".json") ? JSON.parse(readFileSync(file, "utf8")) : readFileSync(file);
const client = new Client(url);
const stop = new AbortController();
let handled = 0;

function handle() {
  if (++handled === count) stop.abort();
}

/** @type {Record<string, () => Promise<unknown>>} */
const FEATURES = {
  async write() {
    const producer = client.producer(TOPIC);
    for (let sent = 0; sent < count; sent++) await producer.send(value, { key: "k" });
    await producer.close();
  },
  async publish() {
    for (let sent = 0; sent < count; sent++) await client.publish(TOPIC, value, { key: "k" });
  },
  async read() {
    for await (const record of client.read(TOPIC)) handled += Number(record.value.length === value.length);
    assert.equal(handled, count);
  },
  group: () => client.group("readers", [TOPIC]).consume(handle, { signal: stop.signal }),
  queue: () => client.queue(TOPIC).work(handle, { concurrency: HANDLERS, signal: stop.signal }),
  async job() {
    const jobs = client.jobs(TOPIC);
    void jobs.work((/** @type {{ value: unknown[] }} */ job) => job.value.length);
    for (let sent = 0; sent < count; sent++) assert.equal((await jobs.get(await jobs.submit(value), { wait: WAIT })).result, value.length);
  },
  async tasks() {
    const app = new Tasks(client, { queue: TOPIC });
    const task = app.task("length", (/** @type {unknown[]} */ argument) => argument.length);
    void app.work({ concurrency: HANDLERS });
    /** @type {Array<{ result(options: object): Promise<number> }>} */
    const handles = await task.submitMany(Array(count).fill(value));
    assert.deepEqual(await Promise.all(handles.map((it) => it.result({ wait: WAIT }))), Array(count).fill(value.length));
  },
};

const before = process.cpuUsage();
await FEATURES[feature]();
const { user, system } = process.cpuUsage(before);
process.stdout.write(`${(user + system) / 1e6}\n`, () => process.exit(0));

// Measures the TypeScript client's batching producer beside kafkajs, which uses the same node's Kafka listener.
//
// usage: node benches/typescript.mjs PILGRIMAGE [--records N] [--rounds N] [--partitions N]
//
// Both send 100 B text values without keys, idempotently and with acks=all, and take turns. kafkajs does not batch by itself,
// so it is given arrays of two sizes. The first round warms up and is not counted. The clients share the cores with the node.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { parseArgs } from "node:util";
import { startNode } from "../sdk/typescript/tests/nodes.mjs";

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { records: { type: "string", default: "500000" }, rounds: { type: "string", default: "5" }, partitions: { type: "string", default: "1" } },
});
const [records, rounds, partitions] = [values.records, values.rounds, values.partitions].map(Number);
if (positionals.length !== 1 || ![records, rounds, partitions].every((count) => Number.isInteger(count) && count > 0)) {
  console.error("usage: node benches/typescript.mjs PILGRIMAGE [--records N] [--rounds N] [--partitions N]");
  process.exit(2);
}

const root = fileURLToPath(new URL("..", import.meta.url));
const project = mkdtempSync(join(tmpdir(), "pilgrimage-bench-"));
process.on("exit", () => rmSync(project, { recursive: true }));
execFileSync(join(root, "sdk/typescript/tests/install"), [project]);
const { Client } = await import(pathToFileURL(join(project, "node_modules/pilgrimage-client/dist/index.js")).href);
const tools = execFileSync(join(root, ".ci/install-tools"), [join(root, "tests/kafka")], { encoding: "utf8" }).trim();
const { Kafka, Partitioners, logLevel } = createRequire(join(tools, "package.json"))("kafkajs");

const node = await startNode(positionals[0], ["--kafka-listen", "127.0.0.1:0"]);
const client = new Client(node.url);
const kafka = new Kafka({ brokers: [node.kafka], logLevel: logLevel.ERROR });
const kafkaProducer = kafka.producer({ idempotent: true, createPartitioner: Partitioners.DefaultPartitioner });
await kafkaProducer.connect();

/** @param {number} index */
const value = (index) => String(index).padEnd(100, "x");

/** @param {string} topic */
async function withPilgrimage(topic) {
  const producer = client.producer(topic);
  for (let index = 0; index < records; index++) await producer.send(value(index));
  await producer.close();
}

/** @param {number} size */
const withKafkajs = (size) => async (/** @type {string} */ topic) => {
  for (let first = 0; first < records; first += size) {
    const messages = Array.from({ length: Math.min(size, records - first) }, (_, index) => ({ value: value(first + index) }));
    await kafkaProducer.send({ topic, messages, acks: -1 });
  }
};

const cases = [
  { name: "pilgrimage-client", produce: withPilgrimage },
  { name: "kafkajs, 1,000 per send", produce: withKafkajs(1000) },
  { name: "kafkajs, 8,000 per send", produce: withKafkajs(8000) },
].map((one) => ({ ...one, rates: /** @type {number[]} */ ([]) }));

for (let round = 0; round <= rounds; round++) {
  for (const [index, { produce, rates }] of cases.entries()) {
    const topic = `bench-${round}-${index}`;
    await client.topics.create(topic, { partitions });
    const began = performance.now();
    await produce(topic);
    if (round > 0) rates.push(Math.round((records * 1000) / (performance.now() - began)));
    const page = await (await fetch(`${node.url}/v1/topics/${topic}/records?from=latest`)).json();
    assert.equal(/** @type {{ high_watermark: number }} */ (page).high_watermark, records);
  }
}
await kafkaProducer.disconnect();
node.kill();

console.log("| Producer | Records/s (median) | Range |\n|---|---|---|");
for (const { name, rates } of cases) {
  const sorted = rates.sort((a, b) => a - b).map((rate) => rate.toLocaleString("en"));
  console.log(`| ${name} | ${sorted[rounds >> 1]} | ${sorted[0]} to ${sorted.at(-1)} |`);
}

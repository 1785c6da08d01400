import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { before, describe, test } from "node:test";
import { Client } from "pilgrimage-client";
import { collect, intercepting, losingResponses, range, serve, start, stopNodesAfterwards, until, values } from "./support.mjs";

const outcomes = (deliveries) => Promise.all(deliveries.map((delivery) => delivery.result().then(() => "stored", (error) => error.outcome)));

describe("the batching producer", () => {
  let node, client;
  before(async () => (client = new Client((node = await start()).url)));
  stopNodesAfterwards();

  test("lost responses double nothing, keep the order of keys, and each record gets its position", async () => {
    await client.topics.create("order", { partitions: 3 });
    const producer = new Client(node.url, { fetch: losingResponses(/records/) }).producer("order", { batchBytes: 2000 });
    const deliveries = await Promise.all(range(500).map((value) => producer.send(value, { key: `k${value % 7}` })));
    await producer.close();
    const records = await collect(client.read("order"));
    for (const key of range(7)) {
      assert.deepEqual(records.filter((record) => record.key === `k${key}`).map((record) => record.value), range(500).filter((value) => value % 7 === key));
    }
    for (const { value, partition, offset, timestamp } of records) assert.deepEqual(await deliveries[value].result(), { partition, offset, timestamp });
    await assert.rejects(producer.send(1), /closed/);
  });

  test("it continues in a partition that has forgotten its writes", async () => {
    const producer = new Client(node.url, { fetch: losingResponses(/records/) }).producer("forgotten");
    for (const value of range(2)) {
      await client.topics.create("forgotten", { partitions: 1 });
      await (await producer.send(value)).result();
      assert.deepEqual(await values(client, "forgotten"), [value]);
      await client.topics.delete("forgotten");
    }
  });

  test("a batch is sent when it is full, flushed or has lingered", async () => {
    const sizes = [];
    const counting = new Client(node.url, { fetch: intercepting(({ body }, forward) => sizes.push(body.records.length) && forward()) });
    const producer = counting.producer("linger", { linger: "1h", batchBytes: 36 });
    const deliveries = await Promise.all(range(4).map((value) => producer.send(value)));
    await deliveries[0].result();
    assert.deepEqual(sizes, [3]);
    await producer.flush();
    await (await counting.producer("linger", { linger: 10 }).send(4)).result();
    assert.deepEqual(sizes, [3, 1, 1]);
  });

  for (const [topic, fetch] of [["bad", undefined], ["bad-and-lost", losingResponses(/records/)]]) {
    test(`bad records fail alone (${topic})`, async () => {
      await client.topics.create(topic, { partitions: 1, maxRecordBytes: 100 });
      const producer = new Client(node.url, { fetch }).producer(topic, { linger: "1h" });
      const sends = [[0], ["x".repeat(200)], [1], [-1, { partition: 9 }], [2], [-3, { headers: { "": "nameless" } }], [3], [-2, { timestamp: 1_800_000_000 }], [4]];
      const deliveries = await Promise.all(sends.map(([value, options]) => producer.send(value, options)));
      await assert.rejects(producer.flush(), { retryable: false });
      assert.deepEqual((await outcomes(deliveries)).map((outcome) => outcome === "stored"), range(9).map((index) => index % 2 === 0));
      assert.deepEqual(await values(client, topic), range(5));
      await producer.close();
    });
  }

  test("when a batch runs out of retries, none behind it is sent", async () => {
    let down = true;
    const fetch = intercepting((_, forward) => (down ? Promise.reject(new TypeError("down")) : forward()));
    const producer = new Client(node.url, { fetch, retryFor: 0 }).producer("given-up", { batchBytes: 1 });
    const deliveries = await Promise.all(range(3).map((value) => producer.send(value)));
    await Promise.all([producer.flush(), producer.flush()].map((flush) => assert.rejects(flush, { name: "UnavailableError" })));
    assert.deepEqual(await outcomes(deliveries), ["unknown", "refused", "refused"]);
    down = false;
    await producer.send(3);
    await producer.close();
    assert.deepEqual(await values(client, "given-up"), [3]);
  });

  test("without sharing, a request has the records of one partition, also after the topic has grown", async (t) => {
    await client.topics.create("lanes", { partitions: 7 });
    const spans = [];
    const fetch = intercepting(async ({ body }, forward) => {
      const response = await forward();
      if (body) spans.push(new Set((await response.clone().json()).records.map(({ partition }) => partition)).size);
      return response;
    });
    const producer = new Client(node.url, { fetch }).producer("lanes");
    const keys = range(60).map((index) => [`key${"x".repeat(index)}`, `Łucja ${index}`, new Uint8Array(index).fill(200 + index)][index % 3]);
    const round = async () => {
      spans.length = 0;
      for (const key of keys) await producer.send(1, { key });
      await producer.send(1, { partition: 3 });
      await producer.flush();
      return spans.every((span) => span === 1);
    };
    assert.ok(await round());
    await client.topics.alter("lanes", { partitions: 9 });
    const now = performance.now.bind(performance);
    t.mock.method(performance, "now", () => now() + 60_000);
    await until("the new partition count", round);
  });

  test("a delivery says whether it is done, and the client closes its producers", async () => {
    const own = new Client(node.url);
    const [producer, idle] = [own.producer("closing", { linger: "1h" }), own.producer("closing")];
    const delivery = await producer.send(1);
    await assert.rejects(delivery.result(10), { code: "timeout", outcome: "unknown" });
    assert.equal(delivery.done(), false);
    await own.producer("closing").send(2, { partition: 99 }).then((bad) => bad.result()).catch(() => {});
    await assert.rejects(own.close(), { code: "partition_not_found" });
    assert.deepEqual([delivery.done(), (await delivery.result(0)).offset], [true, 0]);
    await assert.rejects(idle.send(3), /closed/);
  });

  test("the time in which a process is frozen does not use up its retries", async (t) => {
    let attempts = 0;
    const url = await serve(t, async (request, body, response) => {
      const headers = { "content-type": "application/json", "idempotency-key": request.headers["idempotency-key"] };
      const reply = await (await fetch(node.url + request.url, { method: "POST", headers, body })).text();
      if (attempts++) return response.end(reply);
      child.kill("SIGSTOP");
      response.destroy();
    });
    // The clock jumps as after an hour's freeze.
    const program = `import { Client } from "pilgrimage-client";
      const now = performance.now.bind(performance);
      process.on("SIGCONT", () => (performance.now = () => now() + 3_600_000));
      let first = true;
      const thawed = new Promise((resolve) => process.on("SIGCONT", resolve));
      const frozen = (url, init) => fetch(url, init).finally(() => first && ((first = false), thawed));
      const producer = new Client("${url}", { fetch: frozen }).producer("frozen");
      await producer.send(1);
      await producer.close();`;
    const child = spawn(process.execPath, [...process.execArgv.filter((flag) => /crypto/.test(flag)), "--input-type=module", "-e", program], { stdio: "inherit" });
    t.after(() => child.kill("SIGKILL"));
    await until("the first attempt", () => attempts > 0);
    child.kill("SIGCONT");
    assert.deepEqual(await once(child, "exit"), [0, null]);
    assert.deepEqual(await values(client, "frozen"), [1]);
  });

  test("memory stays bounded while the node is down", async (t) => {
    let [attempts, sent, down] = [0, 0, true];
    const dead = await serve(t, (_request, _body, response) => ++attempts && response.destroy());
    const recovering = new Client(node.url, { retryFor: Infinity, fetch: (url, init) => fetch(down ? dead : url, init) });
    const producer = recovering.producer("outage", { bufferBytes: 2 ** 21, batchBytes: 2 ** 17 });
    const heap = () => (globalThis.gc(), process.memoryUsage().heapUsed);
    const baseline = heap();
    const producing = (async () => {
      for (; down; sent++) await producer.send(String(sent).padEnd(100));
    })();
    await until("several retries", () => attempts >= 5);
    const [buffered, growth] = [sent, heap() - baseline];
    down = false;
    await producing;
    await producer.close();
    assert.ok(buffered > 5000 && buffered < 2 ** 21 / 100, `${buffered} records`);
    assert.ok(growth < 2 ** 23, `${growth} bytes`);
    assert.equal((await values(client, "outage")).length, sent);
  });

  test("sends that nobody awaits are refused instead of filling memory", async () => {
    const producer = new Client(node.url, { retryFor: 0, fetch: () => Promise.reject(new TypeError("down")) }).producer("flood", { bufferBytes: 1 });
    const results = await Promise.allSettled(range(40).map(() => producer.send("x".repeat(2 ** 20))));
    assert.deepEqual(results.map((result) => result.reason?.code), [...Array(32).fill(undefined), ...Array(8).fill("buffer_full")]);
    await assert.rejects(producer.close(), { code: "connection_failed" });
  });
});

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Client } from "pilgrimage-client";
import { http, intercepting, range, sorted, start, stopNodesAfterwards, until, values } from "./support.mjs";

const RECORDS = 600;
const KEYS = 10;

async function startCluster() {
  const first = await start(["--id", "one"]);
  const join = ["--join", first.peers, "--cluster-secret-file", `${first.storage}/cluster.key`];
  const nodes = [first, await start(["--id", "two", ...join]), await start(["--id", "three", ...join])];
  await until("three voters", async () => (await http(first, "GET", "/v1/cluster")).nodes.filter((node) => node.voter).length === 3);
  return nodes;
}

const byKey = (numbers) => range(KEYS).map((key) => numbers.filter((number) => number % KEYS === key));

describe("three nodes", () => {
  stopNodesAfterwards();

  test("kill -9 of the node in use loses nothing under a producer, a job and each kind of consumer", async (t) => {
    const nodes = await startCluster();
    const client = new Client(nodes.map((node) => node.url), { retryFor: "2m" });
    for (const topic of ["input", "output", "answers", "answers.results"]) {
      await client.topics.create(topic, { partitions: topic.startsWith("answers") ? 1 : 3, replicationFactor: 3, minInsyncReplicas: 2 });
      const partitions = async () => (await http(nodes[0], "GET", `/v1/topics/${topic}/partitions`)).partitions;
      await until("replicas in sync", async () => (await partitions()).every(({ isr }) => isr.length === 3));
    }
    await client.queue("jobs").configure({ topics: ["input"], lock: "5s", backoff: 10, maxDeliveries: 100 });

    const stop = new AbortController();
    t.after(() => stop.abort());
    const { signal } = stop;
    const [read, worked, consumed, processed] = [[], new Set(), new Set(), new Set()];
    const member = { signal, sessionTimeout: "15s", limit: 20 };
    const consumers = Promise.all([
      (async () => {
        for await (const { value } of client.read("input", { follow: true, signal })) read.push(value);
      })(),
      client.queue("jobs").work(({ value }) => worked.add(value), { concurrency: 32, signal }),
      client.group("audit", "input").consume(({ value }) => consumed.add(value), member),
      client.group("copy", "input").process(({ key, value }, transaction) => {
        transaction.send("output", value, { key });
        processed.add(value);
      }, member),
    ]);
    const answers = client.jobs("answers");
    await client.queue("answers").configure({ lock: "1h" });
    const [id, events] = [await answers.submit("question"), []];
    const answer = async (job) => {
      await job.progress("before");
      await until("the failover", () => signal.aborted || read.length === RECORDS);
      await job.progress("after");
      return "answer";
    };
    const answering = answers.work(answer, { signal });
    const answered = answers.get(id, { wait: Infinity, signal });
    const following = (async () => {
      for await (const event of answers.events(id, { signal })) events.push(event.value ?? event.type);
    })();
    await until("the first progress", () => events.length === 2);
    const allHave = (count) => {
      const counts = () => [read.length, worked.size, consumed.size, processed.size];
      return Promise.race([consumers, until(`${count} records in every consumer`, () => Math.min(...counts()) >= count)]);
    };

    const producer = client.producer("input", { batchBytes: 500, bufferBytes: 5000 });
    for (const value of range(RECORDS)) {
      await producer.send(value, { key: `key${value % KEYS}` });
      if (value === 100) await allHave(1);
      // The buffer is full here, so a batch is in flight.
      if (value === 250) nodes[0].kill();
    }
    await producer.close();
    await allHave(RECORDS);
    await until("the whole output", async () => (await values(client, "output")).length >= RECORDS);
    await following;
    assert.deepEqual([(await answered).result, events], ["answer", ["start", "before", "after", "end"]]);
    stop.abort();
    await Promise.all([consumers, answering]);

    for (const exact of [await values(client, "input"), read, await values(client, "output")]) assert.deepEqual(byKey(exact), byKey(range(RECORDS)));
    for (const atLeastOnce of [worked, consumed]) assert.deepEqual(sorted(atLeastOnce), range(RECORDS));
  });

  test("a burst of calls for a partition without a leader leaves permits for another partition", async () => {
    const nodes = await startCluster();
    const [events, failed] = [[], new Set()];
    const fetch = intercepting(async ({ body }, forward) => {
      const value = body?.records?.[0].value;
      events.push(`sent ${value}`);
      const response = await forward();
      events.push("response");
      if (!response.ok) failed.add(value);
      return response;
    });
    const client = new Client(nodes[0].url, { retryFor: "4m", fetch });
    await client.topics.create("halved", { partitions: 3, replicationFactor: 1 });
    const { partitions } = await http(nodes[0], "GET", "/v1/topics/halved/partitions");
    const [lost, healthy] = ["three", "one"].map((id) => partitions.find(({ leader }) => leader === id).partition);
    // A call with an idempotency key has a request of its own.
    const publish = (partition, value) => client.publish("halved", value, { partition, idempotencyKey: `call-${value}` });
    await Promise.all([publish(lost, 0), publish(healthy, 1)]);
    nodes[2].pause();

    const passes = async (value, call) => {
      events.length = 0;
      await call(value);
      assert.ok(events.indexOf(`sent ${value}`) < events.indexOf("response"), `${value} has waited for the permit of another call`);
    };
    const stuck = range(122).slice(2).map((value) => publish(lost, value));
    await passes("beside", (value) => client.publish("beside", value, { idempotencyKey: value }));
    await until("the retries", () => failed.size >= stuck.length);
    await passes(122, (value) => publish(healthy, value));

    nodes[2].resume();
    await Promise.all(stuck);
    assert.deepEqual(sorted(await values(client, "halved")), range(123));
  });

  test("a partition without a leader holds up only its own records", async () => {
    const nodes = await startCluster();
    const client = new Client(nodes[0].url, { retryFor: "4m" });
    await client.topics.create("single", { partitions: 3, replicationFactor: 1 });
    const producer = client.producer("single", { bufferBytes: 20_000, batchBytes: 500 });
    const send = (value) => producer.send(value, { key: `key${value % KEYS}` });
    const homes = await Promise.all(range(KEYS).map(async (value) => (await (await send(value)).result()).partition));
    const { partitions } = await http(nodes[0], "GET", "/v1/topics/single/partitions");
    const lost = partitions.find(({ leader }) => leader === "three").partition;
    nodes[2].pause();

    const later = range(300).slice(KEYS);
    const stuck = later.filter((value) => homes[value % KEYS] === lost).map(send);
    assert.ok(stuck.length > 0);
    const others = await Promise.all(later.filter((value) => homes[value % KEYS] !== lost).map(send));
    await Promise.all(others.map((delivery) => delivery.result()));
    // A batch without keys can be sent to that partition too, but those behind it are not.
    const keyless = client.producer("single", { batchBytes: 1 });
    const deliveries = await Promise.all(range(30).map(() => keyless.send(-1)));
    await until("the records without a key", () => deliveries.filter((delivery) => delivery.done()).length >= 28);

    nodes[2].resume();
    await Promise.all(stuck);
    await client.close();
    const stored = await values(client, "single");
    assert.deepEqual([byKey(stored), stored.length], [byKey(range(300)), 330]);
  });
});

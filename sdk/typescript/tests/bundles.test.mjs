import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { Client, InvalidError } from "pilgrimage-client";
import { proxy, refuse } from "./proxy.mjs";
import { collect, range, sorted, start, stopNodesAfterwards, until, values } from "./support.mjs";

describe("a producer's small batches for several partitions", () => {
  let [node, client, count] = [undefined, undefined, 0];
  before(async () => (client = new Client((node = await start()).url)));
  stopNodesAfterwards();

  /** A producer that knows its topic's four partitions, and sends only when it is flushed. `handle` gets its later writes, and their number. */
  async function producing(t, handle = ({ forward }) => forward(), options = {}) {
    const [topic, writes] = [`topic-${count++}`, []];
    await client.topics.create(topic, { partitions: 4, max_record_bytes: 1000 });
    const { url } = await proxy(t, node, (request) => (request.body && request.body.records[0].value !== "first" ? handle(request, writes.push(request)) : request.forward()));
    const producer = new Client(url, options).producer(topic, { linger: "1h" });
    await producer.send("first", { partition: 0 });
    await producer.flush();
    const stored = async () => sorted((await values(client, topic)).filter((value) => value !== "first"));
    return { producer, topic, writes, stored, sizes: () => writes.map(({ body }) => body.records.length) };
  }

  const sendAll = (producer, all) => Promise.all(all.map((value, index) => producer.send(value, { partition: index % 4 })));

  test("share a request, and each record gets its position", async (t) => {
    const { producer, topic, sizes } = await producing(t);
    const deliveries = await sendAll(producer, range(40));
    await producer.flush();
    const stored = (await collect(client.read(topic))).filter(({ value }) => value !== "first").sort((a, b) => a.value - b.value);
    assert.deepEqual(await Promise.all(deliveries.map((it) => it.result())), stored.map(({ partition, offset, timestamp }) => ({ partition, offset, timestamp })));
    assert.deepEqual(sizes(), [40]);
  });

  test("stay apart without sharing, and with unfit retries", async (t) => {
    for (const options of [{ share: false }, { retryFor: "5s" }, { retryFor: "1h" }]) {
      const { producer, sizes } = await producing(t, undefined, options);
      await sendAll(producer, range(4));
      await producer.flush();
      assert.deepEqual(sizes(), [1, 1, 1, 1]);
    }
  });

  test("store each good record once, whatever becomes of the first attempt", async (t) => {
    const lose = async ({ ask, response }) => (await collect(await ask())) && response.destroy();
    for (const trouble of [lose, ({ response }) => refuse(response, 429, "overloaded"), ({ response }) => refuse(response, 413, "too_large")]) {
      for (const bad of [undefined, 5]) {
        const { producer, stored } = await producing(t, (request, number) => (number === 1 ? trouble(request) : request.forward()));
        const deliveries = await sendAll(producer, range(12).map((value) => (value === bad ? "x".repeat(2000) : value)));
        await (bad ? assert.rejects(producer.flush(), InvalidError) : producer.flush());
        const outcomes = await Promise.allSettled(deliveries.map((it) => it.result()));
        assert.deepEqual(outcomes.map(({ value }) => value?.partition), range(12).map((value) => (value === bad ? undefined : value % 4)));
        assert.deepEqual(await stored(), range(12).filter((value) => value !== bad));
      }
    }
  });

  test("are not sent again after a response that cannot be read", async (t) => {
    const { producer, sizes } = await producing(t, ({ response }) => response.end("<html>"));
    await sendAll(producer, range(4));
    await assert.rejects(producer.flush(), { outcome: "unknown" });
    assert.deepEqual(sizes(), [4]);
  });

  test("let a stored partition go on while the same request is retried for another", async (t) => {
    let isStuck = true;
    const problem = { outcome: "unknown", stored: [{ record: 0, partition: 0, offset: 1, timestamp: 1 }] };
    const { producer, writes } = await producing(t, ({ response, forward }) => (isStuck ? refuse(response, 503, "no_leader", problem) : forward()));
    const [healthy, stuck] = await sendAll(producer, ["a", "b"]);
    const flushed = producer.flush();
    assert.deepEqual(await healthy.result(), { partition: 0, offset: 1, timestamp: 1 });
    await until("a retry", () => writes.length > 1);
    assert.equal(stuck.done(), false);
    isStuck = false;
    await flushed;
    assert.equal((await stuck.result()).partition, 1);
    const seen = writes.map(({ body, headers }) => [body, headers["idempotency-key"], headers["pilgrimage-partial-wait"]]);
    assert.deepEqual(seen, seen.map((_, index) => [seen[0][0], seen[0][1], index === 0 ? "1s" : undefined]));
  });
});

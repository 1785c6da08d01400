import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { readFileSync } from "node:fs";
import { before, describe, test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { Client, ConflictError, Reject, Retry, Snooze } from "pilgrimage-client";
import { fill, intercepting, range, start, stopNodesAfterwards, until, values } from "./support.mjs";

const table = JSON.parse(readFileSync("outcomes.json", "utf8")).filter((row) => row.clients.includes("typescript"));
const inState = (state) => table.filter((row) => row.state === state);

function fail(error) {
  throw error;
}

function* words() {
  yield "word";
}

async function* streamedWords() {
  yield "word";
}

const group = (...parts) => Promise.any(parts.map((part) => (part instanceof Error ? Promise.reject(part) : part)));

const handlers = {
  returns: () => {},
  fails: () => fail(new Error("out of paper")),
  "fails once": (attempt) => attempt === 1 && fail(undefined),
  retries: () => fail(new Retry()),
  "retries in an hour": () => fail(new Retry("1h")),
  rejects: () => fail(new Reject("no such address")),
  "is cancelled once": (attempt) => attempt === 1 && AbortSignal.abort().throwIfAborted(),
  "fails in a group": () => group(new Error("out of paper")),
  "retries in an hour in a nested group": () => group(group(new Retry("1h"))),
  "fails, retries, and retries in an hour in a group": () => group(new Error(), new Retry(), new Retry("1h")),
  "retries and rejects in a group": () => group(new Retry("1h"), new Reject("no such address")),
  "rejects with a reason that has no text": () => fail(Object.assign(new Reject(), { message: Object.create(null) })),
  "returns a generator": words,
  "returns an asynchronous generator": async () => streamedWords(),
  "returns a call that rejects, without awaiting it": async () => Promise.reject(new Reject("no such address")),
  "snoozes twice": (attempt) => attempt <= 2 && fail(new Snooze()),
  "fails, retries, and snoozes for an hour in a group": () => group(new Error(), new Retry(), new Snooze("1h")),
};

describe("workers", { concurrency: 4 }, () => {
  let node, client;
  before(async () => (client = new Client((node = await start(["--partitions", "1"])).url)));
  stopNodesAfterwards();

  test("each handler has the outcome that all clients share", async () => {
    const [own, runs] = [new Client(node.url, { onError() {} }), {}];
    const queue = own.queue("outcomes");
    await queue.configure({ maxDeliveries: 2, backoff: 10, lock: "1h" });
    await fill(client, "outcomes", table.map((row) => row.handler));
    const working = queue.work(({ value, attempt }) => ((runs[value] = (runs[value] ?? 0) + 1), handlers[value](attempt)), { concurrency: 4 });
    const counts = { ready: 0, inFlight: 0, delayed: inState("delayed").length, dead: inState("dead").length, expired: 0 };
    await until("the outcomes", async () => isDeepStrictEqual((await queue.describe()).counts, counts)).finally(() => own.close());
    await working;
    assert.deepEqual(runs, Object.fromEntries(table.map((row) => [row.handler, row.runs])));
    assert.deepEqual((await queue.delayed()).map(({ value }) => value), inState("delayed").map((row) => row.handler));
    const reasons = new Map((await queue.deadLetters()).map((letter) => [letter.value, letter.headers["dead-letter-reason"]]));
    assert.deepEqual(inState("dead").filter((row) => !reasons.get(row.handler).includes(row.reason)), []);
  });

  test("a generator is no handler", async () => {
    await client.publish("generators", 1);
    const members = client.group("generator-members", "generators");
    for (const handler of [words, streamedWords]) {
      await assert.rejects(client.queue("generators").work(handler), /not a generator/);
      await assert.rejects(members.process(handler), /not a generator/);
      await assert.rejects(members.consume(() => handler()), /returned a generator/);
    }
  });

  test("closing a client finishes the running jobs of all its consumers, and begins no other", async () => {
    for (const topic of ["a", "b"]) await fill(client, topic, [topic, "later"]);
    const own = new Client(node.url);
    const producer = own.producer("results", { linger: "1h" });
    let [running, closing] = [0, undefined];
    const handler = async ({ value }) => {
      running++;
      await until("the shutdown", () => closing !== undefined);
      await producer.send(value);
    };
    const consumers = Promise.all([own.queue("a").work(handler), own.queue("b").work(handler), own.group("members", "a").consume(handler)]);
    await until("three jobs", () => running === 3);
    await (closing = own.close());
    if (!process.getBuiltinModule) await consumers.then(() => own.close());
    assert.deepEqual((await values(client, "results")).sort(), ["a", "a", "b"]);
    for (const name of ["a", "b"]) assert.deepEqual((await client.queue(name).describe()).counts, { ready: 1, inFlight: 0, delayed: 0, dead: 0, expired: 0 });
    await consumers;
  });

  for (const closeTimeout of [100, Infinity]) {
    test(`a running job holds up no buffered record, and close only for its timeout: ${closeTimeout}`, async () => {
      const [name, errors] = [`held-${closeTimeout}`, []];
      await client.publish(name, "job");
      const own = new Client(node.url, { closeTimeout, onError: (error) => errors.push(error) });
      const producer = own.producer(`${name}-out`, { linger: "1h" });
      const delivery = await producer.send("buffered");
      let finish, isClosed;
      const working = own.queue(name).work(() => new Promise((resolve) => (finish = resolve)).then(() => producer.send("result")));
      await until("the job", () => finish !== undefined);
      const closing = own.close().then(() => (isClosed = true));
      await until("the flush", () => delivery.done() && (isClosed || closeTimeout === Infinity)).finally(finish);
      await Promise.all([working, closing]);
      await until("the result", async () => isDeepStrictEqual(await values(client, `${name}-out`), ["buffered", "result"]));
      assert.equal(errors.length, process.getBuiltinModule && closeTimeout !== Infinity ? 1 : 0);
    });
  }

  test("a handler can close its own client", async () => {
    await fill(client, "closer", [1, 2]);
    const own = new Client(node.url);
    await own.queue("closer").work(() => new Promise(setImmediate).then(() => own.close()));
    assert.deepEqual((await client.queue("closer").describe()).counts, { ready: 1, inFlight: 0, delayed: 0, dead: 0, expired: 0 });
  });

  test("a message that arrives during a shutdown keeps its last delivery", async () => {
    const [queue, stop, seen] = [client.queue("spared"), new AbortController(), []];
    await queue.configure({ maxDeliveries: 1, lock: "1h", backoff: "1m" });
    const fetch = intercepting(async ({ body }, forward) => {
      if (parseInt(body.wait) > 0) await client.publish("spared", "late").then(() => stop.abort());
      return forward();
    });
    await new Client(node.url, { fetch }).queue("spared").work(({ value }) => seen.push(value), { signal: stop.signal });
    const left = await queue.acquire({ wait: "30s" });
    assert.deepEqual([seen, left.map(({ value }) => value)], [[], ["late"]]);
  });

  test("many workers share a signal without a warning of a leak", async () => {
    const stop = new AbortController();
    const working = Promise.all(range(12).map(() => client.queue("shared").work(() => {}, { signal: stop.signal })));
    const during = getEventListeners(stop.signal, "abort").length;
    stop.abort();
    await working;
    assert.deepEqual([during, getEventListeners(stop.signal, "abort").length], [1, 0]);
  });

  test("acquired messages are settled without a worker", async () => {
    await fill(client, "plain", range(3));
    const queue = client.queue("plain");
    const [done, bad, again] = await queue.acquire({ limit: 3, wait: "30s" });
    assert.deepEqual(await queue.renew([done, bad, again], "1h"), []);
    assert.deepEqual((await Promise.all([queue.accept(done.token), queue.reject(bad, "no good"), queue.release(again, { delay: 0 }), queue.accept([])])).flat(), []);
    assert.deepEqual((await queue.acquire({ limit: 3, wait: "30s" })).map(({ value, attempt }) => [value, attempt]), [[2, 2]]);
    assert.deepEqual(await queue.accept(again), [again.token]);
    await until("the dead letter", async () => (await queue.deadLetters())[0]?.headers["dead-letter-reason"] === "no good");
  });

  test("one key is read and followed", async () => {
    await client.topics.create("keyed", { partitions: 3 });
    for (const key of ["a&b +é", "", Uint8Array.of(255, 0)]) {
      for (const number of range(3)) await client.publish("keyed", number, { key: number === 1 ? key : `other ${number}` });
      assert.deepEqual(await values(client, "keyed", { key }), [1]);
      const follower = client.read("keyed", { key, follow: true });
      assert.equal((await follower.next()).value.value, 1);
      await client.publish("keyed", 3, { key });
      assert.equal((await follower.next()).value.value, 3);
    }
  });

  test("a write with an outdated offset is refused", async () => {
    await client.publish("ledger", "opened", { expectedOffset: 0 });
    await assert.rejects(client.publish("ledger", "again", { expectedOffset: 0 }), (error) => error instanceof ConflictError && error.code === "offset_mismatch");
    assert.deepEqual(await values(client, "ledger"), ["opened"]);
  });
});

import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { Client, Reject, Retry, TOMBSTONE } from "pilgrimage-client";
import { collect, fill, http, intercepting, losingResponses, range, sorted, start, stopNodesAfterwards, until, values } from "./support.mjs";

for (const refusal of [undefined, 400, 503]) {
  test(`verdicts go with the next acquire unless that fails: status ${refusal ?? 200}`, async () => {
    const [stop, accepted, errors] = [new AbortController(), [], []];
    let offset = 0;
    /** @type {(url: string, init: RequestInit) => Promise<Response>} */
    const fetch = async (url, init) => {
      await new Promise(setImmediate);
      const [route, body] = [url.split("/").pop(), JSON.parse(init.body)];
      if (body.acknowledge && refusal) return new Response("refused", { status: refusal });
      const tokens = (body.acknowledge ?? body).accept ?? [];
      accepted.push(...tokens.map((token) => `${route} ${token}`));
      const message = () => ({ token: `${offset}`, attempt: 1, lock_ms: 3_600_000, topic: "q", partition: 0, offset: offset++, timestamp: 1 });
      return new Response(JSON.stringify({ lost: tokens.filter((token) => token === "0"), messages: route === "acquire" ? [message()] : [] }));
    };
    const queue = new Client("http://node.invalid", { fetch, onError: (error) => errors.push(error.code) }).queue("q");
    await queue.work(({ token }) => token === "9" && stop.abort(), { signal: stop.signal });
    assert.deepEqual(accepted, range(10).map((job) => `${refusal || job === 9 ? "acknowledge" : "acquire"} ${job}`));
    assert.deepEqual(errors, ["lock_lost"]);
  });
}

describe("the pages of a group", () => {
  stopNodesAfterwards();

  test("grow for a quick handler unless it has a limit, and a slow one is committed early", async (t) => {
    const { url } = await start(["--partitions", "1"]);
    await fill(new Client(url), "paged", range(1500));
    let clock = 0;
    t.mock.method(performance, "now", () => clock);
    for (const [limit, expected] of [
      [undefined, [[undefined], [1000, 100], [1000, 1100], [100, 1250], [1000, 1350]]],
      [700, [[700], [700, 700], [700, 1400]]],
    ]) {
      const [stop, seen, polls] = [new AbortController(), [], []];
      const fetch = intercepting(({ path, body }, forward) => (path.endsWith("/poll") && polls.push([body.limit, ...body.commit.map(({ offset }) => offset)]), forward()));
      const handler = ({ value }) => {
        seen.push(value);
        if (value === 1249) clock += 1000;
        if (value === 1499) stop.abort();
      };
      await new Client(url, { fetch }).group(`paged-${limit}`, "paged").consume(handler, { limit, signal: stop.signal });
      assert.deepEqual([seen, polls], [range(1500), expected]);
    }
  });
});

// These tests mostly wait for locks and sessions.
describe("queues and groups", { concurrency: 4 }, () => {
  let node, client;
  before(async () => (client = new Client((node = await start(["--partitions", "1"])).url)));
  stopNodesAfterwards();

  test("a worker renews the lock of a slow message", async () => {
    await client.publish("slow", "a");
    const [stop, attempts] = [new AbortController(), []];
    let renewals = 0;
    const fetch = intercepting(({ body }, forward) => ((renewals += body.renew?.length ?? 0), forward()));
    const handler = async ({ attempt }) => {
      attempts.push(attempt);
      await until("more than a lock's time", () => renewals >= 4);
      stop.abort();
    };
    await new Client(node.url, { fetch }).queue("slow").work(handler, { concurrency: 2, lock: "5s", signal: stop.signal });
    assert.deepEqual(attempts, [1]);
    assert.deepEqual((await client.queue("slow").describe()).counts, { ready: 0, inFlight: 0, delayed: 0, dead: 0, expired: 0 });
  });

  test("workers batch acknowledgements, and their shutdowns use up no attempt", async () => {
    await client.queue("drain").configure({ maxDeliveries: 1 });
    await fill(client, "drain", range(100));
    const seen = [];
    let [requests, running, most] = [0, 0, 0];
    const fetch = intercepting(({ path }, forward) => ((requests += path.endsWith("/acknowledge")), forward()));
    while (seen.length < 100) {
      const stop = new AbortController();
      const handler = async ({ value }) => {
        most = Math.max(most, ++running);
        await new Promise(setImmediate);
        if (seen.push(value) % 25 === 0) stop.abort();
        running--;
      };
      await new Client(node.url, { fetch }).queue("drain").work(handler, { concurrency: 10, signal: stop.signal });
      assert.equal((await client.queue("drain").describe()).counts.inFlight, 0);
    }
    assert.deepEqual([sorted(seen), most], [range(100), 10]);
    assert.ok(requests <= 50, `${requests} requests`);
  });

  test("a message that is acquired during a shutdown is handled", async () => {
    await client.publish("late", "a");
    const [stop, seen] = [new AbortController(), []];
    const fetch = intercepting((_, forward) => (stop.abort(), forward()));
    await new Client(node.url, { fetch }).queue("late").work(({ value }) => seen.push(value), { signal: stop.signal });
    assert.deepEqual(seen, ["a"]);
  });

  test("failed messages are retried, and rejected ones are listed and redriven", async () => {
    const [errors, attempts] = [[], []];
    const queue = new Client(node.url, { onError: (error) => errors.push(error.message) }).queue("failing");
    await queue.configure({ backoff: 10 });
    await fill(client, "failing", ["flaky", null, TOMBSTONE]);
    const stop = new AbortController();
    const handler = ({ value, attempt }) => {
      if (value !== "flaky") throw new Reject(`x${"é".repeat(2000)}`);
      attempts.push(attempt);
      if (attempt === 1) throw new Error("broken");
      if (attempt === 2) throw new Retry("20ms");
      stop.abort();
    };
    await queue.work(handler, { concurrency: 3, signal: stop.signal });
    assert.deepEqual([attempts, errors], [[1, 2, 3], ["broken"]]);
    const letters = await queue.deadLetters();
    assert.deepEqual(new Set(letters.map((letter) => letter.value)), new Set([null, TOMBSTONE]));
    assert.match(letters[0].headers["dead-letter-reason"], /xéé/);
    assert.equal(await queue.redrive(), 2);
    assert.equal((await collect(client.read("failing"))).length, 3);
    assert.equal((await collect(client.read("failing", { redriven: true }))).length, 5);
  });

  test("a delay holds a message back", async () => {
    await client.queue("delays").configure();
    for (const delay of ["1h30m", 3_600_000, new Date(Date.now() + 3_600_000)]) await client.publish("delays", 1, { delay });
    await until("three delayed messages", async () => (await client.queue("delays").describe()).counts.delayed === 3);
  });

  test("a Date sets the time of a retry", async () => {
    const [queue, stop, time] = [client.queue("retry-at"), new AbortController(), new Date(Date.now() + 3_600_000)];
    await client.publish("retry-at", "a");
    const handler = ({ attempt }) => {
      if (attempt === 1) throw new Retry(new Date(0));
      stop.abort();
      throw new Retry(time);
    };
    await queue.work(handler, { signal: stop.signal });
    const [{ due, attempts }] = await queue.delayed();
    assert.equal(attempts, 2);
    assert.ok(Math.abs(due - time) < 120_000, `${due - time} ms late`);
    for (const invalid of [new Date(NaN), new Date(Date.now() + 8 * 864e5)]) assert.throws(() => new Retry(invalid), RangeError);
  });

  test("a Date sets where a queue, a subscription and a group start", async () => {
    const [start, stop, seen] = [new Date(Date.now() - 3_600_000), new AbortController(), []];
    await client.publish("since", "old", { timestamp: new Date(start - 1) });
    await client.publish("since", "new", { timestamp: start });
    assert.equal((await client.queue("since").configure({ start })).counts.ready, 1);
    const hook = client.subscription("since");
    await hook.configure({ topics: ["since"], url: `${node.url}/v1/topics/since-pushed/publish`, start });
    await until("the deliveries", async () => (await hook.describe()).backlog === 0);
    assert.deepEqual(await values(client, "since-pushed"), ["new"]);
    await client.group("since-group", "since").consume(({ value }) => seen.push(value) && stop.abort(), { start, signal: stop.signal });
    assert.deepEqual(seen, ["new"]);
  });

  test("a handler learns that its lock is lost", async () => {
    await client.publish("lost", "a");
    const [stop, errors] = [new AbortController(), []];
    const acquire = () => http(node, "POST", "/v1/queues/lost/acquire", { wait: "1s", lock: "1h" });
    let taken;
    const fetch = intercepting(async ({ body }, forward) => {
      if (body.renew?.length) await (taken ??= until("another worker has the message", async () => (await acquire()).messages.length > 0));
      return forward();
    });
    const handler = ({ signal }) => until("the signal", () => signal.aborted).then(() => stop.abort());
    await new Client(node.url, { fetch, onError: (error) => errors.push(error.code) }).queue("lost").work(handler, { lock: 300, signal: stop.signal });
    assert.deepEqual(errors, ["lock_lost"]);
  });

  test("a group continues exactly where a failure or a shutdown left it", async () => {
    await fill(client, "resume", range(9));
    const seen = [];
    const group = client.group("resuming", "resume");
    await assert.rejects(group.consume(({ value }) => (value === 3 ? Promise.reject(new Error("broken")) : seen.push(value))), /broken/);
    for (const last of [5, 8]) {
      const stop = new AbortController();
      await group.consume(({ value }) => seen.push(value) && value === last && stop.abort(), { signal: stop.signal });
    }
    assert.deepEqual(seen, range(9));
    assert.deepEqual((await http(node, "GET", "/v1/groups/resuming")).members, []);
  });

  test("heartbeats keep a slow member in its group", async () => {
    await fill(client, "heartbeats", range(2));
    const [stop, seen] = [new AbortController(), []];
    let heartbeats = 0;
    const fetch = intercepting(({ path }, forward) => ((heartbeats += path.endsWith("/commit")), forward()));
    const handler = async ({ value }) => {
      await until("more than a session's time", () => heartbeats >= 4);
      if (seen.push(value) === 2) stop.abort();
    };
    await new Client(node.url, { fetch }).group("slowly", "heartbeats").consume(handler, { sessionTimeout: "5s", limit: 1, signal: stop.signal });
    assert.deepEqual(seen, [0, 1]);
  });

  test("process stores its output once, although its member is removed and responses are lost", async () => {
    await fill(client, "input", range(10));
    const stop = new AbortController();
    let calls = 0;
    const handler = async ({ value }, transaction) => {
      transaction.send("output", value);
      if (++calls === 5) {
        const [{ member }] = (await http(node, "GET", "/v1/groups/exact")).members;
        await http(node, "POST", "/v1/groups/exact/leave", { member });
      }
      if (value === 9) stop.abort();
    };
    await new Client(node.url, { fetch: losingResponses(/transactions/) }).group("exact", "input").process(handler, { limit: 3, signal: stop.signal });
    assert.deepEqual([await values(client, "output"), calls], [range(10), 13]);
  });

  test("process stores output for too many partitions in smaller transactions", async () => {
    await client.topics.create("wide", { partitions: 102 });
    await fill(client, "narrow", [0, 51]);
    const stop = new AbortController();
    const handler = ({ value }, transaction) => range(51).forEach((index) => transaction.send("wide", value + index, { partition: value + index }));
    const stored = until("all output", async () => stop.signal.aborted || (await values(client, "wide")).length >= 102);
    const processing = client.group("spreading", "narrow").process(handler, { signal: stop.signal });
    await Promise.race([stored, processing]).finally(() => stop.abort());
    await processing;
    assert.deepEqual(sorted(await values(client, "wide")), range(102));
  });

  test("process drops the output of a handler that throws, and splits a page with much output", async () => {
    await fill(client, "small", range(5));
    const group = client.group("growing", "small");
    const stop = new AbortController();
    const handler = (failsAt) => ({ value }, transaction) => {
      transaction.send("large", String(value).padEnd(value ? 2.6 * 2 ** 20 : 1));
      if (value === failsAt) throw new Error("broken");
      if (value === 4) stop.abort();
    };
    await assert.rejects(group.process(handler(1)), /broken/);
    await group.process(handler(), { signal: stop.signal });
    assert.deepEqual((await values(client, "large")).map(Number), range(5));
  });
});

// Unique names, priorities, expiry and children of plain jobs. `task_flows.test.mjs` has the rules themselves.

import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { Client } from "pilgrimage-client";
import { ended, startWorker } from "./job_support.mjs";
import { proxy, refuse } from "./proxy.mjs";
import { collect, losingResponses, range, start, stopNodesAfterwards, until } from "./support.mjs";

const LONG_LOCK = { lock: "10m" };

describe("the flows of plain jobs", { concurrency: true }, () => {
  let node, client;
  before(async () => {
    node = await start(["--partitions", "1"]);
    client = new Client(node.url);
  });
  stopNodesAfterwards();

  test("bad options fail before anything is sent", async () => {
    const jobs = new Client("localhost", { fetch: assert.fail }).jobs("bad");
    const mistakes = [
      [{ unique: "" }, /unique must have 1 to 1024 bytes, not 0/],
      [{ unique: "é".repeat(513) }, /not 1026/],
      [{ unique: null }, /unique must be a string, not null/],
      [{ unique: () => "a" }, /unique must be a string/],
      [{ unique: "😀".slice(0, 1) }, /half of a surrogate pair/],
      [{ unique: "a", maxDelay: "soon" }, /maxDelay must be milliseconds or a duration/],
      [{ maxDelay: "1m" }, /maxDelay needs unique/],
      [{ expires: 0 }, /expires must be greater than 0/],
      [{ priority: "urgent" }, /priority must be one of/],
      [{ priority: "normal", topic: "bad" }, /either priority or topic/],
    ];
    for (const [options, error] of mistakes) await assert.rejects(jobs.submit(1, options), error);
    await assert.rejects(jobs.submitMany([1], { unique: "all" }), /one name would merge them all/);
    assert.throws(() => jobs.call(1, { key: "k" }), /unknown option key/);
    assert.throws(() => jobs.call(1, { headers: [["a", "1"], ["a", "2"]] }), /must not repeat/);
  });

  test("concurrent submits share a request for each priority", async (t) => {
    const { url, seen } = await proxy(t, node);
    const jobs = new Client(url).jobs("shared");
    const priorityOf = (n) => (n % 2 ? "high" : undefined);
    const ids = await Promise.all(range(200).map((n) => jobs.submit(n, { unique: `doc:${n % 10}`, maxDelay: "1m", expires: "1h", priority: priorityOf(n) })));
    assert.deepEqual([...new Set(seen.map(({ query, body }) => `${query.priority} ${body.jobs.length}`))].sort(), ["high 100", "normal 100"]);
    startWorker(node, t, "shared", ({ value }) => value, LONG_LOCK);
    const all = await Promise.all(ids.map((id) => ended(jobs, id)));
    assert.deepEqual(all.map(({ id, result, priority }) => [id, result, priority]), range(200).map((n) => [ids[n], 190 + (n % 10), priorityOf(n)]));
  });

  test("the options also work without sharing, with a topic, and beside a replaced publish", async (t) => {
    const spied = new Client(node.url, { share: false });
    const publish = t.mock.method(spied, "publish");
    await client.queue("alone").configure({ topics: ["alone", "alone.extra"] });
    const jobs = spied.jobs("alone");
    const ids = [await jobs.submit(1, { unique: "ü" }), await jobs.submit(2, { unique: "ü", priority: "low" }), await jobs.submit(3, { unique: "ü", topic: "alone.extra" })];
    ids.push(...(await jobs.submitMany([4, 5], { unique: (value, index) => (index === 0 ? "ü" : `n${value}`) })), await jobs.submit(6, { unique: undefined }));
    assert.deepEqual(publish.mock.calls.map((call) => call.arguments), [["alone", 6, {}]]);
    startWorker(node, t, "alone", ({ value }) => value, LONG_LOCK);
    assert.deepEqual((await Promise.all(ids.map((id) => ended(jobs, id)))).map(({ result }) => result), [4, 4, 4, 4, 5, 6]);
  });

  test("an expired job is listed as such", async (t) => {
    const jobs = client.jobs("stale");
    const id = await jobs.submit(1, { expires: 1 });
    const { submittedAt } = await jobs.get(id);
    await until("its expiry", () => Date.now() > submittedAt + 10);
    startWorker(node, t, "stale", () => {});
    assert.equal((await ended(jobs, id)).state, "expired");
    assert.deepEqual((await jobs.list({ state: "expired" })).jobs.map((job) => job.id), [id]);
    const lasting = await client.jobs("fresh").get(await client.jobs("fresh").submit(1, { expires: "1h" }));
    assert.equal(lasting.expiresAt - lasting.submittedAt, 3_600_000);
  });

  test("a handler spawns values after its progress, and then reads them in pages", async (t) => {
    const jobs = client.jobs("sum");
    const values = ["text", "17", null, { big: 1n << 60n }, ...range(1000)];
    async function* children() {
      yield* values;
      yield jobs.call("late", { delay: 1, headers: { note: "!" } });
    }
    const handler = async (job) => {
      if (job.value === "list") return (await collect(job.children())).map(({ result }) => result);
      if (job.value !== "parent") return job.headers.note ?? job.value;
      await job.progress("splitting");
      return job.spawn(children(), { then: "list" });
    };
    const { errors } = startWorker(node, t, "sum", handler, { concurrency: 200, ...LONG_LOCK }, { compress: true });
    const id = await jobs.submit("parent");
    const { job } = (await collect(jobs.events(id))).at(-1);
    assert.deepEqual([job.id, job.result, errors], [id, [...values, "!"], []]);
    assert.deepEqual((await collect(jobs.children(id))).map(({ input }) => input), [...values, "late"]);
  });

  test("a spawn whose response is lost is stored once", async (t) => {
    const [jobs, runs] = [client.jobs("lost"), []];
    const handler = (job) => (runs.push(job.value), job.value === "parent" ? job.spawn(["child"], { then: "then" }) : job.value);
    startWorker(node, t, "lost", handler, LONG_LOCK, { fetch: losingResponses(/spawn$/) });
    assert.deepEqual([(await ended(jobs, await jobs.submit("parent"))).result, runs], ["then", ["parent", "child", "then"]]);
  });

  test("a refused spawn makes the job dead, and an outage at a shutdown gives it back", async (t) => {
    const spawn = (job) => job.spawn([1], { then: 2 });
    await client.queue("latest").configure({ latestPerKey: true });
    const { errors } = startWorker(node, t, "latest", spawn, LONG_LOCK);
    const { state, attempt, lastError } = await ended(client.jobs("latest"), await client.jobs("latest").submit(0, { key: "k" }));
    assert.deepEqual([state, attempt, errors.map(({ status }) => status)], ["dead", 1, [400]]);
    assert.match(lastError, /^the children cannot be stored: .*latest_per_key/);

    const through = await proxy(t, node, ({ route, response, forward }) => (route === "spawn" ? refuse(response, 503, "unavailable") : forward()));
    const id = await client.jobs("outage").submit(0);
    const { close } = startWorker(through, t, "outage", spawn, { grace: 0, ...LONG_LOCK });
    await until("the spawn", () => through.seen.some(({ route }) => route === "spawn"));
    await close();
    startWorker(node, t, "outage", ({ failures }) => failures, LONG_LOCK);
    assert.equal((await ended(client.jobs("outage"), id)).result, 0);
  });

  test("an older node's refusal names the version that is needed", async (t) => {
    const detail = "query parameter priority: unknown field `priority`, expected one of `wait`, `topic`, `encode`";
    const { url } = await proxy(t, node, ({ response }) => refuse(response, 400, "invalid_request", { detail }));
    await assert.rejects(new Client(url).jobs("old").submit(1, { unique: "a" }), /need nodes of version 0.9.0 or later/);
  });
});

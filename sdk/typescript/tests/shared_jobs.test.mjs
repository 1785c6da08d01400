import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, NotFoundError } from "pilgrimage-client";
import { proxy, refuse } from "./proxy.mjs";
import { collect, range, sorted, start, stopClock, stopNodesAfterwards, until } from "./support.mjs";

const ended = (jobs, id, signal) => jobs.get(id, { wait: "2m", signal });
const call = async (jobs, value) => (await ended(jobs, await jobs.submit(value))).result;
const resultsIn = ({ body }) => (body?.acknowledge ?? body)?.complete ?? [];

let node, client;

function withNode() {
  before(async () => (client = new Client((node = await start(["--partitions", "1"])).url)));
  stopNodesAfterwards();
}

/** Runs `body` beside a worker, which must report no error. */
async function working(url, kind, queue, handler, options, body) {
  const [errors, stop] = [[], new AbortController()];
  await client.queue(queue).configure({ lock: "1h" });
  const worker = new Client(url, { onError: (error) => errors.push(error) })[kind](queue).work(handler, { ...options, signal: stop.signal });
  await body().finally(() => (stop.abort(), worker));
  assert.deepEqual(errors, []);
}

describe("shared waits, results and verdicts", { concurrency: 2 }, () => {
  withNode();

  test("32 callers need less than a request for a job, and each result is stored once", async (t) => {
    const { url, seen } = await proxy(t, node);
    const jobs = new Client(url).jobs("crowd");
    const rounds = async () => {
      for (const round of range(20)) {
        const inputs = range(32).map((number) => [number, round]);
        assert.deepEqual(await Promise.all(inputs.map((input) => call(jobs, input))), inputs);
      }
    };
    await working(url, "jobs", "crowd", ({ value }) => value, { concurrency: 32 }, rounds);
    assert.ok(seen.length < 640, `${seen.length} requests`);
    await until("the results", async () => (await collect(client.read("crowd.results"))).length >= 640);
    assert.equal((await collect(client.read("crowd.results"))).length, 640);
  });

  test("a worker never runs more than its places, nor waits in more than four acquires", async (t) => {
    let [running, most, mostWaiting, finished] = [0, 0, 0, 0];
    const { url, open } = await proxy(t, node, ({ forward }) => {
      mostWaiting = Math.max(mostWaiting, [...open].filter(({ body }) => parseInt(body?.wait) > 0).length);
      return forward();
    });
    await Promise.all(range(100).map((value) => client.publish("places", value)));
    const handler = async ({ value }) => {
      most = Math.max(most, ++running);
      await until("all places in use", () => most >= 16);
      await sleep((value % 16) * 10);
      [running, finished] = [running - 1, finished + 1];
    };
    await working(url, "queue", "places", handler, { concurrency: 16 }, () => until("all messages", () => finished === 100));
    assert.deepEqual([most, mostWaiting <= 4, (await client.queue("places").describe()).counts.inFlight], [16, true, 0]);
  });

  test("a worker with a fetch of its own waits on one connection", async () => {
    let [waiting, most] = [0, 0];
    const counting = (url, init) => {
      const count = Number(/"wait":"[1-9]/.test(init.body));
      most = Math.max(most, (waiting += count));
      return fetch(url, init).finally(() => (waiting -= count));
    };
    const own = new Client(node.url, { fetch: counting });
    const worker = own.jobs("pool").work(({ value }) => value, { concurrency: 8 });
    for (const value of range(5)) assert.equal(await call(client.jobs("pool"), value), value);
    await Promise.all([own.close(), worker]);
    assert.equal(most, 1);
  });

  test("a result that is too large for its topic costs no other job its result", async (t) => {
    await client.topics.create("sizes.results", { maxRecordBytes: 2000 });
    const { url, seen } = await proxy(t, node);
    const jobs = client.jobs("sizes");
    const ids = await Promise.all([1, 3000, 1].map((size) => jobs.submit(size)));
    const worker = new Client(url, { onError() {} });
    const running = worker.jobs("sizes").work(({ value }) => "x".repeat(value), { concurrency: 3 });
    const endings = (await Promise.all(ids.map((id) => ended(jobs, id)))).map(({ state, result }) => result ?? state);
    await Promise.all([worker.close(), running]);
    assert.deepEqual([endings, seen.map(resultsIn).find(({ length }) => length).length], [["x", "done", "x"], 3]);
  });

  test("the result of a cancelled job is dropped, and its place is freed", async () => {
    await client.queue("dropped").configure({ concurrency: 1, lock: "1h" });
    const jobs = client.jobs("dropped");
    const [first, second] = [await jobs.submit("first"), await jobs.submit("second")];
    await working(node.url, "jobs", "dropped", async ({ id }) => id === first && (await jobs.cancel(id)).state, {}, async () => {
      assert.equal((await ended(jobs, second)).state, "done");
    });
    const { state, result } = await jobs.get(first);
    assert.deepEqual([state, result], ["cancelled", undefined]);
  });

  test("results take their jobs' own routes after the requests that carry them are refused", async (t) => {
    const hasResults = (body) => (body?.acknowledge ?? body)?.complete;
    const { url } = await proxy(t, node, ({ body, response, forward }) => (hasResults(body) ? refuse(response, 400, "invalid_body") : forward()));
    const jobs = new Client(url).jobs("uncarried");
    await working(url, "jobs", "uncarried", ({ value }) => value, { concurrency: 2 }, async () => {
      for (const value of range(12)) assert.equal(await call(jobs, value), value);
    });
  });

  test("callers who come one after another wait in a few requests", async (t) => {
    let most = 0;
    const { url, open } = await proxy(t, node, ({ forward }) => ((most = Math.max(most, open.size)), forward()));
    const ids = await Promise.all(range(1000).map((value) => client.jobs("throng").submit(value)));
    const [jobs, waits] = [new Client(url).jobs("throng"), []];
    for (const id of ids) if (waits.push(jobs.get(id, { wait: "10m" })) % 5 === 0) await new Promise(setImmediate);
    await working(node.url, "jobs", "throng", ({ value }) => value, { concurrency: 200 }, async () => {
      assert.deepEqual((await Promise.all(waits)).map(({ result }) => result), range(1000));
    });
    assert.ok(most <= 40, `${most} requests at once`);
  });

  test("a request has at most 10,000 ids", async (t) => {
    const { url, seen } = await proxy(t, node, ({ body, response }) => {
      const lines = [{ ids: [] }, ...body.ids.map((id) => ({ job: { id, state: "done" } }))];
      response.writeHead(200, { "content-type": "application/x-ndjson" }).end(lines.map((line) => `${JSON.stringify(line)}\n`).join(""));
    });
    const [jobs, ids] = [new Client(url).jobs("q"), range(25_000).map((offset) => `q:0:${offset}:1`)];
    assert.deepEqual((await Promise.all(ids.map((id) => ended(jobs, id)))).map(({ id }) => id), ids);
    assert.deepEqual(sorted(seen.map(({ body }) => body.ids.length)), [5000, 10_000, 10_000]);
  });

  test("a timeout, a signal and an unknown id affect only their own calls", async (t) => {
    const { url, open } = await proxy(t, node);
    await client.queue("apart").configure({});
    const [id, other] = await Promise.all(range(2).map((value) => client.jobs("apart").submit(value)));
    const [jobs, stop] = [new Client(url).jobs("apart"), new AbortController()];
    const staying = Promise.all([ended(jobs, id), ended(jobs, id), ended(jobs, id.replace(":0:", ":00:"))]);
    const leaving = Promise.allSettled([...range(20).map(() => ended(jobs, id, stop.signal)), ended(jobs, other, stop.signal)]);
    const [short] = await Promise.all([jobs.get(id, { wait: 1100 }), assert.rejects(ended(jobs, "apart:0:7:1"), NotFoundError)]);
    assert.deepEqual([short.ended, getEventListeners(stop.signal, "abort").length], [false, 1]);
    stop.abort("gone");
    assert.deepEqual(await leaving, Array(21).fill({ status: "rejected", reason: "gone" }));
    await client.jobs("apart").cancel(id);
    assert.deepEqual((await staying).map(({ state }) => state), Array(3).fill("cancelled"));
    await until("no open response", () => open.size === 0);
  });

  test("many waits that run out together need few connections", async (t) => {
    let most = 0;
    const { url, open } = await proxy(t, node, ({ forward }) => ((most = Math.max(most, open.size)), forward()));
    await client.queue("overdue").configure({});
    const ids = await Promise.all(range(300).map((value) => client.jobs("overdue").submit(value)));
    const jobs = new Client(url).jobs("overdue");
    assert.deepEqual((await Promise.all(ids.map((id) => jobs.get(id, { wait: 1100 })))).map(({ id }) => id), ids);
    assert.ok(most < 100, `${most} requests at once`);
  });

  test("a wait outlasts refusals, broken responses and responses that end early", async (t) => {
    await client.queue("rough").configure({});
    const id = await client.jobs("rough").submit(1);
    await client.jobs("rough").cancel(id);
    const begin = (response) => response.writeHead(200, { "content-type": "application/x-ndjson" });
    const script = [
      (response) => refuse(response, 429, "overloaded"),
      (response) => begin(response).write('{"ids"', () => response.destroy()),
      (response) => begin(response).write('{"ids":[]}\n{"job":', () => response.destroy()),
      (response) => begin(response).end('{"ids":[]}\n'),
      (response) => begin(response).end(`{"ids":[]}\n${JSON.stringify({ id, problem: { retryable: true } })}\n`),
    ];
    const { url, seen } = await proxy(t, node, ({ response, forward }) => (script.shift() ?? forward)(response));
    const { state } = await ended(new Client(url, { retryFor: 0, onError() {} }).jobs("rough"), id);
    assert.deepEqual([state, seen.map(({ body }) => body)], ["cancelled", Array(6).fill({ ids: [id] })]);
  });
});

// A client draws conclusions from how long things take, so these tests stop its clock.
describe("the requests of submits and workers", () => {
  withNode();

  /** A proxy whose `settlesAt` waits for ten steps in a row with just these requests. */
  async function counting(t) {
    stopClock(t);
    let mayHaveRunOut;
    const { url, seen } = await proxy(t, node, ({ query, body, response, forward }) => {
      const end = Date.now() + parseInt(query.wait ?? body?.wait);
      response.on("close", () => (mayHaveRunOut ||= Date.now() >= end));
      return forward();
    });
    const settlesAt = (routes, step) => {
      let run = 0;
      return until(`ten steps with the requests ${routes}`, async () => {
        [seen.length, mayHaveRunOut] = [0, false];
        await step();
        if (`${seen.map(({ route }) => route)}` === `${routes}`) run++;
        // A wait that runs out on the node is rightly sent again.
        else if (!mayHaveRunOut) run = 0;
        return run === 10;
      });
    };
    return { url, seen, settlesAt };
  }

  for (const concurrency of [1, 8]) {
    test(`a job takes two requests: ${concurrency} places`, async (t) => {
      const { url, settlesAt } = await counting(t);
      const jobs = new Client(url).jobs(`lone-${concurrency}`);
      const step = async () => assert.equal(await call(jobs, "a"), "a");
      await working(url, "jobs", `lone-${concurrency}`, ({ value }) => value, { concurrency }, () => settlesAt(["jobs", "acquire"], step));
    });

    test(`a message takes two requests: ${concurrency} places`, async (t) => {
      const { url, seen, settlesAt } = await counting(t);
      const [own, name] = [new Client(url), `plain-${concurrency}`];
      const step = async () => {
        await own.publish(name, "a");
        await until("the verdict", () => seen.some(({ body }) => (body.acknowledge ?? body).accept));
        await until("its commit", async () => (await client.queue(name).describe()).counts.inFlight === 0);
      };
      await working(url, "queue", name, () => {}, { concurrency }, () => settlesAt(["records", "acquire"], step));
    });
  }

  /** Waits for a job as soon as it is submitted, which makes the client's later submits follow their jobs. */
  async function submitAndWait(jobs, queue) {
    const id = await jobs.submit(1);
    await Promise.all([ended(jobs, id), client.jobs(queue).cancel(id)]);
  }

  const submitWaits = (seen) => seen.splice(0).filter(({ body }) => body?.jobs).map(({ query }) => query.wait);

  test("submits open no response until the program waits, nor once it has stopped waiting", async (t) => {
    const advance = stopClock(t);
    // Only the client ends a response that follows new jobs.
    const { url, seen, open } = await proxy(t, node, async ({ query, body, response, ask, forward }) => {
      if (!query.wait || !body?.jobs) return forward();
      (await ask()).on("error", () => {}).pipe(response.writeHead(200, { "content-type": "application/x-ndjson" }), { end: false });
    });
    await client.queue("unheard").configure({});
    const jobs = new Client(url, { timeout: Infinity }).jobs("unheard");
    for (const value of range(3)) await jobs.submit(value);
    await submitAndWait(jobs, "unheard");
    assert.deepEqual(submitWaits(seen), Array(4).fill(undefined));
    for (const value of range(4)) await jobs.submit(value);
    advance(1000);
    await until("no open response", () => open.size === 0);
    advance(60_000);
    await jobs.submit(4);
    assert.deepEqual(submitWaits(seen), ["1000ms", "1000ms", undefined, undefined, undefined]);
  });

  test("behind a buffering proxy, submits stop waiting, and a slow job holds up no other", async (t) => {
    const advance = stopClock(t);
    const { url, seen } = await proxy(t, node, ({ query, body, hold }) => (body?.jobs && query.wait && advance(1000), hold()));
    await client.queue("buffered").configure({});
    const [jobs, stop] = [new Client(url).jobs("buffered"), new AbortController()];
    await submitAndWait(jobs, "buffered");
    await submitAndWait(jobs, "buffered");
    assert.deepEqual(submitWaits(seen), [undefined, "1000ms"]);
    const [slow, quick] = await Promise.all([jobs.submit(1), jobs.submit(2)]);
    const waits = [ended(jobs, slow, stop.signal).catch(() => {}), ended(jobs, quick)];
    await client.jobs("buffered").cancel(quick);
    assert.equal((await waits[1]).state, "cancelled");
    stop.abort();
    assert.deepEqual(seen.slice(0, 2).map(({ query }) => query.wait), [undefined, "1000ms"]);
  });
});

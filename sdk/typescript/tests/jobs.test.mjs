import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { gzipSync } from "node:zlib";
import { AuthError, Client, NotFoundError, Snooze } from "pilgrimage-client";
import { collect, http, intercepting, losingResponses, range, serve, start, stopNodesAfterwards, until } from "./support.mjs";
import { ended, forever, startWorker, untilStopped, withoutLevel } from "./job_support.mjs";
import { proxy } from "./proxy.mjs";

const problem = (status, code) => Response.json({ status, code, detail: "says the test", outcome: "refused", retryable: status === 503 }, { status });

describe("jobs", { concurrency: 8 }, () => {
  let node, client;
  before(async () => (client = new Client((node = await start(["--partitions", "1"])).url)));
  stopNodesAfterwards();

  const work = (...parameters) => startWorker(node, ...parameters);

  test("a job has all its progress in order and then its result, although responses are lost", async (t) => {
    const jobs = new Client(node.url, { fetch: losingResponses(/jobs$/), share: true }).jobs("words");
    const id = await jobs.submit({ count: 2500 }, { key: "ada" });
    const absent = { attempt: undefined, due: undefined, progress: undefined, result: undefined, lastError: undefined };
    assert.deepEqual(await jobs.get(id, { wait: 10 }), { id, key: "ada", state: "not_reached", ended: false, ...absent });
    const events = collect(jobs.events(id));
    const handler = (job) => {
      for (const number of range(job.value.count)) void job.progress(number);
      return { own_id: job.id, key: job.key, large: 2n ** 60n };
    };
    const losing = losingResponses(/./);
    const losingResults = (url, init) => (/progress$|result$/.test(url) || init.body?.includes('"complete"') ? losing : fetch)(url, init);
    const { errors, close } = work(t, "words", handler, {}, { fetch: losingResults });
    const job = { ...absent, id, key: "ada", state: "done", ended: true, attempt: 1, progress: 2499, result: { own_id: id, key: "ada", large: 2n ** 60n } };
    assert.deepEqual(await ended(jobs, id), job);
    assert.deepEqual(await events, [{ type: "start", attempt: 1 }, ...range(2500).map((value) => ({ type: "progress", value })), { type: "end", job }]);
    await close();
    assert.deepEqual([errors, (await collect(client.read("words"))).length], [[], 1]);
  });

  test("a result takes its job's own route if no response has named a level", async (t) => {
    const [jobs, routes] = [client.jobs("unnamed"), []];
    const id = await jobs.submit(7);
    const fetch = (url, init) => (init.body?.includes('"value"') && routes.push(url.split("/").at(-1)), withoutLevel(url, init));
    work(t, "unnamed", ({ value }) => value, {}, { fetch });
    assert.deepEqual([(await ended(jobs, id)).result, routes], [7, ["result"]]);
  });

  test("a handler that has frozen its job is stopped", async (t) => {
    const jobs = client.jobs("frozen");
    const id = await jobs.submit(1);
    let signal;
    work(t, "frozen", (job) => (({ signal } = Object.freeze(job)), untilStopped(job)));
    await until("the handler", () => signal);
    await jobs.cancel(id);
    await until("its stop", () => signal.aborted);
  });

  test("a handler that awaits only its progress lets it be sent, also if it is cut inside an emoji", async (t) => {
    const jobs = client.jobs("frames");
    const id = await jobs.submit("video");
    let seen;
    void until("progress", async () => (seen = (await jobs.get(id)).progress));
    work(t, "frames", async (job) => {
      for (const end = Date.now() + 60_000; !seen && Date.now() < end; ) {
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
        await job.progress("\\ud83d \u{1F600}".slice(0, -1));
      }
      return seen;
    });
    assert.equal((await ended(jobs, id)).result, "\\ud83d \ufffd");
  });

  test("progress waits while a mebibyte is not stored", async (t) => {
    let [reported, isHeld, isOpen] = [0, false, false];
    const fetch = intercepting(async ({ path }, forward) => {
      if (path.endsWith(`${id}/progress`)) await until("the test", () => ((isHeld = true), isOpen));
      return forward();
    });
    const jobs = client.jobs("buffer");
    const id = await jobs.submit(1);
    const handler = async (job) => {
      for (; reported < 15; reported++) await job.progress("x".repeat(100_000));
    };
    work(t, "buffer", handler, {}, { fetch });
    await until("a full buffer", () => isHeld && reported >= 10);
    const buffered = reported;
    isOpen = true;
    assert.deepEqual([buffered, (await collect(jobs.events(id))).length], [10, 17]);
  });

  test("a cancellation stops the handler long before its lock ends, and frees its place", async (t) => {
    await client.queue("cancel").configure({ concurrency: 1, lock: "1h" });
    const jobs = client.jobs("cancel");
    const [silent, talking, last] = [await jobs.submit("silent"), await jobs.submit("talking"), await jobs.submit("last")];
    const [begun, reasons] = [[], []];
    const handler = async (job) => {
      begun.push(job.id);
      job.signal.onabort = () => reasons.push([job.signal.reason.code, job.stopReason]);
      if (job.value === "silent") await untilStopped(job);
      if (job.value === "talking") await until("a rejection", () => job.progress("word"));
      return "result";
    };
    const { errors } = work(t, "cancel", handler, { concurrency: 3 });
    for (const id of [silent, talking]) {
      await until("the handler", () => begun.includes(id));
      assert.deepEqual((await jobs.list()).map((job) => [job.id, job.state]), [[id, "in_flight"]]);
      assert.equal((await jobs.cancel(id)).state, "cancelled");
    }
    assert.equal((await ended(jobs, last)).result, "result");
    assert.deepEqual([(await jobs.cancel(last)).state, (await jobs.get(silent)).result, reasons, errors], ["done", undefined, Array(2).fill(["lock_lost", "cancelled"]), []]);
  });

  test("queue.work frees the place of a cancelled job once its handler has ended", async () => {
    await client.queue("plain").configure({ concurrency: 1 });
    const id = await client.jobs("plain").submit("long");
    const [stop, errors, sent] = [new AbortController(), [], []];
    const fetch = intercepting(({ body }, forward) => (sent.push(...(body.accept ?? [])), forward()));
    let token;
    const handler = async (message) => {
      token = message.token;
      await Promise.all([untilStopped(message), client.jobs("plain").cancel(id)]);
      stop.abort();
    };
    await new Client(node.url, { fetch, onError: (error) => errors.push(error.code) }).queue("plain").work(handler, { lock: "6s", signal: stop.signal });
    assert.deepEqual([sent, errors], [[token], ["lock_lost"]]);
    await client.jobs("plain").submit("next");
    assert.deepEqual((await client.queue("plain").acquire({ wait: "30s" })).map(({ value }) => value), ["next"]);
  });

  test("a worker of an older node names the needed version", async () => {
    const script = [problem(404, "group_not_found"), problem(404, "route_not_found"), problem(400, "invalid_body")];
    await assert.rejects(new Client(node.url, { fetch: async () => script.shift() }).jobs("q").work(forever), { name: "InvalidError", message: /0\.8\.0 or later/ });
  });

  for (const [status, code, topic] of [[409, "conflict", "other"], [404, "topic_not_found", "q"]]) {
    test(`a worker outlasts an outage, and acquires nothing if it cannot store results: ${code}`, async () => {
      const queue = topic === "q" ? problem(404, "group_not_found") : Response.json({ topics: [topic] });
      const [script, seen] = [[problem(503, "not_ready"), queue, problem(status, code)], []];
      const fetch = intercepting(({ path }) => (seen.push(path), script.shift() ?? problem(400, "invalid_request")));
      await assert.rejects(new Client(node.url, { fetch, retryFor: 0, onError() {} }).jobs("q").work(forever), { code, message: /says the test/ });
      assert.deepEqual(seen, ["/v1/queues/q", "/v1/queues/q", `/v1/queues/q/jobs/${topic}:2147483647:0:0/progress`]);
    });
  }

  test("a lock that ends with the job's own result is no cancellation", async (t) => {
    let isLost, signal;
    const fetch = intercepting(async ({ path }, forward) => {
      const response = await forward();
      if (path.endsWith("acknowledge")) isLost ||= (await response.clone().json()).lost.length > 0;
      if (path.endsWith("result")) await until("a lost renewal", () => isLost);
      return response;
    });
    const id = await client.jobs("own").submit(1);
    const { errors, close } = work(t, "own", (job) => ((signal = job.signal), "too large to share a request ".repeat(2000)), {}, { fetch });
    await until("a lost renewal", () => isLost);
    await close();
    assert.deepEqual([signal.aborted, errors, (await client.jobs("own").get(id)).state], [false, [], "done"]);
  });

  test("an error and a timeout fail an attempt with their reasons, and a handler that ignores its signal loses its place", async (t) => {
    await client.queue("failures").configure({ maxDeliveries: 2, backoff: "1m" });
    const handlers = { hangs: forever, stops: (job) => untilStopped(job).then(() => "partial"), fails: () => Promise.reject(new Error("out of paper")) };
    const jobs = client.jobs("failures");
    for (const name in handlers) await jobs.submit(name);
    const { errors, close } = work(t, "failures", (job) => handlers[job.value](job), { timeout: 100, grace: 0 });
    await until("two failures", async () => (await jobs.list()).filter(({ state }) => state === "retrying").length === 2);
    // The job of the handler that hangs stays locked until the worker ends.
    await close();
    await until("three failures", async () => (await jobs.list()).filter(({ state }) => state === "retrying").length === 3);
    const timedOut = "TimeoutError: the job ran longer than its timeout of 100 ms";
    assert.deepEqual((await jobs.list()).map(({ lastError }) => lastError), [timedOut, timedOut, "Error: out of paper"]);
    assert.deepEqual([(await jobs.list({ limit: 2 })).length, errors.filter(({ message }) => /ignores its signal/.test(message)).length], [2, 1]);
  });

  test("a shutdown lets a job end within the grace period, and costs the others no delivery", async (t) => {
    await client.queue("deploy").configure({ maxDeliveries: 1, lock: "1h" });
    const jobs = client.jobs("deploy");
    const ids = [await jobs.submit("short"), await jobs.submit("long")];
    let [running, closing] = [0, undefined];
    const handler = async (job) => {
      running++;
      await (job.value === "short" ? until("the shutdown", () => closing !== undefined) : untilStopped(job));
      return "old";
    };
    const { own, errors, close } = work(t, "deploy", handler, { concurrency: 2, grace: "1s" }, { closeTimeout: 1 });
    await until("two jobs", () => running === 2);
    await (closing = own.close());
    if (!process.getBuiltinModule) await close();
    assert.deepEqual([(await client.queue("deploy").describe()).counts.inFlight, errors], [0, []]);
    work(t, "deploy", () => "new");
    assert.deepEqual((await Promise.all(ids.map((id) => ended(jobs, id)))).map(({ result }) => result), ["old", "new"]);
  });

  test("a job that arrives during a shutdown is snoozed and not begun", async () => {
    await client.queue("late").configure({ maxDeliveries: 1, lock: "1h" });
    await client.jobs("late").submit("late");
    const [stop, begun] = [new AbortController(), []];
    const fetch = intercepting(({ path }, forward) => (path.endsWith("acquire") && stop.abort(), forward()));
    await new Client(node.url, { fetch }).jobs("late").work(({ value }) => begun.push(value), { signal: stop.signal });
    assert.deepEqual([begun, (await client.queue("late").acquire({ wait: "30s" })).map(({ value }) => value)], [[], ["late"]]);
  });

  test("a snooze rests a whole key, and an urgent topic has its own jobs", async (t) => {
    const queue = client.queue("rests");
    const { urgent, concurrency, rate } = await queue.configure({ topics: ["rests", "rests.now"], urgent: ["rests.now"], concurrency: 4, rate: "100/1s" });
    assert.deepEqual([urgent, concurrency, rate], [["rests.now"], 4, "100/1s"]);
    const jobs = client.jobs("rests");
    await jobs.submit("by hand", { key: "bob" });
    assert.deepEqual(await queue.snooze(await queue.acquire({ wait: "30s" }), { delay: "1h", wholeKey: true }), []);
    const first = await jobs.submit("limited", { key: "ada" });
    work(t, "rests", ({ value }) => (value === "limited" ? Promise.reject(new Snooze("2h", { wholeKey: true })) : value));
    await until("the snooze", async () => (await jobs.get(first)).due);
    const [second] = [await jobs.submit("second", { key: "ada" }), await jobs.submit("second", { key: "bob" })];
    assert.equal((await ended(jobs, await jobs.submit("other", { key: "eve", topic: "rests.now" }))).result, "other");
    await until("two resting keys", async () => (await queue.keys()).keys.filter(({ limit }) => limit === "snooze").length === 2);
    await jobs.cancel(first);
    assert.equal((await ended(jobs, second)).result, "second");
  });

  test("a long wait is many requests, outlasts refusals, and ends with its signal", async () => {
    const id = await client.jobs("waits").submit(1, { delay: "1h" });
    const [waits, stop] = [[], new AbortController()];
    const impatient = async (address, init) => {
      const url = new URL(address);
      if (waits.push(url.searchParams.get("wait")) === 5) stop.abort(new Error("the caller has left"));
      url.searchParams.set("wait", "1ms");
      return waits.length === 2 ? new Response("busy", { status: 429 }) : fetch(url, init);
    };
    const jobs = new Client(node.url, { fetch: impatient, retryFor: 0, onError() {} }).jobs("waits");
    await assert.rejects(jobs.get(id, { wait: Infinity, signal: stop.signal }), /the caller has left/);
    assert.deepEqual(waits, Array(5).fill("30000ms"));
  });

  test("a short wait outlasts an outage, unless its signal ends it", async (t) => {
    const id = await client.jobs("restart").submit(1);
    let isDown = true;
    const { url, seen } = await proxy(t, node, ({ response, forward }) => (isDown ? response.destroy() : forward()));
    const [jobs, stop] = [new Client(url, { onError() {} }).jobs("restart"), new AbortController()];
    const [patient, hurried] = [jobs.get(id, { wait: 1 }), jobs.get(id, { wait: 1, signal: stop.signal })];
    await until("retries", () => seen.length >= 4);
    stop.abort(new Error("too late"));
    await assert.rejects(hurried, /too late/);
    isDown = false;
    assert.equal((await patient).ended, false);
  });

  test("nodeHttp carries jobs, streams, compression and failures without fetch", { skip: !process.getBuiltinModule }, async (t) => {
    const value = "word ".repeat(20_000);
    const broken = [
      await serve(t, (request, body, response) => response.destroy()),
      await serve(t, (request, body, response) => response.writeHead(200, { "content-length": 9 }).write("{", () => response.destroy())),
      await serve(t, (request, body, response) => response.writeHead(200, { "content-length": 9 }).write("{")),
    ];
    const codeOf = (url, options) => new Client(url, { nodeHttp: true, retryFor: 0, ...options }).topics.list().catch(({ code }) => code);
    assert.deepEqual([await codeOf(broken[0]), await codeOf(broken[1]), await codeOf(broken[2], { timeout: 200 })], ["connection_failed", "connection_failed", "timeout"]);
    const agents = [];
    const packed = await serve(t, ({ headers }, body, response) => {
      agents.push(headers["user-agent"], headers["sec-fetch-mode"]);
      response.writeHead(200, { "content-encoding": "gzip" }).end(gzipSync(JSON.stringify({ state: "done", result: value })));
    });
    assert.deepEqual([(await new Client(packed, { nodeHttp: true }).jobs("a").get("a:0:0:0")).result, agents], [value, ["node", undefined]]);

    const jobs = new Client([broken[0], node.url], { nodeHttp: true, compress: true }).jobs("lean");
    const id = await jobs.submit(value);
    work(t, "lean", (job) => job.progress("Łucja").then(() => job.value), {}, { nodeHttp: true, compress: true });
    assert.deepEqual((await collect(jobs.events(id))).map((event) => event.value ?? event.job?.result), [undefined, "Łucja", value]);
    assert.deepEqual(await collect(jobs.events(await jobs.submit(1, { delay: "1h" }), { signal: AbortSignal.timeout(200) })), []);
    await assert.rejects(jobs.get("lean:0:7:1"), NotFoundError);
    assert.throws(() => new Client(node.url, { nodeHttp: true, fetch }), /either fetch or nodeHttp/);
  });

  test("bad input is refused with its cause", async () => {
    const jobs = client.jobs("input");
    const id = await jobs.submit(1, { idempotencyKey: "order-17" });
    assert.equal(await jobs.submit(1, { idempotencyKey: "order-17" }), id);
    assert.equal(await jobs.eventsUrl(` ${id}\n`), `${node.url}/v1/queues/input/jobs/${id}`);
    for (const bad of ["..", `${id}/cancel`, undefined]) await assert.rejects(jobs.get(bad), /is not a job's id/);
    await assert.rejects(jobs.get("input:0:7:1", { wait: "1h" }), NotFoundError);
    await assert.rejects(collect(jobs.events("input:0:7:1")), NotFoundError);
    await assert.rejects(jobs.submit(1, { weight: 1 }), /unknown option weight/);
    await assert.rejects(jobs.work(forever, { timeout: 0 }), /timeout must be greater than 0/);
    await assert.rejects(jobs.work(forever, { grace: "soon" }), /grace must be/);
    assert.throws(() => new Snooze("8d"), RangeError);
  });

  test("with authentication, a page reads its own job only, and a worker that may not store results ends", async () => {
    const password = "password of admin";
    const secured = await start(["--auth", "--partitions", "1"], { PILGRIMAGE_ADMIN_PASSWORD: password });
    const admin = new Client(secured.url, { user: "admin", password });
    await admin.queue("ai").configure({ backoff: 1, maxDeliveries: 1 });
    const jobs = admin.jobs("ai");
    const [id, other] = [await jobs.submit("own", { key: "ada" }), await jobs.submit("other", { delay: "1h" })];
    const url = await jobs.eventsUrl(id, { expiresIn: "1h" });
    assert.ok((await jobs.eventsUrl(id, { baseUrl: "https://log.example.org/" })).startsWith(`https://log.example.org/v1/queues/ai/jobs/${id}?access_token=`));
    const page = await fetch(url, { headers: { accept: "text/event-stream" } });
    assert.deepEqual([(await fetch(url.replace(id, other))).status, (await fetch(url.split("?")[0])).status], [403, 401]);

    await http(secured, "PUT", "/v1/users/reader", { password, roles: ["consumer"] }, { authorization: `Basic ${btoa(`admin:${password}`)}` });
    await assert.rejects(new Client(secured.url, { user: "reader", password }).jobs("ai").work(() => "refused"), (error) => error instanceof AuthError && /ai\.results/.test(error.message));

    const working = jobs.work((job) => job.progress("word").then(() => "answer"));
    const text = await page.text().finally(() => admin.close());
    await working;
    assert.match(text, /event: progress\ndata: "word"\n.*event: end\ndata: .*"result":"answer"/s);
    assert.doesNotMatch(text, /ada/);
  });
});

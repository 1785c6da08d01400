import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { before, describe, test } from "node:test";
import { Client, NotFoundError, Snooze, UnavailableError } from "pilgrimage-client";
import { forever } from "./job_support.mjs";
import { proxy, refuse } from "./proxy.mjs";
import { http, range, serve, start, stopClock, stopNodesAfterwards, until } from "./support.mjs";
import { newApp, startWork, WAIT } from "./task_support.mjs";

let node, client;
const PATIENT = { deadline: "2m" };
const exists = (describing) => describing.then(Boolean, (error) => (assert.ok(error instanceof NotFoundError, error), false));

describe("tasks on a node", () => {
  before(async () => (client = new Client((node = await start(["--partitions", "1"])).url)));
  stopNodesAfterwards();

  describe("workers", { concurrency: true }, () => {
    test("in a deploy, the jobs of a new task wait for a new worker, and its schedule stays", async (t) => {
      const fast = await proxy(t, node, async ({ route, forward, ask, response }) => {
        if (route !== "task-schedules") return forward();
        await once((await ask()).resume(), "end");
        response.end('{"renew_ms":50}');
      });
      const [old, next] = [newApp(fast.url, { queue: "deploy" }), newApp(node.url, { queue: "deploy", ...PATIENT })];
      for (const app of [old, next]) app.task("sweep", { cron: "0 3 1 1 *" }, () => {});
      const report = next.task("report", { retries: 0, cron: "0 4 1 1 *", timezone: "Europe/Berlin" }, (argument, job) => [argument, job.failures]);
      startWork(t, old);
      const handles = await report.submitMany([{ n: 1 }, { n: 2 }]);
      for (const handle of handles) await until("a second snooze", async () => (await handle.get()).attempt >= 2);
      assert.ok(old.errors.some(({ message }) => message.includes('does not know the task "report"')));
      assert.equal((await handles[0].get()).lastError, "the last worker did not know the task report");

      startWork(t, next, { concurrency: 4 });
      await until("the new schedule", () => exists(client.schedules.describe("deploy.cron.report")));
      const declarations = () => fast.seen.filter(({ route }) => route === "task-schedules").length;
      const count = declarations();
      await until("the old worker's declarations", () => declarations() > count + 2);
      const schedules = (await client.schedules.list()).filter(({ name }) => name.startsWith("deploy."));
      assert.deepEqual(schedules.map(({ name, cron, timezone }) => [name, cron, timezone]), [["deploy.cron.report", "0 4 1 1 *", "Europe/Berlin"], ["deploy.cron.sweep", "0 3 1 1 *", "UTC"]]);

      await old.client.close();
      const { partition, offset, timestamp } = await client.schedules.run("deploy.cron.report");
      handles.push(report.handle(`deploy:${partition}:${offset}:${timestamp}`));
      assert.deepEqual(await Promise.all(handles.map((handle) => handle.result(WAIT))), [[{ n: 1 }, 0], [{ n: 2 }, 0], [{}, 0]]);
    });

    test("an old worker leaves a letter to the release that has added its hook", async (t) => {
      const [old, next, dead] = [newApp(node.url, { queue: "hooked" }), newApp(node.url, { queue: "hooked", ...PATIENT }), []];
      for (const app of [old, next]) app.task("other", { onDead() {} }, () => {});
      const fail = () => Promise.reject(new Error("no paper"));
      old.task("print", { retries: 0 }, fail);
      const print = next.task("print", { retries: 0, onDead: ({ id }) => dead.push(id) }, fail);
      const stopOld = startWork(t, old);
      const { id } = await print.submit();
      const letters = () => client.jobs("hooked.on-dead").list({ state: "all" });
      await until("a second snooze", async () => (await letters()).jobs[0]?.attempt >= 2);
      await stopOld();
      startWork(t, next);
      await until("the hook", () => dead.includes(id));
    });

    test("jobs from other clients run, or end with the reason", async (t) => {
      const app = newApp(node.url, { queue: "raw" });
      app.task("echo", (argument) => argument);
      startWork(t, app);
      const jobs = client.jobs("raw");
      const { ids } = JSON.parse(await (await fetch(`${node.url}/v1/queues/raw/jobs`, { method: "POST", headers: { "content-type": "application/json" }, body: '{"jobs":[{"headers":{"task":"echo"},"value":{"a":1}}]}' })).text());
      ids.push(await jobs.submit(null, { headers: { task: "echo" } }));
      ids.push(await jobs.submit(Uint8Array.of(255), { headers: { task: "echo" } }));
      ids.push(await jobs.submit({}));
      ids.push(await jobs.submit({}, { headers: { task: "toString", "schedule-name": "raw.cron.toString" } }));
      const endings = await Promise.all(ids.map((id) => jobs.get(id, WAIT)));
      assert.deepEqual(endings.map(({ task, state, result, lastError }) => [task, state, lastError ?? result]), [
        ["echo", "done", { a: 1 }],
        ["echo", "done", {}],
        ["echo", "dead", "task echo: the job's value is not JSON"],
        [undefined, "dead", "the job has no header task, so it names nothing to run"],
        ["toString", "done", null],
      ]);
      assert.deepEqual((await jobs.list({ task: "echo" })).jobs.map(({ id }) => id), ids.slice(0, 3).reverse());
    });

    test("onDead runs for a job whose last worker was killed", async (t) => {
      const program = `import { Client, Tasks } from "pilgrimage-client";
        const app = new Tasks(new Client("${node.url}"), { queue: "killed" });
        app.task("crash", { retries: 0, onDead: () => new Promise(() => {}) }, () => process.kill(process.pid, "SIGKILL"));
        await app.work({ lock: "1s" });`;
      await client.queue("killed").configure({ maxDeliveries: 2, backoff: 1 });
      const [app, dead] = [newApp(node.url, { queue: "killed", ...PATIENT }), []];
      const handle = await app.task("crash", { retries: 0, onDead: (job) => dead.push(job) }, assert.fail).submit({ n: 1 });
      let worker;
      t.after(() => worker.kill("SIGKILL"));
      // A loaded machine can let a lock expire before the handler has begun, so the job may die with fewer workers.
      await until("the job's death", async () => {
        if (!worker || worker.signalCode) worker = spawn(process.execPath, [...process.execArgv.filter((flag) => flag.includes("webcrypto")), "--input-type=module", "--eval", program], { stdio: "inherit" });
        return (await handle.get()).ended;
      });
      worker.kill("SIGKILL");
      startWork(t, app);
      await until("the hook", () => dead.length > 0);
      const { attempts, ...job } = dead[0];
      assert.deepEqual(job, { id: handle.id, task: "crash", key: undefined, arguments: { n: 1 }, error: (await handle.get()).lastError, stack: undefined });
      assert.ok(attempts >= 2);
      assert.match(dead[0].error, /lock/);
    });

    test("onDead gets only new letters of its own queue and task", async (t) => {
      const kill = async (queue, task, n) => {
        await client.jobs(queue).submit({ n }, { headers: { task } });
        await client.queue(queue).reject(await client.queue(queue).acquire({ wait: "1m", lock: "10m" }), "no");
        await until("the letter", async () => (await client.queue(queue).deadLetters()).some(({ value }) => value.n === n));
      };
      for (const queue of ["own", "foreign"]) await client.queue(queue).configure({ deadLetter: "shared.dead-letters" });
      await kill("own", "hooked", 1);
      const [app, dead] = [newApp(node.url, { queue: "own" }), []];
      app.task("hooked", { onDead: (job) => dead.push(job.arguments.n) }, () => {});
      app.task("plain", () => {});
      const stop = startWork(t, app);
      await until("the hooks' queue", () => exists(client.queue("own.on-dead").describe()));
      await stop();
      await kill("foreign", "hooked", 2);
      await kill("own", "plain", 3);
      await kill("own", "newer", 4);
      await kill("own", "hooked", 5);
      const close = startWork(t, app);
      await until("the hook", () => dead.length > 0);
      await close();

      const next = newApp(node.url, { queue: "own" });
      next.task("newer", { onDead: (job) => dead.push(job.arguments.n) }, () => {});
      startWork(t, next);
      await until("the newer hook", () => dead.includes(4));
      assert.deepEqual(dead, [5, 4]);
    });

    test("a worker raises max_deliveries of the queues that it works, and never lowers it", async (t) => {
      await client.queue("high").configure({ maxDeliveries: 50 });
      const app = newApp(node.url, { queue: "low", ...PATIENT, around: (job, run) => (wrapped.push(job.task), run()) });
      const wrapped = [];
      const [low, high] = ["low", "high", "idle"].map((queue) => app.task(queue, { queue, retries: 10 }, () => {}));
      startWork(t, app, { queues: ["low", "high"] });
      for (const task of [low, high]) await (await task.submit()).result(WAIT);
      assert.deepEqual(await Promise.all(["low", "high"].map(async (queue) => (await client.queue(queue).describe()).maxDeliveries)), [12, 50]);
      assert.deepEqual([wrapped, await exists(client.queue("idle").describe())], [["low", "high"], false]);
    });

    test("a worker that cannot keep a task's promises does not start", async (t) => {
      const refusal = async (queue, options, handle) => {
        const app = newApp((await proxy(t, node, handle)).url, { queue });
        app.task("mail", options, () => {});
        return (await app.work().then(assert.fail, (error) => error)).message;
      };
      assert.match(await refusal("cron", { cron: "61 * * * *" }), /mail/);
      await http(node, "PUT", "/v1/queues/drops", { dead_letter: "" });
      assert.match(await refusal("drops", { onDead() {} }), /task mail: onDead needs dead letters, but the queue drops has no dead_letter topic/);
      const forbidding = ({ method, route, response, forward }) => (method === "PUT" && route === "locked" ? refuse(response, 403, "forbidden") : forward());
      assert.match(await refusal("locked", { retries: 9 }, forbidding), /task mail: retries: 9 needs max_deliveries of at least 11 on the queue locked/);
      assert.match(await refusal("older", {}, ({ response }) => refuse(response, 404, "route_not_found")), /tasks need nodes of version 0.9.0/);
    });
  });

  describe("submits", () => {
    test("the deadline ends all attempts of a submit, whether a node hangs or refuses", async (t) => {
      const forbearing = { timeout: Infinity, retryFor: Infinity };
      for (const url of [await serve(t, forever), await serve(t, (_, __, response) => refuse(response, 503, "unavailable"))]) {
        const short = newApp(url, { deadline: 100 }, forbearing).task("a", () => {}).options({ key: "k" });
        const long = newApp(url, { deadline: Infinity }, forbearing).task("a", () => {}).options({ deadline: 100 });
        const calls = [short.submit(), short.submit(), short.options({ idempotencyKey: "k" }).submit(), short.submitMany([1]), long.submit()];
        await Promise.all(calls.map((call) => assert.rejects(call, UnavailableError)));
      }
    });

    test("the default deadline is that of all clients", async (t) => {
      const { deadline_ms } = JSON.parse(readFileSync("tasks.json", "utf8")).defaults;
      const advance = stopClock(t);
      const steps = [deadline_ms - 1000, 1000];
      const url = await serve(t, (_, __, response) => (advance(steps.shift()), refuse(response, 503, "unavailable")));
      await assert.rejects(newApp(url, {}, { fetch: (url, init) => fetch(url, { ...init, signal: null }) }).task("a", () => {}).submit(), UnavailableError);
      assert.deepEqual(steps, []);
    });

    test("a node that hangs leaves time for the next", async (t) => {
      const url = await serve(t, forever);
      stopClock(t);
      const submit = (urls) => newApp(urls, { deadline: 200 }, { retryFor: 0 }).task("a", () => {}).submit();
      await assert.rejects(submit([url, url]), /no response within 100 ms/);
      await assert.rejects(submit([url]), /no response within 200 ms/);
    });

    test("the submits of several tasks share a request, and a bulk sends full ones", async (t) => {
      const { url, seen } = await proxy(t, node);
      const app = newApp(url, { queue: "bulk", ...PATIENT }, { timeout: "2m", retryFor: "2m" });
      const tasks = ["a", "b"].map((name) => app.task(name, () => {}));
      // A retry has the key of its original.
      const takeSizes = () => [...new Map(seen.splice(0).map(({ headers, body }) => [headers["idempotency-key"], body.jobs.length])).values()];
      await Promise.all(range(100).map((n) => tasks[n % 2].submit({ n })));
      assert.deepEqual(takeSizes(), [100]);

      const handles = await tasks[0].submitMany(range(10_001));
      assert.deepEqual(takeSizes(), [10_000, 1]);
      for (const index of [0, 9999, 10_000]) assert.equal((await handles[index].get({ input: true })).input, index);
      assert.deepEqual(await tasks[0].submitMany([]), []);
    });
  });

  // It comes last, because the SDK stays registered.
  describe("OpenTelemetry", () => {
    test("a task runs in a span with its name, below that of its caller", async (t) => {
      const require = createRequire(`${process.env.OPENTELEMETRY}/`);
      const { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } = require("@opentelemetry/sdk-trace-node");
      const exporter = new InMemorySpanExporter();
      new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
      const app = newApp(node.url, { queue: "traced", ...PATIENT });
      const task = app.task("mail", { backoff: 1 }, (_, { attempt }) => attempt === 3 || Promise.reject(attempt === 1 ? new Snooze() : new Error("no")));
      startWork(t, app);
      const [{ spanId }, [handle]] = await require("@opentelemetry/api").trace.getTracer("test").startActiveSpan("request", async (span) => [span.spanContext(), await task.submitMany([{}])]);
      await handle.result(WAIT);
      const spans = exporter.getFinishedSpans().map(({ name, parentSpanContext, status, events }) => [name, parentSpanContext.spanId, status.code, events.length]);
      assert.deepEqual(spans, [["mail", spanId, 0, 0], ["mail", spanId, 2, 1], ["mail", spanId, 0, 0]]);
    });
  });
});

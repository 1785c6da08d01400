import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { before, describe, test } from "node:test";
import { Client, Reject, Retry, Snooze } from "pilgrimage-client";
import { ended, forever, startWorker, untilStopped, withoutLevel } from "./job_support.mjs";
import { proxy, refuse } from "./proxy.mjs";
import { collect, intercepting, range, start, stopClock, stopNodesAfterwards, until } from "./support.mjs";

let node, client;
const work = (...parameters) => startWorker(node, ...parameters);
const fail = (message) => Promise.reject(new Error(message));

function withNode() {
  before(async () => (client = new Client((node = await start(["--partitions", "1"])).url)));
  stopNodesAfterwards();
}

/** Creates a queue whose locks do not expire, with a job for each value. */
async function filled(name, values, settings) {
  await client.queue(name).configure({ maxDeliveries: 1, lock: "1h", ...settings });
  const jobs = client.jobs(name);
  const ids = await Promise.all(values.map((value) => jobs.submit(value)));
  return { jobs, ids, endings: () => Promise.all(ids.map((id) => ended(jobs, id))) };
}

describe("stopped and failed jobs", { concurrency: 8 }, () => {
  withNode();

  test("the node ends a job whose handler is in a busy loop, and that worker takes no other", async (t) => {
    const { jobs, ids } = await filled("busy", ["loops", "next"]);
    // By its own clock, the worker is slow only in the handler.
    const program = `import { existsSync } from "node:fs"; import { Client } from "pilgrimage-client";
      const stop = new AbortController();
      performance.now = () => (stop.signal.aborted ? 60_000 : 0);
      await new Client("${node.url}", { onError: ({ name }) => console.log(name) }).jobs("busy").work(() => {
        while (!existsSync("unblock")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
        stop.abort();
      }, { timeout: 100, signal: stop.signal, around: (job, run) => run().finally(() => console.log(job.stopReason)) });`;
    const child = spawn(process.execPath, ["--experimental-global-webcrypto", "--input-type=module", "--eval", program], { stdio: ["ignore", "pipe", "inherit"] });
    t.after(() => child.kill("SIGKILL"));
    const output = collect(child.stdout);
    assert.match((await ended(jobs, ids[0])).lastError, /exceeded its timeout/);
    assert.equal((await jobs.get(ids[1])).state, "not_reached");
    writeFileSync("unblock", "");
    assert.deepEqual([(await output).join(""), (await jobs.get(ids[0])).state], ["TimeoutError\ntimeout\n", "dead"]);
  });

  for (const [reason, options, cause] of [
    ["timeout", { timeout: 50 }, () => {}],
    ["shutdown", { grace: 0 }, (_job, worker) => worker.close()],
    ["lock_lost", {}, (job) => client.queue("lock_lost").release(job, { delay: "1h" })],
  ]) {
    test(`a handler knows why it was stopped: ${reason}`, async (t) => {
      await filled(reason, [1], { maxDeliveries: 5, backoff: "1m" });
      const seen = [];
      const worker = work(t, reason, (job) => {
        seen.push(job.stopReason);
        job.signal.onabort = () => seen.push(job.stopReason);
        void cause(job, worker);
        return untilStopped(job);
      }, options);
      await until("the stop", () => seen.length >= 2);
      assert.deepEqual(seen, [undefined, reason]);
    });
  }

  test("a handler knows its last attempt, whatever it has snoozed", async (t) => {
    const { endings } = await filled("last", [1], { maxDeliveries: 2 });
    const seen = [];
    work(t, "last", ({ isLastAttempt }) => Promise.reject(seen.push(isLastAttempt) === 1 ? new Snooze() : new Retry(0)), { timeout: "30d" });
    assert.deepEqual([(await endings())[0].state, seen], ["dead", [false, false, true]]);
  });

  test("a worker asks for last attempts and sends stack traces although no response names the cluster's level", async (t) => {
    const { endings } = await filled("unnamed", [1]);
    let sent = "";
    work(t, "unnamed", (job) => fail(`${job.isLastAttempt}`), {}, { fetch: (url, init) => ((sent += init.body), withoutLevel(url, init)) });
    assert.equal((await endings())[0].lastError, "Error: true");
    assert.match(sent, /"last_attempts".*"stack"/);
  });

  test("a failed job has its stack trace with the causes, and any thrown value gets its verdict", async (t) => {
    const inner = new RangeError("inner");
    const outer = (inner.cause = new Error("outer", { cause: inner }));
    const [several, rejected] = [new AggregateError(["a", "b"]), new Reject("no")];
    const broken = Object.defineProperty(new Error("broken"), "cause", { get: assert.fail });
    const thrown = [outer, several, rejected, "text", null, new Reject(), new Retry(), broken];
    const { jobs, ids, endings } = await filled("stacks", range(thrown.length));
    work(t, "stacks", ({ value }) => Promise.reject(thrown[value]));
    assert.deepEqual((await endings()).map(({ state }) => state), thrown.map(() => "dead"));
    const found = await Promise.all(ids.map((id) => jobs.get(id)));
    const stacks = [`${outer.stack}\nCaused by: ${inner.stack}`, `${several.stack}\nCaused by: a\nCaused by: b`, rejected.stack];
    assert.deepEqual(found.map(({ stack }) => stack), [...stacks, undefined, undefined, thrown[5].stack, thrown[6].stack, undefined]);
    assert.doesNotMatch(JSON.stringify(found), /"stack"/);
  });

  test("a failure without a reason has its cause, its name or its message as the job's error", async (t) => {
    const cause = new RangeError("down");
    const cases = [
      [new Retry(0, { cause }), "RangeError: down"],
      [new Retry(0, { cause, reason: "busy" }), "busy"],
      [new Retry(), "Retry"],
      [new AggregateError([new Retry(), new Reject("", { cause })]), "RangeError: down"],
      [new Reject(), "Reject"],
      [{ message: "plain" }, "plain"],
      [Object.assign(Object.create(null), { message: "bare" }), "bare"],
      [{ message: "hidden", toString: () => "own text" }, "own text"],
    ];
    const { jobs, ids, endings } = await filled("reasons", range(cases.length));
    work(t, "reasons", ({ value }) => Promise.reject(cases[value][0]));
    assert.deepEqual((await endings()).map(({ lastError }) => lastError), cases.map(([, error]) => error));
    assert.equal((await jobs.get(ids[0])).stack, `${cases[0][0].stack}\nCaused by: ${cause.stack}`);
  });

  test("many long stack traces keep their two ends, and fit into requests", async (t) => {
    const { jobs, ids, endings } = await filled("long", range(60));
    work(t, "long", () => Promise.reject(new Error("\u0001\u0001\u0001é".repeat(5000), { cause: "the end" })), { concurrency: 60 });
    assert.deepEqual((await endings()).map(({ state }) => state), Array(60).fill("dead"));
    assert.match((await jobs.get(ids[59])).stack, /^Error: .*\n…\n.*the end$/s);
  });

  const UNRUN = "around has ended without calling run";
  const TWICE = "around may call run only once, and only before it has ended";
  // The hook, whether the handler fails, how often it runs, the job's result or error, and the reported errors.
  Object.entries({
    "returns another value": [(run) => run().then((value) => assert.equal(value, "result")), false, 1, "result", []],
    "passes the error on": [(run) => run(), true, 1, "Error: handler", ["handler"]],
    "swallows the error": [(run) => run().catch(() => "fine"), true, 1, "Error: handler", ["handler"]],
    "does not await run": [(run) => void run(), true, 1, "Error: handler", ["handler"]],
    "never calls run": [() => {}, false, 0, `Error: ${UNRUN}`, [UNRUN]],
    "calls run after its end": [(run) => void setImmediate(run), false, 0, `Error: ${UNRUN}`, [UNRUN]],
    "calls run twice": [(run) => run().then(run), false, 1, `Error: ${TWICE}`, [TWICE]],
    "fails first": [() => fail("hook"), false, 0, "Error: hook", ["hook"]],
    "fails after a success": [(run) => run().then(() => fail("hook")), false, 1, "Error: hook", ["hook"]],
    "fails after a failure": [(run) => run().catch(() => fail("hook")), true, 1, "Error: handler", ["handler", "hook"]],
    "chooses the verdict": [(run) => run().catch(() => Promise.reject(new Reject("hopeless"))), true, 1, "hopeless", ["handler"]],
  }).forEach(([name, [hook, fails, ...expected]], index) => {
    test(`a job succeeds only if its handler and its hook do: the hook ${name}`, async (t) => {
      const { endings } = await filled(`hook-${index}`, [1]);
      let runs = 0;
      const { errors } = work(t, `hook-${index}`, () => (runs++, fails ? fail("handler") : "result"), { around: (_job, run) => hook(run) });
      const [{ result, lastError }] = await endings();
      assert.deepEqual([runs, result ?? lastError, errors.map(({ message }) => message)], expected);
    });
  });

  test("a hook that hangs holds up no shutdown, and a stopped job's handler is not begun", async (t) => {
    const hooks = [forever, (_job, run) => run().then(forever), (job, run) => untilStopped(job).then(run)];
    const { jobs } = await filled("hanging", range(3));
    const [entered, begun] = [[], []];
    const around = (job, run) => (entered.push(job), hooks[job.value](job, run));
    const { close } = work(t, "hanging", ({ value }) => begun.push(value), { around, concurrency: 3, grace: 0 });
    await until("three hooks", () => entered.length === 3);
    await close();
    assert.deepEqual([begun, (await jobs.list()).map(({ state }) => state)], [[1], Array(3).fill("retrying")]);
    await assert.rejects(jobs.work(forever, { around: "hook" }), /around must be a function/);
  });
});

describe("outages that outlast retryFor", { concurrency: 8 }, () => {
  withNode();

  /** A worker whose node is unavailable from the start of the handler until `end` is called. */
  async function cutOff(t, name, kind, handler, options) {
    let [isDown, hasEnded] = [false, false];
    const { url, seen } = await proxy(t, node, ({ response, forward }) => (isDown && !hasEnded ? refuse(response, 503, "not_ready") : forward()));
    const stop = new AbortController();
    const own = new Client(url, { retryFor: 0, onError() {} });
    const working = own[kind](name).work((job) => ((isDown = true), handler(job)), { signal: stop.signal, ...options });
    const close = () => (stop.abort(), working);
    t.after(close);
    await until("the handler", () => isDown);
    seen.length = 0;
    return { seen, close, end: () => (hasEnded = true) };
  }

  Object.entries({
    "a result": ["jobs", () => "paid", ({ route }) => route === "result", ["done", "paid"]],
    progress: ["jobs", (job) => job.progress("x".repeat(1 << 20)).then(() => "paid"), ({ route }) => route === "progress", ["done", "paid"]],
    "a job's verdict": ["jobs", () => Promise.reject(new Reject("no")), ({ body }) => body.reject, ["dead", "no"]],
    "a message's verdict": ["queue", () => Promise.reject(new Reject("no")), ({ body }) => body.reject, ["dead", "no"]],
  }).forEach(([name, [kind, handler, carriesIt, expected]], index) => {
    test(`${name} is kept while the lock lasts`, async (t) => {
      const { endings } = await filled(`kept-${index}`, [1]);
      const { seen, end } = await cutOff(t, `kept-${index}`, kind, handler);
      await until("a second attempt", () => seen.filter(carriesIt).length >= 2).finally(end);
      const [{ state, result, lastError }] = await endings();
      assert.deepEqual([state, result ?? lastError], expected);
    });

    test(`${name} holds up no shutdown`, async (t) => {
      await filled(`left-${index}`, [1]);
      const { seen, close } = await cutOff(t, `left-${index}`, kind, handler, kind === "jobs" && { grace: Infinity });
      await until("an attempt", () => seen.some(carriesIt));
      await close();
    });
  });

  test("large results take turns, also after a refusal, while locks are renewed and small results pass", async (t) => {
    const { jobs, ids, endings } = await filled("burst", range(8));
    let [returned, sending, most, refusals, isOpen] = [0, 0, 0, 0, false];
    const { url, seen } = await proxy(t, node, async ({ route, response, forward }) => {
      if (route !== "result") return forward();
      most = Math.max(most, ++sending);
      await until("the test", () => isOpen);
      sending--;
      return refusals++ < 8 ? refuse(response, 429, "overloaded") : forward();
    });
    startWorker({ url }, t, "burst", ({ value }) => (value === "small" ? value : (returned++, "x".repeat(3 << 20))), { concurrency: 9 });
    await until("all results", () => returned === ids.length && sending >= 3);
    seen.length = 0;
    await until("a renewal of each lock", () => new Set(seen.flatMap(({ body }) => body?.renew ?? []).map(({ token }) => token)).size === ids.length);
    const small = await ended(jobs, await jobs.submit("small")).finally(() => (isOpen = true));
    assert.deepEqual([small.state, (await endings()).map(({ state }) => state), most], ["done", Array(8).fill("done"), 3]);
  });

  test("a result that is always refused gives up its place once its job is cancelled", async (t) => {
    const { jobs, ids } = await filled("hopeless", [1]);
    const { url, seen } = await proxy(t, node, ({ route, response, forward }) => (route === "result" ? refuse(response, 429, "overloaded") : forward()));
    startWorker({ url }, t, "hopeless", () => "x".repeat(40_000), {}, { retryFor: 0 });
    await until("a second attempt", () => seen.filter(({ route }) => route === "result").length >= 2);
    await jobs.cancel(ids[0]);
    await until("its verdict", () => seen.some(({ body }) => (body?.acknowledge ?? body)?.release));
  });
});

// These run one at a time, because all workers share the clock, and add to each other's deadlines.
describe("deadlines and shutdowns", () => {
  withNode();

  test("the deadline moves while output is being stored, and not while the handler runs", async (t) => {
    const { endings } = await filled("storing", [1]);
    const timeouts = [];
    const fetch = intercepting(async ({ path, body }, forward) => {
      if (body?.renew) timeouts.push(body.renew[0].timeout);
      if (path.endsWith("result")) await until("a moved deadline", () => timeouts.at(-1));
      return forward();
    });
    work(t, "storing", () => ((timeouts.length = 0), until("a renewal", () => timeouts.length > 0).then(() => "x".repeat(40_000))), { timeout: "1h" }, { fetch });
    assert.deepEqual([(await endings())[0].state, timeouts[0], timeouts.at(-1)], ["done", undefined, "3605000ms"]);
  });

  test("the deadline lets the handlers of all workers resume together and block in turn", async (t) => {
    const { endings } = await filled("turns", range(3));
    const advance = stopClock(t);
    let [begun, timeout, resume] = [0];
    const shared = new Promise((resolve) => (resume = resolve));
    const fetch = intercepting(({ body }, forward) => ((timeout ??= body?.timeout), forward()));
    const handler = async () => {
      if (++begun === 3) resume();
      await shared;
      advance(500_000);
    };
    work(t, "neighbour", forever, { concurrency: 2, timeout: "1s" });
    work(t, "turns", handler, { concurrency: 3, timeout: "10m" }, { fetch });
    assert.deepEqual([(await endings()).map(({ state }) => state), timeout], [Array(3).fill("done"), "1807000ms"]);
  });

  test("a worker that shuts down does not take its snoozed job back", async (t) => {
    const { jobs, ids } = await filled("leaving", [1]);
    stopClock(t);
    let hasBegun = false;
    const fetch = intercepting(({ path }, forward) => {
      if (hasBegun && path.endsWith("acquire")) void worker.close();
      return forward();
    });
    const worker = work(t, "leaving", (job) => ((hasBegun = true), untilStopped(job)), { concurrency: 2, grace: 0 }, { fetch });
    await until("the snooze", async () => (await jobs.get(ids[0])).state === "retrying");
    await worker.close();
    assert.equal((await jobs.get(ids[0])).attempt, 1);
  });

  for (const outcome of [new Snooze(), new Retry(0)]) {
    test(`a worker of messages that shuts down does not take a message back after a ${outcome.name}`, async (t) => {
      const { jobs, ids } = await filled(`returning-${outcome.name}`, [1], { maxDeliveries: 2 });
      stopClock(t);
      const stop = new AbortController();
      const fetch = intercepting(({ path, body }, forward) => (path.endsWith("acquire") && parseInt(body.wait) > 0 && stop.abort(), forward()));
      const handler = async () => {
        await until("the shutdown", () => stop.signal.aborted);
        throw outcome;
      };
      await new Client(node.url, { fetch }).queue(`returning-${outcome.name}`).work(handler, { concurrency: 2, lock: "1h", signal: stop.signal });
      const { state, attempt } = await jobs.get(ids[0]);
      assert.deepEqual([state, attempt], ["retrying", 1]);
    });
  }

  test("an acquire that hangs delays the snoozes of a shutdown only briefly", async (t) => {
    const [{ jobs, ids }, mayGo] = [await filled("overdue", [1]), Promise.withResolvers()];
    let hasBegun = false;
    const fetch = intercepting(({ path }, forward) => (hasBegun && path.endsWith("acquire") ? (void worker.close(), mayGo.promise.then(forward)) : forward()));
    const worker = work(t, "overdue", (job) => ((hasBegun = true), untilStopped(job)), { concurrency: 2, grace: 0 }, { fetch, timeout: "1h" });
    await until("the snooze", async () => (await jobs.get(ids[0])).state === "retrying").finally(mayGo.resolve);
  });

  test("each job behind a handler that blocks gets its whole timeout, and one that was lost meanwhile is not begun", async (t) => {
    const { jobs, ids, endings } = await filled("behind", range(4));
    const advance = stopClock(t);
    const [begun, moves] = [[], []];
    const fetch = intercepting(async ({ body }, forward) => {
      moves.push(...(body?.renew ?? []).filter(({ timeout }) => timeout).map(({ token }) => token));
      if (body?.renew) await jobs.cancel(ids[2]);
      return forward();
    });
    const handler = ({ value, token }) => {
      begun.push([value, moves.splice(0).includes(token)]);
      advance(10_000);
    };
    work(t, "behind", handler, { concurrency: 4, timeout: "1h" }, { fetch });
    assert.deepEqual((await endings()).map(({ state }) => state), ["done", "done", "cancelled", "done"]);
    assert.deepEqual(begun, [[0, false], [1, true], [3, true]]);
  });
});

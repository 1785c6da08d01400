// What needs no node.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { runInNewContext } from "node:vm";
import { Retry, Snooze, Tasks } from "pilgrimage-client";
import { awaitsHook, deliveriesFor, taskRules, verdictOnFailure, verdictOnUnknown } from "./node_modules/pilgrimage-client/dist/task_rules.js";
import { offlineApp, schemaLibrary, WAIT } from "./task_support.mjs";

const [{ z }, v, { type }] = await Promise.all(["zod", "valibot", "arktype"].map(schemaLibrary));
const cases = JSON.parse(readFileSync("tasks.json", "utf8"));
const camel = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
const inCamel = (options) => Object.fromEntries(Object.entries(options).map(([name, value]) => [camel(name), value]));
const summary = (verdict) => [verdict.name.toLowerCase(), verdict.delay];
const run = (file, flags) => promisify(execFile)(file, flags, { timeout: 300_000 }).catch((error) => assert.fail(error.message + error.stdout));

describe("the rules that all clients share", () => {
  test("defaults", () => {
    const { retries, backoff, maxBackoff, jitter } = taskRules("a", {}, "q");
    assert.deepEqual(cases.defaults, { ...cases.defaults, retries, backoff_ms: backoff, max_backoff_ms: maxBackoff, jitter });
  });

  test("names and options are checked at the declaration", () => {
    const app = offlineApp();
    for (const name of cases.names.valid) assert.equal(app.task(name, () => {}).name, name);
    for (const name of cases.names.invalid) assert.throws(() => app.task(name, () => {}), /a task's name must/);
    for (const { options, names } of cases.invalid_options) assert.throws(() => app.task("bad", inCamel(options), () => {}), new RegExp(`task bad: ${camel(names)} `));
  });

  test("failures, unknown tasks and deliveries", () => {
    for (const { options, failures, random, retry_delay_ms, verdict, delay_ms } of cases.failures) {
      const actual = verdictOnFailure(taskRules("a", inCamel(options), "q"), failures, new Retry(retry_delay_ms, { reason: "why" }), random);
      assert.deepEqual([...summary(actual), actual.reason ?? actual.message], [verdict, delay_ms, "why"]);
    }
    for (const { attempt, failures, verdict, delay_ms } of cases.unknown) assert.deepEqual(summary(verdictOnUnknown("a", attempt, failures)), [verdict, delay_ms]);
    for (const { headers, attempt, waits } of cases.letters_without_hook) assert.equal(awaitsHook(headers, attempt), waits);
    for (const { retries, current, raised_to } of cases.max_deliveries) {
      assert.equal(Math.max(current, ...retries.map((retries) => deliveriesFor({ retries }))), raised_to ?? current);
    }
  });
});

describe("declarations", () => {
  test("a mistake gets an error that names it", async () => {
    const app = offlineApp();
    const task = app.task("a", () => {});
    assert.throws(() => app.task("a", () => {}), /task a: the app already has/);
    assert.throws(() => app.task("b", { attempts: 3 }, () => {}), /task b: unknown option attempts/);
    assert.throws(() => app.task("b", {}), /task b: the handler must be a function/);
    assert.throws(() => app.task("b", function* () {}), /not a generator/);
    assert.throws(() => app.task("b", { input: {} }, () => {}), /input must be a Standard Schema/);
    assert.throws(() => app.task("b", { cron: "@daily", input: z.object({ day: z.string() }) }, () => {}), /cron submits no argument, but the argument day/);
    assert.throws(() => task.options({ attempts: 1 }), /unknown option attempts/);
    assert.throws(() => task.options({ priority: 1 }), /priority must be one of critical, high, normal, low, not a value of the type number/);
    assert.throws(() => app.task("b", { priority: "urgent" }, () => {}), /task b: priority must be one of .*, not "urgent"/);
    assert.throws(() => app.task("b", { expires: 0 }, () => {}), /task b: expires must be greater than 0/);
    for (const [name, value] of Object.entries({ key: "k", topic: "t", priority: "low", unique: "u", maxDelay: 1, idempotencyKey: "i" })) {
      assert.throws(() => task.options({ [name]: value }).call(), new RegExp(`task a: a call cannot have ${name};`));
    }
    assert.throws(() => task.call({ at: new Date() }), /the argument at is an instance of Date/);
    assert.throws(() => task.call({}, { delay: "1m" }), /call takes one argument/);
    assert.throws(() => task.options({ headers: { raw: new Uint8Array(1) } }).call(), /the header raw must be a string/);
    assert.throws(() => task.options({ headers: { task: "b" } }), /the header task is reserved/);
    assert.throws(() => task.handle("17"), { name: "NotFoundError", message: /"17" is not a job's id/ });
    assert.throws(() => new Tasks("localhost"), /needs a Client/);
    assert.throws(() => offlineApp({ deadline: 0 }), /deadline must be greater than 0/);
    await assert.rejects(task.submit({}, { delay: "1m" }), /submit takes one argument/);
    await assert.rejects(task.submitMany("text"), /takes an array/);
    await assert.rejects(app.work({ queues: ["other"] }), /the app has no queue other; its queues are default/);
    await assert.rejects(app.work({ processes: 2 }), /pilgrimage-client work/);
  });

  test("an imported app makes no request, and keeps no process alive", async () => {
    const program = `import { Client, Tasks } from "pilgrimage-client";
      const app = new Tasks(new Client("localhost", { fetch: () => process.exit(1) }));
      app.task("sweep", { cron: "@daily", timeout: "1h", onDead() {} }, () => {}).options({ delay: "1h" });`;
    await run(process.execPath, [...process.execArgv.filter((flag) => flag.includes("webcrypto")), "--input-type=module", "--eval", program]);
  });

  test("tsc infers arguments and results, and catches wrong ones", async () => {
    mkdirSync("typed", { recursive: true });
    symlinkSync(`${process.env.SCHEMAS}/node_modules`, "typed/node_modules");
    writeFileSync("typed/app.ts", `import { Client, type DeadJob, type RunningJob, type Spawn, type Task, Tasks } from "pilgrimage-client";
      import { type } from "arktype";
      import * as v from "valibot";
      import { z } from "zod";
      type Same<A, B> = [A, B] extends [B, A] ? (0 extends 1 & A ? false : true) : false;
      type ResultOf<T extends { handle(id: string): { result(): unknown } }> = Awaited<ReturnType<ReturnType<T["handle"]>["result"]>>;
      type Json = string | number | boolean | null | Json[] | { [name: string]: Json };
      interface Order { id: string; note?: string; lines: Array<[string, number]>; extra?: Json }
      const app = new Tasks(new Client("localhost"));
      const order = { id: "1", lines: [] };

      export const invoice = app.task("invoice", { retries: 1, onDead: (dead) => dead.error.length }, async ({ id }: Order, job) => ({ id, at: new Date(), attempt: job.attempt, gaps: [undefined] }));
      export const result: Same<ResultOf<typeof invoice>, { id: string; at: string; attempt: number; gaps: null[] }> = true;
      invoice.options({ key: "k" }).submit({ id: "1", lines: [["tea", 2]], extra: { a: [1] } });
      invoice.submitMany([order]);
      // @ts-expect-error
      invoice.submit({ ...order, id: 1 });
      // @ts-expect-error
      invoice.options({ delay: "1h" }).submit();
      // @ts-expect-error
      invoice.submitMany([{ id: "1", lines: [["tea", "2"]] }]);

      export const sweep = app.task("sweep", { cron: "@daily" }, () => {});
      export const nothing: Same<ResultOf<typeof sweep>, null> = true;
      sweep.submit();
      // @ts-expect-error
      sweep.submit({ days: 1 });
      app.task("prune", { cron: "@daily" }, ({ days = 7 }: { days?: number }, job) => days + job.attempt).submit();
      const purge = app.task("purge", (days: number = 30) => days);
      purge.submit(7);
      // @ts-expect-error: the handler would get {}, and not its default.
      purge.submit(undefined);
      // @ts-expect-error
      app.task("maybe", { retries: 1 }, (order: Order | undefined) => order?.id).submitMany([undefined]);
      app.task("optional", (options?: { days?: number }) => options?.days).submit(undefined);
      app.task("bare", (_, job) => job.id).submit();
      app.task("hook", { onDead: (dead: DeadJob<Order>) => dead.arguments.id }, (order: Order) => order.id).submit(order);
      // @ts-expect-error: a schedule has no order to give.
      app.task("nightly", { cron: "@daily" }, (order: Order) => order.id);
      // @ts-expect-error: the handler would get text.
      app.task("remind", ({ at }: { at: Date }) => at.getTime()).submit({ at: new Date() });

      const page = app.task("page", { priority: "low", expires: "1h" }, ({ n }: { n: number }) => ({ at: new Date(n) }));
      page.options({ unique: ({ n }) => n.toFixed(), maxDelay: "1m", priority: "high" }).submitMany([{ n: 1 }]);
      export const anyTask: Task<{ n: number }> = page;
      // @ts-expect-error
      page.options({ priority: "urgent" });
      // @ts-expect-error
      page.call({ n: "1" });
      const merge = app.task("merge", async (_, job) => {
        for await (const { result, input } of job.children(page)) return result ? result.at.length + input.n : 0;
        return 0;
      });
      export const split = app.task("split", async (count: number, job) => (count === 0 ? "empty" : job.spawn([page.call({ n: 1 }), sweep.call()], { then: merge.call() })));
      export const merged: Same<ResultOf<typeof split>, number | "empty"> = true;
      export const rounds: Task<number, string> = app.task("rounds", (left: number, job): Promise<Spawn<string>> | string => (left ? job.spawn([], { then: rounds.call(left - 1) }) : "end"));
      // @ts-expect-error: a child must name its task.
      app.task("plain", (_, job) => job.spawn([{ n: 1 }], { then: merge.call() }));
      const jobs = app.client.jobs("plain");
      jobs.work((job) => job.spawn([1, jobs.call(2, { expires: "1m" })], { then: "sum" }));
      jobs.work((job: RunningJob<string>) => job.value);
      jobs.submitMany([1], { unique: (n) => n.toFixed() });
      // @ts-expect-error: one name would merge them all.
      jobs.submitMany([1], { unique: "all" });

      const input = z.object({ id: z.string(), at: z.coerce.date<Date>() });
      export const zod = app.task("zod", { input, onDead: (dead) => dead.arguments.at.trim() }, ({ at }, job) => at.getTime() + job.attempt);
      export const number: Same<ResultOf<typeof zod>, number> = true;
      zod.submit({ id: "1", at: new Date() });
      // @ts-expect-error
      zod.submit({ id: 1, at: new Date() });
      // @ts-expect-error: the handler does not fit the schema.
      app.task("other", { input }, ({ id }: { id: number }) => id);
      const valibot = app.task("valibot", { input: v.object({ n: v.pipe(v.string(), v.transform(Number)) }) }, ({ n }) => n.toFixed());
      valibot.submit({ n: "1" });
      // @ts-expect-error
      valibot.submit({ n: 1 });
      // @ts-expect-error
      app.task("arktype", { input: type({ n: "number" }) }, ({ n }) => n.toFixed()).submit({ n: "1" });
      app.task("ark", { input: type({ n: "number" }) }, ({ n }) => n.toFixed()).submit({ n: 1 });`);
    await run(`${process.env.LINTERS}/node_modules/.bin/tsc`, ["--strict", "--declaration", "--skipLibCheck", "--target", "es2022", "--module", "nodenext", "typed/app.ts"]);
  });
});

describe("arguments", () => {
  const echo = (input) => {
    const [app, arrived] = [offlineApp(), []];
    const [task, jobs] = [app.task("echo", { input }, (argument) => void arrived.push(argument)), app.testing()];
    return { task, jobs, send: async (argument) => (await task.submit(argument), await jobs.drain(), arrived.pop()) };
  };
  class Money {
    cents = 5;
  }

  test("one that would not arrive as it is sent is refused", async () => {
    const { task, jobs, send } = echo();
    const refused = [[new Date(), "an instance of Date"], [new Map(), "an instance of Map"], [5n, "a bigint"], [new Money(), "an instance of Money"], [NaN, "NaN"], [undefined, "undefined"], [() => {}, "a function"], [Buffer.from("a"), "an instance of Buffer"]];
    for (const [value, what] of refused) await assert.rejects(task.submit({ order: { lines: [1, value] } }), new RegExp(`^TypeError: task echo: the argument order.lines\\[1] is ${what}, `));
    const circle = {};
    circle.self = circle;
    await assert.rejects(task.submit(circle), /the argument self is circular/);
    await assert.rejects(task.submit(null), /null would arrive as {}/);
    await assert.rejects(task.submitMany([{}, { at: new Date() }]), { message: /^item 1: task echo: the argument at is/, handles: [] });
    assert.deepEqual(jobs.list(), []);
    assert.deepEqual(await send({ query: Object.create(null), foreign: runInNewContext("({ list: [1] })"), gone: undefined }), { query: {}, foreign: { list: [1] } });
  });

  test("a schema may turn JSON back", async () => {
    const at = new Date(0);
    const dates = [z.object({ at: z.coerce.date() }), v.object({ at: v.pipe(v.string(), v.transform((text) => new Date(text))) }), type({ at: "string.date.parse" })];
    for (const input of dates) {
      assert.deepEqual(await echo(input).send({ at }), { at });
      await assert.rejects(echo(input).send({}), /^TypeError: task echo: the argument at does not fit: /);
    }
    assert.deepEqual(await echo(z.object({ n: z.coerce.bigint() })).send({ n: 5n }), { n: 5n });
    assert.deepEqual(await echo(z.object({}).transform(() => new Money())).send(new Money()), new Money());
    await assert.rejects(echo(z.object({ at: z.date() })).send({ at }), /the schema gets JSON, in which the argument at is not an instance of Date/);
    await assert.rejects(echo(z.object({ at: z.any() })).send({ at }), /the argument at is an instance of Date, which JSON would not keep/);
    await assert.rejects(echo(z.any()).send({ tags: new Set() }), /the argument tags is an instance of Set, which cannot be written as JSON/);
  });

  test("a schema may be asynchronous", async () => {
    const { send } = echo(z.object({ n: z.number().refine(async (n) => n > 0, "too small") }));
    assert.deepEqual(await send({ n: 1 }), { n: 1 });
    await assert.rejects(send({ n: 0 }), /the argument n does not fit: too small/);
  });
});

describe("app.testing()", () => {
  test("it collects jobs until it is closed", async () => {
    const app = offlineApp();
    const [a, b] = ["a", "b"].map((name) => app.task(name, async (_, job) => (await job.progress(1), job.progress(2))));
    const jobs = app.testing();
    const handle = await a.options({ delay: "1d", key: "k" }).submit({ n: 1 });
    await b.submit();
    assert.deepEqual(jobs.list().map(({ task, state, key, input }) => [task, state, key, input]), [["a", "delayed", "k", { n: 1 }], ["b", "not_reached", undefined, {}]]);
    await assert.rejects(app.work(), /close the test/);
    await handle.result(WAIT);
    assert.deepEqual([jobs.progress(handle.id), jobs.list({ task: "b" }).map(({ state }) => state)], [[1, 2], ["not_reached"]]);
    jobs.close();
    await assert.rejects(a.submit(), /the app has made a request/);
    assert.equal((await handle.get()).state, "done");
  });

  test("time passes only in advance, and maxDelay bounds when a job is due", async () => {
    const app = offlineApp();
    const task = app.task("notify", { expires: "1m" }, () => {}).options({ unique: "doc", delay: "10m", maxDelay: "12m" });
    const jobs = app.testing();
    const handle = await task.submit();
    jobs.advance("9m");
    await task.submit();
    jobs.advance("3m59s");
    assert.deepEqual(jobs.list().map(({ state }) => state), ["replaced", "delayed"]);
    jobs.advance("1s");
    assert.equal((await handle.get()).state, "expired");
  });

  test("drain fails for jobs that never end, and for a hook that throws", async () => {
    const app = offlineApp();
    const forks = app.task("forks", () => forks.submitMany([{}, {}]));
    const loops = app.task("loops", (_, job) => job.spawn([], { then: loops.call() }));
    const expected = [
      [loops, /over 100 times, and the task loops still waits/],
      [app.task("snoozes", () => Promise.reject(new Snooze("1h"))), /over 100 times, and the task snoozes still waits/],
      [forks, /over 100 times, and the task forks still waits/],
      [app.task("dies", { backoff: "1h", onDead: () => Promise.reject(new Error("bad hook")) }, () => Promise.reject(new Error("no"))), /bad hook/],
    ];
    for (const [task, error] of expected) {
      const jobs = app.testing();
      await task.submit();
      await assert.rejects(jobs.drain({ limit: 100 }), error);
    }
  });
});

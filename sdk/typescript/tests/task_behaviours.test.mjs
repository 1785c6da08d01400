// One suite for `app.testing()` and for a real node, so that a test that passes without a node tells the truth.

import assert from "node:assert/strict";
import { NotFoundError, Reject, Retry, Snooze, TaskPendingError } from "pilgrimage-client";
import { untilStopped } from "./job_support.mjs";
import { range, until } from "./support.mjs";
import { failureOf, schemaLibrary, WAIT, withAndWithoutNode } from "./task_support.mjs";

const { z } = await schemaLibrary("zod");

function behaviours(behaviour) {
  behaviour("a task gets its argument and its job, and the caller its result", async (app, run) => {
    const echo = app.task("echo", (argument) => argument);
    const facts = app.task("facts", async (_, job) => {
      await job.progress({ at: new Date(0) });
      return { task: job.task, key: job.key, attempt: job.attempt, failures: job.failures, isLast: job.isLastAttempt, header: job.headers.source, id: job.id };
    });
    const values = [{ a: [1, null, "ü"] }, [], "text", "17", '{"a":1}', "", 0, 1e300, false];
    const handles = await Promise.all([...values, undefined].map((value) => echo.submit(value)));
    const handle = await facts.options({ key: "ada" }).options({ headers: { source: "web" } }).submit({ n: 1 });
    await assert.rejects(handle.result(), (error) => error instanceof TaskPendingError && error.status === "waiting" && error.job.status === "waiting" && error.state === "not_reached");
    run();
    assert.deepEqual(await Promise.all(handles.map((each) => each.result(WAIT))), [...values, {}]);
    assert.deepEqual(await facts.handle(handle.id).result(WAIT), { task: "facts", key: "ada", attempt: 1, failures: 0, isLast: false, header: "web", id: handle.id });
    const { task, key, state, progress, input } = await handle.get({ input: true });
    assert.deepEqual({ task, key, state, progress, input }, { task: "facts", key: "ada", state: "done", progress: { at: "1970-01-01T00:00:00.000Z" }, input: { n: 1 } });
    assert.ok((await handle.eventsUrl()).endsWith(`/v1/queues/${facts.queue}/jobs/${handle.id}`));
    for (const method of ["get", "result", "cancel"]) await assert.rejects(echo.handle(handle.id)[method](), NotFoundError);
    await assert.rejects(echo.handle(`${echo.queue}:0:999:1`).get(), { name: "NotFoundError", status: 404 });
  });

  behaviour("failures use up retries, and snoozes do not", async (app, run) => {
    const [seen, dead] = [[], []];
    const throws = [new Snooze(), new Error("first"), new Snooze(), new Retry(0), ...range(4).map(() => new Error("again")), new RangeError("last")];
    const task = app.task("flaky", { retries: 6, backoff: 1, onDead: (job) => dead.push(job) }, (argument, job) => {
      seen.push([job.failures, job.isLastAttempt, argument.n++]);
      throw throws[job.attempt - 1];
    });
    const handle = await task.options({ key: "ada" }).submit({ n: 1 });
    run();
    const failure = await failureOf(handle);
    assert.deepEqual(seen, [0, 0, 1, 1, 2, 3, 4, 5, 6].map((failures) => [failures, failures === 6, 1]));
    assert.deepEqual([failure.state, failure.error, failure.job.stack], ["dead", "RangeError: last", throws.at(-1).stack]);
    assert.match(failure.stack, /task flaky: the job \S+ is dead: RangeError: last\n[^]*In the worker: RangeError: last/);
    await until("the hook", () => dead.length > 0);
    assert.deepEqual(dead, [{ id: handle.id, task: "flaky", key: "ada", arguments: { n: 1 }, error: "RangeError: last", stack: throws.at(-1).stack, attempts: 9 }]);
    assert.deepEqual(app.errors.filter(({ task }) => task).map(({ message, task, jobId }) => [message, task, jobId]), ["first", "again", "again", "again", "again", "last"].map((message) => [message, "flaky", handle.id]));
  });

  behaviour("a retry can succeed, and Reject ends a job at once", async (app, run) => {
    const task = app.task("pay", { backoff: 1 }, ({ card }, { attempt }) => {
      if (card === "stolen") throw new Reject("declined");
      if (attempt === 1) throw new Error("busy");
    });
    const [good, bad] = await task.submitMany([{ card: "valid" }, { card: "stolen" }]);
    run();
    assert.equal(await good.result(WAIT), null);
    const { error, job } = await failureOf(bad);
    assert.deepEqual([error, job.attempt], ["declined", 1]);
  });

  behaviour("an error that a task throws fails only its caller", async (app, run) => {
    const [dead, errors] = [[], [new Retry(0), new AggregateError([new RangeError("few"), new Error("offline")]), new RangeError("sold out")]];
    const reserve = app.task("reserve", { backoff: 1, throws: [RangeError, Retry], onDead: (job) => dead.push(job) }, (_, { failures }) => Promise.reject(errors[failures]));
    const slow = app.task("slow", { timeout: 20, retries: 0, throws: [Error] }, (_, job) => untilStopped(job).then(() => job.signal.throwIfAborted()));
    const [handle, late] = [await reserve.submit(), await slow.submit()];
    run();
    const { status, error, job } = await failureOf(handle);
    assert.deepEqual([status, error, job.attempt, (await failureOf(late)).status, dead], ["done", "RangeError: sold out", 3, "dead", []]);
    assert.deepEqual(app.errors.filter(({ task }) => task === "reserve"), [errors[1]]);
  });

  behaviour("a timeout stops the handler, and is a failure", async (app, run) => {
    const reasons = [];
    // With it, the node sets no deadline of its own, which a loaded machine could miss.
    app.task("unlimited", () => {});
    const task = app.task("slow", { timeout: 20, retries: 1, backoff: 1 }, (_, job) => untilStopped(job).then(() => reasons.push(job.stopReason)));
    const handle = await task.submit();
    run();
    assert.match((await failureOf(handle)).error, /TimeoutError: the job ran longer than its timeout of 20 ms/);
    assert.deepEqual(reasons, ["timeout", "timeout"]);
  });

  behaviour("a result is JSON, and never undoes a success", async (app, run) => {
    const [date, map] = [await app.task("date", () => [new Date(0), undefined]).submit(), await app.task("map", () => new Map()).submit()];
    run();
    assert.deepEqual(await date.result(WAIT), ["1970-01-01T00:00:00.000Z", null]);
    const { state, error, job } = await failureOf(map);
    assert.deepEqual([state, error, job.attempt], ["done", "the result cannot be stored: TypeError: a Map cannot be written as JSON", 1]);
  });

  behaviour("a job that no longer fits its schema dies at once, and names the argument", async (app, run) => {
    const [plans, dead] = [["gold"], []];
    const input = z.object({ plan: z.string().refine((plan) => plans.includes(plan), "no such plan") });
    const handle = await app.task("bill", { input, onDead: (job) => dead.push(job.arguments) }, assert.fail).submit({ plan: "gold" });
    plans.pop();
    run();
    const { error, job } = await failureOf(handle);
    assert.deepEqual([error, job.attempt], ["task bill: the argument plan does not fit: no such plan", 1]);
    await until("the hook", () => dead.length > 0);
    assert.deepEqual(dead, [{ plan: "gold" }]);
  });

  behaviour("a job can be cancelled while it waits or runs", async (app, run) => {
    const seen = [];
    const task = app.task("long", async ({ name }, job) => {
      seen.push(name);
      await untilStopped(job);
      seen.push(job.stopReason);
    });
    const [waiting, running] = await task.submitMany([{ name: "waiting" }, { name: "running" }]);
    assert.equal((await waiting.cancel()).state, "cancelled");
    run();
    await until("the start", () => seen.length === 1);
    await running.cancel();
    await until("the stop", () => seen.length === 2);
    assert.deepEqual([seen, (await failureOf(running)).state], [["running", "cancelled"], "cancelled"]);
  });

  behaviour("a job submits jobs to another queue, and waits for them", async (app, run) => {
    const parent = app.task("parent", async () => Promise.all((await child.submitMany(range(3).values())).map((handle) => handle.result(WAIT))));
    const child = app.task("child", { queue: `${parent.queue}-children` }, (n) => n * 2);
    const handle = await parent.submit();
    run();
    assert.deepEqual(await handle.result(WAIT), [0, 2, 4]);
  });

  behaviour("a call with an idempotency key can be repeated", async (app) => {
    const task = app.task("once", () => {}).options({ idempotencyKey: "order-17" });
    const submit = async () => [await task.submit(), ...(await task.submitMany([1, 2]))].map(({ id }) => id);
    const ids = await submit();
    assert.deepEqual([await submit(), new Set(ids).size], [ids, 3]);
    for (const other of [() => task.submit({ n: 2 }), () => task.submitMany([1, 3])]) await assert.rejects(other, { name: "InvalidError", code: "idempotency_key_reuse", status: 422 });
  });

  behaviour("a job has at most 4 MiB", async (app) => {
    const task = app.task("big", () => {});
    const text = "é".repeat(((4 << 20) - 'taskbig{"ab":""}'.length) / 2);
    await task.submit({ ab: text });
    await assert.rejects(task.submit({ abc: text }), { name: "InvalidError", code: "too_large", status: 413 });
  });

  behaviour("a bulk that fails midway has the handles that are stored", async (app) => {
    const task = app.task("row", () => {});
    async function* rows() {
      for (const index of range(3)) yield { index, text: "x".repeat(400_000) };
      yield { index: NaN };
    }
    const { message, handles } = await task.submitMany(rows()).then(assert.fail, (error) => error);
    assert.match(message, /^item 3: task row: the argument index is NaN/);
    assert.deepEqual(await Promise.all(handles.map(async (handle) => (await handle.get({ input: true })).input.index)), [0, 1]);
  });
}

withAndWithoutNode("tasks", behaviours);

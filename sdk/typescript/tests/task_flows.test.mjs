// Unique names, priorities, expiry and children, in `app.testing()` and on a real node.

import assert from "node:assert/strict";
import { NotFoundError, Reject, Retry, Snooze } from "pilgrimage-client";
import { untilStopped } from "./job_support.mjs";
import { collect, range, until } from "./support.mjs";
import { failureOf, schemaLibrary, WAIT, withAndWithoutNode } from "./task_support.mjs";

const { z } = await schemaLibrary("zod");
const resultsOf = (handles) => Promise.all(handles.map((handle) => handle.result(WAIT)));
const outcomes = async (children) => (await collect(children)).map(({ state, result, error, input }) => [input, state, result ?? error]);

/** A task that lists its arguments in `runs`, and returns them. */
function recording(app, name, options = {}, runs = []) {
  return Object.assign(app.task(name, options, (value) => (runs.push(value), value)), { runs });
}

function uniqueNames(behaviour) {
  behaviour("a name's waiting job has the newest argument and the oldest place", async (app, run) => {
    const index = recording(app, "index");
    const other = recording(app, "other", {}, index.runs);
    const handles = [];
    for (const [task, unique, value] of [[index, "a", "a1"], [index, "b", "b1"], [other, "a", "other"], [index, "a", "a2"], [index, "a", "a3"]]) {
      handles.push(await task.options({ unique }).submit(value));
    }
    run();
    assert.deepEqual(await resultsOf(handles), ["a3", "b1", "other", "a3", "a3"]);
    assert.deepEqual(index.runs, ["a3", "b1", "other"]);
    const { id, successor, unique, input } = await handles[0].get({ input: true });
    assert.deepEqual({ id, successor, unique, input }, { id: handles[0].id, successor: handles[4].id, unique: "a", input: "a3" });
  });

  behaviour("submits during a run cause one more run, after it", async (app, run) => {
    const [events, later] = [[], []];
    const index = app.task("index", async (version) => {
      events.push(`begin ${version}`);
      if (version === 1) {
        for (const next of [2, 3]) later.push(await index.submit(next));
        // A free place has taken a younger job meanwhile.
        await (await marker.submit()).result(WAIT);
      }
      events.push(`end ${version}`);
      return version;
    }).options({ unique: "doc" });
    const marker = app.task("marker", () => {});
    const first = await index.submit(1);
    run({ concurrency: 4 });
    assert.deepEqual([await first.result(WAIT), await resultsOf(later)], [1, [3, 3]]);
    assert.deepEqual(events, ["begin 1", "end 1", "begin 3", "end 3"]);
  });

  behaviour("a newer submit replaces a job that waits for its retry", async (app, run) => {
    const sync = app.task("sync", async (version) => {
      if (version === 2) return "synced";
      await sync.submit(2);
      throw new Retry("1h");
    }).options({ unique: "doc" });
    const handle = await sync.submit(1);
    run();
    assert.equal(await handle.result(WAIT), "synced");
  });

  behaviour("a function names the jobs of submitMany from their arguments", async (app, run) => {
    const task = recording(app, "day", { input: z.object({ at: z.coerce.date() }) });
    const byYear = task.options({ unique: ({ at }) => String(at.getUTCFullYear()) });
    const [a, b, c, d] = ["2020-01-01", "2021-01-01", "2020-06-01", "2021-06-01"].map((day) => ({ at: new Date(day) }));
    const handles = [...(await byYear.submitMany([a, b, c])), await byYear.submit(d)];
    await assert.rejects(task.options({ unique: "all" }).submitMany([a]), /one name would merge them all/);
    await assert.rejects(task.options({ unique: ({ id }) => id }).submitMany([a]), /item 0: unique must be a string, not undefined/);
    run();
    assert.deepEqual(await resultsOf(handles), JSON.parse(JSON.stringify([c, d, c, d])));
    assert.deepEqual(task.runs, [c, d]);
  });

  behaviour("maxDelay bounds a debounce, and cancelling follows a replaced job", async (app, run) => {
    const notify = recording(app, "notify");
    const dropped = await notify.options({ unique: "dropped" }).submit(1);
    const successor = await notify.options({ unique: "dropped" }).submit(2);
    await dropped.cancel();
    const debounced = notify.options({ unique: "doc", delay: "1h", maxDelay: 100 });
    const handles = await debounced.options({ unique: () => "doc" }).submitMany([3, 4]);
    run();
    assert.deepEqual([await resultsOf(handles), notify.runs, (await failureOf(successor)).state], [[4, 4], [4], "cancelled"]);
  });
}

function prioritiesAndExpiry(behaviour) {
  behaviour("jobs run by priority, and a better submit promotes its name", async (app, run) => {
    const task = recording(app, "step", { priority: "low" });
    const handles = [await task.submit("low"), await task.options({ unique: "u" }).submit("stale")];
    for (const priority of ["normal", "critical"]) handles.push(await task.options({ priority }).submit(priority));
    handles.push(await task.options({ unique: "u", priority: "high" }).submit("high"));
    assert.deepEqual(await Promise.all([0, 2, 3].map(async (at) => (await handles[at].get()).priority)), ["low", undefined, "critical"]);
    assert.ok(handles[0].id.startsWith(`${task.queue}.low:`));
    run();
    await resultsOf(handles);
    assert.deepEqual(task.runs, ["critical", "high", "normal", "low"]);
    assert.ok((await task.options({ topic: task.queue }).submit()).id.startsWith(`${task.queue}:`));
  });

  behaviour("a job expires only before its first attempt", async (app, run, pass) => {
    const task = recording(app, "ping", { expires: 1 });
    const stale = await task.submit("stale");
    const fresh = [await task.options({ expires: "1h" }).submit("fresh"), await task.options({ expires: Infinity }).submit("lasting")];
    await pass(20);
    run();
    const { state, message } = await failureOf(stale);
    assert.deepEqual([state, message], ["expired", `task ping: the job ${stale.id} is expired`]);
    assert.deepEqual([await resultsOf(fresh), task.runs], [["fresh", "lasting"], ["fresh", "lasting"]]);
  });

  behaviour("options that contradict each other store nothing", async (app) => {
    const task = app.task("a", () => {});
    for (const [options, error] of [[{ maxDelay: "1m" }, /maxDelay needs unique/], [{ priority: "high", topic: "t" }, /either priority or topic/]]) {
      await assert.rejects(task.options(options).submit(), error);
      await assert.rejects(task.options(options).submitMany([]), error);
    }
  });
}

function children(behaviour) {
  behaviour("then runs once, after all children have ended in any way", async (app, run) => {
    const [dead, thens] = [[], []];
    const page = app.task("page", { backoff: 1, onDead: (job) => dead.push(job.arguments) }, (n, job) => {
      if (n === 1) throw new Reject("torn");
      if (n === 2 && job.attempt === 1) throw new Retry(0);
      return n === 3 ? new Map() : `${job.key} ${job.headers.source} ${n}`;
    });
    const cover = app.task("cover", { input: z.string().refine(async () => true) }, (text) => text);
    const merge = app.task("merge", { expires: 1 }, async ({ doc }, job) => {
      thens.push(job.attempt);
      if (job.attempt === 1) throw new Snooze();
      return { doc, all: await outcomes(job.children()), covers: (await collect(job.children(cover))).length };
    });
    const split = app.task("split", (_, job) => {
      const calls = [...range(4).map((n) => page.options({ headers: { source: "scan" }, delay: n }).call(n)), cover.call("17")];
      return job.spawn(calls, { then: merge.call({ doc: 7 }) });
    });
    const handle = await split.options({ key: "ada" }).submit();
    await assert.rejects(collect(handle.children()), NotFoundError);
    run({ concurrency: 4 });
    const unstored = "the result cannot be stored: TypeError: a Map cannot be written as JSON";
    const all = [[0, "done", "ada scan 0"], [1, "dead", "torn"], [2, "done", "ada scan 2"], [3, "done", unstored], ["17", "done", "17"]];
    assert.deepEqual([await handle.result(WAIT), thens], [{ doc: 7, all, covers: 1 }, [1, 2]]);
    assert.deepEqual([await outcomes(handle.children()), (await handle.get()).children], [all, { total: 5, ended: 5 }]);
    const [first] = await collect(handle.children());
    assert.equal((await page.handle(first.id).get()).parent, handle.id);
    await assert.rejects(collect(cover.handle(first.id).children()), NotFoundError);
    await until("the hook", () => dead.length > 0);
    assert.deepEqual(dead, [1]);
  });

  behaviour("a then can spawn again, also without children", async (app, run) => {
    const step = app.task("step", (left, job) => (left === 0 ? "end" : job.spawn([], { then: step.call(left - 1) })));
    const handle = await step.submit(3);
    run();
    assert.equal(await handle.result(WAIT), "end");
  });

  behaviour("children have their parent's priority", async (app, run) => {
    const step = recording(app, "step", { priority: "low" });
    const parent = app.task("parent", { priority: "high" }, (_, job) => job.spawn([step.call("child")], { then: step.call("then") }));
    const handle = await parent.submit();
    run();
    assert.equal(await handle.result(WAIT), "then");
    const [{ id }] = await collect(handle.children());
    assert.equal((await step.handle(id).get()).priority, "high");
  });

  behaviour("cancelling a parent cancels its children and its then", async (app, run) => {
    const seen = [];
    const child = app.task("child", async (_, job) => {
      seen.push("begun");
      await untilStopped(job);
      seen.push(job.stopReason);
    });
    const last = app.task("last", () => seen.push("then"));
    const handle = await app.task("parent", (_, job) => job.spawn([child.call(1), child.call(2)], { then: last.call() })).submit();
    run();
    await until("a child", () => seen.length === 1);
    const { ended, children } = await handle.get();
    assert.deepEqual([ended, children], [false, { total: 2, ended: 0 }]);
    assert.equal((await handle.cancel()).state, "cancelled");
    await until("the stop", () => seen.length === 2);
    assert.deepEqual((await collect(handle.children())).map(({ state }) => state), ["cancelled", "cancelled"]);
    assert.deepEqual([seen, (await failureOf(handle)).state], [["begun", "cancelled"], "cancelled"]);
  });

  behaviour("a spawn beyond the limits, or by a child, is dead at once", async (app, run) => {
    const leaf = app.task("leaf", () => {});
    function* endless(value) {
      const call = leaf.call(value);
      for (;;) yield call;
    }
    const greedy = app.task("greedy", (value, job) => job.spawn(endless(value), { then: leaf.call() }));
    const spawner = app.task("spawner", (_, job) => job.spawn([], { then: leaf.call() }));
    const parent = app.task("parent", (_, job) => job.spawn([spawner.call()], { then: leaf.call() }));
    const [many, large, nested] = [await greedy.submit(1), await greedy.submit("x".repeat(1000)), await parent.submit()];
    run();
    for (const [handle, error] of [[many, /at most 100,000 children/], [large, /at most 10 MiB/]]) {
      const failure = await failureOf(handle);
      assert.match(failure.error, error);
      assert.equal(failure.job.attempt, 1);
    }
    await nested.result(WAIT);
    const [{ state, error }] = await collect(nested.children());
    assert.equal(state, "dead");
    assert.match(error, /^the children cannot be stored: .*child/);
  });

  behaviour("a mistake in a spawn fails the job, and names its cause", async (app, run) => {
    const leaf = app.task("leaf", () => {});
    const foreign = app.task("foreign", { queue: `${leaf.queue}-other` }, () => {});
    const then = leaf.call();
    const mistakes = [
      [(job) => job.spawn([foreign.call()], { then }), /a child must be in its parent's queue \S+, not in \S+-other/],
      [(job) => job.spawn([], { then: foreign.call() }), /then must be in .*; spawn a job of \S+ that submits it/],
      [(job) => job.spawn([{ n: 1 }], { then }), /a child must name its task/],
      [(job) => job.spawn([], { then: leaf }), /then must name its task/],
      [(job) => job.spawn([]), /spawn needs the job that follows/],
      [(job) => job.spawn(then, { then }), /spawn takes an array/],
      [(job) => job.spawn([], { then: leaf.options({ expires: "1h" }).call() }), /then cannot have expires/],
      [(job) => void job.spawn([], { then }), /has called job.spawn, but not returned its result/],
      [(job) => collect(job.children()), /is not the then of a spawn/],
    ];
    const handles = await app.task("parent", { retries: 0 }, (at, job) => mistakes[at][0](job)).submitMany(mistakes.keys());
    const recovers = await app.task("recovers", (_, job) => job.spawn([]).catch(() => "alone")).submit();
    run();
    for (const [at, handle] of handles.entries()) assert.match((await failureOf(handle)).error, mistakes[at][1]);
    assert.equal(await recovers.result(WAIT), "alone");
  });
}

withAndWithoutNode("flows", (behaviour) => [uniqueNames, prioritiesAndExpiry, children].forEach((suite) => suite(behaviour)));

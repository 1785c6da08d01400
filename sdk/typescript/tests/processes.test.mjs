import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { before, describe, test } from "node:test";
import { Pace } from "./node_modules/pilgrimage-client/dist/command/pace.js";
import { command, isAlive, project } from "./command_support.mjs";
import { ended } from "./job_support.mjs";
import { collect, range, start, stopNodesAfterwards, until } from "./support.mjs";

test("only short jobs are taken ahead, and only while they keep coming", () => {
  const after = (...durations) => durations.reduce((pace, duration) => (pace.onEnd(duration, 0), pace), new Pace());
  const many = (duration) => Array(1000).fill(duration);
  const paces = [after(), after(1, 1), after(...many(1)), after(...many(0)), after(...many(11)), after(...many(1), 1000)];
  assert.deepEqual(paces.map((pace) => pace.ahead(4, 0)), [0, 2, 38, 400, 0, 0]);
  const stalled = after(1);
  stalled.onStall();
  assert.deepEqual([after(1).ahead(2, 1001), stalled.ahead(2, 0)], [0, 0]);
});

describe("child processes", { concurrency: 3 }, () => {
  let node;
  before(async () => (node = await start()));
  stopNodesAfterwards();

  function worked(t, queue, flags, tasks, options) {
    const app = project(node, queue, tasks, options);
    return { ...app, running: command(t, app.directory, ["work", "app.mjs", ...flags.split(" ")]) };
  }

  test("a handler spawns, and its then reads the children", async (t) => {
    const { run } = worked(t, "family", "--processes 2", `
      const square = app.task("square", (n) => n * n);
      const list = app.task("list", async (_, job) => {
        const results = [];
        for await (const { result } of job.children(square)) results.push(result);
        return results;
      });
      app.task("parent", (_, job) => job.spawn([1, 2, 3].map((n) => square.call(n)), { then: list.call() }));`);
    assert.deepEqual((await run("parent")).result, [1, 4, 9]);
  });

  test("an error that a task throws is stored in place of its result", async (t) => {
    const { run } = worked(t, "expected", "--processes 1", 'app.task("reserve", { throws: [RangeError] }, () => Promise.reject(new RangeError("sold out")));');
    const { state, resultError } = await run("reserve");
    assert.deepEqual([state, resultError], ["done", "RangeError: sold out"]);
  });

  test("a handler has its job, its hook and its verdicts, and can submit", async (t) => {
    const { jobs, run, running } = worked(t, "all", "--processes 1", `
      let hooked;
      const echo = app.task("echo", async (value, job) => {
        await job.progress(1n << 60n);
        void job.progress("last");
        return { value, task: job.task, hooked: hooked === job.id, parent: process.ppid };
      });
      app.task("submits", async () => (await echo.submit({ from: "child" })).id);
      app.task("stubborn", { retries: 1 }, (_, job) => {
        throw job.attempt === 1 ? new Snooze() : job.isLastAttempt ? new RangeError("failure " + job.failures) : new Retry(0);
      });
      app.task("unstorable", () => new Map());
      app.task("doomed", { retries: 0, onDead: (dead) => console.log("dead", dead.task, process.ppid) }, () => { throw new Reject("no"); });`,
    "around: (job, run) => ((hooked = job.id), run())");
    const echoed = await run("echo", { large: 1n << 60n });
    assert.deepEqual(echoed.result, { value: { large: 1n << 60n }, task: "echo", hooked: true, parent: running.child.pid });
    assert.deepEqual((await collect(jobs.events(echoed.id))).filter(({ type }) => type === "progress").map(({ value }) => value), [1n << 60n, "last"]);
    assert.deepEqual((await ended(jobs, (await run("submits")).result)).result.value, { from: "child" });
    const failed = await jobs.get((await run("stubborn")).id);
    assert.deepEqual([failed.state, failed.lastError], ["dead", "RangeError: failure 1"]);
    assert.match(failed.stack, /app\.mjs/);
    assert.match((await run("unstorable")).resultError, /a Map cannot be written/);
    await run("doomed");
    await running.printed(new RegExp(`task: 'stubborn'[^]*dead doomed ${running.child.pid}\n`));
  });

  test("a timeout kills a handler that blocks, and the program that it has started", async (t) => {
    const { run, running } = worked(t, "timeout", "--processes 1", `
      import { spawn } from "node:child_process";
      app.task("blocks", { timeout: "1s", retries: 0 }, () => (hasBegun(spawn("sleep", ["600"]).pid), block()));
      app.task("next", () => "ran");`);
    // On a loaded machine, the timeout can come first.
    do assert.match((await run("blocks")).lastError, /timeout of 1000 ms/);
    while (!running.output.includes("begun"));
    const [pid] = await running.begun(1);
    await until("the program's end", () => !isAlive(pid));
    assert.equal((await run("next")).result, "ran");
  });

  test("a crash fails only its own job, with the signal or exit code", async (t) => {
    const { directory, jobs, submit, run, running } = worked(t, "crash", "--processes 2", `
      app.task("neighbour", { retries: 0 }, () => (hasBegun(), block("go"), "whole"));
      app.task("killed", { retries: 1, backoff: "1ms" }, () => process.kill(process.pid, "SIGKILL"));
      app.task("exits", { retries: 0 }, () => process.exit(3));`);
    const neighbour = await submit("neighbour");
    await running.begun(1);
    assert.equal((await run("killed")).lastError, "CrashError: the job's process was killed by SIGKILL");
    assert.equal((await run("exits")).lastError, "CrashError: the job's process exited with code 3");
    await running.printed(/"killed" .* will be retried[^]*"killed" .* is dead/);
    writeFileSync(`${directory}/go`, "");
    assert.equal((await ended(jobs, neighbour)).result, "whole");
  });

  test("an uncaught error fails its own job with its stack, and no later job", async (t) => {
    const { jobs, run } = worked(t, "uncaught", "--processes 1", `
      const forever = new Promise(() => {});
      let release;
      app.task("throws", { retries: 0 }, () => (setTimeout(() => { throw new RangeError("smtp down"); }), forever));
      app.task("rejects", { retries: 0 }, () => (Promise.reject(new RangeError("smtp down")), forever));
      app.task("sloppy", () => void new Promise((resolve) => (release = resolve)).then(() => { throw new Error("stray"); }));
      app.task("innocent", { retries: 0 }, (_, job) => (release ? (release(), forever) : [job.attempt > 1, job.failures]));`);
    for (const task of ["throws", "rejects"]) {
      const { lastError, stack } = await jobs.get((await run(task)).id);
      assert.match(lastError, /exited with code 1 after the uncaught error "RangeError: smtp down"/);
      assert.match(stack, /^RangeError: smtp down\n.*app\.mjs/);
    }
    assert.equal((await run("sloppy")).state, "done");
    assert.deepEqual((await run("innocent")).result, [true, 0]);
  });

  test("an app that ends its children ends the worker, and costs no job a retry", async (t) => {
    const { directory, jobs, submit } = project(node, "broken", `
      app.task("sound", { retries: 0 }, (_, job) => (process.env.BROKEN ? new Promise(() => {}) : job.failures));
      // The first child crashes when its job arrives, and the next one as soon as it is ready.
      const crash = () => { throw new Error("the port is taken"); };
      if (process.env.BROKEN && process.send) {
        const send = process.send.bind(process);
        if (existsSync("crashed")) process.send = (...all) => (send(...all), all[0].pilgrimage === "ready" && process.nextTick(crash));
        else process.on("message", () => (writeFileSync("crashed", ""), crash()));
      }
      import { writeFileSync } from "node:fs";`);
    const id = await submit("sound");
    const running = command(t, directory, ["work", "app.mjs", "--processes", "1"], { env: { BROKEN: "1" } });
    assert.equal(await running.closed, 1);
    assert.match(running.output, /"Error: the port is taken" before its first job; .* must not start a server/);
    command(t, directory, ["work", "app.mjs", "--processes", "1"]);
    assert.equal((await ended(jobs, id)).result, 0);
  });

  test("a job that keeps causing an error in the app's own code dies, and the worker goes on", async (t) => {
    const { run } = worked(t, "poison", "--processes 1", `
      let poison;
      new Promise((resolve) => (poison = resolve)).then(() => setTimeout(() => { throw new Error("bad reply"); }));
      app.task("poison", { retries: 0 }, () => (poison(), new Promise(() => {})));
      app.task("next", () => "ran");`);
    assert.match((await run("poison")).lastError, /bad reply/);
    assert.equal((await run("next")).result, "ran");
  });

  test("a process is replaced after its number of jobs, and when it dies without one", async (t) => {
    const { jobs, submit, run, running } = worked(t, "leaks", "--processes 1 --max-jobs-per-process 3", 'app.task("pid", () => process.pid);');
    const pids = await Promise.all(range(7).map(async () => (await ended(jobs, await submit("pid"))).result));
    const jobsOf = (pid) => pids.filter((each) => each === pid).length;
    assert.deepEqual([...new Set(pids)].map(jobsOf).sort(), [1, 3, 3]);
    await until("the end of the retired", () => pids.every((pid) => jobsOf(pid) === 1 || !isAlive(pid)));
    process.kill(pids.find((pid) => jobsOf(pid) === 1), "SIGKILL");
    await running.printed(/a child process without a job was killed by SIGKILL/);
    assert.equal((await run("pid")).state, "done");
  });

  test("a cancellation reaches the handler, and kills one that ignores it", async (t) => {
    const { jobs, submit, running } = worked(t, "cancel", "--processes 2", `
      app.task("obeys", async (_, job) => (hasBegun(), await stopped(job), console.log(job.stopReason, job.signal.reason.code)));
      app.task("ignores", () => (hasBegun(), new Promise(() => {})));`);
    const ids = [await submit("ignores")];
    const [pid] = await running.begun(1);
    ids.push(await submit("obeys"));
    await running.begun(2);
    for (const id of ids) await jobs.cancel(id);
    await running.printed(/cancelled lock_lost/);
    await until("the kill", () => !isAlive(pid));
  });

  test("the end of grace kills a handler that blocks, and its job goes back without a failure", async (t) => {
    const { directory, jobs, submit, running } = worked(t, "grace", "--processes 1 --grace 0s", 'app.task("blocks", { retries: 0 }, (_, job) => (hasBegun(), block("go"), job.failures));');
    const id = await submit("blocks");
    await running.begun(1);
    running.child.kill("SIGTERM");
    assert.equal(await running.closed, 0);
    writeFileSync(`${directory}/go`, "");
    command(t, directory, ["work", "app.mjs"]);
    assert.equal((await ended(jobs, id)).result, 0);
  });

  test("a child ends with its parent, even in a handler that blocks", async (t) => {
    const { submit, running } = worked(t, "orphan", "--processes 1", 'app.task("blocks", () => (hasBegun(), block()));');
    await submit("blocks");
    const [pid] = await running.begun(1);
    running.child.kill("SIGKILL");
    await until("the child's end", () => !isAlive(pid));
  });

  test("the jobs behind a slow one go back to other workers, and use up no retry", async (t) => {
    const { directory, jobs, submit } = project(node, "ahead", 'app.task("short", { retries: 0 }, (_, job) => job.failures); app.task("slow", () => (hasBegun(), block()));');
    const shorts = () => Promise.all(range(100).map(() => submit("short")));
    const ids = await shorts();
    await submit("slow");
    ids.push(...(await shorts()));
    await command(t, directory, ["work", "app.mjs", "--processes", "1"]).begun(1);
    command(t, directory, ["work", "app.mjs", "--processes", "2"]);
    assert.deepEqual(await Promise.all(ids.map(async (id) => (await ended(jobs, id)).result)), Array(200).fill(0));
  });
});

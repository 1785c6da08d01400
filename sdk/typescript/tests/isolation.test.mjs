import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { before, describe, test } from "node:test";
import { Client } from "pilgrimage-client";
import { Isolation } from "./node_modules/pilgrimage-client/dist/isolation.js";
import { ended, forever, startWorker } from "./job_support.mjs";
import { intercepting, start, stopNodesAfterwards, until } from "./support.mjs";

const cases = JSON.parse(readFileSync("isolation.json"));

describe("the shared rules for suspects", () => {
  const NOW = 1e6;
  const jobOf = ({ suspect = false, last = false, attempt = 1 }) => ({ isSuspect: suspect, isLastAttempt: last, attempt });
  const arrive = (rule, jobs, now = NOW) => rule.onArrival(jobs, now, () => 1);

  function holding(held) {
    const rule = new Isolation();
    for (const each of held) {
      const [job, began] = [jobOf(each), NOW - 1000 * each.ran];
      assert.equal(arrive(rule, [job], began).size, 0);
      rule.onBegin(job, began);
    }
    return rule;
  }

  for (const { case: name, held, arrivals, actions, drains } of cases.admit) {
    test(`admit: ${name}`, () => {
      const [rule, jobs] = [holding(held), arrivals.map(jobOf)];
      rule.onAcquiring(1);
      const delays = arrive(rule, jobs);
      const actionOf = (job) => (delays.has(job) ? (delays.get(job) > 0 ? "spread" : "snooze") : rule.mayBegin(job, NOW) ? "run" : "hold");
      assert.deepEqual(jobs.map(actionOf), actions);
      if (!actions.includes("hold") && !held.some(({ suspect }) => suspect)) assert.equal(rule.mayAcquire(NOW), !drains);
    });
  }

  for (const { case: name, held, draining, may } of cases.acquire) {
    test(`acquire: ${name}`, () => {
      const rule = holding(held);
      if (draining) assert.equal(arrive(rule, [jobOf({ suspect: true, last: true })], NOW - 30_000).size, 1);
      assert.equal(rule.mayAcquire(NOW), may);
    });
  }

  for (const { case: name, others, quiet, may } of cases.begin) {
    test(`begin: ${name}`, () => {
      for (const disturb of [(rule) => rule.onAcquiring(1), (rule) => rule.onEnd(jobOf({}))]) {
        const [rule, suspect] = [holding(others), jobOf({ suspect: true })];
        arrive(rule, [suspect]);
        if (!quiet) disturb(rule);
        assert.equal(rule.mayBegin(suspect, NOW), may);
      }
    });
  }

  test("a further suspect is put off for longer with each attempt", () => {
    for (const { attempt, longest } of cases.spread) {
      assert.deepEqual([...arrive(holding([{ suspect: true, ran: 0 }]), [jobOf({ suspect: true, attempt })]).values()], [1000 * longest]);
    }
  });
});

describe("isolation", { concurrency: true }, () => {
  let node, client;
  before(async () => (client = new Client((node = await start()).url)));
  stopNodesAfterwards();

  async function submitted(queue, values, settings) {
    await client.queue(queue).configure({ backoff: "10ms", maxBackoff: "10ms", ...settings });
    const [jobs, ids] = [client.jobs(queue), []];
    for (const value of values) ids.push(await jobs.submit(value));
    return { jobs, ids };
  }

  test("a job that kills its worker takes no other job with it", async (t) => {
    const { jobs, ids } = await submitted("scans", ["a", "b", "huge", "c"], { lock: "2s", maxDeliveries: 5 });
    const program = `import { setTimeout as sleep } from "node:timers/promises"; import { Client } from "pilgrimage-client";
      const scan = ({ value }) => (value === "huge" ? process.kill(process.pid, "SIGKILL") : sleep(50));
      await new Client("${node.url}").jobs("scans").work(scan, { concurrency: 4 });`;
    let [worker, states] = [];
    t.after(() => worker.kill("SIGKILL"));
    await until("all endings", async () => {
      if (worker?.signalCode !== null) worker = spawn(process.execPath, ["--input-type=module", "--eval", program], { stdio: "inherit" });
      states = await Promise.all(ids.map(async (id) => (await jobs.get(id)).state));
      return states.every((state) => state === "done" || state === "dead");
    });
    assert.deepEqual(states, ["done", "done", "dead", "done"]);
  });

  // The workers of a process affect each other.
  describe("in this process", { concurrency: 1 }, () => {
    test("a timed-out job does not run beside its earlier attempt, which loses only its place", async (t) => {
      const { jobs, ids } = await submitted("converts", ["hangs", "hangs", "next"], { lock: "1h" });
      const [begun, moved] = [[], new Set()];
      let unblock;
      const blocked = new Promise((resolve) => (unblock = resolve));
      const fetch = intercepting(({ body }, forward) => (body?.renew?.forEach(({ token, timeout }) => timeout && moved.add(token)), forward()));
      startWorker(node, t, "converts", (job) => (begun.push(job), job.value === "hangs" && blocked), { timeout: 100 }, { fetch });
      await ended(jobs, ids[2]);
      await until("later deadlines", () => moved.has(begun[0].token) && moved.has(begun[1].token));
      assert.deepEqual([begun.map(({ id }) => id), (await jobs.get(ids[0])).state], [ids, "in_flight"]);
      await jobs.cancel(ids[1]);
      unblock();
      const { state, attempt } = await ended(jobs, ids[0]);
      assert.deepEqual([state, attempt, begun.at(-1).failures], ["done", 2, 1]);
    });

    test("a job is rejected if its handler never ends", async (t) => {
      const { jobs, ids } = await submitted("stuck", [1], { lock: "1h" });
      const { setTimeout } = globalThis;
      t.mock.method(globalThis, "setTimeout", (action, delay, ...rest) => setTimeout(action, delay === 60_000 ? 0 : delay, ...rest));
      const { errors, close } = startWorker(node, t, "stuck", forever, { timeout: 100 });
      await until("the dead letter", async () => (await jobs.get(ids[0])).ended);
      await close();
      const { state, attempt, lastError } = await jobs.get(ids[0]);
      assert.deepEqual([state, attempt, errors.length], ["dead", 1, 2]);
      assert.match(lastError, /timeout of 100 ms, and its handler was still running 60000 ms after/);
    });

    test("a suspect waits for the jobs of another worker, also one of the package's other copy", async (t) => {
      const { jobs, ids } = await submitted("suspects", [1], { maxDeliveries: 10 });
      for (let lapses = 0; lapses < 2; ) lapses += (await client.queue("suspects").acquire({ lock: "1s", wait: "10s" })).length;
      const neighbours = await submitted("neighbours", [1], { lock: "1h" });
      const [events, other] = [[], new (createRequire(import.meta.url)("pilgrimage-client").Client)(node.url)];
      let renewals = 0;
      const working = other.jobs("neighbours").work(async () => {
        events.push("neighbour begins");
        await until("a renewal of the suspect's lock", () => renewals > 0);
        events.push("neighbour ends");
      });
      t.after(() => (other.close(), working));
      await until("the neighbour", () => events.length > 0);
      const fetch = intercepting(({ body }, forward) => ((renewals += body?.renew ? 1 : 0), forward()));
      startWorker(node, t, "suspects", async () => events.push((await neighbours.jobs.get(neighbours.ids[0])).state), {}, { fetch });
      await ended(jobs, ids[0]);
      assert.deepEqual(events, ["neighbour begins", "neighbour ends", "done"]);
    });
  });
});

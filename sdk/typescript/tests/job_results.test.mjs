import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { Client } from "pilgrimage-client";
import { ended, startWorker, untilStopped, withoutLevel } from "./job_support.mjs";
import { intercepting, start, stopNodesAfterwards, until } from "./support.mjs";

/** A `fetch` that refuses results and progress on every route until `isOver` is set. `sent` lists the fields sent to a job's own route. */
function refusing(status, code) {
  const problem = { status, code, detail: "says the test", outcome: "refused", retryable: code === "no_leader" };
  const state = { isOver: false, sent: [] };
  state.fetch = intercepting(({ path, body }, forward) => {
    if (state.isOver) return forward();
    const refused = (body?.acknowledge ?? body)?.complete?.map(({ token }) => ({ token, problem }));
    if (refused) return Response.json({ messages: [], lost: [], refused });
    if (!path.endsWith("result") && !body?.values?.length) return forward();
    state.sent.push(Object.keys(body).at(-1));
    return Response.json(problem, { status });
  });
  return state;
}

describe("a job whose handler has succeeded is done", { concurrency: 8 }, () => {
  let node, client;
  before(async () => (client = new Client((node = await start(["--partitions", "1"])).url)));
  stopNodesAfterwards();

  const work = (...parameters) => startWorker(node, ...parameters);
  const DONE_WITHOUT_RESULT = ["done", undefined];

  /** Submits a job, and returns a function that waits for its end. */
  async function submitted(name, value = 1) {
    await client.queue(name).configure({ maxDeliveries: 1, lock: "1h" });
    const id = await client.jobs(name).submit(value);
    return Object.assign(() => ended(client.jobs(name), id).then(({ state, result }) => [state, result]), { id });
  }

  test("undefined and Dates are stored as JSON.stringify writes them, also as progress", async (t) => {
    const value = { sent: [undefined, 1], absent: undefined, at: new Date(0), never: new Date(NaN) };
    const [nothing, some] = [await submitted("plain", false), await submitted("plain", true)];
    work(t, "plain", (job) => (job.value ? job.progress(value).then(() => value) : undefined));
    const stored = JSON.parse(JSON.stringify(value));
    assert.deepEqual([await nothing(), await some(), (await client.jobs("plain").get(some.id)).progress], [["done", null], ["done", stored], stored]);
    await assert.rejects(client.publish("plain", [undefined]), /undefined cannot be written/);
  });

  test("a result that cannot be stored is replaced by the reason, and the hook sees a success", async (t) => {
    await client.topics.create("odd.results", { maxRecordBytes: 1000 });
    const cases = [[new Map(), /a Map cannot/], [NaN, /NaN cannot/], [{ toJSON: assert.fail }, /Failed/], ...[2000, 5 << 20, 11 << 20].map((size) => ["x".repeat(size), /bytes|large/])];
    const [endings, returned] = [[], []];
    for (const index of cases.keys()) endings.push(await submitted("odd", index));
    const around = async (job, run) => (returned[job.value] = Object.is(await run(), cases[job.value][0]));
    const { errors } = work(t, "odd", ({ value }) => cases[value][0], { around });
    for (const [index, ending] of endings.entries()) {
      assert.deepEqual([await ending(), returned[index]], [DONE_WITHOUT_RESULT, true]);
      assert.match((await client.jobs("odd").get(ending.id)).resultError, cases[index][1]);
      assert.equal(errors.filter(({ message }) => message.startsWith(`the job ${ending.id} has succeeded, but`)).length, 1);
    }
  });

  test("a cluster that has not named level 10 gets no reason", async (t) => {
    await client.topics.create("unnamed.results", { maxRecordBytes: 1000 });
    const endings = [await submitted("unnamed", ""), await submitted("unnamed", "x".repeat(2000))];
    let sent = "";
    work(t, "unnamed", ({ value }) => value || new Map(), {}, { fetch: (url, init) => ((sent += init.body), withoutLevel(url, init)) });
    for (const ending of endings) assert.deepEqual(await ending(), DONE_WITHOUT_RESULT);
    assert.doesNotMatch(sent, /"error"/);
  });

  test("a job is accepted if the reason is refused too", async (t) => {
    const [ending, { fetch, sent }] = [await submitted("twice"), refusing(400, "invalid_record")];
    work(t, "twice", () => "result", {}, { fetch });
    assert.deepEqual([await ending(), sent], [DONE_WITHOUT_RESULT, ["value", "error"]]);
  });

  test("progress that is refused after the handler has returned does not cost the result", async (t) => {
    await client.topics.create("late.results", { maxRecordBytes: 50_000 });
    const results = ["small", "x".repeat(40_000)];
    const endings = [await submitted("late", 0), await submitted("late", 1)];
    const { errors } = work(t, "late", (job) => (void job.progress("x".repeat(60_000)), results[job.value]));
    for (const [index, ending] of endings.entries()) assert.deepEqual(await ending(), ["done", results[index]]);
    assert.deepEqual(errors.map(({ status }) => status), [413, 413]);
  });

  for (const [status, code] of [[409, "conflict"], [403, "forbidden"], [422, "limit_reached"], [404, "topic_not_found"]]) {
    test(`a refusal that every job would meet accepts the job and ends the worker: ${code}`, async () => {
      const [ending, { fetch }, causes] = [await submitted(code), refusing(status, code), []];
      await assert.rejects(new Client(node.url, { fetch, onError: ({ cause }) => causes.push(cause.code) }).jobs(code).work(() => "result"), { code });
      assert.deepEqual([await ending(), causes], [DONE_WITHOUT_RESULT, [code]]);
    });
  }

  test("such a refusal of progress snoozes a job that still runs", async () => {
    const [{ id }, { fetch }] = [await submitted("running"), refusing(422, "limit_reached")];
    await assert.rejects(new Client(node.url, { fetch }).jobs("running").work((job) => (void job.progress(1), untilStopped(job))), { code: "limit_reached" });
    assert.equal((await client.jobs("running").get(id)).state, "retrying");
  });

  for (const code of ["no_leader", "partition_offline"]) for (const shutsDown of [false, true]) {
    test(`a result is retried beyond the timeout${shutsDown ? ", and a shutdown accepts its job" : ""}: ${code}`, async (t) => {
      const [name, refusal] = [`${code}-${shutsDown}`, refusing(503, code)];
      const ending = await submitted(name);
      const { close } = work(t, name, () => "paid", { timeout: 100, grace: 0 }, { fetch: refusal.fetch, retryFor: code === "no_leader" ? "1h" : 0 });
      await until("several attempts", () => refusal.sent.length > 2);
      if (shutsDown) await close();
      else refusal.isOver = true;
      assert.deepEqual(await ending(), ["done", shutsDown ? undefined : "paid"]);
    });
  }
});

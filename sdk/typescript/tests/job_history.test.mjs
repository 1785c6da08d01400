import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { Client, ConflictError, InvalidError, Reject } from "pilgrimage-client";
import { ended, startWorker } from "./job_support.mjs";
import { collect, losingResponses, start, stopNodesAfterwards } from "./support.mjs";

describe("lists, retries and the states of jobs", { concurrency: 4 }, () => {
  let node, client;
  before(async () => (client = new Client((node = await start(["--partitions", "1"])).url)));
  stopNodesAfterwards();

  test("jobs are listed by key and by state, newest first and with their inputs", async () => {
    await client.queue("listed").configure({});
    const [jobs, key, values] = [client.jobs("listed"), Uint8Array.of(255, 38), [{ own_name: 2n ** 60n }, "text", Uint8Array.of(255), null]];
    for (const value of values) await jobs.submit(value, { key });
    await jobs.cancel(await jobs.submit("cancelled", { key: "a+b &c" }));
    await jobs.submit("delayed", { delay: "1h" });
    const inputs = async (options) => {
      const page = await jobs.list({ ...options, limit: 2 });
      assert.ok(page.jobs.length <= 2);
      return [...page.jobs.map((job) => ({ ...job }).input), ...(page.nextPageToken ? await inputs({ ...options, pageToken: page.nextPageToken }) : [])];
    };
    assert.deepEqual(await inputs({ key }), values.reverse());
    assert.deepEqual([await inputs({ key: "a+b &c" }), await inputs({ state: ["cancelled", "delayed"] }), await jobs.list()], [["cancelled"], ["delayed", "cancelled"], []]);
    await assert.rejects(jobs.list({ state: "asleep" }), InvalidError);
    for (const key of [false, undefined]) await assert.rejects(jobs.list({ key }), TypeError);
    for (const key of [null, undefined]) await assert.rejects(jobs.list({ key, state: "all" }), /^TypeError: the key must be/);
    await assert.rejects(jobs.list({ key, limit: "1" }), /^RangeError: limit .* not a value of the type string$/);
  });

  test("a list goes on while its pages are empty, and keeps its token in JSON", async () => {
    const pages = { null: { jobs: [], next_page_token: "a" }, a: { jobs: [{ state: "done", result_expired: true }], next_page_token: "b" } };
    const fetch = async (url) => Response.json(pages[new URL(url).searchParams.get("page_token")]);
    const page = JSON.parse(JSON.stringify(await new Client(node.url, { fetch }).jobs("q").list({ state: "done" })));
    assert.deepEqual([page.jobs.map(({ resultExpired }) => resultExpired), page.nextPageToken], [[true], "b"]);
  });

  test("a dead job is retried once, although the response is lost, and names the new job", async (t) => {
    const jobs = new Client(node.url, { fetch: losingResponses(/retry$/) }).jobs("retried");
    const id = await jobs.submit("question", { key: "ada" });
    startWorker(node, t, "retried", (job) => (job.id === id ? Promise.reject(new Reject("no")) : "answer"));
    assert.equal((await ended(jobs, id)).state, "dead");
    const job = await jobs.get((await jobs.retry(id)).id, { wait: "2m", input: true });
    assert.deepEqual([job.key, job.input, job.result, (await jobs.get(id)).retriedAs], ["ada", "question", "answer", job.id]);
    assert.ok(job.submittedAt <= job.startedAt && job.startedAt <= job.endedAt, JSON.stringify(job));
    await assert.rejects(jobs.retry(job.id), ConflictError);
    assert.equal((await collect(client.read("retried", { redriven: true }))).length, 2);
  });

  test("a delayed job is run now", async () => {
    const jobs = client.jobs("early");
    const id = await jobs.submit(1, { delay: "1h" });
    assert.deepEqual([(await jobs.get(id)).status, (await jobs.runNow(id)).status], ["delayed", "waiting"]);
  });

  test("the events tell that a job has started, and until when it waits for a retry", async () => {
    const [jobs, queue] = [client.jobs("states"), client.queue("states")];
    const id = await jobs.submit(1);
    const messages = await queue.acquire({ wait: "30s", lock: "1h" });
    const events = jobs.events(id, { states: true, signal: AbortSignal.timeout(120_000) });
    assert.deepEqual((await events.next()).value, { type: "start", attempt: 1 });
    await queue.release(messages, { delay: "1h" });
    const { due, ...retrying } = (await events.next()).value;
    assert.deepEqual([retrying, Math.round((due - Date.now()) / 36e5)], [{ type: "retrying", attempt: 1 }, 1]);
    await jobs.cancel(id);
    assert.deepEqual((await collect(events)).map(({ job }) => job?.state), ["cancelled"]);
  });

  test("the events of states come only on request, and a reconnect repeats none", async () => {
    for (const [options, expected] of [[undefined, ["end"]], [{ states: true }, ["retrying", "resumed", "retrying", "end"]]]) {
      const streams = [["retrying"], ["retrying", "resumed", "retrying", "end"]].map((types, due) => types.map((type) => `event: ${type}\ndata: {"attempt":1,"due":${due}}\n\n`).join(""));
      const fetch = async () => new Response(streams.shift(), { headers: { "content-type": "text/event-stream" } });
      assert.deepEqual((await collect(new Client(node.url, { fetch }).jobs("q").events("q:0:0:1", options))).map(({ type }) => type), expected);
    }
  });
});

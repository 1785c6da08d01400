import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { Client } from "pilgrimage-client";
import { ended, untilStopped } from "./job_support.mjs";
import { proxy } from "./proxy.mjs";
import { range, start, stopNodesAfterwards, until } from "./support.mjs";

describe("the bound on a client's requests", () => {
  let node;
  before(async () => (node = await start(["--partitions", "1"])));
  stopNodesAfterwards();

  const newClient = (url, options) => new Client(url, { timeout: "2m", retryFor: "2m", ...options });

  /** A proxy that holds the submits of pages back until `release` is called. */
  async function holdingSubmits(t) {
    let release;
    const released = new Promise((resolve) => (release = resolve));
    const isHeld = ({ headers }) => headers["idempotency-key"]?.startsWith("page-");
    const through = await proxy(t, node, (request) => (isHeld(request) ? released.then(request.forward) : request.forward()));
    return { ...through, release, submits: () => through.seen.filter(isHeld) };
  }

  test("a burst waits in line, and holds up no worker", async (t) => {
    const [{ url, seen, submits, release }, direct, stop] = [await holdingSubmits(t), newClient(node.url), new AbortController()];
    const client = newClient(url);
    // From now on, the responses to submits also follow their jobs, which keeps their connections open.
    await client.jobs("burst").get(await client.jobs("burst").submit("first"), { wait: 1 });
    let reason;
    const working = client.jobs("beside").work((job) => (reason = untilStopped(job).then(() => job.stopReason)), { lock: "10m", signal: stop.signal });
    await until("the worker", () => seen.some(({ route }) => route === "acquire"));

    const ids = Promise.all(range(300).map((n) => client.jobs("burst").submit(n, { idempotencyKey: `page-${n}` })));
    await until("the first submits", () => submits().length >= 100);
    const late = client.jobs("burst").submit("late", { deadline: 50 });
    await assert.rejects(late, { name: "UnavailableError", code: "timeout", outcome: "refused", message: /behind the 100 requests/ });
    const reader = new AbortController();
    const read = client.jobs("burst").get("burst:0:0:1", { signal: reader.signal });
    reader.abort(new Error("no longer needed"));
    await assert.rejects(read, /no longer needed/);
    // Only a renewal tells the worker of a cancellation.
    const id = await direct.jobs("beside").submit(1);
    await until("the handler", () => reason !== undefined);
    await direct.jobs("beside").cancel(id);
    assert.deepEqual([await reason, submits().length], ["cancelled", 100]);
    assert.ok(submits().filter(({ query }) => query.wait).length <= 64);

    release();
    assert.equal(new Set(await ids).size, 300);
    stop.abort();
    await working;
  });

  test("long polls hold up no short request", async (t) => {
    const { url, open } = await proxy(t, node);
    const jobs = newClient(url, { share: false }).jobs("polled");
    const id = await jobs.submit(1);
    const waits = Promise.all(range(120).map(() => ended(jobs, id)));
    await until("the polls", () => open.size >= 120);
    await jobs.cancel(id);
    assert.deepEqual(new Set((await waits).map(({ state }) => state)), new Set(["cancelled"]));
  });
});

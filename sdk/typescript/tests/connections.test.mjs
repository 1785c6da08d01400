import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { Client } from "pilgrimage-client";
import { ended, untilStopped } from "./job_support.mjs";
import { proxy, refuse } from "./proxy.mjs";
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

  const keyed = (client, topic, count) => range(count).map((n) => client.publish(topic, n, { idempotencyKey: `page-${topic}-${n}` }));

  test("a topic that hangs holds up no other, and several together stay within the bound", async (t) => {
    const { url, submits, release } = await holdingSubmits(t);
    const client = newClient(url);
    const first = keyed(client, "hanging", 200);
    await until("the first requests", () => submits().length >= 100);
    await client.publish("healthy", 1);
    const second = keyed(client, "hanging-too", 200);
    await until("further requests", () => submits().length >= 150);
    // The end of one call's wait must not fail those that wait beside it.
    const late = range(100).map((n) => client.jobs("hurried").submit(n, { deadline: 50, idempotencyKey: `late-${n}` }));
    const patient = client.jobs("hurried").submit("patient");
    await Promise.all(late.map((call) => assert.rejects(call, { code: "timeout", outcome: "refused" })));
    assert.equal(submits().length, 150);
    release();
    await Promise.all([...first, ...second, patient]);
  });

  test("the retries for a partition without a leader hold up no write to another", async (t) => {
    const [refused, retried, recovered] = [new Set(), new Set(), Promise.withResolvers()];
    const { url } = await proxy(t, node, ({ headers: { "idempotency-key": key }, body, forward, response }) => {
      if (!key.startsWith("page-") && !body.jobs) return forward();
      if (!refused.has(key)) return refused.add(key), refuse(response, 503, "no_leader");
      retried.add(key);
      return recovered.promise.then(forward);
    });
    const client = newClient(url);
    const stuck = keyed(client, "leaderless", 200);
    await until("the retries", () => refused.size === 200 && retried.size >= 50);
    await client.publish("leaderless", "healthy", { idempotencyKey: "healthy" });
    // A retry that gets no turn names the cause of the trouble.
    await assert.rejects(client.jobs("leaderless").submit(1, { deadline: "5s" }), { code: "no_leader", outcome: "refused" });
    assert.equal(retried.size, 50);
    recovered.resolve();
    await Promise.all(stuck);
  });

  test("the time in which a process is frozen does not end a wait in line", async (t) => {
    const { url, submits, release } = await holdingSubmits(t);
    const client = newClient(url, { timeout: "1h", retryFor: "1h" });
    const sent = keyed(client, "thawed", 100);
    await until("the first requests", () => submits().length >= 100);
    // After a freeze, timers are overdue although the process has not run.
    t.mock.timers.enable({ apis: ["setTimeout"] });
    const waiting = client.publish("thawed", "waiting", { idempotencyKey: "waiting" });
    await new Promise(setImmediate);
    t.mock.timers.tick(3_600_000);
    t.mock.timers.reset();
    release();
    await Promise.all([...sent, waiting]);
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

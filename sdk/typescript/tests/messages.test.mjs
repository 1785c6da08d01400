import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { before, describe, test } from "node:test";
import { Client, NotFoundError, Reject, Retry, TOMBSTONE } from "pilgrimage-client";
import { collect, fill, http, serve, start, stopNodesAfterwards, until } from "./support.mjs";

// Outside the project, so that the other suites show that the client works without it.
const require = createRequire(`${process.env.OPENTELEMETRY}/`);
const { context, propagation, trace } = require("@opentelemetry/api");
const { NodeTracerProvider } = require("@opentelemetry/sdk-trace-node");
new NodeTracerProvider().register();

const activeTrace = () => trace.getActiveSpan()?.spanContext().traceId;

/** Runs `work` in a new trace, and returns the trace's id. */
const traced = (work) => trace.getTracer("test").startActiveSpan("test", async () => (await work(), activeTrace()));

describe("single messages and trace context", () => {
  let node, client;
  before(async () => (client = new Client((node = await start(["--partitions", "1"])).url)));
  stopNodesAfterwards();

  const storedTraces = async (topic) =>
    (await collect(client.read(topic))).map(({ rawHeaders }) => rawHeaders.filter(([name]) => /^traceparent$/i.test(name)).map(([, value]) => value.slice(3, 35)));

  test("records are traced by key and by position", async () => {
    await client.queue("sought").configure({});
    await client.publish("sought", "later", { key: "a&b", delay: "1h" });
    const { partition, offset } = await client.publish("sought", { order_id: 17 });
    const traces = [await client.trace("sought", "a&b", { limit: 1 }), await client.traceRecord("sought", partition, offset)];
    const states = traces.flatMap(({ records }) => records.map(({ record, consumers }) => [record.value, consumers[0].state]));
    assert.deepEqual(states, [["later", "delayed"], [{ order_id: 17 }, "not_reached"]]);
  });

  test("a key is replaced and cancelled", async () => {
    const [queue, hook] = [client.queue("keyed"), client.subscription("keyed")];
    await queue.configure({ latestPerKey: true });
    const created = await hook.configure({ topics: ["keyed"], url: `${node.url}/healthz`, latestPerKey: true, giveUpAfter: "1h" });
    assert.equal(created.giveUpAfterMs, 3_600_000);
    assert.equal((await hook.configure({ giveUpAfter: "never" })).giveUpAfterMs, undefined);
    await assert.rejects(hook.configure({ headers: { "Content-Type": "a/b" } }), /header content-type is set by the delivery/);
    for (const [key, value] of [["a", "old"], ["b", "paid"], ["a", "new"], ["b", TOMBSTONE]]) await client.publish("keyed", value, { key, delay: "1h" });
    for (const messages of [queue, hook]) {
      assert.equal((await messages.describe()).latestPerKey, true);
      assert.deepEqual((await messages.delayed()).map(({ value }) => value), ["new"]);
    }
  });

  test("keys are limited and listed, and deliveries are paused", async () => {
    const [queue, hook, key] = [client.queue("fair"), client.subscription("fair"), Uint8Array.of(255)];
    const limits = { fair: true, keyConcurrency: 2, keyRate: "1/1h" };
    await queue.configure(limits);
    // The node refuses a POST to this route, so the first message waits for its retry.
    await hook.configure({ topics: ["fair"], url: `${node.url}/healthz`, backoff: "1h", maxBackoff: "1h", ...limits });
    for (const value of [1, 2, 3]) await client.publish("fair", value, { key });
    await http(node, "POST", "/v1/queues/fair/acquire", { wait: "30s", lock: "10m" });
    await until("the queue's backlog", async () => (await queue.keys()).keys[0]?.waiting === 2);
    assert.deepEqual(await queue.keys(), { keys: [{ key, waiting: 2, inFlight: 1, limit: "key_rate" }], warnings: [] });
    await until("the subscription's limit", async () => (await hook.keys()).keys[0]?.limit === "key_rate");

    for (const messages of [queue, hook]) {
      const { fair, keyConcurrency, keyRate } = await messages.describe();
      assert.deepEqual({ fair, keyConcurrency, keyRate }, limits);
      await messages.pause();
    }
    const paused = async () => [(await queue.describe()).paused ?? false, (await hook.describe()).state === "paused"];
    assert.deepEqual(await paused(), [true, true]);
    for (const messages of [queue, hook]) await messages.resume();
    assert.deepEqual(await paused(), [false, false]);
  });

  test("messages are found by key, and a redrive warns of the rest", async (t) => {
    const [queue, stop] = [client.queue("found"), new AbortController()];
    await queue.configure({});
    for (const key of ["a", "b"]) {
      await client.publish("found", `later ${key}`, { key, delay: "1h" });
      await client.publish("found", `now ${key}`, { key });
    }
    await queue.work(({ key }) => {
      if (key === "b") stop.abort();
      throw new Reject("no");
    }, { signal: stop.signal });
    const found = [...(await queue.deadLetters({ key: "b" })), ...(await queue.delayed({ key: "b" }))];
    assert.deepEqual(found.map(({ value }) => value), ["now b", "later b"]);
    const warn = t.mock.method(console, "warn", () => {});
    assert.deepEqual([await queue.redrive({ max: 1 }), await queue.redrive({ max: 1 })], [1, 1]);
    assert.deepEqual(warn.mock.calls.map((call) => /dead letters remain/.test(call.arguments[0])), [true]);
  });

  test("a large redrive takes several requests", async (t) => {
    const [requests, responses] = [[], [{ redriven: 2, more: true, until: "9.4" }, { redriven: 1 }]];
    const url = await serve(t, (request, body, response) => {
      requests.push([request.headers["pilgrimage-until"], JSON.parse(body)]);
      response.end(JSON.stringify(responses.shift()));
    });
    assert.equal(await new Client(url).queue("queue").redrive({ max: 5 }), 3);
    assert.deepEqual(requests, [["now", { max: 5 }], ["9.4", { max: 3 }]]);
  });

  test("a filter whose condition is unset is refused", async () => {
    for (const filter of [{ key: undefined }, { key: null }, { key: "ada", header: undefined }]) {
      await assert.rejects(client.subscription("unset").configure({ topics: ["unset"], url: `${node.url}/healthz`, filter }), /^TypeError: filter\.\w+ is/);
    }
  });

  test("a subscription lists its attempts and sends again", async () => {
    const hook = client.subscription("again");
    // The node refuses a POST to this route.
    const created = await hook.configure({ topics: ["again"], url: `${node.url}/healthz`, backoff: "1h", maxDeliveries: 2, pauseAfter: "1d", filter: { anyHeader: ["type:a", "type:b"] } });
    assert.deepEqual([created.pauseAfterMs, created.stableIds, created.filter], [86_400_000, true, { anyHeader: ["type:a", "type:b"] }]);
    const { partition, offset } = await client.publish("again", "a", { headers: { type: "b" } });
    await until("a backoff", async () => (await hook.describe()).counts.delayed === 1);
    await hook.retry();
    await until("a dead letter", async () => (await hook.describe()).counts.dead === 1);
    assert.equal((await hook.resend("again", partition, offset)).status, 405);
    await hook.replay("earliest");
    await until("four attempts", async () => (await hook.attempts({ message: `again/${partition}:${offset}`, since: "-1h" })).length === 4);
    assert.deepEqual((await hook.attempts({ limit: 3, failed: true })).map(({ attempt }) => attempt), [1, 1, 2]);
    assert.deepEqual(await hook.attempts({ failed: false }), []);
  });

  test("a subscription takes its own description", async () => {
    const hook = client.subscription("described");
    await hook.configure({ topics: ["described"], url: `${node.url}/healthz`, giveUpAfter: "1h" });
    assert.equal((await hook.configure({ ...(await hook.describe()), batch: 2 })).batch, 2);
  });

  test("a dead letter has the reason of the last retry", async () => {
    const [queue, stop] = [client.queue("busy"), new AbortController()];
    await queue.configure({ maxDeliveries: 2 });
    await client.publish("busy", "a");
    await queue.work(({ attempt }) => {
      if (attempt === 2) stop.abort();
      throw new Retry(0, { reason: `busy ${attempt}` });
    }, { signal: stop.signal });
    assert.equal((await queue.deadLetters())[0].headers["dead-letter-reason"], "busy 2");
  });

  test("a dead letter has the last error of its handler as the reason", async () => {
    const [queue, stop] = [new Client(node.url, { onError() {} }).queue("broken"), new AbortController()];
    await queue.configure({ maxDeliveries: 1 });
    await client.publish("broken", "a");
    await queue.work(() => {
      stop.abort();
      throw new RangeError("no such shelf");
    }, { signal: stop.signal });
    assert.equal((await queue.deadLetters())[0].headers["dead-letter-reason"], "RangeError: no such shelf");
  });

  test("delayed messages are listed and cancelled", async () => {
    await client.queue("later").configure();
    await http(node, "PUT", "/v1/subscriptions/later", { topics: ["later"], url: `${node.url}/healthz` });
    await client.publish("later", "a", { delay: "1h" });
    const { timestamp } = await client.publish("later", "b", { delay: "1h" });
    for (const messages of [client.queue("later"), client.subscription("later")]) {
      assert.deepEqual((await messages.delayed({ limit: 1 })).map(({ value }) => value), ["a"]);
      await messages.cancel("later", 0, 0);
      await assert.rejects(messages.cancel("later", 0, 0), NotFoundError);
      assert.deepEqual((await messages.delayed()).map(({ value, due }) => [value, due]), [["b", timestamp + 3_600_000]]);
    }
  });

  test("chosen dead letters are redriven or discarded once", async () => {
    const [queue, stop] = [client.queue("chosen"), new AbortController()];
    await fill(client, "chosen", ["a", "b", "c"]);
    await queue.work(({ value }) => {
      if (value === "c") stop.abort();
      throw new Reject("no");
    }, { signal: stop.signal });
    const [first, second, third] = await queue.deadLetters();
    const counts = [await queue.redrive([]), await queue.redrive([first]), await queue.discard([first, second]), await queue.redrive([first, second])];
    assert.deepEqual(counts, [0, 1, 1, 0]);
    assert.deepEqual(await queue.deadLetters(), [third]);
  });

  test("a publish is retried from another trace", async () => {
    const publish = () => client.publish("retried", "a", { idempotencyKey: "once" });
    const id = await traced(publish);
    await traced(publish);
    assert.deepEqual(await storedTraces("retried"), [[id]]);
  });

  test("calls that share a request keep their own traces, also with an instrumented fetch, and tracing fails none", async () => {
    await client.topics.create("together", { maxRecordBytes: 2000 });
    const sizes = [];
    const instrumented = (url, init) => {
      sizes.push(JSON.parse(init.body).records.length);
      propagation.inject(context.active(), init.headers);
      return fetch(url, init);
    };
    const own = new Client(node.url, { fetch: instrumented, share: true });
    const publish = (value, options) => () => own.publish("together", value, options);
    // Records without a key share requests only once the number of partitions is known.
    for (const value of ["a", "b"]) await own.publish("together", value);
    const [first, , second] = await Promise.all([traced(publish(1)), publish(2)(), traced(publish(3)), traced(publish(4, { headers: { traceparent: "00-own" } }))]);
    assert.equal(sizes.splice(0).at(-1), 4);
    assert.deepEqual(await storedTraces("together"), [[], [], [first], [], [second], ["own"]]);
    await Promise.all([traced(publish("x".repeat(1960))), traced(publish(5))]);
    assert.deepEqual(sizes, [2, 1, 1]);
  });

  test("each record of a batch has the trace of its send, and its handlers run in it", async () => {
    const producer = client.producer("traced", { linger: "1h" });
    const id = await traced(async () => {
      await producer.send("traced");
      await producer.send("own", { headers: { TraceParent: "00-own" } });
    });
    await producer.send("untraced");
    await producer.close();
    assert.deepEqual(await storedTraces("traced"), [[id], ["own"], []]);

    const seen = [];
    let stop = new AbortController();
    await client.queue("traced").work(() => seen.push(activeTrace()) === 3 && stop.abort(), { signal: stop.signal });
    assert.deepEqual(seen, [id, undefined, undefined]);

    stop = new AbortController();
    await client.group("copier", "traced").process(({ value }, transaction) => {
      transaction.send("copies", value);
      if (value === "untraced") stop.abort();
    }, { signal: stop.signal });
    assert.deepEqual(await storedTraces("copies"), [[id], [], []]);
  });
});

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { before, describe, test } from "node:test";
import { promisify } from "node:util";
import { Client, InvalidError } from "pilgrimage-client";
import { proxy, refuse } from "./proxy.mjs";
import { collect, http, range, sorted, start, stopClock, stopNodesAfterwards, until, values } from "./support.mjs";

const outcomes = async (calls) => (await Promise.allSettled(calls)).map(({ reason }) => reason?.code ?? reason ?? "stored");
const sizes = (seen) => seen.map(({ body }) => (body.records ?? body.jobs).length);

describe("shared writes", () => {
  let node, client;
  before(async () => (client = new Client((node = await start(["--partitions", "3"])).url)));
  stopNodesAfterwards();

  test("concurrent calls share bounded requests, and each gets its own position", async (t) => {
    const { url, seen } = await proxy(t, node);
    await client.topics.create("many");
    const own = new Client(url);
    const positions = await Promise.all(range(2500).map((value) => own.publish("many", value, { key: `${value % 7}` })));
    assert.deepEqual(sorted(sizes(seen)), [500, 1000, 1000]);
    const stored = (await collect(client.read("many"))).sort((a, b) => a.value - b.value);
    assert.deepEqual(positions, stored.map(({ partition, offset, timestamp }) => ({ partition, offset, timestamp })));
    seen.length = 0;
    await Promise.all(range(10).map(() => own.publish("many", "x".repeat(30_000))));
    assert.deepEqual(sorted(sizes(seen)), [2, 8]);
  });

  test("callers in loops come to share one request, although the first went alone", async (t) => {
    const { url, seen } = await proxy(t, node);
    await client.topics.create("loops");
    const own = new Client(url, { share: true });
    // No request seems slow, and the gathering does not end after its 25 ms.
    stopClock(t);
    const realTimeout = setTimeout;
    t.mock.method(globalThis, "setTimeout", (action, delay, ...rest) => realTimeout(action, delay === 25 ? 60_000 : delay, ...rest));
    const loop = async (count) => {
      for (const value of range(count)) await own.publish("loops", value, { key: "k" });
    };
    const first = loop(4);
    await new Promise(setImmediate);
    await Promise.all([first, ...range(7).map(() => loop(3))]);
    assert.deepEqual(sizes(seen), [1, 8, 8, 8]);
  });

  test("close waits for the writes under way, also through a retry, but not for a wait", async (t) => {
    const id = await client.jobs("closing").submit("held");
    const [held, unrefused] = [await client.queue("closing").acquire({ wait: "30s" }), new Set(["jobs", "records", "acknowledge"])];
    const { url } = await proxy(t, node, ({ route, response, forward }) => (unrefused.delete(route) ? refuse(response, 503, "not_ready") : forward()));
    const [own, stop] = [new Client(url, { closeTimeout: Infinity, token: async () => "any" }), new AbortController()];
    let stored = 0;
    const writes = [own.queue("closing").renew(held, "1h"), ...range(20).map((value) => (value % 2 ? own.publish("closing", value) : own.jobs("closing").submit(value)))];
    for (const write of writes) void write.then(() => stored++);
    const waiting = own.jobs("closing").get(id, { wait: Infinity, signal: stop.signal });
    await own.close();
    assert.equal(stored, 21);
    stop.abort();
    await assert.rejects(waiting, { name: "AbortError" });
  });

  test("close gives up waiting for a write after its timeout", async (t) => {
    let isOpen = false;
    const { url } = await proxy(t, node, ({ forward }) => until("the test", () => isOpen).then(forward));
    const errors = [];
    const own = new Client(url, { closeTimeout: 50, onError: ({ message }) => errors.push(message) });
    const write = own.publish("unfinished", 1);
    await own.close();
    isOpen = true;
    await write;
    assert.match(errors.join(), /^writes are still under way/);
  });

  test("names that would be changed on their way are refused, and text that is cut inside an emoji is not", async () => {
    const [cut, producer, jobs] = ["a\u{1F600}".slice(0, -1), client.producer("names"), client.jobs("names")];
    for (const options of [{ key: cut }, { headers: { [cut]: "v" } }]) {
      for (const write of [client.publish("names", 1, options), jobs.submit(1, options), producer.send(1, options)]) await assert.rejects(write, /half of a surrogate pair/);
    }
    const reads = [() => client.lookup("names", cut), () => client.trace("names", cut), () => client.createToken("names", { key: cut }), () => jobs.list({ key: cut })];
    for (const read of [...reads, () => values(client, "names", { key: cut })]) await assert.rejects(read, /half of a surrogate pair/);
    for (const idempotencyKey of [" a", "a ", " ", "", "é", "a".repeat(256)]) await assert.rejects(client.publish("names", 1, { idempotencyKey }), /idempotencyKey must/);
    await client.publish("names", cut, { key: "\u{1F600}", headers: { preview: cut }, idempotencyKey: "order 1" });
    assert.deepEqual((await collect(client.read("names"))).map(({ key, value, headers }) => [key, value, headers]), [["\u{1F600}", "a\ufffd", { preview: "a\ufffd" }]]);
  });

  test("a burst without keys is spread over the partitions, also after its topic was deleted", async (t) => {
    const { url, seen } = await proxy(t, node);
    await client.topics.create("spread", { partitions: 6 });
    const own = new Client(url);
    const burst = async () => (await Promise.all(range(60).map((value) => own.publish("spread", value)))).map(({ partition }) => partition);
    assert.ok(new Set(await burst()).size > 1);
    seen.length = 0;
    assert.deepEqual([sorted(await burst()), sizes(seen)], [range(60).map((index) => Math.floor(index / 10)), [60]]);
    await client.topics.delete("spread");
    await burst();
    assert.deepEqual(sorted(await values(client, "spread")), range(60));
  });

  test("records without keys go alone to a node that does not count partitions", async (t) => {
    const { url, seen } = await proxy(t, node, ({ response }) => response.end(JSON.stringify({ records: [{ partition: 0, offset: seen.length, timestamp: 0 }] })));
    const own = new Client(url);
    await Promise.all(range(4).map((value) => own.publish("uncounted", value)));
    assert.deepEqual(sizes(seen), [1, 1, 1, 1]);
  });

  test("a call with its own key, an expected offset or a large record goes alone", async (t) => {
    const { url, seen } = await proxy(t, node);
    await client.topics.create("alone");
    const own = new Client(url);
    const calls = [[1, { idempotencyKey: "mine", partition: 0 }], [2, { expectedOffset: 0, partition: 1 }], ["x".repeat(40_000), { partition: 0 }], [3, { partition: 0 }], [4, { partition: 0 }]];
    await Promise.all(calls.map(([value, options]) => own.publish("alone", value, options)));
    assert.deepEqual([sorted(sizes(seen)), seen.filter(({ headers }) => headers["idempotency-key"] === "mine").length], [[1, 1, 1, 2], 1]);
  });

  for (const kind of ["publish", "submit"]) {
    const writer = (url, topic, options) => {
      const own = new Client(url, options);
      return (value, options) => (kind === "publish" ? own.publish(topic, value, options) : own.jobs(topic).submit(value, options));
    };

    test(`a bad record fails alone, with the error of a lone call: ${kind}`, async () => {
      await client.topics.create(`bad-${kind}`, { maxRecordBytes: 2000 });
      const write = writer(node.url, `bad-${kind}`);
      const bad = [["x".repeat(3000)], [1, { partition: 9 }], [1, { headers: { "deliver-after": "soon" } }]];
      const described = (call) => call.then(() => "stored", ({ name, message, outcome, problem }) => [name, message, outcome, problem.record]);
      const alone = [];
      for (const call of bad) alone.push(await described(write(...call)));
      const together = await Promise.all([[0], bad[0], [1], [2], bad[1], bad[2], [3]].map((call) => described(write(...call))));
      assert.deepEqual([alone.includes("stored"), together], [false, ["stored", alone[0], "stored", "stored", alone[1], alone[2], "stored"]]);
      assert.deepEqual(sorted(await values(client, `bad-${kind}`)), range(4));
    });

    test(`a batch whose response is lost is sent again without its partial wait, and stored once: ${kind}`, async (t) => {
      await client.topics.create(`lost-${kind}`);
      const { url, seen } = await proxy(t, node, ({ ask, forward, response }) => (seen.length > 1 ? forward() : ask().then(() => response.destroy())));
      const write = writer(url, `lost-${kind}`);
      await Promise.all(range(20).map((value) => write(value, { key: `${value}` })));
      const { "pilgrimage-partial-wait": partialWait, ...withoutPartialWait } = seen[0].headers;
      assert.equal(partialWait, "1s");
      assert.deepEqual([seen.length, seen[1]], [2, { ...seen[0], headers: withoutPartialWait }]);
      assert.deepEqual(sorted(await values(client, `lost-${kind}`)), range(20));
    });

    test(`the calls that a failed request has stored succeed, and later ones avoid its partition: ${kind}`, async (t) => {
      stopClock(t);
      const stored = [{ record: 1, partition: 2, offset: 7, timestamp: 9 }];
      const { url, seen } = await proxy(t, node, ({ response }) => refuse(response, 503, "not_ready", { outcome: "unknown", stored: seen.length === 1 ? stored : [] }));
      const write = writer(url, "partly", { retryFor: 0 });
      const calls = [write(0, { key: "a" }), write(1, { key: "b" })];
      assert.deepEqual(await outcomes(calls), ["not_ready", "stored"]);
      assert.deepEqual(await calls[1], kind === "publish" ? { partition: 2, offset: 7, timestamp: 9 } : "partly:2:7:9");
      await outcomes(["a", "b", "a"].map((key) => write(0, { key })));
      assert.deepEqual(sorted(sizes(seen.slice(1))), [1, 2]);
    });
  }

  for (const [index, { case: name, failures, resent, calls }] of JSON.parse(readFileSync("sharing.json", "utf8")).entries()) {
    test(`a failed request has the outcomes that all clients share: ${name}`, async (t) => {
      const { url, seen } = await proxy(t, node, ({ response, forward }) => {
        const failure = failures[seen.length - 1];
        if (!failure) return forward();
        return failure.code ? refuse(response, failure.status, failure.code, failure) : response.writeHead(failure.status).end();
      });
      const own = new Client(url);
      const results = calls.map((_, value) => own.publish(`case-${index}`, value, { key: "k" }).then(() => "stored", ({ outcome }) => outcome));
      assert.deepEqual(await Promise.all(results), calls);
      const [first, ...later] = seen.map(({ headers, body }) => [headers["idempotency-key"], JSON.stringify(body)]);
      assert.deepEqual(new Set(later.flatMap(([key, body]) => [key === first[0], body === first[1]])), new Set([resent === "unchanged"]));
    });
  }

  test("a lone call, a client with few retries and a page ask for no partial wait", async (t) => {
    const { url, seen } = await proxy(t, node);
    const burst = (own, count) => Promise.all(Array.from({ length: count }, () => own.publish("whole", 1, { key: "k" })));
    await burst(new Client(url), 1);
    await burst(new Client(url, { retryFor: 0 }), 2);
    const page = `globalThis.XMLHttpRequest = class {}; const { Client } = await import("pilgrimage-client"); await (${burst})(new Client("${url}", { share: true }), 2)`;
    await promisify(execFile)(process.execPath, ["--experimental-global-webcrypto", "--input-type=module", "--eval", page]);
    assert.deepEqual([sizes(seen), seen.filter(({ headers }) => headers["pilgrimage-partial-wait"])], [[1, 2, 2], []]);
  });

  test("a partition that refuses or hangs holds up no other call", async (t) => {
    await client.topics.create("stuck");
    const { url, seen } = await proxy(t, node, ({ body, response, forward }) => {
      if (body.records.some(({ partition }) => partition === 1)) return refuse(response, 503, "not_ready");
      return body.records[0].partition === 2 || forward();
    });
    const own = new Client(url, { retryFor: 0, timeout: Infinity });
    own.publish("stuck", "hangs", { partition: 2 }).catch(() => {});
    await until("the first request", () => seen.length === 1);
    assert.deepEqual(await outcomes([0, 1, 0].map((partition) => own.publish("stuck", "a", { partition }))), ["stored", "not_ready", "stored"]);
  });

  test("a batch that may be stored is never regrouped, and only the bad record is called invalid", async (t) => {
    const { url, seen } = await proxy(t, node, ({ response }) => (seen.length === 1 ? response.destroy() : refuse(response, 400, "invalid_record", { record: 1 })));
    const own = new Client(url);
    const errors = await Promise.all(range(2).map((value) => own.publish("unknown", value, { key: "k" }).catch((error) => error)));
    assert.deepEqual([sizes(seen), errors.map((error) => [error instanceof InvalidError, error.outcome])], [[2, 2], [[false, "unknown"], [true, "unknown"]]]);
  });

  test("callers with different tokens share no request", async () => {
    const password = "password of admin";
    const secured = await start(["--auth"], { PILGRIMAGE_ADMIN_PASSWORD: password });
    await http(secured, "PUT", "/v1/users/reader", { password, roles: ["consumer"] }, { authorization: `Basic ${btoa(`admin:${password}`)}` });
    const [admin, reader] = await Promise.all(["admin", "reader"].map(async (username) => (await http(secured, "POST", "/v1/login", { username, password })).token));
    const user = new AsyncLocalStorage();
    const own = new Client(secured.url, { token: () => user.getStore() });
    const calls = [admin, reader, admin, reader].map((token, value) => user.run(token, () => own.publish("rights", value)));
    assert.deepEqual(await outcomes(calls), ["stored", "forbidden", "stored", "forbidden"]);
  });

  test("a topic that the queue does not read is refused", async () => {
    await client.queue("picky").configure({ topics: ["picky.now"] });
    class Traced extends Client {
      publish(topic, value, options) {
        return super.publish(topic, value, { ...options });
      }
    }
    for (const own of [client, new Client(node.url, { share: false }), new Traced(node.url)]) {
      const jobs = own.jobs("picky");
      const calls = [jobs.submit(1), jobs.submit(2), jobs.submit(3, { topic: "picky.now" }), own.publish("picky", 4)];
      assert.deepEqual(await outcomes(calls), ["invalid_request", "invalid_request", "stored", "stored"]);
    }
  });

  test("a submit names the needed version, and the option that avoids its route", async (t) => {
    for (const refusal of [(response) => refuse(response, 405, "method_not_allowed"), (response) => response.writeHead(404).end("<html>"), (response) => response.end("{}")]) {
      const { url } = await proxy(t, node, ({ route, response, forward }) => (route === "jobs" ? refusal(response) : forward()));
      const jobs = new Client(url).jobs("blocked");
      await Promise.all(range(3).map((value) => assert.rejects(jobs.submit(value), /0\.8\.0 or later, and share: false/)));
      await new Client(url, { share: false }).jobs("blocked").submit("alone");
    }
    assert.deepEqual(await values(client, "blocked"), ["alone", "alone", "alone"]);
  });

  test("a submit whose response is lost is stored once", async (t) => {
    await client.topics.create("repeated");
    const { url, seen } = await proxy(t, node, (request) => (seen.length > 1 ? request.forward() : request.ask().then(() => request.response.destroy())));
    const jobs = new Client(url).jobs("repeated");
    await Promise.all(range(3).map((value) => jobs.submit(value)));
    assert.deepEqual([seen.map(({ route }) => route), sorted(await values(client, "repeated"))], [["jobs", "jobs"], range(3)]);
  });

  test("a gateway that forbids one record fails only its call", async (t) => {
    const { url } = await proxy(t, node, ({ body, response, forward }) => (body.records.some(({ value }) => value === "<script>") ? response.writeHead(403).end("blocked") : forward()));
    const own = new Client(url);
    const settled = await Promise.allSettled(["a", "<script>", "b", "c"].map((value) => own.publish("gateway", value, { key: "k" })));
    assert.deepEqual([settled.map(({ reason }) => reason?.status), sorted(await values(client, "gateway")).length], [[undefined, 403, undefined, undefined], 3]);
  });

  test("a mock of fetch gets one request for each call", async () => {
    const seen = [];
    const fetch = async (url, { method }) => {
      const offset = seen.push(`${method} ${new URL(url).pathname}`);
      return Response.json(method === "GET" ? { state: "done", result: 7 } : { records: [{ partition: 0, offset, timestamp: 2 }] });
    };
    const own = new Client(node.url, { fetch });
    for (let round = 0; round < 2; round++) await Promise.all(range(3).map((value) => own.publish("q", value, { key: "k" })));
    assert.deepEqual(await Promise.all([own.jobs("q").submit(1), own.jobs("q").submit(2)]), ["q:0:7:2", "q:0:8:2"]);
    assert.equal((await own.jobs("q").get("q:0:8:2", { wait: "1m" })).result, 7);
    assert.deepEqual(seen, [...range(8).map(() => "POST /v1/topics/q/records"), "GET /v1/queues/q/jobs/q:0:8:2"]);
  });

  test("a wrapper of fetch runs in the context of each call", async () => {
    const [user, seen] = [new AsyncLocalStorage(), []];
    const wrapper = (url, init) => (seen.push([user.getStore(), ...JSON.parse(init.body).records.map(({ value }) => value)]), fetch(url, init));
    const own = new Client(node.url, { fetch: wrapper });
    for (let round = 0; round < 3; round++) await Promise.all(["ada", "bob"].map((name) => user.run(name, () => own.publish("wrapped", name, { key: "k" }))));
    assert.deepEqual(seen, range(3).flatMap(() => [["ada", "ada"], ["bob", "bob"]]));
  });

  test("submit calls a publish that a subclass or a spy has replaced", async (t) => {
    class Tenant extends Client {
      publish(topic, value, options) {
        return super.publish(topic, value, { ...options, headers: { tenant: "a" } });
      }
    }
    const id = await new Tenant(node.url).jobs("tenants").submit(1, { key: "k" });
    assert.deepEqual([(await client.jobs("tenants").get(id)).key, (await collect(client.read("tenants")))[0].headers], ["k", { tenant: "a" }]);
    const jobs = client.jobs("spied");
    const { mock } = t.mock.method(Client.prototype, "publish", async () => ({ partition: 1, offset: 2, timestamp: 3 }));
    assert.deepEqual([await jobs.submit(7, { topic: "now", key: "k" }), mock.calls[0]?.arguments], ["now:1:2:3", ["now", 7, { key: "k" }]]);
  });

  test("the option share decides", async (t) => {
    const { url, seen } = await proxy(t, node);
    for (const options of [{ fetch, share: true }, { share: false }]) {
      const jobs = new Client(url, options).jobs("chosen");
      await Promise.all([jobs.submit(1), jobs.submit(2)]);
    }
    assert.deepEqual([seen.map(({ route }) => route), sizes(seen)], [["jobs", "records", "records"], [2, 1, 1]]);
    assert.throws(() => new Client(url, { share: "no" }), /share must be true or false/);
  });

  test("a mock server that gives every request the same response still serves concurrent calls", async (t) => {
    const { url } = await proxy(t, node, ({ response }) => response.end(JSON.stringify({ records: [{ partition: 0, offset: 1, timestamp: 2 }] })));
    const own = new Client(url);
    const published = await Promise.all(range(3).map((value) => own.publish("q", value, { key: "k" })));
    assert.deepEqual(published.map(({ offset }) => offset), [1, 1, 1]);
    const jobs = new Client(url, { share: false }).jobs("q");
    assert.deepEqual(await Promise.all([jobs.submit(1), jobs.submit(2)]), ["q:0:1:2", "q:0:1:2"]);
  });
});

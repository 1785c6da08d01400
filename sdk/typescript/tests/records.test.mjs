import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { AuthError, Client, ConflictError, InvalidError, NotFoundError, TOMBSTONE, UnavailableError } from "pilgrimage-client";
import { collect, fill, http, losingResponses, range, serve, sorted, start, stopNodesAfterwards, until, values } from "./support.mjs";

describe("records, topics and errors", () => {
  let node, client;
  before(async () => (client = new Client((node = await start()).url)));
  stopNodesAfterwards();

  test("every kind of value survives a read and a lookup", async () => {
    const large = { id: 2n ** 64n + 1n, list: [-(2n ** 53n) - 1n, 2 ** 53 - 1, 1e20, 0.1234567890123456], text: '\\" 12345678901234567890 \\' };
    const all = ["Łucja 🙂", "\ufeffmark", "", "null", null, false, 0, 2n ** 53n + 1n, large, new Uint8Array([0, 255]), new Uint8Array(), TOMBSTONE];
    await client.topics.create("kinds", { partitions: 1, cleanup: "compact" });
    for (const [index, value] of all.entries()) await client.publish("kinds", value, { key: `../${index} +&` });
    assert.deepEqual(await values(client, "kinds"), all);
    const found = await Promise.all(all.map((_, index) => client.lookup("kinds", `../${index} +&`)));
    assert.deepEqual(found, [...all.slice(0, -1), undefined]);
    await assert.rejects(client.lookup("absent", "key"), NotFoundError);
  });

  test("long numbers are told apart wherever they stand, and bytes are taken from their view", async () => {
    const big = 2n ** 60n + 1n;
    const all = [[big], [0.1 + 0.2, -big], { id: "1234567890123456789" }, { a: big }, new Uint8Array([9, 0, 255, 9]).subarray(1, 3)];
    for (const [index, value] of all.entries()) {
      await client.publish(`long-${index}`, value);
      assert.deepEqual(await values(client, `long-${index}`), [value]);
    }
    await fetch(`${node.url}/v1/topics/spaced/publish`, { method: "POST", headers: { "content-type": "application/json" }, body: `[\n  ${big} ]` });
    assert.deepEqual(await values(client, "spaced"), [[big]]);
  });

  test("large integers are found behind escaped quotes and under any name, and Dates are written as text", async () => {
    const [big, micros] = [2n ** 60n + 1n, 1_799_416_555_000_000];
    const value = { a: `\\", ${big}, \\\\`, b: big, c: ["\\", big, `"[${big}]`, micros, -big], ["__proto__"]: big };
    await client.publish("escaped", value);
    await client.publish("escaped", { at: new Date(0), list: [new Date(1)] });
    assert.deepEqual(await values(client, "escaped"), [value, { at: "1970-01-01T00:00:00.000Z", list: ["1970-01-01T00:00:00.001Z"] }]);
    await assert.rejects(client.publish("escaped", { at: new Date(NaN) }), /invalid Date/);
  });

  test("keys, headers and timestamps survive", async () => {
    const bytes = new Uint8Array([255, 0]);
    const rawHeaders = [["a", "1"], ["b", bytes], ["a", "ü"]];
    await client.topics.create("parts", { partitions: 2, cleanup: "compact" });
    const position = await client.publish("parts", Buffer.from("x"), { key: bytes, headers: rawHeaders, partition: 1, timestamp: new Date(5) });
    assert.deepEqual(position, { partition: 1, offset: 0, timestamp: 5 });
    const value = new Uint8Array([120]);
    assert.deepEqual(await collect(client.read("parts")), [{ topic: "parts", ...position, key: bytes, value, headers: { a: "ü", b: bytes }, rawHeaders }]);
    assert.deepEqual(await client.lookup("parts", bytes, { partition: 1 }), value);
  });

  test("a header that only looks binary stays text", async () => {
    const headers = { "a;base64": "base64:-_8", "b;base64": "base64:é", "c;base64": "base64:AQ" };
    await client.publish("looks", 1, { headers });
    assert.deepEqual((await collect(client.read("looks"))).map((record) => record.headers), [headers]);
  });

  test("arguments that would be lost or changed are refused", async () => {
    const circular = {};
    circular.self = circular;
    for (const value of [undefined, NaN, [undefined], new Map(), { a: new Uint8Array(1) }, { a: Buffer.from("a") }, { a: TOMBSTONE }, new Date(NaN), circular, Promise.resolve()]) {
      await assert.rejects(client.publish("refused", value), TypeError);
    }
    await assert.rejects(client.publish("refused", 1, { kye: "a" }), /unknown option kye/);
    await assert.rejects(client.publish("refused", 1, "key"), /options must be an object/);
    await assert.rejects(client.publish("refused", 1, { delay: "5" }), /delay must be/);
    await assert.rejects(client.publish("..", 1), /not a valid name/);
    await assert.rejects(client.topics.create("refused", { partitons: 2 }), { name: "InvalidError", message: /partitons/ });
    await assert.rejects(client.topics.describe("refused"), NotFoundError);
    assert.throws(() => new Client([]), /at least one node/);
    assert.throws(() => new Client(node.url.replace("//", "//ada:secret@")), (error) => /credentials/.test(error) && !/secret/.test(error));
  });

  test("encode and decode use the topic's schema", async () => {
    const schemas = { longs: { type: "record", name: "Order", fields: [{ name: "id", type: "long" }] }, strings: "string" };
    for (const [topic, value] of [["longs", { id: 2n ** 62n + 1n }], ["strings", "plain"]]) {
      await http(node, "POST", `/subjects/${topic}/versions`, { schema: JSON.stringify(schemas[topic]) });
      await client.topics.create(topic, { cleanup: "compact" });
      await http(node, "PUT", `/v1/topics/${topic}/schema`, { value: { subject: topic } });
      await client.publish(topic, value, { key: "k", encode: true });
      const producer = client.producer(topic, { encode: true });
      await producer.send({ wrong: true }, { key: "k" });
      await producer.send(value, { key: "k" });
      await assert.rejects(producer.close(), InvalidError);
      assert.deepEqual(await values(client, topic, { decode: true }), [value, value]);
      assert.deepEqual(await client.lookup(topic, "k", { decode: true }), value);
      assert.ok((await values(client, topic))[0] instanceof Uint8Array);
    }
  });

  test("topics are created, altered, listed and deleted although responses are lost", async () => {
    const { topics } = new Client(node.url, { fetch: losingResponses(/admin/) });
    assert.equal((await topics.create("admin", { partitions: 2, retentionMs: 60_000 })).retentionMs, 60_000);
    await assert.rejects(topics.create("admin", { partitions: 1 }), ConflictError);
    await topics.alter("admin", { retentionMs: null });
    assert.equal((await topics.describe("admin")).retentionMs, null);
    assert.deepEqual((await topics.list({ prefix: "adm" })).map((topic) => topic.name), ["admin"]);
    await topics.delete("admin");
    await assert.rejects(client.topics.delete("admin"), { code: "topic_not_found", status: 404, outcome: "refused", retryable: false });
  });

  test("a retried publish is stored once", async () => {
    await client.topics.create("once", { partitions: 1 });
    await new Client(node.url, { fetch: losingResponses(/records/) }).publish("once", "a");
    for (const value of ["b", "b"]) await client.publish("once", value, { idempotencyKey: "mine" });
    assert.deepEqual(await values(client, "once"), ["a", "b"]);
  });

  test("a node that hangs and a failing proxy are passed over", async (t) => {
    const hanging = await serve(t, () => {});
    const failing = await serve(t, (_request, _body, response) => response.writeHead(502, { "retry-after": "3600" }).end("<html>"));
    await new Client([hanging, failing, node.url], { timeout: "1s" }).publish("failover", 1);
    assert.deepEqual(await values(client, "failover"), [1]);
  });

  test("the 404 of a proxy does not say that something is gone", async (t) => {
    const url = await serve(t, (_request, _body, response) => response.writeHead(404).end("<html>"));
    const error = await new Client(url).topics.delete("topic").catch((error) => error);
    assert.deepEqual([error instanceof NotFoundError, error.code, error.status], [false, "unexpected_response", 404]);
  });

  test("Retry-After is respected, and a refusal does not hide an earlier unknown outcome", async (t) => {
    const times = [];
    const url = await serve(t, (_request, _body, response) => {
      if (times.push(performance.now()) === 1) return response.destroy();
      const problem = { code: "overloaded", detail: "busy", retryable: true, outcome: "refused" };
      response.writeHead(429, { "retry-after": times.length === 2 ? "1" : "3600" }).end(JSON.stringify(problem));
    });
    const error = await new Client(url).publish("topic", 1).catch((error) => error);
    assert.deepEqual([error.constructor, error.code, error.outcome, times.length], [UnavailableError, "overloaded", "unknown", 3]);
    assert.ok(times[2] - times[1] > 950);
  });

  test("a read resumes after lost responses, and ends although the topic grows", async () => {
    await client.topics.create("long", { partitions: 3 });
    await fill(client, "long", range(12_000));
    const seen = [];
    for await (const { value } of new Client(node.url, { fetch: losingResponses(/records/) }).read("long")) {
      if (seen.push(value) % 2000 === 1) await fill(client, "long", [-1]);
    }
    assert.deepEqual(sorted(seen), range(12_000));
  });

  test("a read starts at an offset, at the end, or after a trim", async () => {
    await client.topics.create("starts", { partitions: 2 });
    assert.deepEqual(await values(client, "starts"), []);
    for (const value of range(4)) await client.publish("starts", value, { partition: value % 2 });
    assert.deepEqual(await values(client, "starts", { partition: 1, start: 1 }), [3]);
    assert.deepEqual(await values(client, "starts", { start: "0:1,1:2" }), [2]);
    assert.deepEqual(await values(client, "starts", { start: "latest" }), []);
    assert.deepEqual(sorted(await values(client, "starts", { start: new Date(0) })), range(4));
    await http(node, "DELETE", "/v1/topics/starts/partitions/0/records?before=2");
    assert.deepEqual(await values(client, "starts"), [1, 3]);
    await assert.rejects(values(client, "starts", { start: 0 }), { code: "offset_trimmed" });
  });

  test("a reader that follows outlasts retryFor, and ends with its signal", async () => {
    await client.publish("followed", 1);
    const [stop, seen, errors] = [new AbortController(), [], []];
    let down = false;
    const flaky = (url, init) => (down ? Promise.reject(new TypeError("down")) : fetch(url, init));
    const reader = new Client(node.url, { fetch: flaky, retryFor: 0, onError: (error) => errors.push(error) });
    const reading = (async () => {
      for await (const { value } of reader.read("followed", { follow: true, signal: stop.signal })) down = seen.push(value) === 1;
    })();
    await until("a reported outage", () => errors.length > 0);
    await client.publish("followed", 2);
    down = false;
    await until("the second record", () => seen.length === 2);
    stop.abort();
    await reading;
    assert.deepEqual(seen, [1, 2]);
  });

  test("every kind of consumer outlasts every 5xx of a proxy, from its first request on", async () => {
    await client.publish("proxied", 1);
    const consumers = [
      (proxied, handle, options) => proxied.queue("proxied").work(handle, options),
      (proxied, handle, options) => proxied.group("behind", "proxied").consume(handle, options),
      async (proxied, handle, options) => handle(await proxied.read("proxied", { follow: true, ...options }).next()),
    ];
    await Promise.all(consumers.map(async (consume) => {
      const [statuses, stop] = [[500, 501, 521], new AbortController()];
      const proxy = async (url, init) => (statuses.length ? new Response("<html>", { status: statuses.pop() }) : fetch(url, init));
      await consume(new Client(node.url, { fetch: proxy, retryFor: 0, onError() {} }), () => stop.abort(), { signal: stop.signal });
      assert.deepEqual([statuses, stop.signal.aborted], [[], true]);
    }));
  });

  test("a write does not wait for 150 readers", async () => {
    await client.topics.create("audience");
    let waiting = 0;
    const shared = new Client(node.url, { fetch: (url, init) => ((waiting += url.includes("wait=")), fetch(url, init)) });
    const readers = range(150).map(() => shared.read("audience", { follow: true }).next());
    await until("all long polls", () => waiting >= 150);
    await shared.publish("audience", 1);
    assert.ok((await Promise.all(readers)).every(({ value }) => value.value === 1));
  });

  test("passwords and tokens authenticate", async () => {
    const password = "pässword: of admin";
    const secured = await start(["--auth"], { PILGRIMAGE_ADMIN_PASSWORD: password });
    const { token } = await http(secured, "POST", "/v1/login", { username: "admin", password });
    await new Client(secured.url, { user: "admin", password }).publish("secret", 1);
    assert.deepEqual(await values(new Client(secured.url, { token: async () => token }), "secret"), [1]);
    await assert.rejects(new Client(secured.url, { token: "wrong" }).publish("secret", 2), AuthError);
  });
});

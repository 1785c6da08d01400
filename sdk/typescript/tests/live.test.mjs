import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { before, describe, test } from "node:test";
import { AuthError, Client, LiveStream, NotFoundError } from "pilgrimage-client";
import { http, range, serve, sorted, start, stopNodesAfterwards, until } from "./support.mjs";

describe("browser tokens", () => {
  const password = "password of admin";
  const admin = { authorization: `Basic ${btoa(`admin:${password}`)}` };
  let node, client;
  before(async () => {
    node = await start(["--auth"], { PILGRIMAGE_ADMIN_PASSWORD: password });
    client = new Client(node.url, { user: "admin", password });
  });
  stopNodesAfterwards();

  const tokenFor = (topic, options) => async () => (await client.createToken(topic, options)).token;
  async function first(stream) {
    for await (const record of stream) return record;
  }

  test("a stream reads its key, and outlasts a back end that fails and a node that is down", async () => {
    const key = new Uint8Array([255, 0]);
    await client.publish("chats", "other", { key: "other" });
    await client.publish("chats", "own", { key });
    let calls = 0;
    const errors = [];
    const token = () => (calls++ ? tokenFor("chats", { key })() : Promise.reject(new Error("the back end is down")));
    const down = await start();
    down.kill();
    const record = await first(new LiveStream([down.url, down.url, node.url], "chats", { token, onError: (error) => errors.push(error) }));
    assert.deepEqual([record.key, record.value, calls, errors[0].message], [key, "own", 2, "the back end is down"]);
  });

  test("a stream outlasts an outage during which its new token expires too", async (context) => {
    const statuses = [401, 503, 401, 200];
    const server = createServer((_, response) => {
      response.writeHead(statuses.shift(), { "content-type": "text/event-stream", connection: "close" });
      response.end('id: 0:1\ndata: {"partition":0,"offset":0,"timestamp":0,"value":"late"}\n\n');
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    context.after(() => server.close());
    const stream = new LiveStream(`http://127.0.0.1:${server.address().port}`, "chats", { token: () => "pgt_any", onError() {} });
    assert.equal((await first(stream)).value, "late");
  });

  test("a position is exact also where events have no id", async () => {
    await client.topics.create("wide", { partitions: 20 });
    for (const value of range(8)) await client.publish("wide", value, { partition: value % 2 ? 1 : 11 });
    // With a browser token, every event has an id.
    const login = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify({ username: "admin", password }) };
    const { token } = await (await fetch(`${node.url}/v1/login`, login)).json();
    const values = [];
    for (let start; values.length < 8; ) {
      const stream = new LiveStream(node.url, "wide", { token: () => token, start });
      values.push((await first(stream)).value);
      start = stream.position;
    }
    assert.deepEqual(sorted(values), range(8));
  });

  /** The options of a stream that has read offset 0 of a topic that now starts at offset 2. */
  async function overtaken(topic) {
    await client.topics.create(topic, { partitions: 1 });
    for (const value of range(3)) await client.publish(topic, value, { key: "own" });
    const token = tokenFor(topic, { key: "own" });
    const stream = new LiveStream(node.url, topic, { token });
    await first(stream);
    await http(node, "DELETE", `/v1/topics/${topic}/partitions/0/records?before=2`, undefined, admin);
    return { token, start: stream.position };
  }

  test("a stream passes deleted records only after onGap has returned", async () => {
    const options = await overtaken("expired");
    await assert.rejects(first(new LiveStream(node.url, "expired", options)), { code: "offset_trimmed" });
    const gaps = [];
    const onGap = async (gap) => {
      if (gaps.push(gap) === 1) throw new Error("the page is not ready");
    };
    assert.equal((await first(new LiveStream(node.url, "expired", { ...options, onGap, onError() {} }))).value, 2);
    assert.deepEqual(gaps, Array(2).fill({ partition: 0, from: 1, to: 2 }));
  });

  test("an EventSource polyfill resumes with lastEventId", async (context) => {
    // The polyfill looks for `fetch` on a browser's global object.
    globalThis.self ??= globalThis;
    const { EventSourcePolyfill } = createRequire(`${process.env.HOSTS}/package.json`)("event-source-polyfill");
    for (const value of range(2)) await client.publish("polyfill", value, { key: "own" });
    const requests = [];
    // Ends each connection after one record, and shortens the delay before the next one.
    const relay = await serve(context, async ({ url, headers: { accept, authorization } }, _, response) => {
      const answer = await fetch(`${node.url}${url}&limit=1`, { headers: { accept, authorization } });
      requests.push([url.includes("lastEventId="), answer.status]);
      response.writeHead(answer.status, { "content-type": answer.headers.get("content-type") }).end(`${await answer.text()}retry: 1000\n\n`);
    });
    const headers = { authorization: `Bearer ${await tokenFor("polyfill", { key: "own" })()}` };
    const source = new EventSourcePolyfill(`${relay}/v1/topics/polyfill/records?from=earliest`, { headers });
    context.after(() => source.close());
    const values = [];
    source.onmessage = ({ data }) => values.push(JSON.parse(data).value);
    await until("two records", () => values.length >= 2 || source.readyState === source.CLOSED);
    assert.deepEqual({ values, requests: requests.slice(0, 2) }, { values: [0, 1], requests: [[false, 200], [true, 200]] });
  });

  test("apps and previews act only with a token that they send", async () => {
    const flags = ["--auth", "--cors-origins", "capacitor://localhost,https://*.example.com,https://console.example.com"];
    const shared = await start(flags, { PILGRIMAGE_ADMIN_PASSWORD: password });
    const records = "/v1/topics/chats/records";
    await http(shared, "POST", records, [{ value: 1 }], admin);
    const { token } = await http(shared, "POST", "/v1/tokens", { topic: "chats" }, admin);
    const session = (await http(shared, "POST", "/v1/login", { username: "admin", password })).token;
    const cookie = `pilgrimage_session=${session}`;
    const preflight = { "access-control-request-method": "GET", "access-control-request-headers": "authorization,cache-control,last-event-id,x-requested-with" };
    for (const origin of ["capacitor://localhost", "https://pr-7.example.com"]) {
      for (const [status, method, path, headers] of [
        [204, "OPTIONS", records, preflight],
        [200, "GET", `${records}?access_token=${token}`, {}],
        [200, "GET", records, { authorization: `Bearer ${token}` }],
        [200, "GET", "/v1/topics", { authorization: `Bearer ${session}` }],
        [401, "GET", records, { cookie, authorization: "Bearer wrong" }],
        [403, "GET", records, { cookie, authorization: "Bearer wrong", "pilgrimage-prefer-session": "1" }],
        [403, "GET", records, admin],
        [403, "POST", records, { cookie }],
        [403, "POST", `/v1/login?access_token=${token}`, {}],
      ]) {
        const response = await fetch(shared.url + path, { method, headers: { origin, ...headers } });
        const allowed = ["origin", "credentials", "headers"].map((name) => response.headers.get(`access-control-allow-${name}`));
        const expected = [status, origin, null, headers["access-control-request-headers"] ?? null];
        assert.deepEqual([response.status, ...allowed], expected, `${method} ${path}: ${response.status} ${await response.text()}`);
      }
    }
    await http(shared, "GET", records, undefined, { origin: "https://console.example.com", cookie });
  });

  test("an error that no retry ends is thrown, and a signal ends the stream", async () => {
    await client.topics.create("gone");
    const { token } = await client.createToken("gone", { expiresIn: "1h" });
    await assert.rejects(client.createToken("gone", { key: undefined }), /leave it out/);
    await assert.rejects(first(new LiveStream(node.url, "gone", { token: () => "pgt_wrong" })), AuthError);
    await assert.rejects(first(new LiveStream(node.url, "chats", { token: () => token })), { status: 403 });
    assert.equal(await first(new LiveStream(node.url, "gone", { token: () => token, signal: AbortSignal.timeout(100) })), undefined);
    await client.topics.delete("gone");
    await assert.rejects(first(new LiveStream(node.url, "gone", { token: () => token })), NotFoundError);
  });
});

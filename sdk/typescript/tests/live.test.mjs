import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { before, describe, test } from "node:test";
import { AuthError, Client, LiveStream, NotFoundError } from "pilgrimage-client";
import { range, sorted, start, stopNodesAfterwards } from "./support.mjs";

describe("browser tokens", () => {
  const password = "password of admin";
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

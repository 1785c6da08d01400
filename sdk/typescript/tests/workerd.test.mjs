import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createHmac } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { after, before, describe, test } from "node:test";
import { Client } from "pilgrimage-client";
import { range, serve, sorted, start, stopNodesAfterwards, until, values } from "./support.mjs";

const tool = createRequire(`${process.env.HOSTS}/package.json`);

// Before 2024-10-14, a promise that another request resolves continues in that request.
for (const date of ["2023-01-01", "2026-12-01"]) describe(`workerd with the compatibility date ${date}`, () => {
  let client, port, intercept;
  const cleanups = [];
  const call = async (action, ...parameters) =>
    (await fetch(`http://127.0.0.1:${port}/${action}`, { method: "POST", body: JSON.stringify(parameters) })).json();

  before(async () => {
    const node = await start();
    client = new Client(node.url);
    const proxy = await serve({ after: (cleanup) => cleanups.push(cleanup) }, async ({ method, url, headers }, body, response) => {
      const kept = Object.entries(headers).filter(([name]) => /^(content-type|content-encoding|idempotency-key|pilgrimage-.*)$/.test(name));
      const forward = () => fetch(node.url + url, { method, headers: kept, body: body.length ? body : undefined });
      const reply = await (intercept?.(url, forward, headers) ?? forward());
      response.writeHead(reply.status, { "content-type": reply.headers.get("content-type") ?? "" }).end(Buffer.from(await reply.arrayBuffer()));
    });
    await tool("esbuild").build({ entryPoints: ["hosts/worker.mjs"], bundle: true, format: "esm", outfile: "bundle.mjs" });
    writeFileSync("worker.capnp", `using Workerd = import "/workerd/workerd.capnp";
      const config :Workerd.Config = (
        services = [
          (name = "main", worker = (modules = [(name = "main", esModule = embed "bundle.mjs")], compatibilityDate = "${date}", globalOutbound = "node")),
          (name = "node", external = (address = "${new URL(proxy).host}", http = ()))],
        sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "main")]);`);
    const workerd = spawn(tool("workerd").default, ["serve", "worker.capnp", "--control-fd=3"], { stdio: ["ignore", "ignore", "inherit", "pipe"] });
    const kill = () => workerd.kill("SIGKILL");
    cleanups.push(kill);
    process.on("exit", kill);
    ({ port } = JSON.parse((await once(workerd.stdio[3], "data"))[0]));
  });
  after(() => cleanups.forEach((cleanup) => cleanup()));
  stopNodesAfterwards();

  test("a producer can be created at module scope, where a send is refused", async () => {
    assert.match(await call("early"), /global scope/);
    assert.equal(await call("send", "atModuleScope", [1], { then: "flush" }), "ok");
    assert.deepEqual(await values(client, "atModuleScope"), [1]);
  });

  test("concurrent requests share a producer, however they end", async () => {
    await client.topics.create("shared", { partitions: 3 });
    await Promise.all(range(8).map(async (key) => {
      for (const step of range(8)) {
        const then = ["flush", "waitUntil", "result", undefined][(key + step) % 4];
        assert.ok(!(await call("send", "shared", [key * 8 + step], { then, key: `k${key}` })).error);
      }
    }));
    assert.equal(await call("send", "shared", [], { then: "flush" }), "ok");
    const stored = await values(client, "shared");
    assert.deepEqual(stored.sort((a, b) => Math.floor(a / 8) - Math.floor(b / 8)), range(64));
  });

  test("a large write is compressed, because the Worker's URL is not loopback", async () => {
    const [value, encodings] = ["large ".repeat(2000), []];
    intercept = (_url, _forward, headers) => void encodings.push(headers["content-encoding"]);
    assert.deepEqual(await call("send", "large", [value], { then: "result" }), [0]);
    intercept = undefined;
    assert.ok(encodings.includes("gzip"));
    assert.deepEqual(await values(client, "large"), [value]);
  });

  test("waitUntil is enough", async () => {
    await client.topics.create("background");
    await Promise.all(range(20).map((value) => call("send", "background", [value], { then: "waitUntil" })));
    await until("all records", async () => (await values(client, "background")).length >= 20);
    assert.deepEqual(sorted(await values(client, "background")), range(20));
  });

  for (const [topic, stored] of [["stored", true], ["unsent", false]]) {
    test(`another request finishes a batch whose request has ended (${topic})`, async () => {
      await client.topics.create(topic, { partitions: 1 });
      let attempted = false;
      intercept = async (_url, forward) => {
        intercept = undefined;
        if (stored) await forward();
        attempted = true;
        return new Promise(() => {});
      };
      const first = call("send", topic, [0, 1], { gate: topic, unawaitedFlush: stored });
      await until("the first attempt", () => attempted);
      await call("open", topic);
      await first;
      assert.deepEqual(await call("send", topic, [2], { then: "result" }), [2]);
      assert.deepEqual(await values(client, topic), [0, 1, 2]);
    });
  }

  test("a failure reaches the request that sent the record, although another has flushed first", async () => {
    await client.topics.create("failing", { maxRecordBytes: 100 });
    const sender = call("send", "failing", ["x".repeat(200)], { then: "flush", gate: "flushed" });
    await until("another request's failed flush", async () => (await call("send", "failing", [], { then: "flush" })).error);
    assert.equal(await call("send", "failing", [1], { then: "flush" }), "ok");
    await call("open", "flushed");
    assert.deepEqual(await sender, { error: "too_large" });
  });

  test("a full buffer and more waiters than workerd has timers", async () => {
    await Promise.all(range(4).map((at) => call("send", "full", range(5).map((value) => at * 5 + value), { options: { bufferBytes: 1 } })));
    assert.deepEqual(sorted(await values(client, "full")), range(20));
    assert.equal(new Set(await call("send", "many", range(10_500), { then: "result" })).size, 10_500);
  });

  test("waiting readers leave two of a request's six connections free", async () => {
    await client.topics.create("quiet");
    let [long, longest, short] = [0, 0, 0];
    intercept = (url, forward) => {
      if (!url.includes("wait=")) return void short++;
      longest = Math.max(longest, ++long);
      return forward().finally(() => long--);
    };
    const following = call("follow", "quiet", "waiting");
    await until("long and short polls", () => longest >= 4 && short >= 22);
    assert.equal(longest, 4);
    intercept = undefined;
    await call("open", "waiting");
    assert.deepEqual(await following, Array(10).fill("news"));
  });

  test("readers, groups, workers and signatures work", async () => {
    const timestamp = String(Math.floor(Date.now() / 1000));
    const signature = `v1,${createHmac("sha256", "key").update(`id.${timestamp}.body`).digest("base64")}`;
    const headers = { "webhook-id": "id", "webhook-timestamp": timestamp, "webhook-signature": signature };
    assert.deepEqual(await call("everything", `whsec_${btoa("key")}`, headers), [String(2n ** 60n), "id", "big", "big", "big", "big", 1]);
    assert.deepEqual(await values(client, "copies"), ["big"]);
  });
});

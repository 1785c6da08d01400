import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { before, describe, test } from "node:test";
import { Client, TOMBSTONE } from "pilgrimage-client";
import { refuse } from "./proxy.mjs";
import { collect, serve, start, stopNodesAfterwards, values } from "./support.mjs";

const RAW_VALUES = "application/vnd.pilgrimage.raw-values";
/** It has zero bytes, and is also valid UTF-8 and like JSON. */
const large = (times = 1) => new TextEncoder().encode('{"value_base64":\0\0\0\0\0}'.repeat(5000 * times));
const LARGE = large();

describe("raw values", () => {
  let node;
  before(async () => (node = await start()));
  stopNodesAfterwards();

  /** A proxy, and the routes with the bodies that had `LARGE` as it is. It can refuse those, or lose their responses. */
  async function watched(t, { refusal, loses } = {}) {
    const seen = [];
    const url = await serve(t, async ({ url, method, headers }, body, response) => {
      const [route, isRaw] = [url.split("?")[0].split("/").at(-1), headers["content-type"] === RAW_VALUES];
      if (isRaw && body.includes(LARGE)) seen.push(`to ${route}`);
      if (isRaw && refusal) return refusal(response);
      const gone = new AbortController();
      response.on("close", () => gone.abort());
      const answer = await fetch(node.url + url, { method, headers, body: body.length > 0 ? body : undefined, signal: gone.signal });
      const whole = Buffer.from(await answer.arrayBuffer());
      if (whole.includes(LARGE)) seen.push(`from ${route}`);
      if (isRaw && loses?.()) return response.destroy();
      response.writeHead(answer.status, { "content-type": answer.headers.get("content-type") ?? "text/plain" }).end(whole);
    });
    return { url, seen };
  }

  test("records are the same in both forms", async (t) => {
    const { url, seen } = await watched(t);
    const clients = { plain: new Client(url, { share: false }), raw: new Client(url) };
    const options = { key: Uint8Array.of(255, 0), headers: [["B", "1"], ["a", Uint8Array.of(255)], ["B", "\0é"]], timestamp: 17 };
    const sent = [LARGE, null, new Uint8Array(randomBytes(1_200_000)), TOMBSTONE, new Uint8Array(), "\0".repeat(40_000), LARGE, new Uint8Array(2000), { value_base64: 0, id: 1n << 60n }];
    for (const [topic, client] of Object.entries(clients)) {
      assert.deepEqual(seen, []);
      await client.publish(topic, LARGE.buffer, options);
      const producer = client.producer(topic, { linger: "1h" });
      for (const value of sent) await producer.send(value, options);
      await producer.close();
    }
    assert.deepEqual(new Set(seen), new Set(["to records"]));
    const expected = [LARGE, ...sent].map((value, offset) => [offset, 17, options.key, value, options.headers]);
    for (const client of Object.values(clients)) {
      for (const topic of Object.keys(clients)) {
        const records = await collect(client.read(topic));
        assert.deepEqual(records.map((it) => [it.offset, it.timestamp, it.key, it.value, it.rawHeaders]), expected);
        assert.equal(records[0].value.buffer.byteLength, LARGE.length);
      }
    }
    assert.ok(seen.includes("from records"));
  });

  test("groups, queues and jobs have raw values", async (t) => {
    const { url, seen } = await watched(t);
    const [client, small, polled] = [new Client(url), Uint8Array.of(1), []];
    const jobs = client.jobs("work");
    const ids = await jobs.submitMany([LARGE, small, LARGE]);
    void jobs.work((job) => job.value.length);
    for (const [index, id] of ids.entries()) assert.equal((await jobs.get(id, { wait: "2m" })).result, index === 1 ? 1 : LARGE.length);
    const stop = new AbortController();
    const copy = (record, transaction) => {
      transaction.send("copies", record.value);
      if (polled.push(record.value) === 3) stop.abort();
    };
    await client.group("copiers", "work").process(copy, { signal: stop.signal });
    assert.deepEqual([polled, await values(client, "copies")], [[LARGE, small, LARGE], polled]);
    assert.deepEqual((await client.queue("copies").acquire({ wait: "30s" }))[0].value, LARGE);
    await client.close();
    assert.deepEqual(new Set(seen), new Set(["to jobs", "from acquire", "from poll", "from records"]));
  });

  test("a value is sent as it was at the call, and compressed only if that helps", async () => {
    const encodings = [];
    const observing = (url, init) => (init.body && encodings.push(init.headers["content-encoding"]), fetch(url, init));
    const client = new Client(node.url, { compress: true, share: true, fetch: observing });
    const [reused, random] = [Buffer.concat([LARGE, LARGE]).subarray(LARGE.length), new Uint8Array(randomBytes(100_000))];
    const producer = client.producer("reused");
    await producer.send(reused);
    reused.fill(1);
    await producer.close();
    await client.publish("reused", random);
    assert.deepEqual([await values(client, "reused"), encodings], [[LARGE, random], ["gzip", undefined]]);
    await assert.rejects(client.schedules.set("large", "reused", LARGE, { every: "300d" }), /record has at most/);
  });

  test("a retry in either form stores nothing", async (t) => {
    const losses = [false, true];
    const { url, seen } = await watched(t, { loses: () => losses.pop() });
    const publish = (share) => new Client(url, { share }).publish("retried", large(12), { idempotencyKey: "once" });
    assert.deepEqual([await publish(true), seen], [await publish(false), ["to records", "to records"]]);
    assert.deepEqual(await values(new Client(node.url), "retried"), [large(12)]);
  });

  for (const [topic, refusal] of [
    ["earlier-release", (response) => refuse(response, 415, "unsupported_media_type")],
    ["firewall", (response) => response.writeHead(403).end("<h1>Blocked</h1>")],
  ]) {
    test(`a refusal of the format makes the client use base64: ${topic}`, async (t) => {
      const { url, seen } = await watched(t, { refusal });
      const client = new Client(url, { retryFor: 0 });
      await client.jobs(topic).submit(LARGE);
      await client.publish(topic, LARGE);
      assert.deepEqual(seen, ["to jobs"]);
      assert.deepEqual(await values(client, topic), [LARGE, LARGE]);
    });
  }

  for (const kind of ["text", "accept", "page", "reset"]) {
    test(`a gateway that spoils raw values makes the client use base64: ${kind}`, async (t) => {
      // As UTF-8, it grows by two bytes, and those that it then has too many are white space.
      const value = Uint8Array.from(Buffer.from(`é${"x".repeat(0x10101)}\r\n`, "latin1"));
      const carried = (bytes) => (kind === "text" ? Buffer.from(bytes.toString()) : bytes);
      const url = await serve(t, async ({ url, method, headers }, body, response) => {
        if (kind === "accept" && headers.accept?.includes(RAW_VALUES)) return response.writeHead(406).end("Not Acceptable");
        if (kind === "page" && headers["content-type"] === RAW_VALUES) return response.end("<html>Rejected</html>");
        if (kind === "reset" && headers["content-type"] === RAW_VALUES) return response.destroy();
        delete headers["content-length"];
        const answer = await fetch(node.url + url, { method, headers, body: body.length > 0 ? carried(body) : undefined });
        response.writeHead(answer.status, { "content-type": answer.headers.get("content-type") }).end(carried(Buffer.from(await answer.arrayBuffer())));
      });
      await new Client(url).publish(`spoilt-${kind}`, value);
      assert.deepEqual(await values(new Client(url), `spoilt-${kind}`), [value]);
    });
  }

  test("a value that is too large fails alone", async () => {
    const client = new Client(node.url);
    await client.topics.create("limited", { maxRecordBytes: LARGE.length + 1000 });
    const producer = client.producer("limited", { linger: "1h" });
    for (const value of [LARGE, large(2), LARGE]) await producer.send(value);
    await assert.rejects(producer.close(), { code: "too_large" });
    assert.deepEqual(await values(client, "limited"), [LARGE, LARGE]);
  });
});

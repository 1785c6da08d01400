import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { getEventListeners } from "node:events";
import { before, describe, test } from "node:test";
import { Client } from "pilgrimage-client";
import { range, start, stopNodesAfterwards, values } from "./support.mjs";

const MIB = 2 ** 20;
const text = (length) => randomBytes(length / 2).toString("hex");

describe("compression", () => {
  let node;
  before(async () => (node = await start()));
  stopNodesAfterwards();

  /** A client whose requests go to the node, whatever its URLs, and the routes on which bodies were compressed. */
  function observed(urls, options) {
    const encodings = new Set();
    const redirected = async (url, init) => {
      const { pathname, search } = new URL(url);
      const response = await fetch(node.url + pathname + search, init);
      const route = pathname.split("/").at(-1);
      if (init.headers["content-encoding"]) encodings.add(`request to ${route}`);
      if (response.headers.has("content-encoding")) encodings.add(`response from ${route}`);
      return response;
    };
    return { client: new Client(urls, { ...options, fetch: redirected }), encodings };
  }

  test("a client compresses unless all of its nodes are loopback, or it is told otherwise", async () => {
    for (const [urls, compress, expected] of [
      ["LOCALHOST:8080", undefined, false],
      ["127.0.0.2,[::1]:8080", undefined, false],
      ["node.example", undefined, true],
      ["localhost.example", undefined, true],
      ["localhost,192.0.2.1", undefined, true],
      ["node.example", false, false],
      ["localhost", true, true],
    ]) {
      const { client, encodings } = observed(urls, { compress });
      const [topic, value] = [text(16), text(8192)];
      await client.publish(topic, value);
      assert.deepEqual(await values(client, topic), [value]);
      assert.deepEqual([...encodings], expected ? ["request to records", "response from records"] : [], urls);
    }
    assert.throws(() => new Client("localhost", { compress: "off" }), /compress must be/);
  });

  test("a call ends at its timeout or its signal even if fetch does not, as while it decompresses", async () => {
    for (const hang of [() => new Promise(() => {}), async () => new Response(new ReadableStream())]) {
      const stop = new AbortController();
      const get = (options) => new Client(node.url, { retryFor: 0, ...options }).jobs("q").get("q:0:0:0", { signal: stop.signal });
      await assert.rejects(get({ fetch: hang, timeout: 10 }), { code: "timeout" });
      assert.deepEqual(getEventListeners(stop.signal, "abort"), []);
      const fetch = () => (setImmediate(() => stop.abort(new Error("the caller has left"))), hang());
      await assert.rejects(get({ fetch }), /the caller has left/);
    }
  });

  test("polls and transactions are compressed", async () => {
    const [value, stop] = [text(8192), new AbortController()];
    await new Client(node.url).publish("input", value);
    const { client, encodings } = observed(node.url, { compress: true });
    await client.group("copy", "input").process((record, transaction) => {
      transaction.send("output", record.value);
      stop.abort();
    }, { signal: stop.signal });
    assert.deepEqual([...encodings].sort(), ["request to transactions", "response from poll"]);
    assert.deepEqual(await values(new Client(node.url, { compress: true }), "output"), [value]);
  });

  test("a body is compressed if it is large", async () => {
    const [mixed, uniform] = [range(5).map(() => text(MIB / 2)), Array(5).fill("0".repeat(MIB / 2))];
    for (const [all, expected] of [[[text(2048)], false], [[...uniform, ...mixed], true]]) {
      const [{ client, encodings }, topic] = [observed(node.url, { compress: true }), text(16)];
      const producer = client.producer(topic, { linger: "1h", batchBytes: 6 * MIB });
      for (const value of all) await producer.send(value, { key: "key" });
      await producer.close();
      assert.equal(encodings.has("request to records"), expected);
      assert.deepEqual(await values(client, topic), all);
    }
  });
});

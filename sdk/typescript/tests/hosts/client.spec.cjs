// Run by Jest, from commonjs.test.mjs.

const { createHmac } = require("node:crypto");
const { runInNewContext } = require("node:vm");
const { expect, jest: runtime, test } = require("@jest/globals");
const { Client, NotFoundError, verifyPush } = require("pilgrimage-client");

const client = new Client(process.env.NODE_URL);

test("errors and results are those of the sandbox", async () => {
  await expect(client.topics.describe("missing")).rejects.toThrow(NotFoundError);
  await client.publish("plain", { list: [1] });
  expect((await client.read("plain").next()).value.value).toStrictEqual({ list: [1] });
});

test("bytes and dates may come from another realm", async () => {
  const [bytes, date] = runInNewContext("[new Uint8Array([255, 0]), new Date(0)]");
  await client.topics.create("realms", { cleanup: "compact" });
  await client.publish("realms", bytes, { key: bytes, headers: { bytes }, delay: date });
  expect(await client.lookup("realms", bytes)).toEqual(new Uint8Array([255, 0]));
  expect((await client.read("realms", { start: date }).next()).done).toBe(false);

  const timestamp = String(Math.floor(Date.now() / 1000));
  const signature = `v1,${createHmac("sha256", "key").update(`id.${timestamp}.body`).digest("base64")}`;
  const headers = { "webhook-id": "id", "webhook-timestamp": timestamp, "webhook-signature": signature };
  expect(await verifyPush(`whsec_${btoa("key")}`, headers, await new Response("body").arrayBuffer())).toBe("id");
});

test("a flush needs no timer, and leaves none", async () => {
  runtime.useFakeTimers();
  try {
    const producer = client.producer("timers", { linger: "1h" });
    const delivery = await producer.send(1, { key: "key" });
    await producer.flush();
    expect([delivery.done(), runtime.getTimerCount()]).toEqual([true, 0]);
  } finally {
    runtime.useRealTimers();
  }
});

test("a large write is compressed, also with fake timers", async () => {
  const [value, encodings] = ["large ".repeat(2000), []];
  const observed = (url, init) => {
    encodings.push(init.headers["content-encoding"]);
    return fetch(url, init);
  };
  runtime.useFakeTimers();
  try {
    await new Client(process.env.NODE_URL, { compress: true, fetch: observed }).publish("large", value);
  } finally {
    runtime.useRealTimers();
  }
  expect([encodings, (await client.read("large").next()).value.value]).toEqual([["gzip"], value]);
});

test("the package loads without the globals that jsdom lacks, and names a missing fetch", async () => {
  const { TextEncoder, TextDecoder, fetch } = globalThis;
  Object.assign(globalThis, { TextEncoder: undefined, TextDecoder: undefined, fetch: undefined });
  try {
    runtime.resetModules();
    await expect(new (require("pilgrimage-client").Client)(process.env.NODE_URL).publish("topic", 1)).rejects.toThrow("no fetch");
  } finally {
    Object.assign(globalThis, { TextEncoder, TextDecoder, fetch });
  }
});

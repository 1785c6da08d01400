import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { AuthError, Client, NotFoundError, SignatureError, UnavailableError, verifyPush } from "pilgrimage-client";
import { collect, losingResponses, serve, start, stopNodesAfterwards, until } from "./support.mjs";

const SECRETS = ["a", "b"].map((letter) => `whsec_${btoa(letter.repeat(32))}`);
const names = (list) => list.map((it) => it.name);

/** A URL, and a function that verifies its last request with a secret. */
async function endpoint(t) {
  let last;
  const url = await serve(t, ({ headers }, body, response) => {
    last = [headers, body];
    response.writeHead(204).end();
  });
  return { url, verify: (secret) => verifyPush(secret, ...last) };
}

describe("subscriptions, sources and API keys", () => {
  stopNodesAfterwards();
  let node, client;
  before(async () => {
    node = await start();
    client = new Client(node.url);
  });

  test("a subscription is tested, rotated and deleted", async (t) => {
    const { url, verify } = await endpoint(t);
    const hook = client.subscription("hook");
    const { secret: first } = await hook.configure({ topics: ["orders"], url });
    assert.deepEqual(names(await client.subscriptions.list()), ["hook"]);
    const second = await hook.rotateSecret();
    const { id } = await hook.test();
    assert.deepEqual([await verify(first), await verify(second)], [id, id]);
    const third = await hook.rotateSecret({ overlap: 0 });
    assert.equal((await hook.test()).id, await verify(third));
    await assert.rejects(verify(second), SignatureError);

    const lossy = () => new Client(node.url, { fetch: losingResponses(/hook/) }).subscription("hook");
    await assert.rejects(lossy().rotateSecret(), UnavailableError);
    await lossy().delete();
    await assert.rejects(hook.delete(), NotFoundError);
  });

  test("a list continues after an empty page", async (t) => {
    const pages = {
      "/v1/subscriptions?state=paused&limit=1000": { subscriptions: [], next_page_token: "a" },
      "/v1/subscriptions?state=paused&limit=1000&page_token=a": { subscriptions: [{ name: "b" }] },
    };
    const url = await serve(t, (request, _, response) => response.end(JSON.stringify(pages[request.url])));
    assert.deepEqual(await new Client(url).subscriptions.list({ state: "paused" }), [{ name: "b" }]);
  });

  test("a customer's subscription has its own secret and event types", async (t) => {
    const { url, verify } = await endpoint(t);
    const hook = client.subscription("customer");
    await hook.configure({ topics: ["events"], url, filter: { key: "ada" }, eventTypes: ["sent"], secret: SECRETS[0] });
    const changed = await hook.configure({ eventTypes: ["paid"] });
    assert.deepEqual([changed.filter.key, changed.eventTypes], ["ada", ["paid"]]);
    const publish = (type) => client.publish("events", type, { key: "ada", headers: { "event-type": type } });
    const sent = await publish("sent");
    await publish("paid");
    await until("an attempt", async () => (await hook.attempts()).length > 0);
    assert.deepEqual((await hook.attempts()).map((it) => [it.key, it.id]), [["ada", await verify(SECRETS[0])]]);
    const { records } = await client.trace("events", "ada", { fold: true });
    assert.deepEqual(records.map((it) => [it.consumers.length, it.excluded]), [[0, 1], [1, 0]]);
    assert.equal((await client.traceRecord("events", sent.partition, sent.offset, { fold: true })).records[0].excluded, 1);

    assert.equal(await hook.rotateSecret({ secret: SECRETS[1] }), SECRETS[1]);
    assert.equal((await hook.test()).id, await verify(SECRETS[1]));
    await hook.pause();
    assert.deepEqual(names(await client.subscriptions.list({ state: "paused" })), ["customer"]);
    assert.deepEqual(await client.subscriptions.list({ state: "active" }), []);
    const filter = { text: "paid" };
    await assert.rejects(hook.configure({ filter }), /key ada/);
    assert.deepEqual((await hook.configure({ filter }, { force: true })).filter, filter);
    const warn = t.mock.method(console, "warn", () => {});
    await hook.configure({ start: "earliest" });
    assert.match(warn.mock.calls[0].arguments[0], /start has no effect/);
  });

  test("a source is set, changed, described and deleted", async () => {
    const { sources } = client;
    await sources.set("shop", { topic: "payments", verify: "token", header: "x-token", secrets: [SECRETS[0]] });
    const { path } = await sources.set("shop", { keyFrom: "/customer" });
    const post = async (token) => (await fetch(node.url + path, { method: "POST", headers: { "x-token": token }, body: '{"customer":"ada"}' })).status;
    assert.deepEqual(await Promise.all(SECRETS.map(post)), [200, 401]);
    assert.deepEqual((await collect(client.read("payments"))).map((it) => it.key), ["ada"]);
    const { accepted, refused, recentRefusals } = await sources.describe("shop");
    assert.deepEqual([accepted, refused, recentRefusals.length], [1, 1, 1]);
    assert.deepEqual(names(await sources.list()), ["shop"]);
    await sources.delete("shop");
    await assert.rejects(sources.describe("shop"), NotFoundError);
  });

  test("an API key is created, rotated and revoked", async () => {
    const password = "password of admin";
    const { url } = await start(["--auth"], { PILGRIMAGE_ADMIN_PASSWORD: password });
    const { apiKeys } = new Client(url, { user: "admin", password });
    const use = async ({ key }) => assert.deepEqual(names(await new Client(url, { token: key }).apiKeys.list()), ["deploy"]);
    const first = await apiKeys.create("deploy", { user: "admin", expiresIn: "2d" });
    await use(first);
    const second = await apiKeys.rotate(first.id, { expiresIn: "90d" });
    assert.ok(second.expiresAt > first.expiresAt);
    await Promise.all([first, second].map(use));
    const third = await apiKeys.rotate(first.id, { overlap: 0 });
    await use(third);
    await assert.rejects(use(second), AuthError);
    await apiKeys.delete(first.id);
    await assert.rejects(use(third), AuthError);
  });
});

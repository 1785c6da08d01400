import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createHmac } from "node:crypto";
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { describe, test } from "node:test";
import { format, promisify } from "node:util";
import { Client, SignatureError, verifyPush } from "pilgrimage-client";
import { http, serve, start, stopNodesAfterwards, until, values } from "./support.mjs";

describe("the reference and push deliveries", () => {
  stopNodesAfterwards();

  test("the examples compile strictly, run, and accept a real push delivery", async (t) => {
    const node = await start();
    const readme = readFileSync("node_modules/pilgrimage-client/REFERENCE.md", "utf8");
    const source = Array.from(readme.matchAll(/^```ts\n(.*?)^```/gms), (block) => block[1]).join("\n");
    writeFileSync("examples.ts", source.replaceAll("http://localhost:8080", node.url));
    const flags = ["--strict", "--skipDefaultLibCheck", "--target", "es2022", "--module", "nodenext", "examples.ts"];
    await promisify(execFile)(`${process.env.LINTERS}/node_modules/.bin/tsc`, flags).catch((error) => assert.fail(error.stdout));

    const printed = [];
    t.mock.method(console, "log", (...parts) => printed.push(format(...parts)));
    const { receive } = await import("./examples.js");
    const expected = ["ada { id: 17 }", "audit orders", "bob { id: 18 }", "dead nobody", "done Ada", "done { file: '21.pdf' }", "done { words: 2 }", "invoice 17.pdf", "mail to ada@example.com attempt 1", "pages 3", "progress Ada", "progress Hello", "tea undefined"];
    assert.deepEqual(printed.splice(0).filter((line) => !/^offset [01]$/.test(line)).sort(), expected);
    const client = new Client(node.url);
    assert.equal((await values(client, "invoices")).length, 1);

    const url = await serve(t, async ({ headers }, body, response) => {
      response.writeHead((await receive(new Request(url, { method: "POST", headers, body }), secret)).status).end();
    });
    const { secret } = await http(node, "PUT", "/v1/subscriptions/hook", { topics: ["pushed"], url });
    await client.publish("pushed", "Łucja");
    await until("a delivery", () => printed.length > 0);
    assert.match(printed[0], /^msg_\S+ Łucja$/);
  });

  test("the example of a test gets a ready node", async () => {
    const readme = readFileSync("node_modules/pilgrimage-client/REFERENCE.md", "utf8");
    mkdirSync("suite");
    symlinkSync(process.env.BINARY, "suite/pilgrimage");
    writeFileSync("suite/pilgrimage.yaml", readme.match(/^```yaml\n(.*?)^```/ms)[1]);
    writeFileSync("suite/orders.test.mjs", readme.match(/^```js\n(.*?)^```/ms)[1]);
    const options = { cwd: "suite", env: { PATH: resolve("suite"), TMPDIR: resolve("suite") } };
    const { stdout } = await promisify(execFile)(process.execPath, ["--test", "--test-reporter=tap"], options).catch((error) => assert.fail(error.stdout));
    assert.match(stdout, /^# pass 1$/m);
  });

  test("only an authentic and recent delivery is accepted", async () => {
    const secret = `whsec_${btoa("key")}`;
    const signed = (age) => {
      const timestamp = String(Math.floor(Date.now() / 1000) - age);
      const signature = createHmac("sha256", "key").update(`id.${timestamp}.body`).digest("base64");
      return { "Webhook-Id": "id", "Webhook-Timestamp": timestamp, "Webhook-Signature": `v1,AAAA v1,! v1,${signature}` };
    };
    assert.equal(await verifyPush(secret, signed(0), "body"), "id");
    assert.equal(await verifyPush(secret, new Headers(signed(0)), Buffer.from("body")), "id");
    for (const headers of [signed(400), signed(-400), { ...signed(0), "Webhook-Id": "other" }, {}]) {
      await assert.rejects(verifyPush(secret, headers, "body"), SignatureError);
    }
    await assert.rejects(verifyPush(secret, signed(0), "changed"), SignatureError);
    await assert.rejects(verifyPush(`whsec_${btoa("other")}`, signed(0), "body"), SignatureError);
    await assert.rejects(verifyPush(undefined, signed(0), "body"), /the secret/);
    await assert.rejects(verifyPush(secret, signed(0), {}), /not parsed JSON/);
  });
});

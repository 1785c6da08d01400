import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { brotliCompressSync, deflateSync, gzipSync } from "node:zlib";
import { Client } from "pilgrimage-client";
import { serve, start, stopNodesAfterwards } from "./support.mjs";

const exec = promisify(execFile);
const UNDICI = `createRequire(${JSON.stringify(`${process.env.HOSTS}/`)})("undici")`;
const DONE = JSON.stringify({ state: "done", result: "Łucja" });
const resultAt = async (url, options) => (await new Client(url, { retryFor: 0, ...options }).jobs("a").get("a:0:0:0")).result;

/** Runs a program, which must end by itself, and returns its output. */
async function run(source, env) {
  const program = `import { createRequire } from "node:module"; ${source}`;
  return (await exec(process.execPath, ["--input-type=module", "--eval", program], { env: { ...process.env, ...env }, timeout: 100_000 })).stdout.trim();
}

/** Only `fetch` sends this header. */
const nameSender = ({ headers }, _body, response) => response.end(JSON.stringify({ result: headers["sec-fetch-mode"] ? "fetch" : "node:http" }));

describe("the choice of fetch or node:http", { skip: !process.getBuiltinModule }, () => {
  stopNodesAfterwards();

  const changes = {
    nothing: ["", "node:http"],
    "a use of fetch": ["await fetch(url)", "node:http"],
    "an import of undici": [UNDICI, "node:http"],
    "a limit on the global agent": ["(await import('node:http')).globalAgent.createConnection = () => process.exit(1)", "node:http"],
    "a wrapper of fetch": ["const real = fetch; globalThis.fetch = function fetch(...all) { return real(...all) }", "fetch"],
    "a spy on fetch": ["globalThis.fetch = new Proxy(fetch, {})", "fetch"],
    "an instrumentation": ["(await import('node:diagnostics_channel')).subscribe('undici:request:create', () => {})", "fetch"],
    "replaced timers": ["const real = setTimeout; globalThis.setTimeout = (...all) => real(...all)", "fetch"],
    "a mock of node:http": ["(await import('node:http')).default.request = () => process.exit(1)", "fetch"],
    "an agent with options": [`const { Agent, setGlobalDispatcher } = ${UNDICI}; setGlobalDispatcher(new Agent({ connect: { timeout: 9000 } }))`, "fetch"],
    "an interceptor": [`const undici = ${UNDICI}; undici.setGlobalDispatcher(new undici.Agent().compose((dispatch) => (options, handler) => dispatch(options, handler)))`, "fetch"],
    "a mock agent": [
      `const undici = ${UNDICI}, mock = new undici.MockAgent(); undici.setGlobalDispatcher(mock);
       mock.get(url).intercept({ path: () => true }).reply(200, { result: "mock" })`,
      "mock",
    ],
  };
  for (const [name, [change, expected]] of Object.entries(changes)) {
    test(`${name}, before the import or after the first request, leaves ${expected}`, async (t) => {
      const url = await serve(t, nameSender);
      const create = `const { Client } = await import("pilgrimage-client"); const ask = () => jobs.get("a:0:0:0"), jobs = new Client(url).jobs("a")`;
      const program = (...steps) => run(`const url = "${url}"; ${steps.join("; ")}; console.log((await ask()).result)`);
      assert.deepEqual([await program(change, create), await program(create, "await ask()", change)], [expected, expected]);
    });
  }

  const tracer = "(await import('node:diagnostics_channel')).subscribe('undici:request:create', () => {})";
  const telemetry = `new (createRequire(${JSON.stringify(`${process.env.OPENTELEMETRY}/`)})("@opentelemetry/sdk-trace-node").NodeTracerProvider)().register()`;
  for (const [name, [change, sizes]] of Object.entries({
    nothing: ["", [2]],
    OpenTelemetry: [`${tracer}; ${telemetry}`, [2]],
    "another tracer": [tracer, [1, 1]],
    "a spy on fetch": [changes["a spy on fetch"][0], [1, 1]],
    "an interceptor": [changes["an interceptor"][0], [1, 1]],
    "fake timers": ["globalThis.setTimeout = () => ({ unref() {}, refresh() {} })", [1, 1]],
  })) {
    test(`calls ${sizes.length > 1 ? "go alone" : "share a request"} after the program has installed ${name}`, async (t) => {
      const seen = [];
      const url = await serve(t, (_request, body, response) => (seen.push(JSON.parse(body).records.length), response.end(body)));
      await run(`import { Client } from "pilgrimage-client"; const client = new Client("${url}"), write = () => client.publish("a", 1, { key: "k" });
        await write(); await fetch("data:,"); ${change}; await Promise.all([write(), write()])`);
      assert.deepEqual(seen, [1, ...sizes]);
    });
  }

  test("a request has the headers that firewalls ask for", async (t) => {
    const url = await serve(t, ({ headers }, _body, response) => response.end(JSON.stringify({ result: [headers.accept, headers["user-agent"]] })));
    assert.deepEqual(await resultAt(url), ["*/*", "node"]);
  });

  test("the code of a connection error is where fetch has it, and where node:http has it", async (t) => {
    const closing = await serve(t, (_request, _body, response) => response.destroy());
    const cut = await serve(t, (_request, _body, response) => response.writeHead(200, { "content-length": 9 }).write("{", () => response.destroy()));
    for (const url of [closing, cut]) {
      const [usual, explicit] = await Promise.all([undefined, true].map((nodeHttp) => resultAt(url, { nodeHttp }).catch(({ cause }) => cause)));
      assert.deepEqual([usual.cause?.code, usual.code, explicit.code], Array(3).fill("ECONNRESET"));
    }
  });

  test("the options decide", async (t) => {
    const url = await serve(t, nameSender);
    assert.deepEqual(await Promise.all([{ nodeHttp: false }, { fetch }, { nodeHttp: true }].map((options) => resultAt(url, options))), ["fetch", "fetch", "node:http"]);
  });

  test("HTTPS trusts NODE_EXTRA_CA_CERTS, and nothing unknown", async (t) => {
    await exec("openssl", "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=test -addext subjectAltName=IP:127.0.0.1".split(" "));
    const server = createServer({ key: readFileSync("key.pem"), cert: readFileSync("cert.pem") }, (request, response) => nameSender(request, "", response));
    await once(server.listen(0, "127.0.0.1"), "listening");
    t.after(() => server.close());
    const url = `https://127.0.0.1:${server.address().port}`;
    const program = `import { Client } from "pilgrimage-client"; console.log((await new Client("${url}").jobs("a").get("a:0:0:0")).result)`;
    assert.equal(await run(program, { NODE_EXTRA_CA_CERTS: "cert.pem" }), "node:http");
    await assert.rejects(resultAt(url), { code: "connection_failed", outcome: "refused" });
  });

  for (const nodeHttp of [undefined, false]) {
    test(`redirects, encodings and closed connections have the same effects: nodeHttp is ${nodeHttp}`, async (t) => {
      const moved = await serve(t, (_request, _body, response) => response.writeHead(307, { location: "/elsewhere" }).end());
      await assert.rejects(resultAt(moved, { nodeHttp }), { code: "unexpected_response", status: 307 });
      for (const [encoding, pack] of Object.entries({ gzip: gzipSync, deflate: deflateSync, br: brotliCompressSync })) {
        const url = await serve(t, (_request, _body, response) => response.writeHead(200, { "content-encoding": encoding }).end(pack(DONE)));
        assert.equal(await resultAt(url, { nodeHttp }), "Łucja");
      }
      const used = new Set();
      const forgetful = await serve(t, ({ socket }, _body, response) => (used.has(socket) ? socket.destroy() : used.add(socket) && response.end(DONE)));
      for (let count = 0; count < 3; count++) assert.equal(await resultAt(forgetful, { nodeHttp, retryFor: "1m" }), "Łucja");
    });

    test(`a program ends although it has submitted a job that it does not wait for: nodeHttp is ${nodeHttp}`, async (t) => {
      // Unlike a node, this server never ends a response that was asked to wait.
      let count = 0;
      const url = await serve(t, ({ method, url }, _body, response) => {
        if (method === "GET") return response.end(DONE);
        response.writeHead(200, { "content-type": "application/x-ndjson" }).write(`{"ids":["a:0:${count++}:1"]}\n`);
        if (!url.includes("wait=")) response.end();
      });
      const program = `import { Client } from "pilgrimage-client"; const jobs = new Client("${url}", { nodeHttp: ${nodeHttp}, timeout: Infinity }).jobs("a");
        await jobs.get(await jobs.submit(1), { wait: 10 }); console.log(await jobs.submit(2))`;
      assert.equal(await run(program), "a:0:1:1");
    });
  }

  test("bytes are a plain Uint8Array with a buffer of their own", async () => {
    const client = new Client((await start()).url);
    await client.topics.create("bytes", { cleanup: "compact" });
    await client.publish("bytes", Uint8Array.of(255), { key: "k" });
    const found = await client.lookup("bytes", "k");
    assert.deepEqual([found, found.buffer.byteLength], [Uint8Array.of(255), 1]);
  });
});

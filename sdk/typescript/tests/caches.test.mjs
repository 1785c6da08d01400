import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { Client, LiveStream } from "pilgrimage-client";
import { collect } from "./support.mjs";

const URL = "http://node.invalid";

describe("hosts that cache fetch", () => {
  test("every request opts out, and the error with which Next.js makes a page dynamic passes at once", async (t) => {
    const [dynamic, modes, plain] = [Object.assign(new Error("dynamic"), { digest: "DYNAMIC_SERVER_USAGE" }), [], globalThis.fetch];
    globalThis.fetch = async (_url, { cache }) => (modes.push(cache), Promise.reject(dynamic));
    t.after(() => (globalThis.fetch = plain));
    const jobs = new Client(URL).jobs("q");
    const calls = [() => jobs.get("q:0:0:1"), () => jobs.submit(1), () => collect(jobs.events("q:0:0:1")), () => collect(new LiveStream(URL, "t", { token: () => "token" }))];
    for (const call of calls) await assert.rejects(call, (error) => error === dynamic);
    assert.deepEqual(modes, calls.map(() => "no-store"));
  });

  test("a browser's requests do not, because that would bypass its cache of preflights", async () => {
    const program = `globalThis.XMLHttpRequest = class {};
      const { Client } = await import("pilgrimage-client");
      await new Client("${URL}", { fetch: async (url, init) => (console.log("cache" in init), Response.json({})) }).topics.describe("t");`;
    const { stdout } = await promisify(execFile)(process.execPath, ["--experimental-global-webcrypto", "--input-type=module", "--eval", program]);
    assert.equal(stdout, "false\n");
  });
});

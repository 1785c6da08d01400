import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { before, describe, test } from "node:test";
import { promisify } from "node:util";
import * as esm from "pilgrimage-client";
import { start, stopNodesAfterwards } from "./support.mjs";

const cjs = createRequire(import.meta.url)("pilgrimage-client");
const run = (file, flags, env) => promisify(execFile)(file, flags, { env: { ...process.env, ...env } }).catch((error) => assert.fail(error.stdout + error.stderr));

describe("CommonJS", () => {
  let node;
  before(async () => (node = await start()));
  stopNodesAfterwards();

  test("both copies export the same names, and recognise each other's errors", async () => {
    assert.deepEqual(Object.keys(cjs).sort(), Object.keys(esm).sort());
    assert.notEqual(cjs.Client, esm.Client);
    const error = await new cjs.Client(node.url).topics.describe("missing").catch((error) => error);
    class Own extends esm.NotFoundError {}
    const classes = [esm.NotFoundError, esm.PilgrimageError, Error, esm.AuthError, Own];
    assert.deepEqual(classes.map((Class) => error instanceof Class), [true, true, true, false, false]);
    assert.deepEqual([new Own("", {}), null, "text"].map((value) => value instanceof Own && value instanceof cjs.NotFoundError), [true, false, false]);
  });

  test("a worker obeys the other copy's Reject", async () => {
    const client = new esm.Client(node.url);
    await client.publish("jobs", 1);
    const stop = new AbortController();
    await client.queue("jobs").work(() => {
      stop.abort();
      throw new cjs.Reject("no");
    }, { signal: stop.signal });
    assert.equal((await client.queue("jobs").deadLetters()).length, 1);
  });

  test("both copies have the same types", async () => {
    writeFileSync("library.cts", `import { Client, TOMBSTONE } from "pilgrimage-client";
      export const client = new Client("localhost");
      export const tombstone: typeof TOMBSTONE = TOMBSTONE;`);
    writeFileSync("program.mts", `import { type Client, TOMBSTONE } from "pilgrimage-client";
      import { client, tombstone } from "./library.cjs";
      export const both: [Client, typeof TOMBSTONE] = [client, tombstone];
      // @ts-expect-error: the types are not any.
      client.missing();`);
    await run(`${process.env.LINTERS}/node_modules/.bin/tsc`, ["--strict", "--noEmit", "--skipDefaultLibCheck", "--target", "es2022", "--module", "node16", "program.mts"]);
  });

  test("Jest runs the client", async () => {
    const config = JSON.stringify({ testMatch: ["**/hosts/*.spec.cjs"], roots: ["hosts"], transform: {}, testTimeout: 120_000, watchman: false });
    await run(`${process.env.HOSTS}/node_modules/.bin/jest`, ["--config", config, "--runInBand"], { NODE_URL: node.url });
  });
});

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { before, describe, test } from "node:test";
import { Client } from "pilgrimage-client";
import { command, project } from "./command_support.mjs";
import { ended } from "./job_support.mjs";
import { serve, start, stopNodesAfterwards, until } from "./support.mjs";

const NODE = { program: [process.execPath] };

describe("a task worker whose event loop is blocked", { concurrency: true, skip: !process.getBuiltinModule }, () => {
  let node;
  before(async () => (node = await start()));
  stopNodesAfterwards();

  /** Waits until the node has ended a lock of this length that nobody renews. */
  async function outlast(name, lock) {
    const client = new Client(node.url);
    await client.jobs(name).submit(1);
    for (const each of [lock, "1m"]) await until("a delivery", async () => (await client.queue(name).acquire({ lock: each, wait: "1s" })).length > 0);
  }

  for (const [queue, name, args, launch] of [
    ["command", "the command", ["work", "app.mjs", "--concurrency", "3"], {}],
    ["embedded", "app.work", ["main.mjs"], NODE],
  ]) {
    test(`keeps its jobs under ${name}, and fails only the one that has blocked past its timeout`, async (t) => {
      const tasks = `import { appendFileSync } from "node:fs";
        const note = (event) => appendFileSync("events", event + "\\n");
        app.task("quick", { timeout: "5s", retries: 0 }, async () => note("quick"));
        app.task("waits", { timeout: "5s", retries: 0 }, async () => (note("waits"), new Promise((resolve) => setImmediate(() => setTimeout(resolve, 1)))));
        app.task("blocks", { timeout: "5s", backoff: 1 }, (_, { failures }) => (note("begins"), hasBegun(), block("go"), note("ends"), failures));`;
      const { directory, jobs, submit } = project(node, queue, tasks);
      writeFileSync(`${directory}/main.mjs`, 'import { app } from "./app.mjs"; await app.work({ concurrency: 3 });');
      await new Client(node.url).queue(queue).configure({ lock: "15s" });
      const ids = await Promise.all(["quick", "waits", "blocks"].map((task) => submit(task)));
      await command(t, directory, args, launch).begun(1);
      await command(t, directory, ["work", "app.mjs", "--concurrency", "3"]).printed(/working the queue/);
      // The node's deadline is 20 s.
      await outlast(`${queue}-clock`, "22s");
      writeFileSync(`${directory}/go`, "");

      const [quick, waits, blocks] = await Promise.all(ids.map((id) => ended(jobs, id)));
      assert.deepEqual([quick.state, waits.state, blocks.result], ["done", "done", 1]);
      const events = readFileSync(`${directory}/events`, "utf8").trim().split("\n");
      assert.deepEqual(events.filter((event) => /begins|ends/.test(event)), ["begins", "ends", "begins", "ends"]);
      assert.equal(events.length, 6);
    });
  }

  /** A worker's limit is over a minute, so this program gives the standby another. */
  function blockWithLimit(t, name, urls, token, limit, endsProcess) {
    const module = (file) => JSON.stringify(resolve("node_modules/pilgrimage-client/dist", file));
    writeFileSync(`${name}.mjs`, `import { Standby } from ${module("standby.js")}; import { Transport } from ${module("transport.js")};
      const standby = await Standby.start(new Transport(${JSON.stringify(urls)}, { token: async () => "secret" }), ${endsProcess});
      const [held, endless] = [{ token: "${token}", lock: 1000 }, { token: "${token}", lock: 1000 }];
      for (const [each, limit] of [[held, ${limit}], [endless, Infinity]]) standby.hold("/v1/queues/${name}", each), standby.onBegin(each, limit);
      standby.call(held, () => (console.log("begun", process.pid), Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)));`);
    return command(t, ".", [`${name}.mjs`], NODE);
  }

  test("ends the command at the limit of the handler that blocks", async (t) => {
    const running = blockWithLimit(t, "ends", [node.url], "unknown", 500, true);
    assert.deepEqual([await running.closed, running.child.signalCode], [null, "SIGKILL"]);
    assert.match(running.output, /a handler blocks the event loop long after its timeout/);
  });

  test("only gives its jobs up at that limit in any other program", async (t) => {
    const client = new Client(node.url);
    await client.jobs("yields").submit(1);
    const acquire = async (lock) => (await client.queue("yields").acquire({ lock, wait: "1s" }))[0];
    let message;
    await until("a delivery", async () => (message = await acquire("10s")));
    const running = blockWithLimit(t, "yields", [node.url], message.token, 2000, false);
    await running.begun(1);
    await until("another delivery", () => acquire("1m"));
    assert.deepEqual([running.child.exitCode, running.child.signalCode], [null, null]);
  });

  test("renews with the worker's token, at a node that responds", async (t) => {
    let seen;
    const broken = await serve(t, (_, __, response) => response.destroy());
    const healthy = await serve(t, ({ url, headers }, body, response) => ((seen = [url, headers.authorization, JSON.parse(body).renew[0]]), response.end("{}")));
    blockWithLimit(t, "moves", [broken, healthy], "held", Infinity, true);
    await until("a renewal", () => seen);
    assert.deepEqual(seen, ["/v1/queues/moves/acknowledge", "Bearer secret", { token: "held", lock: "1000ms" }]);
  });
});

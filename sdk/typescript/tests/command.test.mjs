import assert from "node:assert/strict";
import { renameSync, writeFileSync } from "node:fs";
import { before, describe, test } from "node:test";
import { appText, command, project } from "./command_support.mjs";
import { ended } from "./job_support.mjs";
import { start, stopNodesAfterwards, until } from "./support.mjs";

describe("the command", { concurrency: 3 }, () => {
  let node;
  before(async () => (node = await start()));
  stopNodesAfterwards();

  test("names what is wrong with its arguments or the app", async (t) => {
    const { directory } = project(node, "wrong", "export const number = 1;");
    writeFileSync(`${directory}/broken.mjs`, "\nconst = 1;");
    writeFileSync(`${directory}/app.unknown`, "");
    writeFileSync(`${directory}/parent.mjs`, 'export * from "./app.mjs"; if (process.send) process.exit(7);');
    for (const [line, expected] of [
      ["run app.mjs", /expected `work FILE\[:EXPORT]`; see --help/],
      ["work app.mjs --fast", /Unknown option '--fast'/],
      ["work app.mjs --processes 0", /--processes must be an integer from 1 to 1000, not 0/],
      ["work app.mjs --processes 2 --concurrency 2", /either --processes or --concurrency/],
      ["work app.mjs --concurrency 2 --max-jobs-per-process 2", /needs --processes/],
      ["work app.mjs --grace 5", /--grace needs a unit, as in 5s/],
      ["work missing.mjs --reload", /there is no file .*missing\.mjs/],
      ["work app.mjs:number", /exports no app of tasks as number; .*: app\n/],
      ["work app.mjs --queue other", /the app has no queue other/],
      ["work app.unknown", /--import tsx/],
      ["work broken.mjs", /broken\.mjs:2\n/],
      ["work parent.mjs --processes 1", /a child process exited with code 7 while it loaded the app/],
    ]) {
      const running = command(t, directory, line.split(" "));
      assert.equal(await running.closed, 1, line);
      assert.match(running.output, expected);
    }
    const help = command(t, directory, ["--help"]);
    assert.deepEqual([await help.closed, help.output.startsWith("Usage: ")], [0, true]);
  });

  test("runs a CommonJS app in processes, and logs its jobs", async (t) => {
    const { directory, run } = project(node, "commonjs", "");
    writeFileSync(`${directory}/app.cjs`, `const { Client, Reject, Tasks } = require("pilgrimage-client");
      const app = new Tasks(new Client("${node.url}"), { queue: "commonjs" });
      app.task("add", ({ a, b }) => a + b);
      app.task("refuse", () => { throw new Reject("no\\nway"); });
      Object.assign(module.exports, { shop: app });`);
    const running = command(t, directory, ["work", "app.cjs:shop", "--processes", "1", "--verbose"]);
    assert.deepEqual([(await run("add", { a: 1, b: 2 })).result, (await run("refuse")).lastError], [3, "no\nway"]);
    await running.printed(/of "add" ran for \d+ ms and is done\n.* of "refuse" ran for \d+ ms and is dead: "no\\nway"\n/);
  });

  test("runs a TypeScript app through a loader, which its children use too", async (t) => {
    const { directory, run } = project(node, "typed", "");
    writeFileSync(`${directory}/app.ts`, appText(node, "typed", 'app.task("twice", ({ n }: { n: number }): number => 2 * n);').replace("export const app", "const app") + "export default app;");
    writeFileSync(`${directory}/hooks.mjs`, `import { readFileSync } from "node:fs"; import { createRequire } from "node:module";
      const { transform } = createRequire("${process.env.HOSTS}/")("esbuild");
      export const load = async (url, context, next) =>
        url.endsWith(".ts") ? { format: "module", shortCircuit: true, source: (await transform(readFileSync(new URL(url)), { loader: "ts" })).code } : next(url, context);`);
    writeFileSync(`${directory}/loader.mjs`, 'import { register } from "node:module"; register("./hooks.mjs", import.meta.url);');
    command(t, directory, ["work", "app.ts", "--processes", "1"], { env: { NODE_OPTIONS: "--import ./loader.mjs" } });
    assert.equal((await run("twice", { n: 4 })).result, 8);
  });

  const npx = { program: ["npx", "--no", "--offline", "pilgrimage-client"], env: { npm_config_update_notifier: "false", npm_config_logs_max: "0" } };
  for (const [queue, name, flags, launch, stop] of [
    ["term", "SIGTERM", ["--concurrency", "2"], {}, ({ child }) => child.kill("SIGTERM")],
    ["interrupt", "Ctrl-C with processes", ["--processes", "2"], {}, ({ signalAll }) => signalAll("SIGINT")],
    ["npx", "SIGTERM to npx", ["--concurrency", "2"], npx, ({ child }) => child.kill("SIGTERM")],
  ]) {
    test(`lets a running job finish after ${name}, and ends although the app has a timer`, async (t) => {
      const tasks = `setInterval(() => {}, 1000);
        app.task("slow", async () => { hasBegun(); while (!existsSync("go")) await new Promise((resolve) => setTimeout(resolve, 20)); return "whole"; });`;
      const { directory, jobs, submit } = project(node, queue, tasks);
      const id = await submit("slow");
      const running = command(t, directory, ["work", "app.mjs", "--grace", "1h", ...flags], launch);
      await running.begun(1);
      stop(running);
      await running.printed(/stopping/);
      writeFileSync(`${directory}/go`, "");
      const code = await running.closed;
      assert.deepEqual([(await jobs.get(id)).result, launch === npx || code === 0], ["whole", true]);
      assert.match(running.output, /stopped\n/);
    });
  }

  test("ends at once at a second signal, by default even while a handler blocks", async (t) => {
    const { directory, submit } = project(node, "twice", 'app.task("wait", () => (hasBegun(), block()));');
    await submit("wait");
    const running = command(t, directory, ["work", "app.mjs", "--grace", "1h"]);
    assert.notDeepEqual(await running.begun(1), [running.child.pid]);
    await until("the end", () => !running.child.kill("SIGINT"));
    assert.notEqual(await running.closed, 0);
    assert.match(running.output, /ending at once/);
  });

  test("reloads, gives its running job back, and outlasts a syntax error", async (t) => {
    const { directory, jobs, submit } = project(node, "reload", 'app.task("export", { retries: 0 }, (_, job) => (hasBegun(), stopped(job)));');
    // As many editors do, it replaces the file.
    const save = (tasks) => (writeFileSync(`${directory}/draft`, appText(node, "reload", tasks)), renameSync(`${directory}/draft`, `${directory}/app.mjs`));
    const id = await submit("export");
    const running = command(t, directory, ["work", "app.mjs", "--reload"]);
    await running.begun(1);
    save("const = 1;");
    await running.printed(/SyntaxError[^]*waiting for a file to change/);
    save('app.task("export", { retries: 0 }, (_, { failures }) => ({ failures }));');
    assert.deepEqual((await ended(jobs, id)).result, { failures: 0 });
    running.signalAll("SIGINT");
    assert.equal(await running.closed, 0);
    assert.match(running.output, /stopped\n$/);
  });
});

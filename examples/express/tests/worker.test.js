// The app with a real node and a real worker. It needs the commands `pilgrimage` and `pilgrimage-client` on the PATH.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "pilgrimage-client";
import { ada, outbox, people, serve, useEmptyData } from "./support.js";

const children = [];

function start(command, ...flags) {
  const env = { ...process.env, PILGRIMAGE_STATE_DIR: `${process.env.DATA_DIRECTORY}/state` };
  const child = spawn(command, flags, { env, stdio: ["ignore", "pipe", "inherit"] });
  children.push(Object.assign(child, { exited: once(child, "exit") }));
  return child;
}

async function startNode() {
  const node = start("pilgrimage", "start", "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--storage", `${process.env.DATA_DIRECTORY}/node`, "--log-level", "error");
  for await (const line of createInterface(node.stdout)) {
    const [name, url] = line.trim().split(/ +/);
    if (name === "Console") return url;
  }
  throw new Error("the node did not start");
}

async function until(holds) {
  for (const deadline = Date.now() + 120_000; !(await holds()); await sleep(50)) assert.ok(Date.now() < deadline, `timed out waiting for ${holds}`);
}

test("a worker mails, imports, exports and schedules, and stops at SIGTERM", async (t) => {
  const removeData = await useEmptyData();
  t.after(async () => {
    await Promise.all(children.map((child) => (child.kill("SIGKILL"), child.exited)));
    await removeData();
  });
  process.env.PILGRIMAGE_URL = await startNode();
  const request = await serve(t, (await import("../web.js")).web);
  const worker = start("pilgrimage-client", "work", "tasks.js", "--concurrency", "8");
  const client = new Client(process.env.PILGRIMAGE_URL);
  const isIdle = async () => (await client.jobs("contacts").list({ state: ["waiting", "running", "retrying"] })).jobs.length === 0;

  assert.equal((await request("/users/bob/contacts", ada)).status, 201);
  assert.equal((await request("/users/bob/imports", people(50))).status, 202);
  await until(isIdle);
  assert.deepEqual((await outbox())[0], { to: "ada@example.com", subject: "Welcome, Ada" });

  const { id } = await (await request("/users/bob/exports", {})).json();
  await until(async () => (await (await request(`/users/bob/exports/${id}`)).json()).state === "done");
  assert.equal((await (await request(`/users/bob/exports/${id}?download`)).text()).trim().split("\n").length, 51);

  assert.equal((await client.schedules.describe("contacts.cron.sweep")).cron, "0 3 * * *");

  worker.kill("SIGTERM");
  assert.deepEqual(await worker.exited, [0, null]);
});

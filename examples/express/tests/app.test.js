// These tests need no node.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { utimes } from "node:fs/promises";
import { beforeEach, test } from "node:test";
import { exportPath, mailer, writeExport } from "../contacts.js";
import { app, sweep } from "../tasks.js";
import { web } from "../web.js";
import { ada, outbox, people, serve, useEmptyData } from "./support.js";

let jobs, request;
beforeEach(async (t) => {
  t.after(await useEmptyData());
  jobs = app.testing();
  request = await serve(t, web);
});

test("a mail is retried until the provider takes it", async (t) => {
  t.mock.method(console, "warn", () => {});
  t.mock.method(mailer, "send", () => Promise.reject(new Error("busy")), { times: 2 });
  assert.equal((await request("/users/bob/contacts", ada)).status, 201);
  await jobs.drain();
  assert.deepEqual(await outbox(), [{ to: "ada@example.com", subject: "Welcome, Ada" }]);
});

test("support hears of a mail that has failed for good", async (t) => {
  t.mock.method(console, "warn", () => {});
  t.mock.method(mailer, "send", () => Promise.reject(new Error("no such mailbox")), { times: 6 });
  await request("/users/bob/contacts", ada);
  await jobs.drain();
  const [{ to, subject }] = await outbox();
  assert.equal(to, "support@example.com");
  assert.match(subject, /no such mailbox/);
});

test("imported contacts are exported, for their user alone", async () => {
  assert.deepEqual(await (await request("/users/bob/imports", people(4))).json(), { queued: 4 });
  await jobs.drain();
  const { id } = await (await request("/users/bob/exports", {})).json();
  await jobs.drain();
  assert.deepEqual(await (await request(`/users/bob/exports/${id}`)).json(), { state: "done", percent: 100 });
  const lines = (await (await request(`/users/bob/exports/${id}?download`)).text()).trim().split("\n");
  assert.deepEqual(lines.map((line) => JSON.parse(line)), people(4));
  for (const path of [`/users/eve/exports/${id}`, "/users/bob/exports/none"]) assert.equal((await request(path)).status, 404);
});

test("an import with a bad row queues nothing", async () => {
  assert.equal((await request("/users/bob/imports", [ada, { name: "Nobody" }])).status, 400);
  assert.deepEqual(jobs.list(), []);
});

test("the nightly task deletes only old exports", async () => {
  const newExport = async () => exportPath(await writeExport("bob", async () => {}));
  const [old, recent] = [await newExport(), await newExport()];
  await utimes(old, 0, 0);
  await sweep.submit();
  await jobs.drain();
  assert.deepEqual([old, recent].map(existsSync), [false, true]);
});

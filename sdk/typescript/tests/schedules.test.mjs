import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Client, InvalidError, NotFoundError } from "pilgrimage-client";
import { losingResponses, start, stopNodesAfterwards, values } from "./support.mjs";

describe("schedules", () => {
  stopNodesAfterwards();

  test("a schedule is set, paused, run once despite a lost response, and deleted", async () => {
    const client = new Client((await start()).url, { fetch: losingResponses(/\/run$/) });
    const { schedules } = client;
    await assert.rejects(schedules.set("s", "t", "tick", { cron: "0 0 30 2 *" }), InvalidError);
    assert.equal((await schedules.set("s", "t", "tick", { every: "366d" })).everyMs, 366 * 864e5);
    const replaced = await schedules.set("s", "t", { a_b: 1 }, { cron: "@yearly", timezone: "Asia/Tokyo", missed: "all", key: "k" });
    assert.match(replaced.nextTime, /-12-31T15:00:00Z$/);
    assert.deepEqual(replaced.record, { key: "k", value: { a_b: 1 } });
    assert.deepEqual(await schedules.list(), [replaced]);
    assert.equal((await schedules.pause("s")).state, "paused");
    assert.equal((await schedules.run("s")).offset, 0);
    assert.deepEqual(await values(client, "t"), [{ a_b: 1 }]);
    assert.equal((await schedules.resume("s")).state, "active");
    await schedules.delete("s");
    await assert.rejects(schedules.describe("s"), NotFoundError);
  });
});

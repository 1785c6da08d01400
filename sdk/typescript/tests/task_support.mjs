import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { Client, TaskFailedError, Tasks } from "pilgrimage-client";
import { start, stopNodesAfterwards } from "./support.mjs";

export const schemaLibrary = (name) => import(pathToFileURL(createRequire(`${process.env.SCHEMAS}/`).resolve(name)));
export const WAIT = { wait: "2m" };
export const failureOf = (handle) => handle.result(WAIT).then(assert.fail, (error) => (assert.ok(error instanceof TaskFailedError, error), error));

/** An app on a client of its own, whose reported errors are in `errors`. */
export function newApp(url, options, clientOptions) {
  const errors = [];
  return Object.assign(new Tasks(new Client(url, { onError: (error) => errors.push(error), ...clientOptions }), options), { errors });
}

/** An app that fails the test if it makes a request. */
export const offlineApp = (options) => newApp("localhost", options, { retryFor: 0, fetch: () => Promise.reject(new Error("the app has made a request")) });

/** Runs a worker until the test ends, or the returned function is called. */
export function startWork(t, app, options) {
  const stop = new AbortController();
  // A lock that expired on a loaded machine would add an attempt.
  const working = app.work({ lock: "10m", signal: stop.signal, ...options });
  const close = () => (stop.abort(), working);
  t.after(close);
  return close;
}

/**
 * Runs each `behaviour(name, check)` of `behaviours` in `app.testing()` and on a node. `check` gets an app, a function that begins to run its jobs
 * with a worker's options, and one that lets some milliseconds pass.
 */
export function withAndWithoutNode(what, behaviours) {
  describe(`${what} in app.testing()`, () => {
    behaviours((name, check) => test(name, (t) => {
      const app = offlineApp();
      const jobs = app.testing();
      let draining;
      t.after(() => draining);
      return check(app, () => (draining = jobs.drain()), (time) => jobs.advance(time));
    }));
  });

  describe(`${what} on a node`, { concurrency: true }, () => {
    let [node, count] = [undefined, 0];
    before(async () => (node = await start(["--partitions", "1"])));
    stopNodesAfterwards();

    behaviours((name, check) => test(name, (t) => {
      const app = newApp(node.url, { queue: `app${count++}`, deadline: "2m" });
      return check(app, (options) => startWork(t, app, options), sleep);
    }));
  });
}

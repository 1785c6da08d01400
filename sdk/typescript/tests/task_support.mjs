import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";
import { Client, Tasks } from "pilgrimage-client";

export const schemaLibrary = (name) => import(pathToFileURL(createRequire(`${process.env.SCHEMAS}/`).resolve(name)));
export const WAIT = { wait: "2m" };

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

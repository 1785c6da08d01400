#!/usr/bin/env node
// The command `pilgrimage-client`.

import { PilgrimageError } from "../errors.js";
import type { JobWorkerParts } from "../job_worker.js";
import { COMMAND, type QueueWork } from "../work_together.js";
import { loadApp, locate } from "./app.js";
import { log, logEnding } from "./log.js";
import { type Options, parseOptions, USAGE, UsageError } from "./options.js";
import { Pool } from "./pool.js";
import { reload, RELOADED } from "./reloader.js";
import { exit, stopSignal } from "./stops.js";

async function work(options: Options): Promise<void> {
  const { concurrency, processes, queues, grace } = options;
  // The app may change the working directory.
  const { file, name } = locate(options.target);
  const target = name ? `${file}:${name}` : file;
  const app = await loadApp(target);
  const signal = stopSignal(options.reload);
  signal.addEventListener("abort", () => log("stopping; running jobs finish or go back to their queues"));
  const partsFor = ({ queue, isSerial }: QueueWork): JobWorkerParts => {
    const places = isSerial ? 1 : (processes ?? concurrency);
    log(`working the queue ${queue} with ${processes ? "processes" : "concurrency"}=${places}`);
    return {
      processes: processes ? new Pool({ target, queues, queue, parent: process.pid }, places, options.maxJobsPerProcess) : undefined,
      onEnding: (attempt, result) => logEnding(attempt, result, options.verbose),
    };
  };
  log(`starting ${options.target} in process ${process.pid}`);
  try {
    await app.work({ queues, concurrency, grace, signal, [COMMAND]: { partsFor } });
  } catch (error) {
    // These are how the library refuses a setting.
    throw error instanceof PilgrimageError || error instanceof RangeError || error instanceof TypeError ? new UsageError(error.message) : error;
  } finally {
    await app.client.close();
  }
  log("stopped");
}

try {
  const options = parseOptions(process.argv.slice(2));
  const isReloaded = RELOADED in process.env;
  delete process.env[RELOADED];
  if (options === "help") console.log(USAGE);
  else if (options.reload && !isReloaded) await reload(locate(options.target).file, options.grace ?? 0, stopSignal(false));
  else await work(options);
  await exit(0);
} catch (error) {
  // Node.js shows where a syntax error is only if nothing catches it.
  if (!(error instanceof UsageError)) throw error;
  console.error(`pilgrimage-client: ${error.message}`);
  await exit(1);
}

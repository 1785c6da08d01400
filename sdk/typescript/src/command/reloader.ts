// Restarts the worker when a source file changes.

import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { readdir, stat } from "node:fs/promises";
import { dirname, join, sep } from "node:path";
import { after, sleep } from "../time.js";
import { log } from "./log.js";
import { UsageError } from "./options.js";
import { howItEnded } from "./stops.js";

/** Set for the worker of a reloader, which stops it by closing their channel. */
export const RELOADED = "PILGRIMAGE_RELOADED";
/** Polling also works in mounted volumes. */
const POLL_INTERVAL = 500;
const SOURCE = /\.[cm]?[jt]sx?$/;
const ENTRIES_MAX = 100_000;
/** How long a worker may outlast its grace period. One whose handler blocks the event loop never stops by itself. */
const STOP_MARGIN = 10_000;

/** A text that changes with any source file below `roots`, outside `node_modules` and hidden directories. */
async function fingerprint(roots: string[]): Promise<string> {
  const directories = [...roots];
  let [text, count] = ["", 0];
  for (const directory of directories) {
    // A file can vanish at any time.
    for (const entry of await readdir(directory, { withFileTypes: true }).catch(() => [])) {
      if (++count > ENTRIES_MAX) throw new UsageError(`--reload watches at most ${ENTRIES_MAX} files, and ${roots.join(" and ")} has more`);
      if (entry.name.startsWith(".") || entry.name === "node_modules") continue;
      const path = join(directory, entry.name);
      if (entry.isDirectory()) directories.push(path);
      else if (SOURCE.test(path)) text += await stat(path).then(({ ctimeMs, size }) => `${path} ${ctimeMs} ${size}\n`, () => "");
    }
  }
  return text;
}

async function stopWorker(worker: ChildProcess, grace: number): Promise<void> {
  if (worker.exitCode !== null || worker.signalCode !== null) return;
  const cancel = after(grace + STOP_MARGIN, () => worker.kill("SIGKILL"));
  if (worker.connected) worker.disconnect();
  await once(worker, "exit");
  cancel();
}

/** Runs this command again in a child process, until `stopping` aborts. */
export async function reload(file: string, grace: number, stopping: AbortSignal): Promise<void> {
  const roots = file.startsWith(process.cwd() + sep) ? [process.cwd()] : [process.cwd(), dirname(file)];
  while (!stopping.aborted) {
    const before = await fingerprint(roots);
    const worker = fork(process.argv[1]!, process.argv.slice(2), { env: { ...process.env, [RELOADED]: "1" } });
    const onCrash = (code: number | null, signal: string | null) => stopping.aborted || log(`the worker ${howItEnded(code, signal)}; waiting for a file to change`);
    const kill = () => worker.kill("SIGKILL");
    worker.on("exit", onCrash);
    process.on("exit", kill);
    do await sleep(POLL_INTERVAL, stopping);
    while (!stopping.aborted && (await fingerprint(roots)) === before);
    if (!stopping.aborted) log("a file has changed; restarting");
    await stopWorker(worker.off("exit", onCrash), grace);
    process.off("exit", kill);
  }
}

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { Client } from "pilgrimage-client";
import { ended } from "./job_support.mjs";
import { until } from "./support.mjs";

export const BIN = resolve("node_modules/.bin/pilgrimage-client");

/** A zombie counts as ended, because a container may have nothing that reaps it. */
export function isAlive(pid) {
  try {
    return !/\) Z /.test(readFileSync(`/proc/${pid}/stat`, "utf8"));
  } catch {
    return false;
  }
}

/** The text of an app with these tasks. `hasBegun` prints a line that `command` collects, and `block` holds the event loop until a file exists. */
export const appText = (node, queue, tasks, options = "") => `
  import { existsSync } from "node:fs";
  import { Client, Reject, Retry, Snooze, Tasks } from "pilgrimage-client";
  const hasBegun = (pid = process.pid) => console.log("begun", pid);
  const stopped = ({ signal }) => new Promise((resolve) => (signal.onabort = resolve));
  const block = (file = "never") => { while (!existsSync(file)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20); };
  export const app = new Tasks(new Client("${node.url}"), { queue: "${queue}", ${options} });
  ${tasks}`;

/** A directory with an app, and the jobs of its queue. */
export function project(node, queue, tasks, options) {
  const directory = resolve(`app-${queue}`);
  mkdirSync(directory);
  writeFileSync(`${directory}/app.mjs`, appText(node, queue, tasks, options));
  const jobs = new Client(node.url).jobs(queue);
  const submit = (task, value = {}) => jobs.submit(value, { headers: { task } });
  return { directory, jobs, submit, run: async (task, value) => ended(jobs, await submit(task, value)) };
}

/** Runs the command in a process group of its own, as a shell does, until the test ends. */
export function command(t, cwd, args, { program = [BIN], env } = {}) {
  const child = spawn(program[0], [...program.slice(1), ...args], { cwd, env: { ...process.env, ...env }, detached: true, stdio: ["ignore", "pipe", "pipe"] });
  const running = {
    child,
    output: "",
    /** Resolves with the exit code, once all its descendants have ended too. */
    closed: once(child, "close").then(([code]) => code),
    signalAll: (signal) => process.kill(-child.pid, signal),
    printed: (pattern) => until(`${pattern} in the output`, () => pattern.test(running.output)),
    /** The processes in which handlers have begun, once there are `count`. */
    async begun(count) {
      const pids = () => [...running.output.matchAll(/^begun (\d+)$/gm)].map(([, pid]) => Number(pid));
      await until(`${count} handlers`, () => pids().length >= count);
      return pids();
    },
  };
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (chunk) => (running.output += chunk));
  t.after(() => {
    try {
      running.signalAll("SIGKILL");
    } catch {
      // It has ended.
    }
  });
  return running;
}

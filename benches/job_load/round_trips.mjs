// The callers, the worker or the publishers of benches/jobs.py, with either system's own client.
// usage: node round_trips.mjs callers|worker|publishers defaults|fetch|tasks|bullmq PROJECT PORT CALLERS SECONDS

import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const [role, kind, project, port, callers, seconds] = process.argv.slice(2);
// The packages are installed outside the checkout.
const load = createRequire(`${project}/`);

const HOST = "127.0.0.1";
const QUEUE = "jobs";
const CONCURRENCY = 32;
/** Long enough for the JIT compiler. */
const WARMUP_SECONDS = 3;
const WAIT = 60_000;

/** @typedef {(value: string) => Promise<unknown>} Call Returns the value, once it is stored or has come back as the result of a job. */
/** @typedef {{ work(): Promise<unknown>, caller(): Promise<Call>, publisher(): Call }} System */

/** @returns {System} */
function ours() {
  const { Client } = load("pilgrimage-client");
  const client = new Client(`http://${HOST}:${port}`, kind === "fetch" ? { nodeHttp: false } : {});
  const jobs = client.jobs(QUEUE);
  return {
    work: () => jobs.work((/** @type {{ value: string }} */ job) => job.value, { concurrency: CONCURRENCY }),
    caller: async () => async (value) => (await jobs.get(await jobs.submit(value), { wait: WAIT })).result,
    publisher: () => (value) => client.publish(QUEUE, value).then(() => value),
  };
}

/** @returns {System} */
function tasks() {
  const { Client, Tasks } = load("pilgrimage-client");
  const app = new Tasks(new Client(`http://${HOST}:${port}`), { queue: QUEUE });
  const echo = app.task("echo", (/** @type {string} */ value) => value);
  return {
    work: () => app.work({ concurrency: CONCURRENCY }),
    caller: async () => async (value) => (await echo.submit(value)).result({ wait: WAIT }),
    publisher: () => (value) => echo.submit(value).then(() => value),
  };
}

/** @returns {System} */
function bullmq() {
  const { Queue, QueueEvents, Worker } = load("bullmq");
  const connection = { host: HOST, port: Number(port) };
  return {
    work: () => new Worker(QUEUE, async (/** @type {{ data: string }} */ job) => job.data, { connection, concurrency: CONCURRENCY, autorun: false }).run(),
    async caller() {
      const [queue, events] = [new Queue(QUEUE, { connection }), new QueueEvents(QUEUE, { connection })];
      // Each waiting caller listens to the queue.
      queue.setMaxListeners(0);
      await events.waitUntilReady();
      return async (value) => (await queue.add("job", value)).waitUntilFinished(events, WAIT);
    },
    publisher() {
      const { Redis } = load("ioredis");
      const redis = new Redis(connection);
      return (value) => redis.xadd(QUEUE, "*", "value", value).then(() => value);
    },
  };
}

/**
 * Prints an empty line after the warm-up, and then the latency of each later call in milliseconds.
 * @param {Call} call
 */
async function measure(call) {
  /** @type {number[]} */
  const latencies = [];
  let sequence = 0;
  const loop = async () => {
    for (;;) {
      const [value, began] = [String(sequence++).padEnd(100, "x"), performance.now()];
      const result = await call(value);
      if (result !== value) throw new Error(`the job ${value} has the result ${result}`);
      latencies.push(performance.now() - began);
    }
  };
  for (let caller = 0; caller < Number(callers); caller++) void loop();
  await sleep(1000 * WARMUP_SECONDS);
  latencies.length = 0;
  console.log();
  await sleep(1000 * Number(seconds));
  console.log(JSON.stringify(latencies));
}

const system = kind === "bullmq" ? bullmq() : kind === "tasks" ? tasks() : ours();
await (role === "worker" ? system.work() : measure(role === "callers" ? await system.caller() : system.publisher()));

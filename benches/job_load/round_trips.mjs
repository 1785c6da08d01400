// The processes of benches/jobs.py, with either system's own client. COUNT is the number of names or of children.
// usage: node round_trips.mjs callers|worker|publishers|submitters|parent defaults|fetch|tasks|bullmq|bullmq-dropping PROJECT PORT CALLERS SECONDS COUNT

import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const [role, kind, project, port, callers, seconds, count] = process.argv.slice(2);
// The packages are installed outside the checkout.
const load = createRequire(`${project}/`);

const HOST = "127.0.0.1";
const QUEUE = "jobs";
const CONCURRENCY = 32;
/** Long enough for the JIT compiler. */
const WARMUP_SECONDS = 3;
const WAIT = 60_000;
/** No unique job becomes due, so every name has one that waits. */
const DELAY = 3_600_000;
const PARENT_WAIT = 600_000;
const numbers = Array.from({ length: Number(count) }, (_, index) => index + 1);
/** @param {string} value It begins with its sequence number. */
const nameOf = (value) => `doc-${parseInt(value) % numbers.length}`;

/** @typedef {(value: string) => Promise<unknown>} Call Returns the value, once it is stored or has come back as the result of a job. */
/** @typedef {{ work(): Promise<unknown>, caller(): Promise<Call>, publisher(): Call }} System */
/** @typedef {{ submitter(): Call, parent(): Promise<() => Promise<unknown>> }} Flows A parent's call returns the sum of its children's results. */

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

/** @returns {System & Flows} */
function tasks() {
  const { Client, Tasks } = load("pilgrimage-client");
  const app = new Tasks(new Client(`http://${HOST}:${port}`), { queue: QUEUE });
  const echo = app.task("echo", (/** @type {string} */ value) => value);
  const sum = app.task("sum", async (/** @type {object} */ _, /** @type {{ children(): AsyncIterable<{ result: number }> }} */ job) => {
    let total = 0;
    for await (const { result } of job.children()) total += result;
    return total;
  });
  const parent = app.task("parent", (/** @type {object} */ _, /** @type {{ spawn(children: unknown[], options: object): unknown }} */ job) =>
    job.spawn(numbers.map((number) => echo.call(number)), { then: sum.call() }));
  return {
    work: () => app.work({ concurrency: CONCURRENCY }),
    caller: async () => async (value) => (await echo.submit(value)).result({ wait: WAIT }),
    publisher: () => (value) => echo.submit(value).then(() => value),
    submitter: () => (value) => echo.options({ unique: nameOf(value), delay: DELAY }).submit(value).then(() => value),
    parent: async () => async () => (await parent.submit()).result({ wait: PARENT_WAIT }),
  };
}

/** @returns {System & Flows} */
function bullmq() {
  const { FlowProducer, Queue, QueueEvents, Worker } = load("bullmq");
  const connection = { host: HOST, port: Number(port) };
  /** @param {{ name: string, data: unknown, getChildrenValues(): Promise<Record<string, number>> }} job */
  const handle = async (job) => (job.name === "sum" ? Object.values(await job.getChildrenValues()).reduce((total, result) => total + result, 0) : job.data);
  return {
    work: () => new Worker(QUEUE, handle, { connection, concurrency: CONCURRENCY, autorun: false }).run(),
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
    submitter() {
      const queue = new Queue(QUEUE, { connection });
      const mode = kind === "bullmq-dropping" ? {} : { ttl: DELAY, extend: true, replace: true };
      return (value) => queue.add("job", value, { delay: DELAY, deduplication: { id: nameOf(value), ...mode } }).then(() => value);
    },
    async parent() {
      const [flows, events] = [new FlowProducer({ connection }), new QueueEvents(QUEUE, { connection })];
      await events.waitUntilReady();
      return async () => {
        const children = numbers.map((number) => ({ name: "job", queueName: QUEUE, data: number }));
        return (await flows.add({ name: "sum", queueName: QUEUE, children })).job.waitUntilFinished(events, PARENT_WAIT);
      };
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

/**
 * As `measure`, for one parent after another that warms up.
 * @param {() => Promise<unknown>} call
 */
async function measureParent(call) {
  const timed = async () => {
    const [began, total] = [performance.now(), await call()];
    if (total !== (numbers.length * (numbers.length + 1)) / 2) throw new Error(`the results of ${numbers.length} children add up to ${total}`);
    return performance.now() - began;
  };
  await timed();
  console.log();
  console.log(JSON.stringify([await timed()]));
  // Its CPU time is read afterwards.
  await sleep(WAIT);
}

const flows = () => (kind.startsWith("bullmq") ? bullmq() : tasks());
const system = () => (kind === "defaults" || kind === "fetch" ? ours() : flows());
/** @type {Record<string, () => Promise<unknown>>} */
const roles = {
  worker: () => system().work(),
  callers: async () => measure(await system().caller()),
  publishers: () => measure(system().publisher()),
  submitters: () => measure(flows().submitter()),
  parent: async () => measureParent(await flows().parent()),
};
await roles[role]();

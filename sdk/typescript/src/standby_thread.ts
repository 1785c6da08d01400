// The program of the standby's thread, and the memory that it shares with the worker.

/** How often the event loop shows that it runs, and the thread looks. */
export const TICK = 100;
/** The cells of the pulse: two counters, and the limit of a handler that has not reached its first `await`. */
export const [TURNS, STEPS, STARTING] = [0, 1, 2];
/** A slot has two cells, and then a text: its length, which is 0 in a free slot, and the limit of the job's handler while that runs. */
export const [LENGTH, LIMIT] = [0, 1];

export interface Slot {
  cells: Int32Array;
  /** The queue's path, the token, the lock and the node's timeout, with spaces between them. */
  text: Uint8Array;
}

/**
 * It is text, because bundlers lose files and rewrite functions. Limits are in ticks, which do not pass while the process is suspended.
 * Any running handler can be the one that blocks, so the longest limit counts, unless one is known to.
 */
export const PROGRAM = `
const { parentPort, workerData: { pulse, endsProcess, batchMax, idleLimit } } = process.getBuiltinModule("node:worker_threads");
const slots = [];
let access, turns, steps, blocked = 0, stuck = 0, dueAt = 0, node = 0;
parentPort.on("message", (message) => (Array.isArray(message) ? slots.push(...message) : (access = message)));

async function send(path, renew, timeout) {
  for (const url of access.urls.map((_, index, urls) => urls[(node + index) % urls.length])) {
    try {
      const response = await fetch(url + path + "/acknowledge", { method: "POST", headers: access.headers, body: JSON.stringify({ renew }), signal: AbortSignal.timeout(timeout) });
      await response.arrayBuffer();
      if (response.ok) return void (node = access.urls.indexOf(url));
    } catch {
      // The worker reports a lost lock when it wakes.
    }
  }
}

async function renewAll(jobs) {
  const [sentAt, queues, requests] = [performance.now(), new Map(), []];
  const third = jobs.reduce((least, [, , lock]) => Math.min(least, Math.ceil(lock / 3)), Infinity);
  for (const [path, token, lock, timeout] of jobs) (queues.get(path) ?? queues.set(path, []).get(path)).push({ token, lock: lock + "ms", timeout: timeout || undefined });
  for (const [path, all] of queues) while (all.length > 0) requests.push(send(path, all.splice(0, batchMax), Math.min(Math.max(third, 1000), 3000)));
  dueAt = Infinity;
  await Promise.all(requests);
  dueAt = sentAt + Math.min(third, 1000);
}

setInterval(() => {
  blocked = turns === (turns = Atomics.load(pulse, ${TURNS})) ? blocked + 1 : 0;
  stuck = steps === (steps = Atomics.load(pulse, ${STEPS})) && blocked > 0 ? stuck + 1 : 0;
  if (blocked < 3 || !access || performance.now() < dueAt) return;
  const held = slots.filter(({ cells }) => Atomics.load(cells, ${LENGTH}) > 0);
  const jobs = held.map(({ cells, text }) => Buffer.from(text.subarray(0, cells[${LENGTH}])).toString().split(" "));
  const limit = Atomics.load(pulse, ${STARTING}) || held.reduce((most, { cells }) => Math.max(most, cells[${LIMIT}]), 0);
  // A slot may have been reused while it was read.
  if (jobs.length === 0 || steps !== Atomics.load(pulse, ${STEPS})) return;
  if (stuck > (limit || idleLimit)) {
    if (!endsProcess || !limit) return;
    try {
      process.getBuiltinModule("node:fs").writeSync(2, new Date().toISOString() + " ending, because a handler blocks the event loop long after its timeout\\n");
    } finally {
      process.kill(process.pid, "SIGKILL");
    }
    // The first process of a container cannot kill itself, and so keeps its jobs.
    stuck = 0;
  }
  void renewAll(jobs);
}, ${TICK});
`;

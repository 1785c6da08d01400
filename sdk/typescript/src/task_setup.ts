// What a worker of tasks arranges in the cluster: schedules, enough deliveries, and the queues that feed `onDead`.

import { NotFoundError, PilgrimageError, withMessage } from "./errors.js";
import { pathOf } from "./options.js";
import type { Registry } from "./task_registry.js";
import { deliveriesFor, type TaskRules } from "./task_rules.js";
import { sleep } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

type Settings = Pick<wire.Queue, "max_deliveries" | "dead_letter" | "topics">;

export const onDeadQueue = (queue: string): string => `${queue}.on-dead`;

/** What the node gives a queue that the first acquire creates. */
const defaultsOf = (queue: string): Settings => ({ max_deliveries: 5, dead_letter: `${queue}.dead-letters`, topics: [queue] });

const lacksRoute = ({ status, code, problem }: PilgrimageError): boolean => status === 405 || (status === 404 && (!problem || code === "route_not_found"));

export class TaskSetup {
  #renewAfter = 0;

  constructor(
    private readonly transport: Transport,
    private readonly registry: Registry,
  ) {}

  /** Outlasts outages, and throws any refusal. Every step can be repeated. */
  async prepare(queues: readonly string[], signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      try {
        await this.#declareSchedules(signal);
        for (const queue of queues) await this.#prepareQueue(queue, signal);
        return;
      } catch (error) {
        await this.transport.survive(error, signal);
      }
    }
  }

  /** The node deletes the schedules that no worker declares any more. */
  async renewSchedules(signal: AbortSignal): Promise<void> {
    for (;;) {
      await sleep(this.#renewAfter, signal);
      if (signal.aborted) return;
      await this.#declareSchedules(signal).catch((error) => signal.aborted || this.transport.report(error));
    }
  }

  async #declareSchedules(signal: AbortSignal): Promise<void> {
    const schedules = this.registry.tasks.flatMap(({ name, cron, timezone, queue }) => (cron === undefined ? [] : [{ task: name, cron, timezone, topic: queue }]));
    const path = `${pathOf("queues", this.registry.queue)}/task-schedules`;
    try {
      this.#renewAfter = (await this.transport.json<{ renew_ms: number }>("PUT", path, { body: { schedules }, signal })).renew_ms;
    } catch (error) {
      if (!(error instanceof PilgrimageError && lacksRoute(error))) throw error;
      throw withMessage(error, `${error.message}; tasks need nodes of version 0.9.0 or later`);
    }
  }

  async #prepareQueue(queue: string, signal: AbortSignal): Promise<void> {
    const tasks = this.registry.tasks.filter((task) => task.queue === queue);
    if (tasks.length === 0) return;
    const settings = (await this.#describe(queue, signal)) ?? defaultsOf(queue);

    const most = tasks.reduce((most, task) => (most.retries < task.retries ? task : most));
    const needed = deliveriesFor(most);
    if (settings.max_deliveries < needed) {
      await this.#configure(queue, { max_deliveries: needed }, most, `retries: ${most.retries} needs max_deliveries of at least ${needed} on the queue ${queue}`, signal);
    }

    const hooked = tasks.find(({ onDead }) => onDead);
    if (!hooked) return;
    const letters = settings.dead_letter;
    if (!letters) throw new Error(`task ${hooked.name}: onDead needs dead letters, but the queue ${queue} has no dead_letter topic`);
    const hooks = onDeadQueue(queue);
    const topics = (await this.#describe(hooks, signal))?.topics ?? [];
    if (topics.includes(letters)) return;
    // A new hook must not run for the letters of the past.
    await this.#configure(hooks, { topics: [...topics, letters], start: "latest" }, hooked, `onDead needs the queue ${hooks} on the topic ${letters}`, signal);
  }

  async #describe(queue: string, signal: AbortSignal): Promise<Settings | undefined> {
    try {
      return await this.transport.json<wire.Queue>("GET", pathOf("queues", queue), { signal });
    } catch (error) {
      if (error instanceof NotFoundError) return undefined;
      throw error;
    }
  }

  async #configure(queue: string, body: wire.QueuePatch, task: TaskRules, need: string, signal: AbortSignal): Promise<void> {
    try {
      await this.transport.send("PUT", pathOf("queues", queue), { body, signal });
    } catch (error) {
      throw error instanceof PilgrimageError ? withMessage(error, `task ${task.name}: ${need}: ${error.message}`) : error;
    }
  }
}

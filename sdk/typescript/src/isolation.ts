// Runs a suspect, which is a job that may have killed its last worker, apart from the other jobs of its process.
// Then only the guilty job uses up its deliveries. `sdk/isolation.json` has the cases that all clients share.

import { IN_WORKERD } from "./host.js";

/** A job whose handler has run for so long is presumed harmless, which bounds every wait. */
const YOUNG_FOR = 60_000;
const SNOOZE_STEP = 500;
const SNOOZE_MAX = 300_000;

export interface Arrival {
  attempt: number;
  isSuspect: boolean;
  isLastAttempt: boolean;
}

/** The rule. It reads no clock, and times are milliseconds. */
export class Isolation<Job extends Arrival> {
  /** When the handlers of the held jobs have begun, which is `Infinity` until they do. */
  readonly #begun = new Map<Job, number>();
  /** The jobs whose verdicts the node has not confirmed. */
  readonly #ended = new Set<Job>();
  /** The latest suspect. Any earlier one is not young. */
  #suspect: Job | undefined;
  #acquires = 0;
  /** Set while the young jobs make way for a suspect on its last delivery. */
  #isDraining = false;

  mayAcquire(now: number): boolean {
    this.#isDraining &&= this.#hasYoung(now);
    return !this.#isDraining && !this.#isYoung(this.#suspect, now);
  }

  mayBegin(job: Job, now: number): boolean {
    return job !== this.#suspect || (this.#acquires === 0 && this.#ended.size === 0 && !this.#hasYoung(now, job));
  }

  onAcquiring(change: 1 | -1): void {
    this.#acquires += change;
  }

  /** Takes the jobs of one response. Returns those that must be snoozed, with their delays. */
  onArrival(jobs: Job[], now: number, random: () => number): Map<Job, number> {
    const delays = new Map<Job, number>();
    for (const job of jobs) {
      if (!job.isSuspect) continue;
      if (this.#isYoung(this.#suspect, now)) delays.set(job, random() * Math.min(job.attempt * SNOOZE_STEP, SNOOZE_MAX));
      else if (job.isLastAttempt && this.#hasYoung(now)) {
        // A neighbour's crash would use up its last delivery while it waits.
        this.#isDraining = true;
        delays.set(job, 0);
      } else this.#begun.set((this.#suspect = job), Infinity);
    }
    const isAlone = this.#isYoung(this.#suspect, now);
    for (const job of jobs) {
      if (job.isSuspect) continue;
      if (isAlone) delays.set(job, 0);
      else this.#begun.set(job, Infinity);
    }
    for (const job of delays.keys()) this.#ended.add(job);
    return delays;
  }

  onBegin(job: Job, now: number): void {
    this.#begun.set(job, now);
  }

  onEnd(job: Job): void {
    this.#ended.add(job);
  }

  onConfirmed(job: Job): void {
    this.#begun.delete(job);
    this.#ended.delete(job);
    if (job === this.#suspect) this.#suspect = undefined;
  }

  #isYoung(job: Job | undefined, now: number): boolean {
    return job !== undefined && now - this.#begun.get(job)! < YOUNG_FOR;
  }

  #hasYoung(now: number, except?: Job): boolean {
    for (const job of this.#begun.keys()) if (job !== except && this.#isYoung(job, now)) return true;
    return false;
  }
}

const SHARED = Symbol.for("pilgrimage.isolation.1");

/** The rule's state for this process, which both copies of the package share. In workerd, a request can vanish with its jobs, so each worker has its own. */
export function processIsolation<Job extends Arrival>(): Isolation<Job> {
  return IN_WORKERD ? new Isolation() : ((globalThis as { [SHARED]?: Isolation<Job> })[SHARED] ??= new Isolation());
}

// How many jobs a worker takes ahead for its processes. It reads no clock, and times are milliseconds.

/** A worker takes as many jobs as its processes finish in this time. */
const AHEAD_TIME = 10;
const AHEAD_MAX = 400;
/** About what the two messages of a job add to its duration. Measuring that would mostly measure the scheduler. */
const HANDOVER_TIME = 0.05;
/** After such a pause, the next jobs may be of any kind. */
const FORGET_AFTER = 1000;
const NEW_WEIGHT = 1 / 8;

export class Pace {
  #mean = Infinity;
  #lastAt = -Infinity;
  /** The jobs since the last pause or stall. No more are taken ahead, so no more go back than are finished. */
  #streak = 0;

  onEnd(duration: number, now: number): void {
    if (now - this.#lastAt > FORGET_AFTER) this.#streak = 0;
    this.#mean = this.#streak++ === 0 ? duration : this.#mean + (duration - this.#mean) * NEW_WEIGHT;
    this.#lastAt = now;
  }

  /** A job has waited in vain, so the running ones are slow. */
  onStall(): void {
    this.#streak = 0;
  }

  ahead(processes: number, now: number): number {
    if (now - this.#lastAt > FORGET_AFTER || this.#mean > AHEAD_TIME) return 0;
    return Math.min(Math.floor((processes * AHEAD_TIME) / (this.#mean + HANDOVER_TIME)), this.#streak, AHEAD_MAX);
  }
}

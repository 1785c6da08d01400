// How many jobs a worker takes ahead for its processes. It reads no clock, and times are milliseconds.

/** A worker takes as many jobs as its processes finish in this time. */
const AHEAD_TIME = 10;
const AHEAD_MAX = 400;
/** After such a pause, the next jobs may be of any kind. */
const FORGET_AFTER = 1000;
const NEW_WEIGHT = 1 / 8;

export class Pace {
  #mean = Infinity;
  #lastAt = -Infinity;

  onEnd(duration: number, now: number): void {
    this.#mean = now - this.#lastAt > FORGET_AFTER ? duration : this.#mean + (duration - this.#mean) * NEW_WEIGHT;
    this.#lastAt = now;
  }

  /** A job has waited in vain, so the running ones are slow. */
  onStall(): void {
    this.#lastAt = -Infinity;
  }

  ahead(processes: number, now: number): number {
    return now - this.#lastAt > FORGET_AFTER || this.#mean > AHEAD_TIME ? 0 : Math.min(Math.floor((processes * AHEAD_TIME) / this.#mean), AHEAD_MAX);
  }
}

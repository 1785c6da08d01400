/** A response whose first line comes this long before its end was not held back. */
const LIVE_GAP = 50;
/** A first line that takes this long, and comes with the end, was held back. */
const LATE = 250;
const SUSPICION_TIME = 60_000;

/** Tells from the times of responses whether a proxy holds their lines back until they end. At first neither is known. */
export class Buffering {
  isRuledOut = false;
  #suspectedUntil = 0;

  isSuspected(now: number): boolean {
    return now < this.#suspectedUntil;
  }

  observe(sentAt: number, firstLineAt: number, endedAt: number): void {
    if (endedAt - firstLineAt >= LIVE_GAP) [this.isRuledOut, this.#suspectedUntil] = [true, 0];
    else if (firstLineAt - sentAt >= LATE) [this.isRuledOut, this.#suspectedUntil] = [false, endedAt + SUSPICION_TIME];
  }
}

// Spreads records without a key over the partitions. The node would put all those of one request into the same.

import { after } from "./time.js";

/** How long calls wait for the first response, which has the number of partitions. */
const FIRST_RESPONSE_TIMEOUT = 250;

export class Spread {
  #partitions = 0;
  /** Many short programs must not all start at the same partition. */
  #next = Math.floor(Math.random() * 2 ** 30);
  #firstResponse: Promise<void> | undefined;

  /** It stays false with a mock, and behind a proxy that drops headers. */
  get isKnown(): boolean {
    return this.#partitions > 0;
  }

  onResponse(partitionCount: string | null | undefined): void {
    this.#partitions = Number(partitionCount) || this.#partitions;
  }

  /** The next partition, if there are several. */
  choose(): number | undefined {
    return this.#partitions > 1 ? this.#next++ % this.#partitions : undefined;
  }

  /** Sends the first call alone. The others wait for its response, and are shared if that has the number of partitions. */
  async learn<T>(sendAlone: () => Promise<T>, share: () => Promise<T>): Promise<T> {
    if (this.#firstResponse) {
      await this.#firstResponse;
      return this.isKnown ? share() : sendAlone();
    }
    let release!: () => void;
    this.#firstResponse = new Promise((resolve) => (release = resolve));
    const cancel = after(FIRST_RESPONSE_TIMEOUT, release);
    try {
      return await sendAlone();
    } finally {
      cancel();
      release();
    }
  }
}

// How a reader gets on, learnt from one answer to the next: the node says where it is, not how fast.

/** Rates are taken over so long: what is finished is committed in steps. */
const WINDOW_MS = 20_000;

/** Follows places in logs. */
export function pace() {
  let places = new Map();

  function rates(key) {
    const { samples } = places.get(key);
    const [first, last] = [samples[0], samples.at(-1)];
    const seconds = (last.at - first.at) / 1000;
    return seconds === 0 ? null : { finished: (last.done - first.done) / seconds, arrived: (last.end - first.end) / seconds, seconds };
  }
  return {
    /** Takes in where all of them are now: `{ key, done, end }`, finished up to `done` of `end`. */
    learn(rows) {
      const at = performance.now();
      places = new Map(rows.map(({ key, done, end }) => {
        const { samples } = places.get(key) ?? { samples: [] };
        const last = samples.at(-1);
        // A reset of the offset restarts the window.
        const kept = last === undefined || done < last.done ? [] : samples.filter((sample) => at - sample.at < WINDOW_MS);
        return [key, { samples: [...kept, { at, done, end }] }];
      }));
    },
    /** Records that were finished and that came, per second; `null` until that is known. */
    rates: (key) => (places.has(key) ? rates(key) : null),
    /** The same of all places together. */
    total() {
      const known = [...places.keys()].map(rates).filter((one) => one !== null);
      if (known.length === 0) return null;
      const sum = (of) => known.reduce((total, one) => total + one[of], 0);
      return { finished: sum("finished"), arrived: sum("arrived"), seconds: Math.max(...known.map((one) => one.seconds)) };
    },
  };
}

// A line diff, by Myers' algorithm.

/** The most changed lines for which the shortest diff is searched. Memory grows with its square. */
const EDITS_MAX = 2000;

/** @typedef {{ mark: " " | "-" | "+", text: string }} Line */

/**
 * The edit that best continues the round before, and the position in the old text after it.
 * @param {number[]} before
 * @param {number} removals
 * @returns {["-" | "+", number]}
 */
function lastEdit(before, removals) {
  const removed = removals === 0 ? 0 : before[removals - 1] + 1;
  return removals < before.length && removed <= before[removals] ? ["+", before[removals]] : ["-", removed];
}

/**
 * Walks back from the ends of both texts.
 * @param {number[][]} rounds
 * @param {number} removals
 * @param {string[]} old
 * @param {string[]} now
 */
function trace(rounds, removals, old, now) {
  /** @type {Line[]} */
  const lines = [];
  let end = old.length;
  const keepFrom = (/** @type {number} */ start) => {
    while (start < end) lines.push({ mark: " ", text: old[--end] });
  };
  for (const round of rounds.toReversed()) {
    const [mark, x] = lastEdit(round, removals);
    keepFrom(x);
    lines.push({ mark, text: mark === "-" ? old[--end] : now[x + round.length - 2 * removals - 1] });
    if (mark === "-") removals -= 1;
  }
  keepFrom(0);
  return lines.reverse();
}

/**
 * All lines of both texts, marked as unchanged, removed or added.
 * @param {string[]} old
 * @param {string[]} now
 * @returns {Line[]}
 */
export function diffLines(old, now) {
  /** @type {number[][]} `rounds[edits][removals]` is how many old lines that many edits and removals can cover. */
  const rounds = [];
  for (let edits = 0; edits <= EDITS_MAX; edits += 1) {
    const round = [];
    for (let removals = 0; removals <= edits; removals += 1) {
      let x = edits === 0 ? 0 : lastEdit(rounds[edits - 1], removals)[1];
      const shift = edits - 2 * removals;
      while (x < old.length && old[x] === now[x + shift]) x += 1;
      if (x === old.length && x + shift === now.length) return trace(rounds, removals, old, now);
      round.push(x);
    }
    rounds.push(round);
  }
  return [...old, ...now].map((text, at) => ({ mark: at < old.length ? "-" : "+", text }));
}

// The words for the states of messages and jobs. The API has other names for some of them.

/** @type {Record<string, [text: string, colour: string]>} By the `state` of a job or a trace. */
const STATES = {
  not_reached: ["Waiting", "unknown"],
  delayed: ["Delayed", "unknown"],
  in_flight: ["Running", "ready"],
  retrying: ["Retrying", "degraded"],
  done: ["Done", "ready"],
  dead: ["Dead", "down"],
  cancelled: ["Cancelled", "unknown"],
  expired: ["Expired", "down"],
  replaced: ["Replaced", "unknown"],
  skipped: ["Skipped", "unknown"],
  excluded: ["Excluded", "unknown"],
  unknown: ["Unknown", "unknown"],
};

/**
 * A word and a colour, as `stateDot` takes them.
 * @param {string} state That of a job or a trace, or a field of a queue's counts.
 */
export function messageState(state) {
  const [text, colour] = STATES[state === "ready" ? "not_reached" : state] ?? STATES.unknown;
  return { state: colour, text };
}

/** The counts of a queue's unfinished messages, in the order in which they are shown. */
export const UNFINISHED = ["ready", "in_flight", "delayed"].map((field) => ({ field, label: messageState(field).text }));

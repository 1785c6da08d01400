// The list of schedules.

import { listed } from "./api.js";
import { directory } from "./directory.js";
import { button, h, notice } from "./dom.js";
import { exactSpan, shortTime } from "./format.js";
import { scheduleDialog } from "./schedule_form.js";
import { mayAny } from "./session.js";

/**
 * @typedef {{ name: string, state: string, error?: { detail: string }, topic: string, cron?: string, timezone?: string, every_ms?: number,
 *   missed: string, encode: boolean, owner?: string, next_time?: string, next_times?: string[], last_time?: string, written?: number, skipped?: number,
 *   node?: string, may_change: boolean, may_run: boolean, may_delete: boolean }} Schedule
 */

/**
 * A schedule's state, as a colour and as text.
 * @param {Schedule} schedule
 */
export function stateOf({ state }) {
  if (state === "active") return { state: "ready", text: "Active" };
  if (state === "paused") return { state: "degraded", text: "Paused" };
  return state === "failing" ? { state: "down", text: "Cannot write" } : { state: "unknown", text: "Unknown" };
}

export const timingOf = (/** @type {Schedule} */ one) => (one.every_ms === undefined ? `${one.cron} (${one.timezone})` : `Every ${exactSpan(one.every_ms)}`);

/** A due time in the reader's time zone. */
export const when = (/** @type {string | undefined} */ time) => (time === undefined ? "–" : shortTime(Date.parse(time)).replace(/\.000$/, ""));

/**
 * Fills the page with the list of schedules.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export function schedules(root, signal) {
  /** @type {Map<string, Schedule>} */
  let known = new Map();
  /** @type {(of: (one: Schedule) => string) => (row: { found?: Schedule }) => string} */
  const text = (of) => ({ found }) => (found ? of(found) : "–");
  /** @type {(field: "topic" | "next_time" | "last_time") => (row: { summary: Schedule }) => string | null | undefined} */
  const by = (field) => ({ summary }) => summary[field];
  const href = (/** @type {string} */ name) => `#/schedules/${encodeURIComponent(name)}`;
  const create = button("New schedule", { icon: "plus", kind: "primary", onclick: () => scheduleDialog((name) => { location.hash = href(name); }) });
  directory(root, signal, {
    title: "Schedules",
    noun: "schedule",
    href,
    async list() {
      /** @type {Schedule[]} */
      const all = /** @type {any} */ (await listed("schedules", signal)).schedules;
      known = new Map(all.map((one) => [one.name, one]));
      return { names: [...known.keys()], summaries: known };
    },
    describe: (/** @type {string} */ name) => known.get(name),
    stateOf,
    columns: [
      { label: "Topic", align: "wrap anywhere", sort: by("topic"), text: text((one) => one.topic) },
      { label: "Timing", align: "wrap", text: text(timingOf) },
      { label: "Next", sort: by("next_time"), text: text((one) => when(one.next_time)) },
      { label: "Last", sort: by("last_time"), text: text((one) => when(one.last_time)) },
    ],
    actions: /** @type {any} */ (mayAny("read", "group") && mayAny("write", "topic") ? [create] : []),
    nothing: notice("empty", "No schedules yet", "A schedule writes a record to a topic on a timetable. To create one:",
      h("code", {}, "pilgrimage schedule set nightly tick --topic jobs --cron @daily")),
  });
}

// The form that creates or changes a schedule.

import { exists, json } from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { field, h, select, toast } from "./dom.js";

/** @type {Record<string, string>} */
export const MISSED = { latest: "The newest is written", all: "The newest 1,000 are written", skip: "None is written" };
const PLAIN = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
const UNITS = Object.entries({ d: 86_400_000, h: 3_600_000, m: 60_000, s: 1000 });

/** An interval as the API takes it, in its largest whole unit. */
function intervalText(/** @type {number} */ ms) {
  const [unit, size] = UNITS.find(([, one]) => ms % one === 0) ?? ["ms", 1];
  return `${ms / size}${unit}`;
}

/**
 * @param {(name: string) => void} onSaved
 * @param {import("./schedules.js").Schedule} [current] Absent for a new schedule.
 * @param {string} [currentRecord] As JSON text.
 */
export function scheduleDialog(onSaved, current, currentRecord = '{"value": "tick"}') {
  /** @type {(name: string, value?: string) => HTMLInputElement} */
  const input = (name, value = "") => h("input", { ...PLAIN, type: "text", name, value });
  const [name, topic] = [input("name"), input("topic", current?.topic)];
  const kind = select([["cron", "A cron expression"], ["every", "An interval"]], current?.every_ms === undefined ? "cron" : "every", { name: "kind" });
  const cron = input("cron", current?.cron);
  const timezone = input("timezone", current?.timezone ?? Intl.DateTimeFormat().resolvedOptions().timeZone);
  const every = input("every", current?.every_ms === undefined ? "" : intervalText(current.every_ms));
  const record = h("textarea", { ...PLAIN, name: "record", rows: 4, value: currentRecord });
  const missed = select(Object.entries(MISSED), current?.missed ?? "latest", { name: "missed" });
  const encode = select([["no", "No"], ["yes", "Yes"]], current?.encode ? "yes" : "no", { name: "encode" });
  const byCron = [field("Cron expression", cron, "Minute, hour, day, month and weekday, such as 0 9 * * MON-FRI."), field("Time zone", timezone)];
  const byInterval = field("Interval", every, "From 1s to 366d.");
  function arrange() {
    for (const one of byCron) one.hidden = kind.value !== "cron";
    byInterval.hidden = kind.value === "cron";
  }
  kind.addEventListener("change", arrange);
  arrange();

  async function submit() {
    const chosen = current?.name ?? name.value.trim();
    // Browsers remove "." and ".." from a path.
    if (/^\.{0,2}$/.test(chosen)) throw new FormError("Name the schedule.", name);
    try {
      JSON.parse(record.value);
    } catch (error) {
      throw new FormError(`The record is not JSON: ${/** @type {Error} */ (error).message}`, record);
    }
    const path = `/v1/schedules/${encodeURIComponent(chosen)}`;
    if (!current && await exists(path)) throw new FormError(`There is a schedule ${chosen} already.`, name);
    const timing = kind.value === "cron" ? { cron: cron.value, timezone: timezone.value } : { every: every.value };
    const settings = JSON.stringify({ topic: topic.value.trim(), ...timing, missed: missed.value, encode: encode.value === "yes" });
    // The record goes as it was typed, so that its numbers keep their digits.
    await json("PUT", path, { body: `{"record":${record.value},${settings.slice(1)}` });
    toast(`Schedule ${chosen} saved.`);
    onSaved(chosen);
  }
  formDialog({
    title: current ? `Change ${current.name}` : "New schedule",
    intro: "You become its owner, and it writes with your permissions.",
    content: [
      !current && field("Name", name), field("Topic", topic), field("Timing", kind), ...byCron, byInterval,
      field("Record", record, "A JSON object with a value, and optionally a key and headers."),
      field("Missed times", missed), field("Encode with the topic's schema", encode),
    ],
    action: current ? "Save" : "Create schedule",
    submit,
  });
}

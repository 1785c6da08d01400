// The form that creates or changes a schedule.

import { FormError } from "./dialog.js";
import { field, h, select } from "./dom.js";
import { TIME_ZONE, exactSpan, spanText } from "./format.js";
import { ownedDialog } from "./preview.js";
import { forecast } from "./schedule_times.js";

/** @type {Record<string, string>} */
export const MISSED = { latest: "The newest is written", all: "The newest 1,000 are written", skip: "None is written" };
const PLAIN = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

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
  const timezone = input("timezone", current?.timezone ?? TIME_ZONE);
  const zones = h("datalist", { id: "time-zones" }, ["UTC", ...Intl.supportedValuesOf("timeZone")].map((value) => h("option", { value })));
  timezone.setAttribute("list", zones.id);
  timezone.placeholder = "UTC";
  const every = input("every", current?.every_ms === undefined ? "" : exactSpan(current.every_ms));
  const record = h("textarea", { ...PLAIN, name: "record", rows: 4, value: currentRecord });
  const missed = select(Object.entries(MISSED), current?.missed ?? "latest", { name: "missed" });
  const encode = select([["no", "No"], ["yes", "Yes"]], current?.encode ? "yes" : "no", { name: "encode" });
  const byCron = [field("Cron expression", cron, "Minute, hour, day, month and weekday, such as 0 9 * * MON-FRI."), field("Time zone", timezone)];
  const byInterval = field("Interval", every, "From 1 s to 366 d.");
  function arrange() {
    for (const one of byCron) one.hidden = kind.value !== "cron";
    byInterval.hidden = kind.value === "cron";
  }
  kind.addEventListener("change", arrange);
  arrange();

  function timing() {
    const control = kind.value === "cron" ? cron : every;
    if (control.value.trim() === "") throw new FormError("Enter when the schedule is due.", control);
    return control === cron ? { cron: cron.value, timezone: timezone.value.trim() || undefined } : { every: spanText(every.value) };
  }
  const runs = forecast(timing);
  for (const control of [kind, cron, timezone, every]) control.addEventListener(control === kind ? "change" : "input", runs.update);
  runs.update();

  function read() {
    try {
      JSON.parse(record.value);
    } catch (error) {
      throw new FormError(`The record is not JSON: ${/** @type {Error} */ (error).message}`, record);
    }
    const settings = JSON.stringify({ topic: topic.value.trim(), ...timing(), missed: missed.value, encode: encode.value === "yes" });
    // The record goes as it was typed, so that its numbers keep their digits.
    return `{"record":${record.value},${settings.slice(1)}`;
  }
  const content = [
    !current && field("Name", name), field("Topic", topic), field("Timing", kind), ...byCron, zones, byInterval, runs.element,
    field("Record", record, "A JSON object with a value, and optionally a key and headers."),
    field("Missed times", missed), field("Encode with the topic's schema", encode),
  ];
  ownedDialog({ kind: "schedule", current: current?.name, nameInput: name, content, read, onSaved });
}

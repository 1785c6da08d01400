// The one field for a point in time. It names its zone, and echoes the instant that it means.

import { FormError } from "./dialog.js";
import { field, h, setText } from "./dom.js";
import { TIME_ZONE, parseSpan, span, time } from "./format.js";
import { textInput } from "./security.js";

const DATE_TIME = /^(\d{4}-\d\d-\d\d)(?:[T ]\s*(\d\d?):(\d\d)(:\d\d)?(\.\d+)?\s*(Z|UTC|[+-]\d\d:\d\d)?)?$/i;
const IN_WORDS = new Intl.DateTimeFormat("en-GB", { dateStyle: "full", timeStyle: "long" });

/**
 * The instant of a typed time, in milliseconds since the epoch. Throws a sentence for people.
 * @param {string} text
 * @param {number} now
 */
function parseTime(text, now) {
  if (text === "now") return now;
  if (text.startsWith("-")) return now - parseSpan(text.slice(1));
  const [, day, hour = "00", minute = "00", second = ":00", fraction = "", zone = ""] = DATE_TIME.exec(text) ?? [];
  if (day === undefined) throw new Error("Enter a time such as 2027-01-04 14:00, or one before now such as -1h.");
  const clock = `${hour.padStart(2, "0")}:${minute}${second}`;
  const at = Date.parse(`${day}T${clock}${fraction}${zone.toUpperCase().replace("UTC", "Z")}`);
  // `Date` moves 30 February, and the hour that daylight saving time skips, to a time that exists.
  const exists = zone === "" ? time(at).startsWith(`${day} ${clock}`) : new Date(day).toJSON()?.startsWith(day) && !Number.isNaN(at);
  if (!exists) throw new Error(`There is no ${day} ${clock}${zone === "" ? ` in ${TIME_ZONE}` : ""}.`);
  return at;
}

/**
 * `read` gives the echoed instant in RFC 3339, or `earliest`, and `set` takes the same.
 * @param {string} label
 * @param {string} name
 */
export function timeField(label, name) {
  const control = textInput(name, { value: "-1h" });
  const element = field(`${label} (${TIME_ZONE})`, control, h("output", {}));
  element.classList.add("time-field");
  const echo = element.querySelector("output");
  /** A relative time counts from when it was typed, so that it means what the echo says. */
  let typed = { text: "", at: 0 };

  function read() {
    const text = control.value.trim();
    if (text !== typed.text) typed = { text, at: Date.now() };
    if (text === "earliest") {
      setText(echo, "From the oldest record");
      return text;
    }
    try {
      const at = parseTime(text, typed.at);
      const distance = at <= typed.at ? `${span(typed.at - at)} ago` : `${span(at - typed.at)} in the future`;
      setText(echo, `${IN_WORDS.format(at)}, ${distance}`);
      return new Date(at).toISOString();
    } catch (thrown) {
      const { message } = /** @type {Error} */ (thrown);
      setText(echo, message);
      throw new FormError(message, control);
    }
  }

  function update() {
    try {
      read();
    } catch {
      // The echo has the mistake.
    }
  }

  /** @param {string} text */
  function set(text) {
    const at = Date.parse(text);
    const local = time(at).replace(/\.000$/, "");
    // Where the clocks go back, a local time stands for two instants.
    control.value = Date.parse(local.replace(" ", "T")) === at ? local : text;
    update();
  }

  control.addEventListener("input", update);
  update();
  return { element, control, read, set };
}

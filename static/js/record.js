// One record: decoded from its raw JSON, as a line of a list, and opened.

import { button, copyText, h, iconButton, saveFile } from "./dom.js";
import { bytes, isoTime, plural, shortTime, time } from "./format.js";
import { isStructured, members, pretty, readable } from "./json.js";
import { keyLink, recordHref } from "./links.js";
import { republishDialog } from "./republish.js";
import { mayAny } from "./session.js";

/** More of one value than this is not put on the page; copying and saving give all of it. */
const SHOWN_CHARACTERS = 64 * 1024;
const PREVIEW_CHARACTERS = 240;

const utf8 = new TextDecoder("utf-8", { fatal: true });

function fromBase64(text) {
  const binary = atob(text);
  const out = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i += 1) out[i] = binary.charCodeAt(i);
  return out;
}

function textOf(data) {
  try {
    return utf8.decode(data);
  } catch {
    return null;
  }
}

/** Hex pairs, at most `most` bytes. */
function hexPairs(data, most) {
  const shown = Array.from(data.subarray(0, most), (byte) => byte.toString(16).padStart(2, "0")).join(" ");
  return most < data.length ? `${shown} …` : shown;
}

/** How a key that is not UTF-8 is shown. */
export const binaryKey = (/** @type {string} */ base64) => `0x ${hexPairs(fromBase64(base64), 32)}`;

/**
 * A record from the JSON text that the node sent. `kind` is `json`, `text`, `bytes` or `tombstone`;
 * `text` is the value as text where it is one, `data` its bytes where it came as bytes. `schemaId` and
 * `keySchemaId` are set where the node has decoded the value or the key.
 */
export function decode(raw) {
  const found = members(raw);
  const read = (name) => (found.has(name) ? JSON.parse(found.get(name)) : null);
  const record = {
    raw,
    partition: Number(found.get("partition")),
    // Kept as written: an offset may be larger than a JavaScript number is exact.
    offset: found.get("offset"),
    timestamp: Number(found.get("timestamp")),
    key: read("key"),
    hasBinaryKey: found.has("key_base64"),
    headers: read("headers") ?? [],
    schemaId: read("schema_id"),
    keySchemaId: read("key_schema_id"),
    kind: "tombstone",
    text: null,
    data: null,
  };
  if (record.hasBinaryKey) record.key = binaryKey(read("key_base64"));
  if (found.has("value_base64")) {
    // Beside `value`, it is the stored text of a JSON value.
    record.kind = found.has("value") ? "json" : "bytes";
    record.data = fromBase64(read("value_base64"));
    record.text = textOf(record.data);
  } else if (found.has("value") && (found.get("value") !== "null" || record.schemaId !== null)) {
    const value = found.get("value");
    record.kind = value.startsWith('"') && record.schemaId === null ? "text" : "json";
    record.text = record.kind === "text" ? JSON.parse(value) : value;
  }
  return record;
}

/**
 * A decoded record as an NDJSON line from which a write stores the same value.
 * @param {{raw: string, kind: string, text: string | null}} record
 * @returns {string}
 */
export function ndjsonLine({ raw, kind, text }) {
  const found = members(raw);
  if (kind === "json" && text !== null) {
    const trimmed = text.trim();
    found.delete("value_base64");
    if (trimmed.startsWith('"') || trimmed === "null") found.set("format", '"json"');
    if (trimmed !== text || /[\r\n]/.test(text)) found.set("value_verbatim", JSON.stringify(text));
  }
  const fields = [...found].map(([name, value]) => `${JSON.stringify(name)}:${value}`);
  return `{${fields.join(",").replace(/[\r\n]+/g, " ")}}\n`;
}

function dataOf(record) {
  return record.data ?? new TextEncoder().encode(record.text ?? "");
}

/** The beginning of a value, on one line. */
export function preview(record) {
  if (record.kind === "tombstone") return "tombstone: no value";
  if (record.text === null) return `0x ${hexPairs(record.data, 48)}`;
  const isJson = record.kind === "json" || /^\s*[[{]/.test(record.text);
  // An escape has six characters.
  const text = isJson ? readable(record.text.slice(0, 6 * (PREVIEW_CHARACTERS + 1))) : record.text;
  const cut = text.slice(0, PREVIEW_CHARACTERS).replace(/\s+/g, " ");
  return PREVIEW_CHARACTERS < text.length ? `${cut}…` : cut === "" ? "empty" : cut;
}

function hexDump(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const row = data.subarray(at, at + 16);
    const ascii = Array.from(row, (byte) => (31 < byte && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hexPairs(row.subarray(0, 8), 8).padEnd(23)}  ${hexPairs(row.subarray(8), 8).padEnd(23)}  ${ascii}`);
  }
  return lines.join("\n");
}

function views(record) {
  if (record.kind === "tombstone") return [];
  const found = [];
  if (record.kind === "json" || (record.text !== null && record.text.length < 4 * SHOWN_CHARACTERS && isStructured(record.text))) {
    found.push(["JSON", () => pretty(record.text.slice(0, SHOWN_CHARACTERS)).map(([kind, text]) => (kind === "mark" ? text : h("span", { class: `json-${kind}` }, readable(text))))]);
  }
  if (record.text !== null) found.push(["Text", () => [record.text.slice(0, SHOWN_CHARACTERS)]]);
  // The bytes of decoded JSON are not the stored ones.
  if (record.schemaId === null) found.push(["Hex", () => [hexDump(dataOf(record).subarray(0, SHOWN_CHARACTERS / 8))]]);
  return found;
}

/** A value in full, with the choice of how it is shown. */
export function valuePart(record) {
  const size = dataOf(record).length;
  const choices = views(record);
  if (choices.length === 0) {
    return h("p", { class: "hint" }, "No value: a tombstone, which marks this key as deleted.");
  }
  const pre = h("pre", { class: "code value", tabindex: "0", "aria-label": "Value" });
  const note = h("p", { class: "hint" });
  const buttons = choices.map(([name, render]) => h("button", { type: "button", class: "segment", onclick: () => showAs(name, render) }, name));
  function showAs(name, render) {
    pre.replaceChildren(...render());
    for (const one of buttons) one.setAttribute("aria-pressed", String(one.textContent === name));
    const shown = name === "Hex" ? SHOWN_CHARACTERS / 8 : SHOWN_CHARACTERS;
    const all = name === "Hex" ? size : record.text.length;
    note.textContent = shown < all ? `Only the beginning is shown. Copying and saving give all ${bytes(size)}.` : "";
  }
  showAs(...choices[0]);
  const whole = () => record.text ?? Array.from(record.data, (byte) => byte.toString(16).padStart(2, "0")).join("");
  return h("div", {},
    h("div", { class: "value-head" },
      h("div", { class: "segments", role: "group", "aria-label": "Show the value as" }, buttons),
      h("span", { class: "hint" }, record.schemaId === null ? bytes(size) : `${bytes(size)} as JSON`),
      h("div", { class: "row tight" },
        iconButton(record.text === null ? "Copy the value as hex" : "Copy the value", "copy", { onclick: () => copyText(whole()) }),
        iconButton("Save the value as a file", "download", {
          onclick: () => saveFile(`partition-${record.partition}-offset-${record.offset}`, [dataOf(record)], "application/octet-stream"),
        }))),
    pre, note);
}

function recordLink({ topic, partition, offset }) {
  const link = h("a", { class: "record-link", href: recordHref({ topic, partition, offset }) }, `${topic}/${partition}/${offset}`);
  return h("span", { class: "record-link-row" }, link, iconButton("Copy the link to this record", "copy", { onclick: () => copyText(link.href) }));
}

/** Everything there is to see of a record, which also has its `topic`. */
export function recordFacts(record) {
  const facts = [
    ["Partition", String(record.partition)],
    ["Offset", record.offset],
    ["Time", `${time(record.timestamp)} (${isoTime(record.timestamp)})`],
    ["Key", record.key ?? "none"],
    ["Link", recordLink(record)],
  ];
  for (const [name, id] of [["Key schema", record.keySchemaId], ["Value schema", record.schemaId]]) {
    if (id !== null) facts.push([name, `id ${id}`]);
  }
  return h("div", { class: "record-open" },
    h("dl", { class: "facts" }, facts.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)))),
    record.headers.length > 0 && h("section", {},
      h("h2", {}, plural(record.headers.length, "header")),
      h("dl", { class: "facts mono" }, record.headers.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))))),
    h("section", {}, h("h2", {}, "Value"), valuePart(record)),
    mayAny("write", "topic") && h("div", { class: "record-actions" }, button("Edit and republish", { icon: "send", onclick: () => republishDialog(record) })));
}

/** The value on a line, after the name of the task whose arguments it holds. */
export function valueCell(record) {
  const task = record.headers.find(([name]) => name === "task")?.[1];
  return h("span", { class: `record-value ${record.kind}` }, task ? h("span", { class: "badge task", title: `Task ${task}` }, task) : null, preview(record));
}

/** @param {{ key: string | null }} record */
export function keyCell(record) {
  return h("span", { class: record.key === null ? "record-key none" : "record-key" }, record.key ?? "no key");
}

/**
 * A record's key as a link to its trace in `topic`. Only a key that is stored as text can be traced.
 * @param {{ key: string | null, hasBinaryKey?: boolean, keySchemaId?: number | null }} record
 * @param {string} topic
 */
export const tracedKey = ({ key, hasBinaryKey, keySchemaId = null }, topic) => keyLink(key ?? "", hasBinaryKey || keySchemaId !== null ? null : topic);

const cellsOf = (record) => [
  h("span", { class: "record-partition" }, h("span", { class: "visually-hidden" }, "partition "), String(record.partition)),
  h("span", { class: "record-offset" }, h("span", { class: "visually-hidden" }, "offset "), record.offset),
  h("span", { class: "record-time" }, shortTime(record.timestamp)),
  keyCell(record),
  valueCell(record),
];

/** A list item that opens at a click on `line`. `toggle` is the button that says whether it is open. */
function opening(record, line, toggle) {
  const more = h("div", { class: "record-more", hidden: true });
  toggle.setAttribute("aria-expanded", "false");
  line.addEventListener("click", ({ target }) => {
    if (target.closest("a")) return;
    const open = more.hidden;
    more.hidden = !open;
    toggle.setAttribute("aria-expanded", String(open));
    more.replaceChildren(...(open ? [recordFacts(record)] : []));
  });
  return h("li", { class: "record" }, line, more);
}

/** The record as a line that opens. */
export function recordLine(record) {
  const line = h("button", { type: "button", class: "record-line" }, cellsOf(record));
  return opening(record, line, line);
}

/**
 * The same with the record's time and these cells. They may have links, which a button cannot hold, so only the time is one.
 * @param {{ timestamp: number }} record
 * @param {HTMLElement[]} cells
 */
export function lineWithLinks(record, cells) {
  const toggle = h("button", { type: "button", class: "record-time record-toggle", title: "Show the record" }, shortTime(record.timestamp));
  return opening(record, h("div", { class: "record-line" }, toggle, cells), toggle);
}

/** The checkbox that has the node decode keys and values in the schema registry's wire format. */
export function decodeChoice() {
  const control = h("input", { type: "checkbox", name: "decode", checked: true });
  return { control, element: h("label", { class: "check" }, control, "Decode with schemas") };
}

/** The names of the columns above a list of lines. */
export function recordHead(names = ["Partition", "Offset", "Time", "Key", "Value"]) {
  return h("div", { class: "record-head", "aria-hidden": "true" }, names.map((name) => h("span", {}, name)));
}

// Writes a record again, after editing. What was not edited is sent as it was read, so it keeps every byte.

import * as api from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { button, field, h, iconButton, select, toast } from "./dom.js";
import { members } from "./json.js";
import { valueFields } from "./produce.js";
import * as registry from "./schema_api.js";

/**
 * `Fields` are members of a record, as raw JSON. A `Part` is the key or the value: its text in some format, and the
 * fields that store it unchanged. A decoded one has its `schemaId`.
 * @typedef {Record<string, string>} Fields
 * @typedef {{ format: string, text: string, fields: Fields, schemaId?: string }} Part
 */

const FORMATS = { text: "Text", json: "JSON", encoded: "JSON, encoded with the schema", base64: "Bytes (base64)" };
const KEY_FORMATS = { text: FORMATS.text, encoded: FORMATS.encoded, base64: FORMATS.base64, none: "No key" };
const VALUE_FORMATS = { ...FORMATS, none: "None (tombstone)" };
const PLAIN = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

const toBytes = (/** @type {string} */ base64) => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));

/**
 * @param {"key" | "value"} name
 * @param {Map<string, string>} stored The record's members.
 * @param {Map<string, string>} decoded The same, decoded with its schemas.
 * @returns {Part}
 */
function partOf(name, stored, decoded) {
  const [raw, base64] = [stored.get(name), stored.get(`${name}_base64`)];
  const fields = Object.fromEntries([...stored].filter(([member]) => member === name || member === `${name}_base64`));
  const schemaId = decoded.get(name === "key" ? "key_schema_id" : "schema_id");
  if (schemaId !== undefined) {
    const json = decoded.get(name) ?? "null";
    return { format: "encoded", text: name === "key" ? JSON.parse(json) : json, fields, schemaId };
  }
  if (base64 !== undefined && raw === undefined) return { format: "base64", text: JSON.parse(base64), fields };
  // Beside `value`, the bytes are the stored text of a JSON value.
  if (base64 !== undefined) return { format: "json", text: new TextDecoder().decode(toBytes(JSON.parse(base64))), fields };
  if (raw === undefined || raw === "null") return { format: "none", text: "", fields };
  return raw.startsWith('"') ? { format: "text", text: JSON.parse(raw), fields } : { format: "json", text: raw, fields };
}

/**
 * A text area changes line ends to LF. `read` returns the original text unless it was edited, and keeps CRLF.
 * @param {string} text
 * @param {object} props
 */
function textArea(text, props) {
  /** @type {HTMLTextAreaElement} */
  const control = h("textarea", { ...PLAIN, ...props, value: text });
  const initial = control.value;
  const usesCrlf = text.includes("\r\n") && !/(^|[^\r])\n/.test(text);
  return { control, read: () => (control.value === initial ? text : control.value.replaceAll("\n", usesCrlf ? "\r\n" : "\n")) };
}

/**
 * @param {"key" | "value"} name
 * @param {string} format
 * @param {string} text
 * @returns {Fields}
 */
function editedFields(name, format, text) {
  if (name === "value") return /** @type {any} */ (valueFields(format === "none" ? "tombstone" : format, text));
  if (format === "none") return {};
  return format === "base64" ? { key_base64: JSON.stringify(text.replace(/\s+/g, "")) } : { key: JSON.stringify(text) };
}

/**
 * @param {"key" | "value"} name
 * @param {Part} part
 */
function partEditor(name, part) {
  const label = name === "key" ? "Key" : "Value";
  const format = select(Object.entries(name === "key" ? KEY_FORMATS : VALUE_FORMATS), part.format, { name: `${name}-format` });
  const area = textArea(part.text, { name, rows: name === "key" ? 1 : 8 });
  const textField = field(label, area.control);
  const arrange = () => { textField.hidden = format.value === "none"; };
  format.addEventListener("change", arrange);
  arrange();
  const isEdited = () => format.value !== part.format || area.read() !== part.text;
  return {
    element: h("div", { class: "dialog-body" }, field(`${label} format`, format), textField),
    name,
    part,
    isEdited,
    format: () => format.value,
    needsEncoding: () => isEdited() && format.value === "encoded",
    read: () => (isEdited() ? editedFields(name, format.value, area.read()) : part.fields),
  };
}

/** @type {(name: "key" | "value", header: string[]) => boolean} Whether a header holds this part's schema id. */
const isSchemaHeader = (name, [header]) => header.replace(/;base64$/, "") === `__${name}_schema_id`;

/**
 * Whether a decoded part is a Protobuf message other than its schema's first, which is the one that the node encodes.
 * @param {ReturnType<typeof partEditor>} editor
 * @param {string[][]} headers The original record's.
 */
async function isLaterMessage({ name, part }, headers) {
  if (part.schemaId === undefined || (await registry.byId(part.schemaId)).schemaType !== "PROTOBUF") return false;
  const header = headers.findLast((pair) => isSchemaHeader(name, pair));
  const [text, base64] = header
    ? [header[1], header[0].endsWith(";base64") ? header[1].replace(/^base64:/, "") : null]
    : [name, `${name}_base64`].map((field) => JSON.parse(part.fields[field] ?? "null"));
  const prefix = base64 === null ? new TextEncoder().encode(text) : toBytes(base64);
  // After the id or the GUID, the first message is written as no indexes, or as the one index 0.
  const [count, index] = prefix.slice(prefix[0] === 0 ? 5 : 17);
  return count !== 0 && !(count === 2 && index === 0);
}

/**
 * The node encodes whatever the topic has a schema for. Refuses if that would do more, or less, than the user has chosen.
 * @param {string} topic
 * @param {ReturnType<typeof partEditor>[]} editors
 * @param {string[][]} headers The original record's.
 */
async function checkEncoding(topic, editors, headers) {
  const binding = await registry.binding(topic);
  for (const editor of editors) {
    const { name } = editor;
    if (!editor.needsEncoding()) {
      if (binding[name] && !["encoded", "none"].includes(editor.format())) {
        throw new FormError(`${topic} would also encode the ${name}. To allow that, choose “${FORMATS.encoded}” as its format.`);
      }
    } else if (!binding[name]) {
      throw new FormError(`${topic} has no schema to encode the ${name} with. Set one on its Schema tab, or choose another format.`);
    } else if (await isLaterMessage(editor, headers)) {
      throw new FormError(`The ${name} is not the first message of its Protobuf schema, and no other can be encoded here.`);
    }
  }
}

/**
 * Headers stay a list, so their order and repeated names are kept.
 * @param {[string, string][]} pairs
 */
function headersEditor(pairs) {
  const list = h("div", { class: "header-rows" });
  /** @type {Set<() => string[]>} */
  const rows = new Set();
  const more = button("Header", { icon: "plus", kind: "quiet", onclick: () => add(["", ""]).focus() });
  function add(/** @type {string[]} */ pair) {
    const areas = ["name", "value"].map((what, n) => textArea(pair[n], { rows: 1, "aria-label": `Header ${what}` }));
    const read = () => areas.map((area) => area.read());
    const remove = () => {
      rows.delete(read);
      row.remove();
      more.focus();
    };
    const row = h("div", { class: "header-row" }, areas.map((area) => area.control), iconButton("Remove this header", "close", { onclick: remove }));
    rows.add(read);
    list.append(row);
    return areas[0].control;
  }
  pairs.forEach(add);
  const isCopy = pairs.some(([name]) => name === "redriven-for");
  return {
    element: h("div", { class: "field" }, h("h3", {}, "Headers"), list,
      isCopy && h("p", { class: "hint" }, "With the header redriven-for, all other consumers skip the record."), h("div", {}, more)),
    read: () => [...rows].map((read) => read()).filter(([name, value]) => name !== "" || value !== ""),
  };
}

/**
 * The members of a record. It is read again, because lists and live tails do not have its exact bytes.
 * @param {{ topic: string, partition: number, offset: string }} record
 * @param {boolean} decode
 * @returns {Promise<Map<string, string>>}
 */
async function read({ topic, partition, offset }, decode) {
  const [raw = "{}"] = (await api.records(topic, partition, { from: offset, limit: 1, decode, redriven: true })).records;
  const found = members(raw);
  if (found.get("offset") !== offset) throw new Error("it is no longer in the topic");
  return found;
}

/**
 * Opens the dialog for a record.
 * @param {{ topic: string, partition: number, offset: string }} record
 */
export async function republishDialog(record) {
  let stored, decoded;
  try {
    [stored, decoded] = await Promise.all([read(record, false), read(record, true)]);
  } catch (error) {
    toast(`The record could not be read: ${/** @type {Error} */ (error).message}`);
    return;
  }
  // A double click gets here twice.
  if (document.querySelector("dialog.republish")) return;
  const topic = h("input", { ...PLAIN, type: "text", name: "topic", value: record.topic });
  const partition = h("input", { ...PLAIN, type: "text", name: "partition", inputmode: "numeric", value: String(record.partition), placeholder: "By key" });
  const key = partEditor("key", partOf("key", stored, decoded));
  const value = partEditor("value", partOf("value", stored, decoded));
  const storedHeaders = JSON.parse(stored.get("headers") ?? "[]");
  const headers = headersEditor(storedHeaders);

  // Another key or topic belongs into another partition, unless the user has chosen one.
  let isChosen = false;
  partition.addEventListener("input", () => { isChosen = true; });
  function followKey() {
    if (!isChosen) partition.value = key.isEdited() || topic.value.trim() !== record.topic ? "" : String(record.partition);
  }
  for (const source of [topic, key.element]) {
    for (const event of ["input", "change"]) source.addEventListener(event, followKey);
  }

  async function submit() {
    const [name, number] = [topic.value.trim(), partition.value.trim()];
    if (name === "") throw new FormError("Name the topic.", topic);
    if (!/^\d{0,9}$/.test(number)) throw new FormError("Enter the partition as a whole number, or leave it empty.", partition);
    const encoded = [key, value].filter((editor) => editor.needsEncoding());
    // With such a header, the node would take the JSON for an encoded payload.
    const pairs = headers.read().filter((pair) => !encoded.some((editor) => isSchemaHeader(editor.name, pair)));
    /** @type {Fields} */
    const fields = { ...key.read(), ...value.read(), headers: JSON.stringify(pairs) };
    if (number !== "") fields.partition = String(Number(number));
    if (encoded.length !== 0) await checkEncoding(name, [key, value], storedHeaders);
    const { records: [place] } = await api.produce(name, fields, encoded.length !== 0 ? { encode: true } : {});
    toast(`Republished to ${name}${place ? `, partition ${place.partition}, offset ${place.offset}` : ""}.`);
  }
  formDialog({
    title: `Republish ${record.topic}/${record.partition}/${record.offset}`,
    intro: "This appends a new record with the current time. The original stays as it is.",
    content: [h("div", { class: "fields two" }, field("Topic", topic), field("Partition", partition)), key.element, value.element, headers.element],
    action: "Republish",
    submit,
  }).classList.add("republish");
}

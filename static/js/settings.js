// A topic's settings: as a list to read, and as a form to create or change a topic.

import { FormError } from "./dialog.js";
import { field, h, select } from "./dom.js";
import { bytes, count, exactBytes, exactSpan, parseSize, parseSpan } from "./format.js";

const COMPRESSION = { producer: "As sent by the producer", zstd: "zstd; sealed segments are recompressed" };
const DURABILITY = { fsync: "On disk (fdatasync) before the response", replicated: "In the memory of every in-sync replica" };
const UNCLEAN = {
  manual: "An operator chooses the leader",
  balanced: "Elect the most complete replica once all are online",
  aggressive: "Elect the most complete online replica after 10 s",
};
const CLEANUP = {
  delete: "Delete by retention",
  compact: "Compact by key, no retention",
  "compact,delete": "Compact, and delete by retention",
};
const TIERED = { true: "Uploaded to the object store", false: "On disk only" };
const TIMESTAMP = { create: "Create time, set by the producer", append: "Append time, set by the leader" };

/** Whether a topic, or a change of settings, has a cleanup policy that compacts. */
export const compacts = (settings) => settings.cleanup?.includes("compact") ?? false;

/** The setting in words, for tables. */
export function retention(topic) {
  if (topic.cleanup === "compact") return "Compacted";
  const age = topic.retention_ms === null ? "Forever" : exactSpan(topic.retention_ms);
  return [compacts(topic) && "Compacted", age, topic.retention_bytes !== null && bytes(topic.retention_bytes)].filter(Boolean).join(", ");
}

/** Settings as a list: rows of label, value, and the setting's name. */
export function facts(rows) {
  return h("dl", { class: "facts settings" }, rows.map(([label, value, name]) =>
    h("div", {}, h("dt", {}, label, h("code", { class: "facts-name" }, name)), h("dd", {}, value))));
}

/** The settings of a topic as a list. */
export function settingsList(topic) {
  return facts([
    ["Partitions", count(topic.partitions), "partitions"],
    ["Replication factor", count(topic.replication_factor) + (topic.auto_replication ? " (automatic: one per node, up to 3)" : ""), "replication_factor"],
    ["Minimum in-sync replicas", count(topic.min_insync_replicas), "min_insync_replicas"],
    ["Cleanup policy", CLEANUP[topic.cleanup] ?? topic.cleanup, "cleanup"],
    ...(compacts(topic) ? [
      ["Tombstone retention", exactSpan(topic.tombstone_retention_ms), "tombstone_retention_ms"],
      ["Minimum compaction lag", exactSpan(topic.min_compaction_lag_ms), "min_compaction_lag_ms"],
    ] : []),
    ["Retention time", topic.retention_ms === null ? "Forever" : exactSpan(topic.retention_ms), "retention_ms"],
    ["Retention size per partition", topic.retention_bytes === null ? "Unlimited" : exactBytes(topic.retention_bytes), "retention_bytes"],
    ["Tiered storage", TIERED[topic.tiered], "tiered"],
    ...(topic.tiered ? [
      ["Local retention time", topic.local_retention_ms === null ? "Unlimited" : exactSpan(topic.local_retention_ms), "local_retention_ms"],
      ["Local retention size per partition", topic.local_retention_bytes === null ? "Unlimited" : exactBytes(topic.local_retention_bytes), "local_retention_bytes"],
    ] : []),
    ["Compression", COMPRESSION[topic.compression] ?? topic.compression, "compression"],
    ["Durability", DURABILITY[topic.durability] ?? topic.durability, "durability"],
    ["Unclean leader election", UNCLEAN[topic.unclean_election] ?? topic.unclean_election, "unclean_election"],
    ["Timestamp type", TIMESTAMP[topic.timestamp_type] ?? topic.timestamp_type, "timestamp_type"],
    ["Maximum record size", exactBytes(topic.max_record_bytes), "max_record_bytes"],
    ["Segment size", exactBytes(topic.segment_bytes), "segment_bytes"],
    ["Segment age", exactSpan(topic.segment_ms), "segment_ms"],
    ["Topic ID", topic.id, "id"],
  ]);
}

/** A whole number from a form. */
export const readCount = (text) => {
  if (!/^\d{1,9}$/.test(text)) throw new Error(`“${text}” is not a whole number.`);
  return Number(text);
};
/** A list of names from a form. */
export const readNames = (/** @type {string} */ text) => text.split(/[\s,]+/).filter((name) => name !== "");
const orLifted = (read, word) => (text) => (text.toLowerCase() === word ? null : read(text));

const FIELDS = [
  { name: "partitions", label: "Partitions", hint: "More partitions allow more parallel consumers. The number can only grow.", read: readCount, write: String, mode: "numeric" },
  { name: "cleanup", label: "Cleanup policy", hint: "Compaction keeps only the latest record of each key, and every record needs a key.", options: CLEANUP, initial: "Default (delete)" },
  { name: "retention_ms", label: "Retention time", default: "7 d", hint: "Such as 12 h or 7 d; “forever” sets no limit.", read: orLifted(parseSpan, "forever"), write: (v) => (v === null ? "forever" : exactSpan(v)) },
  { name: "retention_bytes", label: "Retention size per partition", default: "unlimited", hint: "Such as 10 GiB; “unlimited” sets no limit.", read: orLifted(parseSize, "unlimited"), write: (v) => (v === null ? "unlimited" : exactBytes(v)) },
  { name: "compression", label: "Compression", options: COMPRESSION, initial: "Default (as sent by the producer)" },
  { name: "durability", label: "Durability", options: DURABILITY, initial: "Default (on disk)" },
  { name: "tiered", label: "Tiered storage", hint: "Uploading needs a cluster with an object store, and is the default there.", options: TIERED, read: (text) => text === "true", write: String, advanced: true },
  { name: "local_retention_ms", label: "Local retention time", default: "unlimited", hint: "How long uploaded records stay on disk, such as 6 h; “unlimited” sets no limit.", read: orLifted(parseSpan, "unlimited"), write: (v) => (v === null ? "unlimited" : exactSpan(v)), advanced: true },
  { name: "local_retention_bytes", label: "Local retention size per partition", default: "unlimited", hint: "Above this size, uploaded records leave the disk; “unlimited” sets no limit.", read: orLifted(parseSize, "unlimited"), write: (v) => (v === null ? "unlimited" : exactBytes(v)), advanced: true },
  { name: "timestamp_type", label: "Timestamp type", options: TIMESTAMP, initial: "Default (create time)", advanced: true },
  { name: "replication_factor", label: "Replication factor", hint: "Replicas of each partition, at most one per node.", read: readCount, write: String, mode: "numeric", advanced: true },
  { name: "min_insync_replicas", label: "Minimum in-sync replicas", hint: "With fewer, writes with acks=all are refused.", read: readCount, write: String, mode: "numeric", advanced: true },
  { name: "unclean_election", label: "Unclean leader election", options: UNCLEAN, initial: "Default (an operator chooses)", advanced: true },
  { name: "tombstone_retention_ms", label: "Tombstone retention", default: "1 d", hint: "How long compaction keeps a tombstone.", read: parseSpan, write: exactSpan, advanced: true },
  { name: "min_compaction_lag_ms", label: "Minimum compaction lag", default: "0 ms", hint: "Compaction removes no record that is younger.", read: parseSpan, write: exactSpan, advanced: true },
  { name: "max_record_bytes", label: "Maximum record size", default: "4 MiB", hint: "Key, value and headers together; at most 16 MiB.", read: parseSize, write: exactBytes, advanced: true },
  { name: "segment_bytes", label: "Segment size", default: "256 MiB", hint: "A segment file of this size is sealed.", read: parseSize, write: exactBytes, advanced: true },
  { name: "segment_ms", label: "Segment age", default: "1 d", hint: "A segment whose first record is this old is sealed.", read: parseSpan, write: exactSpan, advanced: true },
];

/** A topic's fields, except for the settings of these names. */
export const fieldsWithout = (/** @type {string[]} */ names) => FIELDS.filter(({ name }) => !names.includes(name));

/**
 * The form. With `current` settings it shows them and `read` gives what was changed; without, `read` gives what was
 * filled in. `fields` are a topic's unless others are given. An empty field means its `default`, which is a text as the
 * user would type it, and its placeholder. A field without one may be empty only for a new object, and `initial` says
 * what it gets then.
 */
export function settingsForm(current, fields = FIELDS) {
  const controls = fields.map((setting) => {
    const was = current ? (setting.write ? setting.write(current[setting.name]) : current[setting.name]) : "";
    const empty = setting.default || (was === "" ? setting.initial ?? "The node's default" : undefined);
    const control = setting.options
      ? select([...(was === "" ? [["", empty]] : []), ...Object.entries(setting.options)], was, { name: setting.name })
      : h("input", { type: "text", name: setting.name, value: was, autocomplete: "off", spellcheck: "false", inputmode: setting.mode, placeholder: empty });
    return { setting, control, was };
  });
  const place = (advanced) => controls.filter(({ setting }) => Boolean(setting.advanced) === advanced)
    .map(({ setting, control }) => field(setting.label, control, setting.hint));
  const more = h("details", { class: "more" }, h("summary", {}, "More settings"), h("div", { class: "fields" }, place(true)));

  const element = h("div", {}, h("div", { class: "fields" }, place(false)), fields.some((setting) => setting.advanced) && more);
  const [cleanup, tiered] = ["cleanup", "tiered"].map((name) => controls.find(({ setting }) => setting.name === name)?.control);
  function showRetention() {
    for (const { setting, control } of controls) {
      if (setting.name.startsWith("retention_")) control.parentElement.hidden = cleanup?.value === "compact";
      if (setting.name.startsWith("local_retention_")) control.parentElement.hidden = tiered?.value === "false";
    }
  }
  element.addEventListener("change", showRetention);
  showRetention();

  return {
    element,
    read() {
      const patch = {};
      for (const { setting, control, was } of controls) {
        const typed = control.value.trim();
        if (typed === was || control.parentElement.hidden) continue;
        const text = typed || setting.default;
        if (text === undefined) throw new FormError(`${setting.label}: enter a value. It has no default to go back to.`, control);
        try {
          patch[setting.name] = setting.read ? setting.read(text) : text;
        } catch (error) {
          throw new FormError(`${setting.label}: ${error.message}`, control);
        }
      }
      return patch;
    },
  };
}

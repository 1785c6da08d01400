// Setting the offsets of a group or a queue: shows what that would do before it is done.

import * as api from "./api.js";
import { FormError } from "./dialog.js";
import { field, h, select, table, toast } from "./dom.js";
import { count, plural } from "./format.js";
import { groupId } from "./group_id.js";
import { placeOf } from "./groups.js";
import { previewDialog } from "./preview.js";
import { timeField } from "./time_field.js";

/** The preview lists so many partitions. */
const ROWS = 50;
const PLACES = { earliest: "Earliest", latest: "Latest", time: "Time", offset: "Offset", back: "Shift back", on: "Shift forward" };

function effect({ before, after }) {
  if (before === undefined) return "first offset";
  if (after < before) return `${count(before - after)} replayed`;
  return after === before ? "unchanged" : `${count(after - before)} skipped`;
}

/** Where each partition would go. */
async function movesOf(step) {
  const found = await api.resetOffsets({ ...step, settings: { ...step.settings, dry_run: true } });
  const moves = table("Preview", [
    { label: "Partition", align: "main", text: placeOf },
    { label: "Current offset", align: "end", text: (at) => (at.before === undefined ? "none" : count(at.before)) },
    { label: "New offset", align: "end", text: (at) => count(at.after) },
    { label: "Records", align: "end", text: effect },
  ], placeOf);
  moves.update(found.slice(0, ROWS));
  return h("div", { class: "card flush preview-table", tabindex: "0", role: "region", "aria-label": "Preview" },
    moves.element, ROWS < found.length && h("p", { class: "card-note" }, `And ${plural(found.length - ROWS, "partition")} more.`));
}

/**
 * Sets offsets of a `group` or a `queue`, as `kind` says. `offsets` are the partitions that it has;
 * `chosen` is what the form begins with: `topic`, `partition`, `place` and `number`.
 */
export function resetDialog(kind, name, offsets, { intro, chosen = {}, done }) {
  const topics = [...new Set(offsets.map((at) => at.topic))];
  const topic = select([...(topics.length === 1 ? [] : [["", "All topics"]]), ...topics.map((name) => [name, name])], chosen.topic ?? "", { name: "topic" });
  const partition = h("select", { name: "partition" });
  const place = select(Object.entries(PLACES), chosen.place ?? "earliest", { name: "to" });
  const number = h("input", { type: "text", name: "number", inputmode: "numeric", autocomplete: "off", value: chosen.number ?? "" });
  const moment = timeField("Time", "time");
  const partitionField = field("Partition", partition);
  const numberField = field("Offset", number);

  function listPartitions(wanted = "") {
    const own = offsets.filter((at) => at.topic === topic.value).map((at) => String(at.partition));
    partition.replaceChildren(...[["", "All"], ...own.map((n) => [n, n])].map(([value, label]) => h("option", { value, selected: value === wanted }, label)));
  }
  function arrange() {
    numberField.firstChild.textContent = place.value === "offset" ? "Offset" : "Records";
    partitionField.hidden = topic.value === "";
    numberField.hidden = !["offset", "back", "on"].includes(place.value);
    moment.element.hidden = place.value !== "time";
  }
  function wanted() {
    const request = {};
    if (topic.value !== "") request.topic = topic.value;
    if (partition.value !== "") request.partition = Number(partition.value);
    if (place.value === "time") return { ...request, to: moment.read() };
    if (numberField.hidden) return { ...request, to: place.value };
    const text = number.value.trim();
    if (!/^\d+$/.test(text)) throw new FormError("Enter a whole number, such as 42.", number);
    if (place.value === "offset") return { ...request, to: text };
    return { ...request, shift: place.value === "on" ? Number(text) : -Number(text) };
  }

  listPartitions(chosen.partition === undefined ? "" : String(chosen.partition));
  arrange();
  for (const event of ["input", "change"]) {
    topic.addEventListener(event, () => { listPartitions(); arrange(); });
    place.addEventListener(event, arrange);
  }
  const label = kind === "group" ? groupId(name) : name;
  previewDialog({
    title: `Set offsets of ${label}`,
    intro,
    content: h("div", { class: "fields two" }, field("Topic", topic), partitionField, field("Reset to", place), numberField, moment.element),
    action: "Set offsets",
    kind: "danger",
    step: () => ({ action: "reset", kind, name, settings: wanted() }),
    details: movesOf,
    async send(query, step) {
      const set = await api.resetOffsets(step, query);
      toast(`Offsets of ${label} set in ${plural(set.length, "partition")}.`);
      done();
    },
  });
}

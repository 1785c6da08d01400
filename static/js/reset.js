// Setting the offsets of a group or a queue: shows what that would do before it is done.

import * as api from "./api.js";
import { FormError, formDialog } from "./dialog.js";
import { field, h, select, table, toast } from "./dom.js";
import { count, plural, time } from "./format.js";
import { groupId } from "./group_id.js";
import { placeOf } from "./groups.js";

/** The preview lists so many partitions. */
const ROWS = 50;
const PLACES = { earliest: "Earliest", latest: "Latest", time: "Time", offset: "Offset", back: "Shift back", on: "Shift forward" };

function effect({ before, after }) {
  if (before === undefined) return "first offset";
  if (after < before) return `${count(before - after)} replayed`;
  return after === before ? "unchanged" : `${count(after - before)} skipped`;
}

function summary(offsets, [subject, reads, what]) {
  const sum = (of) => offsets.reduce((total, { before = null, after }) => total + (before === null ? 0 : Math.max(0, of(before, after))), 0);
  const again = sum((before, after) => before - after);
  const skipped = sum((before, after) => after - before);
  const fresh = offsets.filter((at) => at.before === undefined).length;
  const parts = [
    again !== 0 && `${reads} ${plural(again, what)} again`,
    skipped !== 0 && `skips ${plural(skipped, what)}`,
    fresh !== 0 && `gets its first offset in ${plural(fresh, "partition")}`,
  ].filter(Boolean);
  return parts.length === 0 ? "The offsets do not change." : `${subject} ${parts.join(", and ")}.`;
}

/**
 * Sets offsets of `who`, a `{ group }` or a `{ queue }`. `offsets` are the partitions that it has;
 * `chosen` is what the form begins with: `topic`, `partition`, `place` and `number`.
 */
export function resetDialog(who, offsets, { intro, chosen = {}, done }) {
  const topics = [...new Set(offsets.map((at) => at.topic))];
  const topic = select([...(topics.length === 1 ? [] : [["", "All topics"]]), ...topics.map((name) => [name, name])], chosen.topic ?? "", { name: "topic" });
  const partition = h("select", { name: "partition" });
  const place = select(Object.entries(PLACES), chosen.place ?? "earliest", { name: "to" });
  const number = h("input", { type: "text", name: "number", inputmode: "numeric", autocomplete: "off", value: chosen.number ?? "" });
  const moment = h("input", { type: "datetime-local", name: "time", step: "1", value: time(Date.now() - 3_600_000).slice(0, 19).replace(" ", "T") });
  const partitionField = field("Partition", partition);
  const numberField = field("Offset", number);
  const momentField = field("Time", moment);
  const told = h("p", { class: "strong", role: "status" });
  const rest = h("p", { class: "hint" });
  const moves = table("Preview", [
    { label: "Partition", align: "main", text: placeOf },
    { label: "Current offset", align: "end", text: (at) => (at.before === undefined ? "none" : count(at.before)) },
    { label: "New offset", align: "end", text: (at) => count(at.after) },
    { label: "Records", align: "end", text: effect },
  ], placeOf);
  const list = h("div", { class: "card flush preview", tabindex: "0", role: "region", "aria-label": "Preview" }, moves.element);
  let asking = new AbortController();
  /** The request whose effect is shown. */
  let shown = null;

  function listPartitions(wanted = "") {
    const own = offsets.filter((at) => at.topic === topic.value).map((at) => String(at.partition));
    partition.replaceChildren(...[["", "All"], ...own.map((n) => [n, n])].map(([value, label]) => h("option", { value, selected: value === wanted }, label)));
  }
  function arrange() {
    numberField.firstChild.textContent = place.value === "offset" ? "Offset" : "Records";
    partitionField.hidden = topic.value === "";
    numberField.hidden = !["offset", "back", "on"].includes(place.value);
    momentField.hidden = place.value !== "time";
  }
  function wanted() {
    const request = {};
    if (topic.value !== "") request.topic = topic.value;
    if (partition.value !== "") request.partition = Number(partition.value);
    if (place.value === "time") {
      const at = new Date(moment.value).getTime();
      if (Number.isNaN(at)) throw new FormError("Choose a date and a time.", moment);
      return { ...request, to: `timestamp:${at}` };
    }
    if (numberField.hidden) return { ...request, to: place.value };
    const text = number.value.trim();
    if (!/^\d+$/.test(text)) throw new FormError("Enter a whole number, such as 42.", number);
    if (place.value === "offset") return { ...request, to: text };
    return { ...request, shift: place.value === "on" ? Number(text) : -Number(text) };
  }
  async function preview() {
    asking.abort();
    asking = new AbortController();
    const { signal } = asking;
    shown = null;
    try {
      const request = wanted();
      const step = { action: "reset", kind: who.group === undefined ? "queue" : "group", name: who.group ?? who.queue, settings: request };
      const [found, tried] = await Promise.all([api.resetOffsets(who, { ...request, dry_run: true }, signal), api.dryRun(step, signal)]);
      shown = { request, query: { if_preview: tried.preview } };
      told.textContent = summary(found, who.group === undefined ? ["The queue", "delivers", "message"] : ["The group", "reads", "record"]);
      moves.update(found.slice(0, ROWS));
      rest.textContent = ROWS < found.length ? `And ${plural(found.length - ROWS, "partition")} more.` : "";
      list.hidden = false;
    } catch (error) {
      if (signal.aborted) return;
      told.textContent = error.message;
      rest.textContent = "";
      list.hidden = true;
    }
  }

  listPartitions(chosen.partition === undefined ? "" : String(chosen.partition));
  arrange();
  const name = who.group === undefined ? who.queue : groupId(who.group);
  const dialog = formDialog({
    title: `Set offsets of ${name}`,
    intro,
    content: [
      h("div", { class: "fields two" }, field("Topic", topic), partitionField, field("Reset to", place), numberField, momentField),
      told, list, rest,
    ],
    action: "Set offsets",
    kind: "danger",
    async submit() {
      wanted();
      if (shown === null) throw new FormError("Wait for the preview, then try again.", place);
      const set = await api.resetOffsets(who, shown.request, undefined, shown.query).catch((error) => {
        if (error.status === 409) preview();
        throw error;
      });
      toast(`Offsets of ${name} set in ${plural(set.length, "partition")}.`);
      done();
    },
  });
  dialog.addEventListener("input", (event) => {
    if (event.target === topic) listPartitions();
    arrange();
    preview();
  });
  dialog.addEventListener("close", () => asking.abort());
  preview();
}

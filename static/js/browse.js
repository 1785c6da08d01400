// Reading messages from a place in the log. The newest are shown last come, first; from any other
// place they are shown oldest first. Partitions are merged by time.

import { param, setParams } from "./address.js";
import * as api from "./api.js";
import { announce, button, curlHint, failure, field, h, notice, poll, saveFile, select } from "./dom.js";
import { count, plural } from "./format.js";
import { mapInTurns, newestFirst } from "./newest.js";
import { oldestFirst } from "./oldest.js";
import { partitionChoice } from "./partition.js";
import { endBeforeGap, pages } from "./read.js";
import { decodeChoice, ndjsonLine, recordHead, recordLine } from "./record.js";
import { timeField } from "./time_field.js";

/** Up to this many partitions, a whole page of each is read for the newest messages. More share that effort. */
const PARTITIONS_AT_ONCE = 32;
/** Records of each partition that one step of a backward search covers: the first step, and at most. */
const SEARCH_WINDOW = { first: 5000, max: 80_000 };
/** Bytes of each partition that such a step covers, at the mean record size. The browser receives all its matches. */
const SEARCH_BYTES = 8 * 1024 * 1024;
const FILTERS = {
  key: { label: "Key equals", placeholder: "customer-7" },
  header: { label: "Header equals", placeholder: "name:value" },
  json: { label: "JSON field equals", placeholder: '/order/status:"paid"' },
};

/** Records between the start and the end of these ranges. */
const sizeOf = (ranges) => [...ranges.values()].reduce((total, { start, end }) => total + Math.max(0, end - start), 0);

/** How often an empty view looks whether the page knows of a first record. */
const EMPTY_POLL_MS = 500;

/** Fills the view. Returns what to call after a record has been published. */
export function browse(root, signal, topic, partitions) {
  const from = select([["newest", "Newest"], ["earliest", "Oldest"], ["offset", "Offset"], ["time", "Time"]], "newest", { name: "from" });
  const offset = h("input", { type: "text", name: "offset", inputmode: "numeric", value: "0", autocomplete: "off" });
  const moment = timeField("Time", "time");
  const partition = partitionChoice(topic.partitions);
  const limit = select(["25", "50", "100", "500"].map((n) => [n, n]), "50", { name: "limit" });
  const by = select([["", "None"], ...Object.entries(FILTERS).map(([id, { label }]) => [id, label])], "", { name: "filter" });
  const value = h("input", { type: "text", name: "filter-value", autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const text = h("input", { type: "search", name: "text", placeholder: "Text in key, value or headers", autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  const decoding = decodeChoice();
  const copies = h("input", { type: "checkbox", name: "redriven", onchange: () => guarded(read) });
  const choices = [h("label", { class: "check" }, copies, "Show redriven copies"), decoding.element];
  const offsetField = field("Offset", offset);
  const valueField = field("Filter value", value);

  const summary = h("p", { class: "hint" });
  const save = button("Save", { icon: "download", kind: "quiet", disabled: true, onclick: saveAll });
  const list = h("ol", { class: "records", "aria-label": "Messages" });
  const card = h("div", { class: "card flush", hidden: true }, recordHead(), list);
  const state = h("div", {});
  const bar = h("progress", { max: 1, value: 0, "aria-label": "Search progress" });
  const searched = h("span", { class: "progress-text" });
  // The search ends after its current step, so that it can continue from there.
  const stop = button("Stop", { onclick: () => { stop.disabled = true; } });
  const progress = h("div", { class: "search-progress", hidden: true }, h("div", { class: "progress" }, bar, searched), stop);
  const foot = h("div", { class: "row center" });
  let shown = [];
  let corrupt = false;
  /** Whether the last read found that there are no records at all. */
  let isEmpty = false;
  let reading = new AbortController();
  signal.addEventListener("abort", () => reading.abort());

  const chosenOf = (all) => all.filter((p) => partition.value() === null || p.partition === partition.value());

  async function loadRanges(current) {
    return new Map(chosenOf(await api.partitions(topic.name, current)).map((p) =>
      [p.partition, { start: p.log_start, end: p.high_watermark, recordBytes: p.unpacked_bytes / Math.max(1, p.log_end - p.log_start) }]));
  }

  function arrange() {
    offsetField.hidden = from.value !== "offset";
    moment.element.hidden = from.value !== "time";
    valueField.hidden = by.value === "";
    value.placeholder = FILTERS[by.value]?.placeholder ?? "";
    if (from.value === "offset" && partition.value() === null && 1 < topic.partitions) partition.control.value = "0";
  }

  /** The controls that the address keeps, each with the value that it leaves out. */
  const linked = Object.entries({ text, from, offset, partition: partition.control, limit, filter: by, value })
    .map(([name, control]) => ({ name, control, usual: control.value }));

  function readAddress() {
    for (const { name, control, usual } of linked) {
      control.value = param(name) ?? usual;
      if (control.selectedIndex === -1) control.value = usual;
    }
    // The link has UTC, so it means the same moment in every time zone.
    if (param("time") !== null) moment.set(param("time"));
    decoding.control.checked = param("decode") !== "false";
    copies.checked = param("redriven") === "true";
  }

  function writeAddress() {
    setParams({
      ...Object.fromEntries(linked.map(({ name, control, usual }) => [name, control.value === usual || control.parentElement?.hidden ? "" : control.value])),
      time: moment.element.hidden ? "" : moment.read(),
      decode: decoding.control.checked ? "" : "false",
      redriven: copies.checked ? "true" : "",
    });
  }

  function saveAll() {
    saveFile(`${topic.name}.ndjson`, [shown.map(ndjsonLine).join("")], "application/x-ndjson");
  }

  function append(records, damaged) {
    shown = shown.concat(records);
    corrupt ||= damaged;
    list.append(...records.map((record) => recordLine(record)));
    card.hidden = shown.length === 0;
    save.disabled = shown.length === 0;
    summary.textContent = shown.length === 0 ? "" : `${plural(shown.length, "message")} shown`;
  }

  /** Ends a read. `rest`: there are more records to search. */
  function finish(wanted, rest) {
    announce(summary.textContent || "No messages");
    if (shown.length === 0) state.replaceChildren(emptyNotice(wanted, rest));
    if (corrupt) {
      state.append(notice("error", "Some messages are corrupt", "They are skipped here. The Partitions tab lists them and shows whether another replica has them."));
    }
  }

  function emptyNotice(wanted, rest) {
    if (wanted.filter && rest) return notice("empty", "No matches so far", "There are more messages to search.");
    if (wanted.filter) return notice("empty", "No matching messages", "Change the search, the filter or the start position. A filter matches the exact value.");
    if (chosenOf(partitions()).some((p) => p.state !== "online")) return notice("empty", "The messages are unavailable", "A partition has no reachable leader. See the Cluster page for what to do.");
    isEmpty = sizeOf(wanted.ranges) === 0;
    if (!isEmpty) return notice("empty", "No messages after this position", "Start from the newest or the oldest message instead.");
    if (topic.isMirror) return notice("empty", "No messages yet", "They appear once “pilgrimage mirror run” has copied them.");
    return notice("empty", "No messages yet", "Publish one with the form, or from a terminal:",
      curlHint(topic.name));
  }

  function offerMore(label, step) {
    foot.replaceChildren(button(label, { onclick: () => guarded(step) }));
  }

  /** Shows how much of `wanted.ranges` a search has covered; `unread` offsets remain. */
  function showProgress(wanted, unread) {
    if (!wanted.filter) return;
    const total = sizeOf(wanted.ranges);
    const done = total - unread;
    bar.value = total === 0 ? 1 : done / total;
    searched.textContent = `Searched ${count(done)} of ${plural(total, "message")}`;
    progress.hidden = false;
    stop.hidden = false;
  }

  /** Shows the next `limit` records of a forward merge. A search continues until it has them, or is stopped. */
  async function forward(wanted, merge) {
    const goal = shown.length + wanted.limit;
    merge.cover(wanted.ranges);
    showProgress(wanted, merge.unread());
    do {
      const damaged = await merge.advance(wanted.signal);
      wanted.signal.throwIfAborted();
      append(merge.take(goal - shown.length, stop.disabled), damaged);
      showProgress(wanted, merge.unread());
    } while (merge.hasMore() && shown.length < goal && !stop.disabled);
    finish(wanted, merge.hasMore());
    if (merge.hasMore()) offerMore("Show more", (current) => forward({ ...wanted, signal: current }, merge));
    else offerMore("Check for new messages", async (current) => forward({ ...wanted, signal: current, ranges: await loadRanges(current) }, merge));
  }

  /** Reads the newest `limit` records of `ranges`. A search continues until it has them, or is stopped. */
  async function backward(wanted, ranges) {
    const goal = shown.length + wanted.limit;
    let rest = ranges;
    let window = wanted.filter ? SEARCH_WINDOW.first : wanted.limit;
    showProgress(wanted, sizeOf(rest));
    do {
      const before = shown.length;
      rest = await stepBack(wanted, rest, window, goal - shown.length);
      window = Math.min(2 * window, SEARCH_WINDOW.max);
      if (shown.length === before && !wanted.filter && !corrupt) {
        for (const [p, range] of rest) range.end = await endBeforeGap(topic.name, p, range, window, wanted);
      }
      showProgress(wanted, sizeOf(rest));
      // Without a filter, a step falls short if compaction has removed records.
    } while ((wanted.filter || !corrupt) && sizeOf(rest) !== 0 && shown.length < goal && !stop.disabled);
    finish(wanted, sizeOf(rest) !== 0);
    if (sizeOf(rest) !== 0) offerMore("Show older", (current) => backward({ ...wanted, signal: current }, rest));
  }

  /** Shows the next `limit` records of a merge of many partitions. */
  async function merged(wanted, merge) {
    const { found, damaged, more } = await merge.take(wanted.limit, wanted.signal);
    wanted.signal.throwIfAborted();
    append(found, damaged);
    finish(wanted, more);
    if (more) offerMore("Show older", (current) => merged({ ...wanted, signal: current }, merge));
  }

  /** Shows the newest `most` records among the last `window` of each range. Returns the ranges that remain. */
  async function stepBack(wanted, ends, window, most) {
    const starts = new Map();
    const fitting = (p) => (wanted.filter ? Math.ceil(SEARCH_BYTES / (wanted.ranges.get(p).recordBytes || 1)) : window);
    const share = Math.min(1, PARTITIONS_AT_ONCE / [...ends.values()].filter(({ start, end }) => start < end).length);
    for (const [p, { start, end }] of ends) if (start < end) starts.set(p, Math.max(start, end - Math.ceil(share * Math.min(window, fitting(p)))));
    let damaged = false;
    // One read per partition: what is appended meanwhile to one cannot push out another's.
    const windows = await mapInTurns([...starts], async ([p, at]) => {
      const { end } = ends.get(p);
      // A filtered read has no end offset, so its size keeps it from scanning far beyond the window.
      const pageBytes = wanted.filter ? Math.max(256 * 1024, Math.ceil((end - at) * wanted.ranges.get(p).recordBytes)) : undefined;
      const { found, ...more } = await pages(topic.name, { ...wanted, partition: p, pageBytes }, String(at), end - at, end);
      damaged ||= more.damaged;
      return found.filter((record) => Number(record.offset) < end);
    });
    const found = windows.flat();
    found.sort((a, b) => b.timestamp - a.timestamp || a.partition - b.partition || Number(b.offset) - Number(a.offset));
    const kept = takeNewest(found, most);
    const taken = new Set(kept);
    const rest = new Map();
    for (const [p, { start, end }] of ends) {
      const own = kept.filter((record) => record.partition === p).map((record) => Number(record.offset));
      const untaken = found.some((record) => record.partition === p && !taken.has(record));
      const low = own.length === 0 ? end : Math.min(...own);
      // Without anything left over, all from the start of the window on has been seen.
      rest.set(p, { start, end: untaken ? low : starts.get(p) ?? start });
    }
    append(kept, damaged);
    return rest;
  }

  function takeNewest(found, most) {
    // Times may run backwards within a partition. A record is only taken once those after it are,
    // so that the next page can begin where this one ends.
    const heads = new Map();
    for (const record of found) {
      const own = heads.get(record.partition) ?? [];
      own.push(record);
      heads.set(record.partition, own);
    }
    for (const own of heads.values()) own.sort((a, b) => Number(b.offset) - Number(a.offset));
    const kept = [];
    while (kept.length < most) {
      let best = null;
      for (const own of heads.values()) if (own.length && (best === null || best[0].timestamp < own[0].timestamp)) best = own;
      if (best === null) break;
      kept.push(best.shift());
    }
    return kept;
  }

  /** Runs a read in place of the one before, which is stopped: its answer must not end up in this list. */
  async function guarded(step) {
    reading.abort();
    reading = new AbortController();
    const { signal: current } = reading;
    isEmpty = false;
    foot.replaceChildren();
    stop.disabled = false;
    state.replaceChildren(notice("loading", "Reading"));
    try {
      const before = state.firstChild;
      await step(current);
      before.remove();
    } catch (error) {
      if (current.aborted) return;
      state.replaceChildren(failure(error.title ?? "The messages could not be read", error));
    }
    if (!current.aborted) stop.hidden = true;
  }

  function readOffset() {
    if (!/^\d+$/.test(offset.value.trim())) throw new Error("Enter the offset as a whole number, such as 42.");
    return offset.value.trim();
  }

  async function read(current) {
    shown = [];
    corrupt = false;
    progress.hidden = true;
    list.replaceChildren();
    card.hidden = true;
    summary.textContent = "";
    writeAddress();
    const exact = by.value === "" || value.value === "" ? null : { [by.value]: value.value };
    const wanted = {
      signal: current,
      limit: Number(limit.value),
      decode: decoding.control.checked,
      redriven: copies.checked || undefined,
      filter: text.value === "" && exact === null ? null : { ...exact, text: text.value },
    };
    const start = { earliest: () => "earliest", time: moment.read, offset: readOffset }[from.value]?.();
    wanted.ranges = await loadRanges(current);
    if (start !== undefined) return forward(wanted, oldestFirst(topic.name, start, wanted));
    if (PARTITIONS_AT_ONCE < wanted.ranges.size && !wanted.filter) return merged(wanted, newestFirst(topic.name, wanted.ranges, wanted));
    return backward(wanted, wanted.ranges);
  }

  const form = h("form", { class: "filters" },
    field("Search", text), field("Start from", from), offsetField, moment.element,
    1 < topic.partitions && field("Partition", partition.control),
    field("Limit", limit), field("Filter", by), valueField,
    h("button", { type: "submit", class: "button plain" }, h("span", {}, "Read")));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    guarded(read);
  });
  form.addEventListener("change", (event) => {
    arrange();
    if (![offset, moment.control, value, text].includes(event.target)) guarded(read);
  });
  decoding.control.addEventListener("change", () => guarded(read));
  readAddress();
  arrange();
  root.append(form, progress, h("div", { class: "list-head" }, summary, h("div", { class: "row" }, choices, save)), card, state, foot);
  guarded(read);
  poll(signal, EMPTY_POLL_MS, () => isEmpty && chosenOf(partitions()).some((p) => p.log_start < p.high_watermark) && guarded(read));
  return () => from.value === "newest" && guarded(read);
}

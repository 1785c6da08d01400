// Watching messages as they arrive. The list is bounded, and a burst is drawn once per frame: what
// does not fit into the list is never even drawn.
//
// It polls instead of streaming: over HTTP/1.1 a browser has six connections for all tabs of a node,
// and a stream would keep one. Polls also pass a proxy that buffers responses.

import { records } from "./api.js";
import { arrivals } from "./arrivals.js";
import { button, failure, field, h, icon, setText } from "./dom.js";
import { count, plural } from "./format.js";
import { partitionChoice } from "./partition.js";
import { decode, decodeChoice, recordHead, recordLine } from "./record.js";

/** Lines that the list holds. */
const MOST = 500;
const POLL_MS = 500;
const RETRY_MS = 3000;
const READ_TIMEOUT_MS = 30_000;
/** A backlog comes partition by partition, so it is drawn once it is whole, or after this long. */
const CATCH_UP_MS = 2000;
const PAGE_RECORDS = 10_000;
/** After a page of so many characters, more records probably wait. */
const LARGE_PAGE = 100_000;

/** Fills the view. */
export function tail(root, signal, topic) {
  const partition = partitionChoice(topic.partitions);
  const key = h("input", { type: "text", name: "key", autocomplete: "off", autocapitalize: "off", spellcheck: "false", placeholder: "any" });
  const follow = h("input", { type: "checkbox", id: "follow", checked: true });
  const decoding = decodeChoice();
  const status = h("span", { class: "tail-status", role: "status", data: { state: "connecting" } }, "Connecting");
  const seen = h("span", { class: "hint" });
  const pause = h("button", { type: "button", class: "button plain" });
  const clear = button("Clear", { icon: "clear", kind: "quiet" });
  const errors = h("div", {});
  const list = h("ol", { class: "records", "aria-label": "Messages as they arrive" });
  const empty = h("p", { class: "records-empty" }, "Waiting for the next message. Publish one to see it here.");
  const scroller = h("div", { class: "tail-scroll", tabindex: "0", role: "region", "aria-label": "Live messages" }, empty, list);

  let reading = null;
  let live = false;
  const waiting = arrivals(MOST);
  let arrived = 0;
  let missed = 0;
  let behindSince = null;
  let paused = false;
  let frame = 0;
  let at = "latest";
  let denied = false;

  function setStatus(state, text) {
    status.dataset.state = state;
    setText(status, text);
  }

  function paintCounts() {
    setText(seen, `${count(arrived)} received${MOST < arrived ? `, the last ${MOST} kept` : ""}${missed === 0 ? "" : `, ${count(missed)} deleted unread`}`);
  }

  function paintPause() {
    if (pause.textContent !== (paused ? "Resume" : "Pause")) pause.replaceChildren(icon(paused ? "play" : "pause"), h("span", {}, paused ? "Resume" : "Pause"));
    if (paused) setStatus("paused", waiting.size() === 0 ? "Paused" : `Paused, ${plural(waiting.size(), "new message")}`);
    else if (live) setStatus("live", "Live");
  }

  function draw() {
    frame = 0;
    paintCounts();
    if (paused) {
      paintPause();
      return;
    }
    const { marks, records: fresh } = waiting.take();
    if (marks.length + fresh.length === 0) return;
    empty.hidden = true;
    list.append(...marks.map((text) => h("li", { class: "tail-gap" }, text)), ...fresh.map((raw) => recordLine({ ...decode(raw), topic: topic.name })));
    // The marks before a full list of records stay.
    const [lines, gaps] = [list.getElementsByClassName("record"), list.getElementsByClassName("tail-gap")];
    while (MOST < lines.length || MOST < gaps.length) list.firstElementChild.remove();
    if (follow.checked) scroller.scrollTop = scroller.scrollHeight;
  }

  function later() {
    if (frame === 0) frame = requestAnimationFrame(draw);
  }

  /** Reads one page, and returns the milliseconds until the next read. */
  async function read(query, stop) {
    try {
      const page = await records(topic.name, partition.value(), { ...query, from: at }, AbortSignal.any([stop, AbortSignal.timeout(READ_TIMEOUT_MS)]));
      if (stop.aborted) return 0;
      at = page.next;
      arrived += page.records.length;
      missed += waiting.add(page);
      live = true;
      errors.replaceChildren();
      if (!paused) setStatus("live", "Live");
      const isBehind = LARGE_PAGE < page.records.reduce((total, raw) => total + raw.length, 0);
      behindSince ??= performance.now();
      if (!isBehind || CATCH_UP_MS < performance.now() - behindSince) {
        behindSince = null;
        later();
      }
      return isBehind ? 0 : POLL_MS;
    } catch (error) {
      if (stop.aborted) return 0;
      if (error.code === "log_truncated") {
        at = "latest";
        waiting.markTruncation();
      }
      later();
      live = false;
      // Each retry would be another denial in the audit log.
      denied = error.denied;
      if (denied) empty.hidden = true;
      errors.replaceChildren(failure("The live tail has stopped", error));
      setStatus("stopped", "Stopped");
      return RETRY_MS;
    }
  }

  async function connect(from) {
    if (denied) return;
    reading?.abort();
    reading = new AbortController();
    const stop = AbortSignal.any([signal, reading.signal]);
    const query = { key: key.value, decode: decoding.control.checked, limit: PAGE_RECORDS, trimmed: "skip" };
    at = from;
    live = false;
    if (!paused) setStatus("connecting", "Connecting");
    while (!stop.aborted && !denied) {
      // A hidden tab only needs its position, and catches up when it is shown.
      const wait = document.hidden && at !== "latest" ? POLL_MS : await read(query, stop);
      await new Promise((resume) => setTimeout(resume, wait));
    }
  }

  pause.addEventListener("click", () => {
    paused = !paused;
    paintPause();
    later();
  });
  clear.addEventListener("click", () => {
    list.replaceChildren();
    waiting.take();
    arrived = 0;
    missed = 0;
    empty.hidden = false;
    paintCounts();
    if (paused) paintPause();
  });
  scroller.addEventListener("scroll", () => {
    // Scrolling up is a wish to read: stop following until the end is reached again.
    follow.checked = scroller.scrollHeight - scroller.scrollTop - scroller.clientHeight < 40;
  });
  follow.addEventListener("change", () => {
    if (follow.checked) scroller.scrollTop = scroller.scrollHeight;
  });
  partition.control.addEventListener("change", () => connect("latest"));
  key.addEventListener("change", () => connect("latest"));
  decoding.control.addEventListener("change", () => connect(at));
  signal.addEventListener("abort", () => cancelAnimationFrame(frame));

  root.append(
    h("form", { class: "filters", onsubmit: (event) => event.preventDefault() },
      1 < topic.partitions && field("Partition", partition.control),
      field("Key equals", key),
      h("div", { class: "row" }, pause, clear)),
    errors,
    h("div", { class: "list-head" },
      h("div", { class: "row" }, status, seen),
      h("div", { class: "row" }, decoding.element, h("label", { class: "check", for: "follow" }, follow, "Follow the newest"))),
    h("div", { class: "card flush" }, recordHead(), scroller));
  paintPause();
  paintCounts();
  connect("latest");
}

// Watching messages as they arrive. The list is bounded, and a burst is drawn once per frame: what
// does not fit into the list is never even decoded.

import { records, recordsPath } from "./api.js";
import { BASE_URL } from "./base.js";
import { button, failure, field, h, icon, notice, setText } from "./dom.js";
import { count, plural } from "./format.js";
import { partitionChoice } from "./partition.js";
import { decode, decodeChoice, recordHead, recordLine } from "./record.js";

/** Lines that the list holds. */
const MOST = 500;
/** Milliseconds after which a stream that was refused is asked for again. */
const AGAIN = 3000;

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
  const empty = h("p", { class: "records-empty" }, "Waiting for the next message. Produce one to see it here.");
  const scroller = h("div", { class: "tail-scroll", tabindex: "0", role: "region", "aria-label": "Live messages" }, empty, list);

  let source = null;
  let waiting = [];
  let arrived = 0;
  let skipped = 0;
  let paused = false;
  let frame = 0;
  let at = "latest";
  let again = 0;
  let left = false;
  let denied = false;

  function setStatus(state, text) {
    status.dataset.state = state;
    setText(status, text);
  }

  function paintCounts() {
    setText(seen, `${count(arrived)} received${0 < skipped ? `, the last ${MOST} kept` : ""}`);
  }

  function paintPause() {
    pause.replaceChildren(icon(paused ? "play" : "pause"), h("span", {}, paused ? "Resume" : "Pause"));
    if (paused) setStatus("paused", waiting.length === 0 ? "Paused" : `Paused, ${plural(waiting.length, "new message")}`);
    else if (source?.readyState === EventSource.OPEN) setStatus("live", "Live");
  }

  function draw() {
    frame = 0;
    paintCounts();
    if (paused) {
      paintPause();
      return;
    }
    const fresh = waiting;
    waiting = [];
    if (fresh.length === 0) return;
    empty.hidden = true;
    list.append(...fresh.map((raw) => recordLine({ ...decode(raw), topic: topic.name })));
    while (MOST < list.childElementCount) {
      list.firstElementChild.remove();
      skipped += 1;
    }
    if (follow.checked) scroller.scrollTop = scroller.scrollHeight;
  }

  function later() {
    if (frame === 0) frame = requestAnimationFrame(draw);
  }

  /** An event source does not say why it failed; the same read as JSON does. */
  async function explain() {
    try {
      await records(topic.name, partition.value(), { from: at, limit: 1 }, signal);
      errors.replaceChildren(notice("error", "The live tail was refused", "The node serves other reads of this topic. Retrying every few seconds."));
    } catch (error) {
      // What was to come next is gone: from now on, then.
      if (error.code === "offset_trimmed" || error.code === "log_truncated") at = "latest";
      if (!signal.aborted) errors.replaceChildren(failure("The live tail has stopped", error));
      if (!error.denied) return;
      // Each retry would be another denial in the audit log.
      denied = true;
      source.close();
      clearTimeout(again);
      setStatus("stopped", "Stopped");
      empty.hidden = true;
    }
  }

  /** Before the first message the stream does not say where it is: a read of nothing does. */
  async function begin() {
    const page = await records(topic.name, partition.value(), { from: "latest", limit: 1 }, signal).catch(() => null);
    if (!signal.aborted && at === "latest" && page !== null) at = page.next;
  }

  function connect(from) {
    if (denied) return;
    source?.close();
    clearTimeout(again);
    at = from;
    if (from === "latest") begin();
    setStatus("connecting", "Connecting");
    const query = new URLSearchParams({ from, decode: decoding.control.checked });
    if (key.value !== "") query.set("key", key.value);
    source = new EventSource(`${BASE_URL}${recordsPath(topic.name, partition.value())}?${query}`);
    source.addEventListener("open", () => {
      errors.replaceChildren();
      if (!paused) setStatus("live", "Live");
    });
    source.addEventListener("error", () => {
      if (source.readyState === EventSource.CLOSED) {
        // Refused, for which browsers do not ask again: a partition may have no leader for a moment.
        setStatus("stopped", "Stopped");
        explain();
        again = setTimeout(() => connect(at), AGAIN);
      } else {
        setStatus("connecting", "Reconnecting");
      }
    });
    source.addEventListener("message", (event) => {
      at = event.lastEventId || at;
      arrived += 1;
      waiting.push(event.data);
      if (MOST < waiting.length) {
        waiting.shift();
        skipped += 1;
      }
      later();
    });
  }

  pause.addEventListener("click", () => {
    paused = !paused;
    paintPause();
    later();
  });
  clear.addEventListener("click", () => {
    list.replaceChildren();
    waiting = [];
    arrived = 0;
    skipped = 0;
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
  // A browser has six connections for all tabs of a node, and each tail keeps one.
  document.addEventListener("visibilitychange", () => {
    if (document.hidden) {
      source?.close();
      clearTimeout(again);
      left = true;
    } else if (!document.hidden && left) {
      left = false;
      connect(at);
    }
  }, { signal });
  signal.addEventListener("abort", () => {
    source?.close();
    clearTimeout(again);
    cancelAnimationFrame(frame);
  });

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

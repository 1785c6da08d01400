// The messages of a topic: read from a place in the log, or watched as they arrive, beside the form
// that produces new ones.

import { param, setParams } from "./address.js";
import { browse } from "./browse.js";
import { button, denied, h } from "./dom.js";
import { produceForm } from "./produce.js";
import { may } from "./session.js";
import { tail } from "./tail.js";

/** Fills the tab. `partitions()` gives what is known of the partitions now. */
export function messages(root, signal, topic, partitions) {
  const view = h("div", { class: "messages-view" });
  const side = h("aside", { class: "card produce", hidden: true, "aria-label": "Publish a message" });
  const form = produceForm(topic, () => open(false), () => published?.());
  side.append(form.element);
  /** Tells the view of a record from the form. */
  let published;
  let leave = new AbortController();
  signal.addEventListener("abort", () => leave.abort());

  const modes = [["Browse", browse], ["Live tail", tail]].map(([label, fill]) => {
    const control = h("button", { type: "button", class: "segment" }, label);
    control.addEventListener("click", () => choose(control, fill));
    return { control, fill };
  });
  function choose(control, fill) {
    for (const mode of modes) mode.control.setAttribute("aria-pressed", String(mode.control === control));
    leave.abort();
    leave = new AbortController();
    view.replaceChildren();
    setParams({ view: fill === tail ? "tail" : "" });
    published = fill(view, leave.signal, topic, partitions);
  }

  const produce = button("Publish", { icon: "send", kind: "primary", "aria-expanded": "false" });
  function open(wanted) {
    side.hidden = !wanted;
    produce.setAttribute("aria-expanded", String(wanted));
    if (wanted) form.focus();
    else produce.focus();
  }
  produce.addEventListener("click", () => open(side.hidden));

  const readable = may("read", "topic", topic.name);
  root.append(
    h("div", { class: "toolbar" },
      readable && h("div", { class: "segments", role: "group", "aria-label": "How to see messages" }, modes.map((mode) => mode.control)),
      !topic.isMirror && may("write", "topic", topic.name) && produce),
    h("div", { class: "messages" }, view, side));
  const first = modes[param("view") === "tail" ? 1 : 0];
  if (readable) choose(first.control, first.fill);
  else view.append(denied(`Reading messages needs the read permission on topic ${topic.name}`));
}

// The dialog that redrives a subscription's dead letters, in steps that show their progress and can be stopped.

import { json, objectPath } from "./api.js";
import { FormError } from "./dialog.js";
import { button, field, h, setText, toast } from "./dom.js";
import { count, plural } from "./format.js";
import { previewDialog } from "./preview.js";
import { textInput } from "./security.js";

/**
 * Redrives at most `max` dead letters in short requests, and yields how many so far.
 * @param {string} name
 * @param {number} max
 * @param {import("./preview.js").Query} query
 * @returns {AsyncGenerator<number>}
 */
async function* redrive(name, max, query) {
  let total = 0;
  for (let until = "now"; until; ) {
    const options = { query, headers: { "Pilgrimage-Until": until }, body: JSON.stringify({ max: max - total }) };
    const { body } = await json("POST", `${objectPath("subscription", name)}/redrive`, options);
    total += body.redriven;
    until = body.until;
    yield total;
  }
}

/**
 * @param {string} name
 * @param {() => void} done
 */
export function redriveDialog(name, done) {
  const most = textInput("max", { inputmode: "numeric", placeholder: "all" });
  const status = h("span", { class: "progress-text", role: "status" });
  const stop = button("Stop", { onclick: () => { stop.disabled = true; } });
  const progress = h("div", { class: "row between", hidden: true }, status, stop);
  const dialog = previewDialog({
    title: `Redrive the dead letters of ${name}?`,
    intro: "The messages are appended to their original topics again. Other queues, subscriptions and groups skip them.",
    content: [field("Maximum messages", most, "Partition by partition, oldest first."), progress],
    action: "Redrive",
    isIntended: true,
    step() {
      const text = most.value.trim();
      if (!/^([1-9]\d{0,8})?$/.test(text)) throw new FormError("Enter the number of messages to redrive, such as 10.", most);
      return { action: "redrive", kind: "subscription", name, settings: { max: text === "" ? Number.MAX_SAFE_INTEGER : Number(text) } };
    },
    async send(query, { settings }, [{ count: expected = 0 }]) {
      let total = 0;
      [progress.hidden, stop.disabled, status.textContent] = [false, false, "Redriving…"];
      try {
        for await (total of redrive(name, settings.max, query)) {
          setText(status, `${count(total)} of ${count(expected)} redriven`);
          if (stop.disabled || !dialog.open) break;
        }
      } catch (error) {
        // A second attempt takes only the rest.
        if (most.value.trim() !== "") most.value = String(settings.max - total);
        throw error;
      } finally {
        progress.hidden = true;
        done();
      }
      toast(`${plural(total, "dead letter")} redriven.`);
    },
  });
}

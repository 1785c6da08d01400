// The dialog that deletes the oldest records of a partition.

import * as api from "./api.js";
import { FormError } from "./dialog.js";
import { field, toast } from "./dom.js";
import { count } from "./format.js";
import { previewDialog } from "./preview.js";
import { textInput } from "./security.js";

/**
 * @param {string} topic
 * @param {{ partition: number, log_start: number, high_watermark: number }} range
 * @param {() => void} done
 */
export function trimDialog(topic, { partition, log_start: start, high_watermark: end }, done) {
  const before = textInput("before", { inputmode: "numeric" });
  previewDialog({
    title: `Trim ${topic}/${partition}?`,
    intro: "The deletion cannot be undone.",
    content: field("Delete the records before offset", before, `The partition starts at ${count(start)}. To empty it, enter ${end}.`),
    action: "Trim",
    kind: "danger",
    step() {
      if (!/^\d{1,15}$/.test(before.value.trim())) throw new FormError("Enter the first offset to keep.", before);
      return { action: "trim", kind: "topic", name: topic, settings: { partition, before: Number(before.value) } };
    },
    async send(query, { settings }) {
      await api.trim(topic, settings, query);
      toast(`Partition ${topic}/${partition} trimmed.`);
      done();
    },
  });
  before.focus();
}

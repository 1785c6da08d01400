// One schedule: its times, why it cannot write, and its settings.

import { pageActions, pauseButton } from "./actions.js";
import { json, request, writeOnce } from "./api.js";
import { single } from "./directory.js";
import { button, h, tile, toast } from "./dom.js";
import { findingsList } from "./findings.js";
import { amount } from "./format.js";
import { healthFindings } from "./health.js";
import { members } from "./json.js";
import { deletionDialog } from "./preview.js";
import { MISSED, scheduleDialog } from "./schedule_form.js";
import { timesList } from "./schedule_times.js";
import { stateOf, timingOf, when } from "./schedules.js";
import { facts } from "./settings.js";

const DECLARED = "A worker declares this schedule for its task. To stop it, pause it: if you delete it, the worker creates it again.";

/** @type {(name: string, record?: string) => boolean} A user may choose such a name too, so a visible record must name the task. */
const isDeclared = (name, record) => (record === undefined ? name.includes(".cron.") : name.endsWith(`.cron.${JSON.parse(record).headers?.task}`));

/**
 * Fills the page of the schedule `name`.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {string} name
 */
export function schedule(root, signal, name) {
  const path = `/v1/schedules/${encodeURIComponent(name)}`;
  const health = findingsList({ quiet: true });
  const [next, last, written, skipped] = ["Next", "Last", "Written", "Skipped"].map((label) => tile(label));
  const settings = h("div", {});
  const declared = h("p", { class: "hint declared" }, DECLARED);
  const intro = () => (declared.hidden ? "It writes no more records. Its topic is kept." : DECLARED);

  const { action, outcome } = pageActions(() => load());
  const pause = pauseButton(action, (route) => json("POST", `${path}/${route}`));
  const run = action("Run now", "send", async () => {
    const { isRepeated } = await writeOnce(`${path}/run`);
    toast(isRepeated ? "An earlier attempt had written the record." : "The record was written.");
  });
  const change = button("Change", { icon: "edit" });
  const remove = button("Delete", {
    icon: "trash",
    kind: "quiet-danger",
    title: "Delete this schedule",
    onclick: () => deletionDialog({ kind: "schedule", name, intro: intro() }),
  });

  /**
   * @param {import("./schedules.js").Schedule} one
   * @param {string | undefined} record As JSON text.
   */
  function paint(one, record) {
    pause.update({ isPaused: one.state === "paused", mayChange: one.may_change });
    run.hidden = !one.may_run;
    change.hidden = !one.may_change || record === undefined;
    change.onclick = () => scheduleDialog(load, one, record);
    remove.hidden = !one.may_delete;
    declared.hidden = !isDeclared(name, record);
    next.set(when(one.next_time), "in your time zone");
    last.set(when(one.last_time), "due time of the last record");
    written.set(one.written === undefined ? "?" : amount(one.written), "due times with a record");
    skipped.set(one.skipped === undefined ? "?" : amount(one.skipped), "missed times without one");
    const list = facts([
      ["Timing", timingOf(one), one.cron === undefined ? "every" : "cron, timezone"],
      ["Next runs", one.next_times ? timesList(one.next_times) : "None", "next_times"],
      ["Topic", one.topic, "topic"],
      ["Record", record ?? "Hidden", "record"],
      ["Encoded by the schema", one.encode ? "Yes" : "No", "encode"],
      ["Missed times", MISSED[one.missed] ?? one.missed, "missed"],
      ["Owner", one.owner ?? "None", "owner"],
      ["Node", one.node ?? "None", "node"],
    ]);
    if (list.textContent !== settings.textContent) settings.replaceChildren(list);
  }

  const load = single(root, signal, {
    title: "Schedules",
    noun: "schedule",
    name,
    stateOf,
    buttons: [pause.element, run, remove],
    body: h("div", {},
      outcome, health.element, declared,
      h("dl", { class: "tiles" }, [next, last, written, skipped].map((one) => one.element)),
      h("section", { class: "card section" }, h("div", { class: "card-head" }, h("h2", {}, "Settings"), change), settings)),
    async load(/** @type {import("./health.js").Health | undefined} */ report) {
      const text = await (await request("GET", path, { signal })).text();
      const one = JSON.parse(text);
      // JSON.parse would round the numbers in the record.
      paint(one, members(text).get("record"));
      const cause = one.error?.detail.replace(/\.$/, "");
      const findings = healthFindings(report);
      const failing = findings.find(({ state }) => state === "failing");
      if (failing) failing.hint = cause;
      // A paused schedule is not failing, but would be once it is resumed.
      else if (cause) findings.push({ severity: "critical", text: `the schedule cannot write: ${cause}` });
      health.update(findings);
      return one;
    },
  });
}

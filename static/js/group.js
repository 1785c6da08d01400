// One consumer group: how far behind it is and why, who is in it, and where it stands in each partition.

import * as api from "./api.js";
import { chart } from "./chart.js";
import { formDialog } from "./dialog.js";
import { single } from "./directory.js";
import { button, gauge, h, iconButton, pagedTable, painted, setText, tile, toast } from "./dom.js";
import { findingsList } from "./findings.js";
import { amount, compact, count, plural, span } from "./format.js";
import { groupId } from "./group_id.js";
import { doneOf, groupFindings, groupStateOf, lagOf, learn, memberName, placeOf, usesKafka } from "./groups.js";
import { HOUR, groupRecorder } from "./history.js";
import { pace } from "./pace.js";
import { deletionDialog, previewDialog } from "./preview.js";
import { decode, recordFacts } from "./record.js";
import { resetDialog } from "./reset.js";
import { may, mayAny } from "./session.js";
import { topicHref } from "./topics.js";

/** Partitions of one topic that are listed for a member. */
const LISTED = 12;

const rate = (n) => `${compact(n)}/s`;

function has({ assignment }) {
  const lists = assignment.map(({ topic, partitions }) => {
    const rest = partitions.length - LISTED;
    return `${topic} ${partitions.slice(0, LISTED).join(", ")}${0 < rest ? ` and ${count(rest)} more` : ""}`;
  });
  return lists.join("; ") || "none";
}

/** Shows the record at which a partition stands, and offers to go on after it unless `skip` is null. */
async function nextRecord(name, at, skip) {
  let record;
  try {
    const page = await api.records(at.topic, at.partition, { from: String(doneOf(at) ?? at.offset ?? "earliest"), limit: 1 });
    record = page.records.map((raw) => ({ ...decode(raw), topic: at.topic }))[0];
  } catch (error) {
    toast(error.message);
    return;
  }
  if (record === undefined) {
    toast(`There is no next record in ${placeOf(at)}: the group has caught up.`);
    return;
  }
  formDialog({
    title: `Next record of ${placeOf(at)}`,
    intro: `Group ${groupId(name)} has not committed it yet.`,
    content: recordFacts(record),
    action: skip ? "Skip record" : "Close",
    cancel: skip !== null,
    kind: "plain",
    submit: async () => skip?.({ topic: at.topic, partition: at.partition, place: "offset", number: String(Number(record.offset) + 1) }),
  });
}

/** Fills the page of the group `name`. */
export function group(root, signal, name) {
  const health = findingsList({ well: "Healthy: the group has no problems." });
  const tiles = Object.fromEntries(["Lag", "Oldest record", "Published", "Committed", "Members", "Partitions"].map((label) => [label, tile(label)]));
  const charts = [
    chart({ ...HOUR, title: "Lag", format: amount, floor: 10, series: [{ name: "Records", of: (s) => s.lag }] }),
    chart({ ...HOUR, title: "Rate", format: rate, floor: 10, series: [{ name: "Committed", of: (s) => s.finished }, { name: "Published", of: (s) => s.arrived }] }),
  ];
  const steps = pace();
  const draw = groupRecorder(charts, signal, name);
  let found = null;
  /** Lags by member, and the greatest of a member and of a partition. */
  let lags = new Map();
  let most = { member: 0, partition: 0 };
  const mayAlter = may("alter", "group", name);
  const mayRead = (at) => may("read", "topic", at.topic);

  const now = (at) => found.offsets.find((other) => placeOf(other) === placeOf(at)) ?? at;
  const ageOf = (at) => at.lag_ms ?? null;
  const greatest = (lags) => lags.reduce((most, lag) => Math.max(most, lag ?? 0), 0);
  const offsetsOf = (chosen) => resetDialog("group", name, found.offsets, {
    intro: found.members.length === 0 ? "The group's next consumer starts at the new offsets."
      : usesKafka(found) ? "The group has Kafka members: stop them first, or its offsets cannot be set."
        : "The members continue at the new offsets immediately. Their uncommitted progress is discarded.",
    chosen,
    done: () => load(),
  });
  const look = (at) => nextRecord(name, now(at), mayAlter ? offsetsOf : null);
  const setOffsets = button("Set offsets", { icon: "seek", onclick: () => offsetsOf() });

  const members = pagedTable("Members", [
    { label: "Member", align: "main", sort: memberName, text: memberName },
    { label: "Client", align: "wrap", text: (member) => member.client ?? "–" },
    { label: "Subscriptions", align: "wrap", text: (member) => member.topics.join(", ") },
    { label: "Assignment", align: "wrap", text: has },
    { label: "Lag", align: "end", sort: ({ member }) => lags.get(member) ?? 0, paint: painted(() => gauge(({ member }) => lags.get(member) ?? 0, () => most.member)) },
  ], (member) => member.member, "members");
  const partitions = pagedTable("Partitions", [
    { label: "Partition", align: "main", sort: placeOf, node: (at) => h("a", { href: topicHref(at.topic, "partitions") }, placeOf(at)) },
    { label: "Member", align: "wrap", text: (at) => (at.member === undefined ? "unassigned" : memberName(found.members.find((one) => one.member === at.member) ?? at)) },
    { label: "Committed", align: "end", sort: (at) => at.offset, text: (at) => (at.offset === undefined ? "none" : count(at.offset)) },
    { label: "End", align: "end", sort: (at) => at.high_watermark, text: (at) => (at.high_watermark === undefined ? "unknown" : count(at.high_watermark)) },
    { label: "Lag", align: "end", sort: (at) => at.lag, paint: painted(() => gauge((at) => at.lag, () => most.partition)) },
    { label: "Oldest", align: "end", sort: ageOf, text: (at) => (ageOf(at) === null ? "–" : span(ageOf(at))) },
    { label: "Commit rate", align: "end", text: (at) => (steps.rates(placeOf(at)) === null ? "–" : rate(steps.rates(placeOf(at)).finished)) },
    mayAny("read", "topic") && {
      label: "Actions", align: "end", node: (at) => mayRead(at) && h("span", { class: "row tight nowrap" },
        iconButton(`Next record of ${placeOf(at)}`, "look", { onclick: () => look(at) }),
        mayAlter && iconButton(`Set the offset in ${placeOf(at)}`, "seek", { onclick: () => offsetsOf({ topic: at.topic, partition: at.partition }) })),
    },
  ].filter(Boolean), placeOf);

  const membersHead = h("h2", {}, "Members");
  const membersPart = h("section", { class: "section" }, membersHead, members.element);
  const partitionsPart = h("section", { class: "section" }, h("h2", {}, "Partitions"), partitions.element);
  const body = h("div", {},
    health.element,
    h("dl", { class: "tiles" }, Object.values(tiles).map((one) => one.element)),
    h("div", { class: "grid-2" }, charts.map((one) => one.element)),
    membersPart, partitionsPart);

  function remove() {
    deletionDialog({
      kind: "group",
      name,
      label: groupId(name),
      intro: found.members.length === 0
        ? "A new group with this name starts without offsets. The topics are not changed."
        : `The group has ${plural(found.members.length, "member")}: stop ${found.members.length === 1 ? "it" : "them"} first, or it cannot be deleted.`,
    });
  }
  function forget(topic) {
    previewDialog({
      title: `Delete offsets in ${topic}?`,
      intro: `Group ${groupId(name)} will no longer report lag in ${topic}. A member that subscribes to the topic again starts without offsets.`,
      action: "Delete offsets",
      kind: "danger",
      step: () => ({ action: "delete", kind: "group", name, settings: { topic } }),
      async send(query, step) {
        await api.remove(step, { topic, ...query });
        toast(`Offsets of ${groupId(name)} in ${topic} deleted.`);
        load();
      },
    });
  }

  function paint(findings) {
    health.update(findings.map(({ at, forget: topic, ...told }) => {
      if (at && mayRead(at)) return { ...told, link: [`Next record of ${placeOf(at)}`, () => look(at)] };
      return topic === undefined || !may("delete", "group", name) ? told : { ...told, link: [`Delete offsets in ${topic}`, () => forget(topic)] };
    }));
    const total = steps.total();
    // Early rates are rough, and what stands still is never caught up.
    const steady = total !== null && 10 < total.seconds && findings.every((one) => one.state === undefined);
    const ahead = steady ? total.finished - total.arrived : 0;
    const unknown = found.offsets.some((at) => at.lag === undefined);
    tiles.Lag.set(lagOf(found, amount), unknown ? "some leaders do not respond" : found.lag === 0 ? "caught up" : 0 < ahead ? `catches up in ${span((1000 * found.lag) / ahead)}` : "");
    const oldest = found.offsets.filter((at) => ageOf(at) !== null).sort((a, b) => ageOf(b) - ageOf(a))[0];
    tiles["Oldest record"].set(oldest ? span(ageOf(oldest)) : "–", oldest ? `in ${placeOf(oldest)}` : "");
    tiles.Published.set(total === null ? "–" : rate(total.arrived), "records");
    tiles.Committed.set(total === null ? "–" : rate(total.finished), "records");
    tiles.Members.set(count(found.members.length), `generation ${count(found.generation)}`);
    tiles.Partitions.set(count(found.offsets.length), plural(new Set(found.offsets.map((at) => at.topic)).size, "topic"));
    draw({ lag: unknown ? null : found.lag, finished: null, arrived: null, ...total });
    lags = new Map();
    for (const { member, lag } of found.offsets) lags.set(member, (lags.get(member) ?? 0) + (lag ?? 0));
    most = { member: greatest(found.members.map(({ member }) => lags.get(member))), partition: greatest(found.offsets.map(({ lag }) => lag)) };
    setText(membersHead, `Members (${count(found.members.length)})`);
    membersPart.hidden = found.members.length === 0;
    members.update(found.members);
    partitionsPart.hidden = found.offsets.length === 0;
    partitions.update(found.offsets);
    setOffsets.hidden = !mayAlter || (found.offsets.length !== 0 && !found.offsets.some(mayRead));
  }

  const load = single(root, signal, {
    title: "Consumer groups",
    noun: "group",
    name,
    label: groupId(name),
    stateOf: groupStateOf,
    buttons: [
      setOffsets,
      may("delete", "group", name) && button("Delete", { icon: "trash", kind: "quiet-danger", title: "Delete this group", onclick: remove }),
    ],
    body,
    async load(report) {
      found = await api.group(name, signal);
      learn(found, steps);
      paint(groupFindings(found, report, ageOf));
      return { group: found };
    },
  });
}

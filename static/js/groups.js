// Consumer groups: how one is and what holds it up, in words, and the list of them.

import * as api from "./api.js";
import { BASE_URL } from "./base.js";
import { directory } from "./directory.js";
import { command, notice } from "./dom.js";
import { compact, count, plural, span } from "./format.js";
import { groupId } from "./group_id.js";
import { healthFindings } from "./health.js";
import { pace } from "./pace.js";
import { curl } from "./session.js";

/** A record that waits for so long is worth a word. */
const OLD_MS = 60_000;

/** Where the page of a group is. */
export const groupHref = (name) => `#/groups/${encodeURIComponent(name)}`;

/** What a partition is called. */
export const placeOf = ({ topic, partition }) => `${topic}/${partition}`;

/** What a member is called by people. */
export const memberName = ({ instance, member }) => instance ?? member;

/**
 * Whether a group's members are Kafka clients.
 * @param {{ members: { client?: string }[] }} group
 * @returns {boolean}
 */
export const usesKafka = ({ members }) => members.some(({ client }) => client?.startsWith("Kafka client ") ?? false);

/** Everything below is finished, or was deleted before it could be; `null` if the leader does not say. */
export const doneOf = (at) => (at.lag === undefined ? null : at.high_watermark - at.lag);

/** The sum of a group's lags, with a mark if not all are known. */
export function lagOf(group, format) {
  if (group.offsets.every((at) => at.lag !== undefined)) return format(group.lag);
  return group.lag === 0 ? "?" : `${format(group.lag)} + ?`;
}

/** Takes in where a group is. */
export function learn(group, steps) {
  const known = group.offsets.filter((at) => at.lag !== undefined);
  steps.learn(known.map((at) => ({ key: placeOf(at), done: doneOf(at), end: at.high_watermark })));
}

/**
 * The node's findings about a group, then notes on its members. `at` is the partition that one is about, `forget` a
 * topic that no member reads. `ageOf` gives the age of a partition's next record, if that is known.
 */
export function groupFindings(group, health, ageOf) {
  const found = healthFindings(health).map((one) => (one.state === "stuck" ? { ...one, at: group.offsets.find((at) => placeOf(at) === one.partition) } : one));
  const waiting = group.offsets.filter((at) => 0 < at.lag);
  const behind = (at) => `${plural(at.lag, "record")} behind`;
  if (group.members.length !== 0) {
    if (group.state === "reconciling") {
      const hint = usesKafka(group)
        ? "the rebalance ends when every member has rejoined or timed out"
        : "a member releases its partitions at its next poll, or when its session expires";
      found.push({ severity: "notice", text: "the group is rebalancing", hint });
    }
    const left = group.state === "stable" ? waiting.filter((at) => at.member === undefined) : [];
    for (const topic of new Set(left.map((at) => at.topic))) {
      found.push({ severity: "notice", text: `no member subscribes to topic ${topic}, in which the group has offsets`, forget: topic });
    }
    const oldest = !found.some((one) => one.at) && waiting.filter((at) => OLD_MS <= ageOf(at)).sort((a, b) => ageOf(b) - ageOf(a))[0];
    if (oldest) found.push({ severity: "notice", text: `in ${placeOf(oldest)} the group is ${span(ageOf(oldest))} and ${behind(oldest)}`, at: oldest });
    const idle = group.members.filter((one) => one.assignment.length === 0);
    // Kafka groups that do not consume, such as Kafka Connect's, have no partitions at all.
    if (group.state === "stable" && idle.length !== 0 && !(usesKafka(group) && idle.length === group.members.length)) {
      const why = idle.length === group.members.length ? "none of the subscribed topics exists" : "there are more members than partitions";
      found.push({ severity: "notice", text: `${plural(idle.length, "member")} of ${count(group.members.length)} ${idle.length === 1 ? "has" : "have"} no partition: ${why}` });
    }
  }
  return found;
}

/** What a group is doing: a state for colours, and words. */
export function groupStateOf({ group }) {
  if (group.state === "reconciling") return { state: "unknown", text: "Rebalancing" };
  if (group.state === "empty") return { state: "unknown", text: "No members" };
  if (group.offsets.length === 0) return { state: "unknown", text: "Nothing to read" };
  return { state: "ready", text: "Consuming" };
}

/** The group that keeps how far the dead letters of a queue were sent back. */
export const redriveGroup = (queue) => `${queue}.redrive`;

/** Whether a listed group is not such a group. Its queue may be deleted, or hidden from the user. */
export const isShown = ({ group, members }) => members !== 0 || !group.endsWith(redriveGroup(""));

/** Fills the page with the list of groups. */
export function groups(root, signal) {
  const steps = new Map();
  const text = (of) => ({ found }) => (found ? of(found.group, found.steps) : "–");
  directory(root, signal, {
    title: "Consumer groups",
    noun: "group",
    href: groupHref,
    label: groupId,
    async list() {
      const all = await api.groups(signal);
      const summaries = new Map(all.groups.map((one) => [one.group, one]));
      return { names: all.groups.filter(isShown).map(({ group }) => group), summaries, missing: all.missing };
    },
    async describe(name) {
      const group = await api.group(name, signal);
      if (!steps.has(name)) steps.set(name, pace());
      learn(group, steps.get(name));
      return { group, steps: steps.get(name) };
    },
    stateOf: groupStateOf,
    columns: [
      { label: "Topics", align: "wrap", text: text((group) => [...new Set(group.offsets.map((at) => at.topic))].join(", ") || "–") },
      { label: "Members", align: "end", sort: ({ summary }) => summary.members, text: text((group) => count(group.members.length)) },
      { label: "Lag", align: "end", sort: ({ summary }) => summary.lag, text: text((group) => lagOf(group, count)) },
      { label: "Commit rate", align: "end", text: text((_, { total }) => (total() === null ? "–" : `${compact(total().finished)}/s`)) },
    ],
    nothing: notice("empty", "No consumer groups yet", "The members of a group share the partitions of its topics. The first poll creates the group:",
      command(`${curl()} --json '{"topics": ["greetings"]}' ${BASE_URL}/v1/groups/readers/poll`)),
  });
}

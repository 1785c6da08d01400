// One push subscription: its backlog, recent attempts, dead letters and settings.

import { pageActions } from "./actions.js";
import { keySearch } from "./by_key.js";
import { deletionDialog, formDialog } from "./dialog.js";
import { single } from "./directory.js";
import { button, denied, failure, h, notice, setText, tile, toast } from "./dom.js";
import { findingsList } from "./findings.js";
import { amount, compact, count, plural, shortTime } from "./format.js";
import { healthFindings } from "./health.js";
import { letterList, letterOf } from "./letters.js";
import { actionPreview } from "./preview.js";
import { may, user } from "./session.js";
import * as api from "./subscription_api.js";
import { delayedCard, letterChooser } from "./single_messages.js";
import { attemptsCard, resultOf } from "./subscription_attempts.js";
import { replayDialog, rotateDialog, settingsDialog, settingsList } from "./subscription_forms.js";
import { stateOf } from "./subscriptions.js";
import { waitingKeysCard } from "./waiting_keys.js";

/**
 * @typedef {import("./health.js").Health} Health
 * @typedef {import("./subscription_api.js").Subscription} Subscription
 */

const LETTERS_SHOWN = 100;
const LETTERS_REDRIVEN = 1000;
/** Dead letters can be large, so they are read at this interval unless a record has just died. */
const LETTERS_POLL_MS = 30_000;
/** A letter is written a moment after its record counts as dead. */
const LETTER_DELAY_MS = 5000;

/**
 * @param {Subscription} subscription
 * @param {Health | undefined} report
 */
function findingsOf({ paused_reason: reason, warning }, report) {
  /** @type {Record<string, string | undefined>} */
  const hints = { paused: reason, full: warning, failing: "the endpoint gets one request at a time, and deliveries resume when it accepts one" };
  return healthFindings(report).map((one) => ({ ...one, hint: hints[one.state ?? ""] ?? one.hint }));
}

/**
 * The dead letters that have not been redriven.
 * @param {string} name
 * @param {AbortSignal} signal
 * @param {() => void} reload Loads the page's data again.
 */
function lettersCard(name, signal, reload) {
  const list = letterList();
  const chooser = letterChooser("subscriptions", name, () => {
    readAt = -Infinity;
    reload();
  });
  const heading = h("h2", {}, "Dead letters");
  const errors = h("div", {});
  const sendBack = button("Redrive", { icon: "refresh", onclick: redrive });
  const notAllowed = denied("Reading them needs the read permission on the subscription's topics");
  const element = h("section", { class: "section", hidden: true },
    h("div", { class: "card-head wrap" }, heading, h("div", { class: "row" }, chooser.element, sendBack)), errors, list.element);
  let [dead, diedAt, readAt, shown] = [0, -Infinity, -Infinity, ""];

  function redrive() {
    formDialog({
      title: `Redrive the dead letters of ${name}?`,
      intro: `Up to ${count(LETTERS_REDRIVEN)} records are appended to their original topics again. Other subscriptions, queues and groups skip them.`,
      content: [],
      action: "Redrive",
      async submit() {
        toast(`${plural(await api.redrive(name, LETTERS_REDRIVEN), "dead letter")} redriven.`);
        readAt = -Infinity;
        reload();
      },
    });
  }

  /** @param {Subscription} subscription */
  async function update(subscription) {
    const { topics, redacted, counts } = subscription;
    const readable = topics.every((topic) => may("read", "topic", topic));
    sendBack.hidden = !readable || redacted || !topics.every((topic) => may("write", "topic", topic));
    if (!readable) {
      if (errors.firstChild !== notAllowed) errors.replaceChildren(notAllowed);
      list.element.hidden = true;
      element.hidden = !counts?.dead;
      return;
    }
    const now = performance.now();
    if (subscription.counts && subscription.counts.dead !== dead) [dead, diedAt] = [subscription.counts.dead, now];
    if (now - readAt < LETTERS_POLL_MS && diedAt + LETTER_DELAY_MS < readAt) return;
    readAt = now;
    try {
      const records = await api.deadLetters(subscription, LETTERS_SHOWN, signal);
      // A later read has started, perhaps after a redrive.
      if (readAt !== now) return;
      const offsets = records.map(({ partition, offset }) => `${partition}:${offset}`).join();
      const letters = records.map((record) => letterOf(record, new Map()));
      // Open lines stay open while the letters are the same.
      if (offsets !== shown) list.update({ letters });
      chooser.update({ topics: subscription.topics, letters, mayAlter: !subscription.redacted });
      shown = offsets;
      setText(heading, `Dead letters (${count(records.length)}${records.length === LETTERS_SHOWN ? "+" : ""})`);
      errors.replaceChildren();
      element.hidden = list.element.hidden = records.length === 0;
    } catch (error) {
      errors.replaceChildren(failure("The dead letters could not be read", error));
      list.element.hidden = true;
      element.hidden = dead === 0;
    }
  }
  /** Makes the next update read the letters again. */
  function expire() {
    readAt = -Infinity;
  }
  return { element, update, expire };
}

/**
 * Fills the page of the subscription `name`.
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @param {string} name
 */
export function subscription(root, signal, name) {
  /** @type {Subscription} */
  let current;
  const health = findingsList({ quiet: true });
  const [backlog, rate, failed, dead] = ["Backlog", "Records/s", "Failed requests", "Dead-lettered"].map((label) => tile(label));
  const lastError = h("p", {});
  const lastErrorHeading = h("h2", {});
  const lastErrorCard = h("section", { class: "card section last-error" }, lastErrorHeading, lastError);
  const attempts = attemptsCard(name, signal);
  const letters = lettersCard(name, signal, () => load());
  const keys = waitingKeysCard("subscriptions", name, signal);
  const later = delayedCard("subscriptions", name, signal, () => load());
  const byKey = keySearch("subscriptions", name, signal, () => {
    letters.expire();
    load();
  });
  const settings = h("div", {});

  const { pause, resume, action, outcome } = pageActions((route) => api[route](name), () => load());
  const retry = action("Retry now", "refresh", () => api.retry(name));
  const replay = button("Replay", { icon: "send", onclick: () => replayDialog(name, load) });
  const test = action("Send test", "send", async () => {
    const { error, status, duration_ms: ms } = await api.test(name);
    if (error === undefined) toast(`The endpoint accepted the test delivery: status ${status} in ${count(ms)} ms.`);
    else outcome.replaceChildren(notice("error", "The test delivery failed", error));
  });
  const remove = () => deletionDialog({
    noun: "subscription",
    name,
    intro: "Deliveries stop, and the signing secret and the delivery state are deleted. The topics and the dead letters are kept.",
    preview: actionPreview("delete", "subscription", name),
    remove: (/** @type {object} */ query) => api.remove(name, query),
  });

  const rotate = button("Rotate secret", { icon: "key", onclick: () => rotateDialog(name, load) });
  const change = button("Change", { icon: "edit", onclick: () => settingsDialog(current, load) });
  const deletion = button("Delete", { icon: "trash", kind: "quiet-danger", title: "Delete this subscription", onclick: remove });

  function paint() {
    // The node redacts a subscription for those who may not change it.
    test.hidden = rotate.hidden = change.hidden = current.redacted;
    const mayResend = !current.redacted && current.topics.every((topic) => may("read", "topic", topic));
    replay.hidden = !mayResend;
    retry.hidden = current.redacted || current.state === "paused" || !current.backlog;
    pause.hidden = current.redacted || current.state === "paused";
    resume.hidden = current.redacted || current.state !== "paused";
    deletion.hidden = !may("delete", "group", name) && (current.redacted || current.owner !== user()?.name);
    backlog.set(current.backlog === undefined ? "?" : amount(current.backlog), current.counts?.delayed ? `${count(current.counts.delayed)} of them due later` : "records to deliver");
    rate.set(compact(current.rate), "last 10 seconds");
    failed.set(amount(current.failed), `since it started on ${current.node ?? "its node"}`);
    dead.set(current.counts ? amount(current.counts.dead) : "?", "including those redriven");
    lastErrorCard.hidden = current.last_error === undefined;
    if (current.last_error) {
      setText(lastErrorHeading, `Last error, at ${shortTime(current.last_error.timestamp)}`);
      setText(lastError, resultOf(current.last_error));
    }
    attempts.update(current.recent_attempts ?? [], mayResend);
    const list = settingsList(current);
    if (list.textContent !== settings.textContent) settings.replaceChildren(list);
  }

  const load = single(root, signal, {
    title: "Subscriptions",
    noun: "subscription",
    name,
    stateOf,
    buttons: [pause, resume, retry, replay, test, rotate, deletion],
    body: h("div", {},
      outcome, health.element,
      h("dl", { class: "tiles" }, [backlog, rate, failed, dead].map((one) => one.element)),
      lastErrorCard, keys.element, byKey.element, later.element, letters.element, attempts.element,
      h("section", { class: "card section" },
        h("div", { class: "card-head" }, h("h2", {}, "Settings"), change),
        settings)),
    async load(/** @type {Health | undefined} */ report) {
      current = await api.get(name, signal);
      paint();
      health.update(findingsOf(current, report));
      keys.update(current, current.state === "paused");
      later.update({ topics: current.topics, delayed: current.counts?.delayed ?? 0, mayAlter: !current.redacted });
      const { topics, counts, redacted } = current;
      byKey.update({ topics, letterTopics: topics, isEmpty: !counts?.delayed && !counts?.dead, mayAlter: !redacted });
      await letters.update(current);
      return current;
    },
  });
}

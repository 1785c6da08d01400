// One push subscription: its backlog, recent attempts, dead letters and settings.

import { pageActions, pauseButton } from "./actions.js";
import { changeCount } from "./api.js";
import { keySearch } from "./by_key.js";
import { single } from "./directory.js";
import { button, denied, failure, h, notice, setText, tile, toast } from "./dom.js";
import { findingsList } from "./findings.js";
import { amount, compact, count, shortTime } from "./format.js";
import { healthFindings } from "./health.js";
import { letterList, letterOf } from "./letters.js";
import { deletionDialog } from "./preview.js";
import { redriveDialog } from "./redrive.js";
import { pendingLetters } from "./queues.js";
import { may, user } from "./session.js";
import * as api from "./subscription_api.js";
import { deadLetters, delayedCard, letterChooser, pathOf } from "./single_messages.js";
import { attemptsCard, resultOf } from "./subscription_attempts.js";
import { endpointOf, replayDialog, rotateDialog, settingsDialog, settingsList } from "./subscription_forms.js";
import { stateOf } from "./subscriptions.js";
import { waitingKeysCard } from "./waiting_keys.js";

/**
 * @typedef {import("./health.js").Health} Health
 * @typedef {import("./subscription_api.js").Subscription} Subscription
 */

const LETTERS_SHOWN = 100;
/** Dead letters can be large, so they are read at this interval unless a record has just died, or this page has changed something. */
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
  const chooser = letterChooser("subscriptions", name, reload);
  const heading = h("h2", {}, "Dead letters");
  const errors = h("div", {});
  const sendBack = button("Redrive", { icon: "refresh", onclick: () => redriveDialog(name, reload) });
  const notAllowed = denied("Reading them needs the read permission on the subscription's topics");
  const element = h("section", { class: "section", hidden: true },
    h("div", { class: "card-head wrap" }, heading, h("div", { class: "row" }, chooser.element, sendBack)), errors, list.element);
  let [dead, diedAt, readAt, changes] = [0, -Infinity, -Infinity, 0];

  /** @param {Subscription} subscription */
  async function update(subscription) {
    const { topics, redacted } = subscription;
    setText(heading, `Dead letters (${pendingLetters(subscription)})`);
    const readable = topics.every((topic) => may("read", "topic", topic));
    sendBack.hidden = !readable || redacted || !topics.every((topic) => may("write", "topic", topic));
    if (!readable) {
      if (errors.firstChild !== notAllowed) errors.replaceChildren(notAllowed);
      list.element.hidden = true;
      element.hidden = subscription.pending_dead_letters === 0;
      return;
    }
    const now = performance.now();
    if (subscription.counts && subscription.counts.dead !== dead) [dead, diedAt] = [subscription.counts.dead, now];
    if (now - readAt < LETTERS_POLL_MS && diedAt + LETTER_DELAY_MS < readAt && changes === changeCount()) return;
    [readAt, changes] = [now, changeCount()];
    try {
      const { records } = await deadLetters(pathOf("subscriptions", name), { limit: LETTERS_SHOWN }, signal);
      // A later read has started, perhaps after a redrive.
      if (readAt !== now) return;
      const letters = records.map(letterOf);
      list.update({ letters });
      chooser.update({ topics: subscription.topics, letters, mayAlter: !subscription.redacted });
      errors.replaceChildren();
      element.hidden = list.element.hidden = records.length === 0;
    } catch (error) {
      errors.replaceChildren(failure("The dead letters could not be read", error));
      list.element.hidden = true;
      element.hidden = dead === 0;
    }
  }
  return { element, update };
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
  const byKey = keySearch("subscriptions", name, signal, () => load());
  const settings = h("div", {});
  const endpoint = h("p", { class: "mono" });

  const { action, outcome } = pageActions(() => load());
  const pause = pauseButton(action, (route) => api[route](name));
  const retry = action("Retry now", "refresh", () => api.retry(name));
  const replay = button("Replay", { icon: "send", onclick: () => replayDialog(name, load) });
  const test = action("Send test", "send", async () => {
    const { error, status, duration_ms: ms } = await api.test(name);
    if (error === undefined) toast(`The endpoint accepted the test delivery: status ${status} in ${count(ms)} ms.`);
    else outcome.replaceChildren(notice("error", "The test delivery failed", error));
  });
  const remove = () => deletionDialog({
    kind: "subscription",
    name,
    intro: "Deliveries stop, and the signing secret and the delivery state are deleted. The topics and the dead letters are kept.",
  });

  function saved() {
    // A failed test was about the former settings.
    outcome.replaceChildren();
    load();
  }

  const rotate = button("Rotate secret", { icon: "key", onclick: () => rotateDialog(name, load) });
  const change = button("Change", { icon: "edit", onclick: () => settingsDialog(current, saved) });
  const deletion = button("Delete", { icon: "trash", kind: "quiet-danger", title: "Delete this subscription", onclick: remove });

  function paint() {
    setText(endpoint, endpointOf(current));
    // The node redacts a subscription for those who may not change it.
    test.hidden = rotate.hidden = change.hidden = current.redacted;
    const mayResend = !current.redacted && current.topics.every((topic) => may("read", "topic", topic));
    replay.hidden = !mayResend;
    retry.hidden = current.redacted || current.state === "paused" || !current.backlog;
    pause.update({ isPaused: current.state === "paused", mayChange: !current.redacted });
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
    buttons: [pause.element, retry, replay, test, rotate, deletion],
    body: h("div", {},
      h("section", { class: "card endpoint", "aria-label": "Endpoint" }, endpoint, change),
      outcome, health.element,
      h("dl", { class: "tiles" }, [backlog, rate, failed, dead].map((one) => one.element)),
      lastErrorCard, keys.element, byKey.element, later.element, letters.element, attempts.element,
      h("section", { class: "card section" },
        h("div", { class: "card-head" }, h("h2", {}, "Settings")),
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

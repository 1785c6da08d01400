// The Kafka connections and traffic of the node that serves the page. They come from its metrics.

import { request } from "./api.js";
import { chart } from "./chart.js";
import { h, poll, setText, tile } from "./dom.js";
import { bytes, compact, count } from "./format.js";
import { WINDOW_MS } from "./monitor.js";

/** The metrics cost the node more than the other figures, so they are read less often. */
const POLL_MS = 3000;

/**
 * Totals since the node started, or rates per second. `at` is on the clock of `performance.now`.
 * @typedef {{at: number, requests: number, errors: number, received: number, sent: number}} Traffic
 */

/**
 * The sum of a Kafka metric over its labels. It is 0 if the metric is absent.
 * @param {string} metrics
 * @param {string} name
 */
function total(metrics, name) {
  const lines = metrics.matchAll(new RegExp(`^pilgrimage_kafka_${name}(?:\\{.*\\})? (\\S+)$`, "gm"));
  return [...lines].reduce((sum, [, value]) => sum + Number(value), 0);
}

/**
 * The rates between two totals; null if the node restarted in between.
 * @param {Traffic} before
 * @param {Traffic} now
 * @returns {?Traffic}
 */
function rates(before, now) {
  const rate = (/** @type {keyof Traffic} */ name) => (1000 * (now[name] - before[name])) / (now.at - before.at);
  const sample = { at: now.at, requests: rate("requests"), errors: rate("errors"), received: rate("received"), sent: rate("sent") };
  return Object.values(sample).some((value) => value < 0) ? null : sample;
}

/**
 * A section that stays empty, and reads nothing, until `show` is given an address.
 * @param {AbortSignal} signal
 */
export function kafkaSection(signal) {
  const line = (/** @type {string} */ name, /** @type {keyof Traffic} */ field) => ({ name, of: (/** @type {Traffic} */ sample) => sample[field] });
  const charts = [
    chart({
      title: "Kafka traffic", format: (/** @type {number} */ n) => `${bytes(Math.round(n))}/s`, floor: 1024, base: 1024, gapMs: 3 * POLL_MS,
      series: [line("Received", "received"), line("Sent", "sent")],
    }),
    chart({
      title: "Kafka requests", format: (/** @type {number} */ n) => `${compact(n)}/s`, floor: 4, gapMs: 3 * POLL_MS,
      series: [line("Served", "requests"), line("Errors", "errors")],
    }),
  ];
  const tiles = { connections: tile("Connections"), requests: tile("Requests"), received: tile("Received"), sent: tile("Sent") };
  const heading = h("h2", {});
  const element = h("section", { class: "section kafka", hidden: true });

  /** @type {Traffic[]} */
  const samples = [];
  /** @type {?Traffic} */
  let previous = null;

  async function load() {
    if (element.hidden) return;
    const response = request("GET", "/metrics", { headers: { Accept: "text/plain" }, signal });
    const metrics = await response.then((found) => found.text()).catch(() => null);
    if (metrics === null) {
      // The banner reports an unreachable node.
      for (const one of Object.values(tiles)) one.set("–");
      return;
    }
    const of = (/** @type {string} */ name) => total(metrics, `${name}_total`);
    const now = { at: performance.now(), requests: of("requests"), errors: of("errors"), received: of("received_bytes"), sent: of("sent_bytes") };
    tiles.connections.set(count(total(metrics, "connections")), "open now");
    tiles.requests.set(count(now.requests), "since the start");
    tiles.received.set(bytes(now.received), "since the start");
    tiles.sent.set(bytes(now.sent), "since the start");

    const sample = previous && rates(previous, now);
    previous = now;
    if (sample) samples.push(sample);
    while (1 < samples.length && samples[1].at < now.at - WINDOW_MS) samples.shift();
    for (const one of charts) one.update(samples, now.at);
  }

  return {
    element,
    /** @param {?string} [address] The node's Kafka address, if it has a listener. */
    show(address) {
      element.hidden = !address;
      if (!address) return;
      setText(heading, `Kafka clients of this node: ${address}`);
      if (heading.parentNode) return;
      element.append(heading,
        h("dl", { class: "tiles" }, Object.values(tiles).map((one) => one.element)),
        h("div", { class: "grid-2" }, charts.map((one) => one.element)));
      poll(signal, POLL_MS, load);
    },
  };
}
